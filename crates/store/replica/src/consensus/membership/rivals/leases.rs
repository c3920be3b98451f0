//! Keeps this cluster from granting what a holder in another cluster may still have.
//!
//! | the other cluster | this one |
//! | --- | --- |
//! | is its predecessor | delays its grants from its start, as its lineage says, or for the TTL that the other reports |
//! | has just had a quorum | delays its grants for the other's TTL |
//! | has had holders or writes under a higher restore epoch, or holders while this one did not serve | commits a switch (`quorate_core`'s `restore::switch`) |
//!
//! Invariant: a member stores the need for a switch, and tells its peers, before it participates again. Until the switch is
//! applied, it renews no session and accepts no write, which would get a lower revision than the rival's.

use std::time::Duration;

use quorate_core::{
    Command, Origin, Request, RestoreEpoch, Revision,
    internal::restore::{Lease, SwitchNumbers, awaited_ttl_ms},
};
use quorate_platform::log;
use quorate_proto::v1::ClusterLeases;
use quorate_storage::{EncodedRequest, View};
use tokio::time::Instant;

use super::{ASK_INTERVAL, Knowledge, Report, Rivals, Side, round::Rival, side::covering};
use crate::consensus::proposer;

impl Rivals {
    /// Returns how long `command` must wait at most for the holders of another cluster. `None`: it need not.
    pub(crate) fn lease_wait(&self, command: &Command) -> Option<Duration> {
        let lease = Lease::granted_by(command);
        let known = self.known.lock();
        if lease.is_none() && known.rivalry.rival_leases.is_none() {
            return None;
        }

        // A suspended member refuses the write immediately, and gives the reason.
        let view = self.members.published.load();
        if Self::pending_switch(&known, &view).is_some() && known.suspension.is_none() {
            return Some(ASK_INTERVAL);
        }

        let lease = lease?;
        if !known.is_informed && !self.members.raft.is_leader() {
            return Some(ASK_INTERVAL);
        }
        let now = Instant::now();
        let mut until = known.rival_leases_end.unwrap_or(now);
        if let Some(lineage) = &known.lineage {
            let wait_ms = match lease {
                Lease::Key => lineage.lock_wait_ms,
                Lease::Partition => lineage.partition_wait_ms,
            };
            until = until.max(lease_end(known.started.unwrap_or(now), wait_ms));
        }
        if let Some(ttl_ms) = awaited_ttl_ms(&view.state) {
            until = until.max(lease_end(now, ttl_ms));
        }
        (until > now).then(|| until - now)
    }

    /// Whether this cluster has yet to take a higher restore epoch than a rival's.
    pub(crate) fn needs_switch(&self, view: &View) -> bool {
        Self::pending_switch(&self.known.lock(), view).is_some()
    }

    pub(super) fn pending_switch(known: &Knowledge, view: &View) -> Option<ClusterLeases> {
        let leases = known.rivalry.rival_leases?;
        (leases.restore_epoch >= view.state.identity().restore_epoch.get()).then_some(leases)
    }

    /// Notes how long a rival's holders may still act. Every report counts, since the rival may yield before the next round.
    pub(super) fn note_service(&self, known: &mut Knowledge, rival: &Report) {
        let Some(leases) = rival.wire.leases.filter(|leases| leases.ttl_ms > 0) else { return };
        if !rival.wire.has_quorum {
            // Former members that return may know of longer TTLs than the backup or the survivor did.
            if known.lineage.is_some() {
                let end = lease_end(known.started.unwrap_or_else(Instant::now), leases.ttl_ms);
                known.rival_leases_end = known.rival_leases_end.max(Some(end));
            }
            return;
        }

        let end = lease_end(Instant::now(), leases.ttl_ms);
        known.rival_leases_end = known.rival_leases_end.max(Some(end));
        let is_newcomer = known.lineage.is_some() && known.started.is_none();
        if self.members.contact.leader().is_none() && !is_newcomer {
            known.served_instead = Some(leases);
        }
    }

    /// Decides whether the cluster must switch. `member` is this member's full report.
    pub(super) fn judge_leases(
        &self,
        known: &mut Knowledge,
        member: &Report,
        own: &Side,
        rivals: &[Rival],
    ) {
        if let Some(mut leases) = known.served_instead.take() {
            leases.restore_epoch = leases.restore_epoch.max(member.leases().restore_epoch);
            self.require_switch(known, Some(leases));
        }
        for rival in rivals {
            self.require_switch(known, rival.leases_to_outrank(member, own));
        }
    }

    /// Records that the cluster must switch to a restore epoch above that of `leases`.
    pub(super) fn require_switch(&self, known: &mut Knowledge, leases: Option<ClusterLeases>) {
        let current = self.members.published.load().state.identity().restore_epoch.get();
        let is_pending = |leases: &ClusterLeases| leases.restore_epoch >= current;
        let Some(mut leases) = leases.filter(is_pending) else { return };
        if let Some(earlier) = known.rivalry.rival_leases.filter(is_pending) {
            leases = covering(leases, earlier);
        }

        if known.rivalry.rival_leases != Some(leases) {
            known.rivalry.rival_leases = Some(leases);
            known.has_news = true;
            self.news.notify_one();
        }
    }

    /// Commits the switch, if one is needed and this member leads. A failure is retried after the next round.
    pub(super) async fn switch(&self) {
        let pending = Self::pending_switch(&self.known.lock(), &self.members.published.load());
        let Some(leases) = pending else { return };
        if self.members.contact.leader() != Some(self.members.me) {
            return;
        }

        let above = RestoreEpoch(leases.restore_epoch);
        let now_ms = self.parts.clock.unix_ms();
        let SwitchNumbers { revision, wait } =
            SwitchNumbers::after(above, Revision(leases.revision), now_ms);
        tokio::time::sleep(wait).await;

        let command = Command::Switch { above, ttl_ms: leases.ttl_ms, revision };
        let origin = Origin::new("leader", "a rival cluster has served in this one's place");
        let request = EncodedRequest::new(&Request { origin, ..command.into() });
        let outcome = match self.members.proposer.submit(request, proposer::Origin::Forwarded) {
            Ok(waiting) => tokio::time::timeout(self.members.contact_max, waiting).await,
            Err(error) => return log::warn!(%error, "cannot switch from a rival cluster; retrying"),
        };
        if let Ok(Ok(Ok(_))) = outcome {
            log::warn!(
                wait_ms = leases.ttl_ms,
                "a rival cluster has served: this one takes a higher restore epoch and revision, ends its \
                 sessions, and grants nothing until the rival's leases have expired"
            );
        }
    }
}

/// Returns when a lease that was renewed at `renewed` has surely ended. Clock rates may differ by 1%.
fn lease_end(renewed: Instant, ttl_ms: u64) -> Instant {
    /// Longer than any TTL, and short enough to add to an instant.
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
    renewed + Duration::from_millis(ttl_ms.saturating_add(ttl_ms / 100)).min(YEAR)
}
