//! The memory that this coordinator may use: it sizes the buffers, and is reported to the cluster, whose default
//! store quota follows the smallest voter.
//!
//! Each voter proposes its own report, so the quota stays as it is while a voter is down. A learner does not lower
//! the quota: it stops if the data outgrows it.

use std::time::Duration;

use quorate_core::{
    MemberId, Origin, Request,
    internal::{check_memory, report_memory, reported_memory},
};
use quorate_platform::{
    log,
    memory::{self, MemoryLimit},
};
use quorate_storage::View;
use tokio::time::Instant;

use crate::{
    config::{Config, Raft, Storage},
    store::{CATCHING_UP, RIVAL, Store},
};

/// Used where the system names no limit and none is configured.
const ASSUMED: MemoryLimit = MemoryLimit { bytes: 8 << 30, source: "assumed" };
/// With less, the default quota is too small for most uses.
const ADVISED_BYTES_MIN: u64 = 512 << 20;
/// Each buffer gets at most the memory divided by this.
const MEMORY_PER_BUFFER_BYTE: u64 = 32;
/// A container's limit can change while it runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the report is compared with the membership.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The smaller of `node.memory_bytes` and the system's limit.
pub fn limit(configured: Option<u64>) -> MemoryLimit {
    let configured = configured.map(|bytes| MemoryLimit { bytes, source: "node.memory_bytes" });
    configured.into_iter().chain(memory::limit()).min().unwrap_or(ASSUMED)
}

/// Shrinks buffers to fit a small limit. One that is configured above its default stays as it is.
pub fn fit_buffers(mut config: Config) -> Config {
    let affordable = (limit(config.node.memory_bytes).bytes / MEMORY_PER_BUFFER_BYTE).max(1 << 20);
    let fit = |bytes: u64, default| if bytes > default { bytes } else { bytes.min(affordable) };
    let (Config { storage, raft, .. }, default) = (&mut config, Storage::default());
    storage.cache_bytes = fit(storage.cache_bytes, default.cache_bytes);
    let tail_bytes = fit(storage.tail_bytes_max as u64, default.tail_bytes_max as u64);
    storage.tail_bytes_max = usize::try_from(tail_bytes).unwrap_or(usize::MAX);
    raft.checkpoint_bytes = fit(raft.checkpoint_bytes, Raft::default().checkpoint_bytes);
    config
}

/// Keeps this member's report current. Returns, with the reason, only if this member is a learner
/// that cannot hold the data.
pub async fn report(store: Store, configured: Option<u64>) -> String {
    let me = store.member_id();
    let (mut memory, mut read_at) = (limit(configured), Instant::now());
    loop {
        if read_at.elapsed() >= CHECK_INTERVAL {
            (memory, read_at) = (limit(configured), Instant::now());
        }
        // A view from before a restart may show an old role or old data.
        if !matches!(*store.pending().borrow(), Some(CATCHING_UP | RIVAL)) {
            let next = next_report(&store.view(), (me, memory.bytes), store.leads().is_some());
            match next {
                Ok(Some((member, bytes))) => propose(&store, member, bytes.and(Some(memory))).await,
                Ok(None) => {}
                Err(reason) => return reason,
            }
        }
        store.tick(REPORT_INTERVAL).await;
    }
}

/// The report that must be set or removed next. The leader removes those of former voters, which may be down.
fn next_report(
    view: &View,
    (me, bytes): (MemberId, u64),
    leads: bool,
) -> Result<Option<(MemberId, Option<u64>)>, String> {
    let state = &view.state;
    let learners = || view.membership.membership().non_write_voter_ids().map(MemberId);
    if learners().any(|learner| learner == me) {
        return check_memory(state, bytes).map(|()| None);
    }
    if reported_memory(state, me) != Some(bytes) {
        return Ok(Some((me, Some(bytes))));
    }
    let former = learners().find(|learner| leads && reported_memory(state, *learner).is_some());
    Ok(former.map(|learner| (learner, None)))
}

async fn propose(store: &Store, member: MemberId, memory: Option<MemoryLimit>) {
    let command = report_memory(member, memory.map(|it| it.bytes));
    let request = Request { origin: Origin::new("member", "its memory limit"), ..command.into() };
    let committed = store.propose(request, Instant::now() + CHECK_INTERVAL).await;
    match (committed.map(|committed| committed.outcome.result), memory) {
        (Ok(Ok(_)), Some(MemoryLimit { bytes, source })) if bytes < ADVISED_BYTES_MIN => {
            log::warn!(
                bytes,
                source,
                "less than 512 MiB of memory: this lowers the default quota of the whole cluster"
            );
        }
        (Ok(Ok(_)), Some(MemoryLimit { bytes, source })) => {
            log::info!(bytes, source, "reported the memory limit");
        }
        (Ok(Ok(_)), None) => {}
        (Ok(Err(rejection)), _) => {
            log::warn!(%rejection, "cannot report the memory limit");
            store.tick(CHECK_INTERVAL).await;
        }
        (Err(unanswered), _) => {
            log::debug!(%unanswered, "the memory limit is not reported yet")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Cluster;

    #[test]
    fn buffers_fit_a_small_limit_unless_they_were_raised() {
        let mut config = Config::new(MemberId(1), "data", Cluster::default());
        config.raft.checkpoint_bytes = 1 << 40;
        config.node.memory_bytes = Some(64 << 20);
        let Config { storage, raft, .. } = fit_buffers(config);
        assert_eq!((storage.cache_bytes, storage.tail_bytes_max), (2 << 20, 2 << 20));
        assert_eq!(raft.checkpoint_bytes, 1 << 40);
    }
}
