//! Reports this member's disk budget to the cluster, whose store then grows only as far as a majority can hold it.
//!
//! Only voters that the leader reaches count. A member whose disk is much smaller than the majority's gives up
//! leadership, and falls behind instead of slowing down the others. `storage` guards the disk itself.

use std::{sync::Arc, time::Duration};

use quorate_core::{
    Command, LogIndex, MemberId, Origin, Reply, Request,
    internal::{
        DiskBudget, disk_budget, disk_history_bytes_max, report_disk, reported_disks, store_quota,
    },
};
use quorate_platform::{log, task};
use quorate_storage::{View, disk::Space};
use tokio::time::{Instant, sleep};

use crate::{outcome::Committed, store::Store};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while the disk is far from full.
const RELAXED_INTERVAL: Duration = Duration::from_secs(10);
const CALL_MAX: Duration = Duration::from_secs(2);
/// A budget is reported again when it has changed by this fraction.
const CHANGE_DIVISOR: u64 = 16;
/// A budget is much larger than another if it exceeds it by this fraction.
const ADVANTAGE_DIVISOR: u64 = 4;

struct Reporter {
    store: Store,
    space: Arc<Space>,
    /// The previous measurement.
    previous: Option<u64>,
    /// The last report and its log entry. A member that has fallen behind does not see it in its state.
    sent: Option<(u64, LogIndex)>,
}

/// Keeps this member's report current. Runs until it is cancelled.
pub(crate) async fn report(store: Store, space: Arc<Space>) {
    let mut reporter = Reporter { store, space, previous: None, sent: None };
    while reporter.space.is_tracked() {
        let space = reporter.space.clone();
        // A hung disk must block a thread of the blocking pool, not the runtime.
        let measured = task::run_blocking(move || space.maintain()).await;
        let is_relaxed = match measured.unwrap_or_else(|error| Err(error.into())) {
            Ok(it) => {
                let bytes = if it.is_exhausted { DiskBudget::EXHAUSTED } else { it.budget_bytes };
                reporter.reconcile(bytes).await && it.is_plenty
            }
            Err(error) => {
                log::warn!(%error, "cannot measure the free disk space");
                true
            }
        };
        sleep(if is_relaxed { RELAXED_INTERVAL } else { INTERVAL }).await;
    }
}

impl Reporter {
    /// Returns whether the report is current, and no disk of the cluster is nearly full.
    async fn reconcile(&mut self, bytes: u64) -> bool {
        let own = DiskBudget::new(self.store.member_id(), bytes);
        let previous = self.previous.replace(bytes);
        if !self.store.is_serving() {
            return false;
        }
        let (reported, is_voter, majority, used) = {
            let view = self.store.view();
            let in_state = reported_disks(&view.state).find(|it| it.member == own.member);
            let unseen = self.sent.filter(|(_, index)| *index > view.index).map(|(bytes, _)| bytes);
            let reported = unseen.or(in_state.map(|it| it.bytes));
            let used = store_quota(&view.state).used_bytes;
            (reported, is_voter(&view, own.member), disk_budget(&view.state), used)
        };
        let is_dispensable = majority
            .is_some_and(|it| is_much_larger(it.bytes, bytes) && it.store_bytes_max() > used);
        self.space.set_dispensable(is_dispensable);
        let is_current = !is_voter || reported.is_some_and(|it| is_similar(it, bytes));
        if is_voter && let Some(bytes) = next_report(reported, previous, bytes) {
            self.send(DiskBudget::new(own.member, bytes)).await;
        }
        if self.store.leads().is_some() {
            self.withdraw_absent().await;
            self.trim_history().await;
            if is_dispensable && (own.store_bytes_max() <= used || self.space.is_short()) {
                self.resign().await;
            }
        }
        is_current && majority.is_none_or(|it| it.store_bytes_max() / 2 > used)
    }

    async fn send(&mut self, own: DiskBudget) {
        let command = report_disk(own.member, Some(own.bytes));
        let Some(committed) = self.propose(command, "its disk budget").await else { return };
        self.sent = Some((own.bytes, committed.index));
        if own.bytes == DiskBudget::EXHAUSTED {
            log::warn!(
                "the disk has too little space for the next checkpoint: delete data, or free or add disk space"
            );
        } else {
            let (bytes, store_bytes_max) = (own.bytes, own.store_bytes_max());
            log::info!(bytes, store_bytes_max, "reported the disk budget");
        }
    }

    /// Removes the reports of members that cannot be part of a quorum. They report again when they can.
    async fn withdraw_absent(&self) {
        let absent: Vec<_> = {
            let (view, unheard) = (self.store.view(), self.store.unheard());
            let majority = disk_budget(&view.state).map_or(0, |it| it.bytes);
            // Unless the remaining disks are much smaller, that would change nothing.
            let matters = reported_disks(&view.state).any(|it| is_much_larger(majority, it.bytes));
            let members = reported_disks(&view.state).map(|it| it.member);
            members.filter(|id| !is_voter(&view, *id) || matters && unheard.contains(id)).collect()
        };
        for member in absent {
            self.propose(report_disk(member, None), "it is no reachable voter").await;
        }
    }

    /// The history keeps its newest revision whatever its size, so a large delete frees its space only with the
    /// next revision. If the disks need that space, a session that is opened and closed provides the revision.
    async fn trim_history(&self) {
        let ttl_ms = {
            let state = &self.store.view().state;
            if disk_history_bytes_max(state).is_none_or(|max| state.history().bytes() <= max) {
                return;
            }
            state.settings().session_ttl_ms_min
        };
        let reason = "frees the disk space of a large change";
        let opened = self.propose(Command::OpenSession { ttl_ms, label: "disk".into() }, reason);
        if let Some(Ok(Reply::OpenSession { id, .. })) = opened.await.map(|it| it.outcome.result) {
            self.propose(Command::CloseSession { id }, reason).await;
        }
    }

    /// Transfers leadership to the reachable voter with the largest disk.
    async fn resign(&self) {
        let (me, unheard) = (self.store.member_id(), self.store.unheard());
        let largest = reported_disks(&self.store.view().state)
            .filter(|it| it.member != me && !unheard.contains(&it.member))
            .max_by_key(|it| it.bytes);
        let Some(DiskBudget { member, .. }) = largest else { return };
        match self.store.transfer_leader(Some(member), Instant::now() + CALL_MAX).await {
            Ok(to) => log::warn!(%to, "transferred leadership, because this disk is full"),
            Err(error) => log::debug!(%error, "leadership was not transferred"),
        }
    }

    /// Commits a command. `None`: it failed or was rejected, and the next pass retries.
    async fn propose(&self, command: Command, reason: &str) -> Option<Committed> {
        let request = Request { origin: Origin::new("member", reason), ..command.into() };
        let committed = self.store.propose(request, Instant::now() + CALL_MAX).await;
        let committed = committed.inspect_err(|error| log::debug!(%error, reason, "no outcome"));
        committed.ok().filter(|it| it.outcome.result.is_ok())
    }
}

/// Returns the budget to report, if any. A change must show in two measurements, since files come
/// and go during one.
fn next_report(reported: Option<u64>, previous: Option<u64>, measured: u64) -> Option<u64> {
    let Some(reported) = reported else { return Some(measured) };
    let previous = previous?;
    let closest = reported.clamp(previous.min(measured), previous.max(measured));
    (!is_similar(reported, closest)).then_some(closest)
}

fn is_similar(reported: u64, measured: u64) -> bool {
    reported.abs_diff(measured) <= reported / CHANGE_DIVISOR
}

fn is_much_larger(bytes: u64, other: u64) -> bool {
    bytes > other.saturating_add(other / ADVANTAGE_DIVISOR)
}

fn is_voter(view: &View, member: MemberId) -> bool {
    view.membership.voter_ids().any(|id| id == member.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_change_that_lasts_is_reported() {
        assert_eq!(next_report(None, None, 160), Some(160));
        let next = |previous, measured| next_report(Some(160), Some(previous), measured);
        assert_eq!([next(150, 150), next(160, 1), next(1, 500)], [None; 3]);
        assert_eq!([next(100, 1), next(1, 1), next(200, 300)], [Some(100), Some(1), Some(200)]);
    }
}
