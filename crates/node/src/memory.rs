//! The memory that this coordinator may use: it sizes the buffers, and is reported to the cluster, whose default
//! store quota follows the smallest member.
//!
//! Each member proposes its own report, so the quota stays as it is while a member is down.

use std::time::Duration;

use quorate_core::{
    Origin, Request,
    internal::{QuotaId, reported_memory, set_quota},
};
use quorate_platform::memory::{self, MemoryLimit};
use tokio::time::{Instant, sleep};

use crate::{
    config::{Config, Raft, Storage},
    coordinator::Coordinator,
};

/// Used where the system names no limit and none is configured.
const ASSUMED: MemoryLimit = MemoryLimit { bytes: 8 << 30, source: "assumed" };
/// With less, the default quota is too small for most uses.
const ADVISED_BYTES_MIN: u64 = 512 << 20;
/// Each buffer gets at most the memory divided by this.
const MEMORY_PER_BUFFER_BYTE: u64 = 32;
/// A container's limit can change while it runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The smaller of `node.memory_bytes` and the system's limit.
pub(crate) fn limit(configured: Option<u64>) -> MemoryLimit {
    let configured = configured.map(|bytes| MemoryLimit { bytes, source: "node.memory_bytes" });
    configured.into_iter().chain(memory::limit()).min().unwrap_or(ASSUMED)
}

/// Shrinks buffers to fit a small limit. One that is configured above its default stays as it is.
pub(crate) fn fit_buffers(mut config: Config, configured: Option<u64>) -> Config {
    let affordable = (limit(configured).bytes / MEMORY_PER_BUFFER_BYTE).max(1 << 20);
    let fit = |bytes: u64, default| if bytes > default { bytes } else { bytes.min(affordable) };
    let (Config { storage, raft, .. }, default) = (&mut config, Storage::default());
    storage.cache_bytes = fit(storage.cache_bytes, default.cache_bytes);
    let tail_bytes = fit(storage.tail_bytes_max as u64, default.tail_bytes_max as u64);
    storage.tail_bytes_max = usize::try_from(tail_bytes).unwrap_or(usize::MAX);
    raft.checkpoint_bytes = fit(raft.checkpoint_bytes, Raft::default().checkpoint_bytes);
    config
}

/// Keeps this member's report current. Runs until it is cancelled, or the coordinator stops.
pub(crate) async fn report(coordinator: Coordinator, configured: Option<u64>) {
    let (me, mut applied) = (coordinator.member_id(), coordinator.applied());
    let command = |bytes| set_quota(QuotaId::Memory(me), Some(bytes));
    while coordinator.view().state.admits(&command(1)).is_err() {
        if applied.changed().await.is_err() {
            return;
        }
    }
    loop {
        let MemoryLimit { bytes, source } = limit(configured);
        let mut pause = CHECK_INTERVAL;
        if reported_memory(&coordinator.view().state, me) != Some(bytes) {
            let origin = Origin::new("member", "its memory limit");
            let request = Request { origin, ..command(bytes).into() };
            let committed = coordinator.propose(request, Instant::now() + CHECK_INTERVAL).await;
            match committed.map(|committed| committed.outcome.result) {
                Ok(Ok(_)) if bytes < ADVISED_BYTES_MIN => tracing::warn!(
                    bytes,
                    source,
                    "less than 512 MiB of memory: this lowers the default quota of the whole cluster"
                ),
                Ok(Ok(_)) => tracing::info!(bytes, source, "reported the memory limit"),
                Ok(Err(rejection)) => tracing::warn!(%rejection, "cannot report the memory limit"),
                Err(unanswered) => {
                    tracing::debug!(%unanswered, "the memory limit is not reported yet");
                    pause = RETRY_INTERVAL;
                }
            }
        }
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::MemberId;

    use super::*;
    use crate::config::Cluster;

    #[test]
    fn buffers_fit_a_small_limit_unless_they_were_raised() {
        let mut config = Config::new(MemberId(1), "data", Cluster::default());
        config.raft.checkpoint_bytes = 1 << 40;
        let Config { storage, raft, .. } = fit_buffers(config, Some(64 << 20));
        assert_eq!((storage.cache_bytes, storage.tail_bytes_max), (2 << 20, 2 << 20));
        assert_eq!(raft.checkpoint_bytes, 1 << 40);
    }
}
