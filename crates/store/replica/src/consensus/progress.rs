//! Decides whether replication to a member has stalled although its heartbeats pass. Does no IO.
//!
//! Time alone cannot tell, because a large entry on a slow link takes long. But that attempt succeeds in the end, while
//! with a wrong MTU every attempt fails. So replication has stalled if attempts keep failing, and the member stores
//! nothing in between. A very slow disk on the member looks the same, so a stall alone does not show that another leader
//! would do better (`electorate`).

use std::{collections::BTreeMap, time::Duration};

use quorate_storage::Membership;

use super::{acknowledgements::is_quorum, deliveries::Delivery};
use crate::transport::{PeerError, PeerErrorKind};

/// What the leader knows about one member at one tick.
#[derive(Debug, Clone)]
pub(super) struct MemberSample {
    /// The last entry that it has stored.
    pub(super) matched: Option<u64>,
    /// Whether the leader has later entries.
    pub(super) is_behind: bool,
    pub(super) delivery: Delivery,
}

/// The progress of one member during one term.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The furthest that any attempt has come: the last stored entry, then the bytes of a checkpoint.
    furthest: Option<(Option<u64>, u64)>,
    failures: u64,
    first_failure_at: Option<Duration>,
    stall: Option<PeerError>,
}

/// A leader's replication during one term.
#[derive(Debug, Default)]
pub(super) struct Replication {
    /// The other members that respond to heartbeats.
    pub(super) members: BTreeMap<u64, Progress>,
}

impl Replication {
    /// Returns the cause if stalled voters leave `leader` without a quorum.
    pub(super) fn stall(&self, membership: &Membership, leader: u64) -> Option<String> {
        let stores =
            |id| id == leader || self.members.get(&id).is_some_and(|it| it.stall.is_none());
        if is_quorum(membership, stores) {
            return None;
        }

        let describe =
            |id| Some(format!("member {id}: {}", self.members.get(&id)?.stall()?.message));
        let causes: Vec<String> = membership.voter_ids().filter_map(describe).collect();
        (!causes.is_empty()).then(|| {
            format!(
                "the heartbeats of leader {leader} arrive, but its log entries reach no quorum; \
                 check the MTU between the members, and their disks ({})",
                causes.join("; ")
            )
        })
    }

    /// Returns whether the other voters might form a quorum. One that refuses entries would refuse any leader's.
    pub(super) fn has_other_quorum(&self, membership: &Membership) -> bool {
        let accepts =
            |it: &Progress| it.stall().is_none_or(|error| error.kind != PeerErrorKind::NotReady);
        is_quorum(membership, |id| self.members.get(&id).is_some_and(accepts))
    }
}

impl Progress {
    /// Processes the sample at `now`. Failures within `limit` of the first one count as the same incident.
    pub(super) fn observe(&mut self, sample: &MemberSample, now: Duration, limit: Duration) {
        let Delivery { failures, error, transfer } = &sample.delivery;
        let position = Some((sample.matched, transfer.map_or(0, |it| it.sent_bytes)));
        if position > self.furthest || !sample.is_behind {
            *self = Self { furthest: position, failures: *failures, ..Self::default() };
        }

        if std::mem::replace(&mut self.failures, *failures) < *failures {
            let first_failure_at = *self.first_failure_at.get_or_insert(now);
            if now - first_failure_at >= limit {
                self.stall.clone_from(error);
            }
        }
    }

    /// Returns the last error if replication has stalled.
    pub(super) fn stall(&self) -> Option<&PeerError> {
        self.stall.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second at which a member has stalled, given its last entry and the failures at each second.
    fn stalls_at(course: impl Fn(u64) -> (u64, u64)) -> Option<u64> {
        let mut progress = Progress::default();
        (0..100).find(|second| {
            let (matched, failures) = course(*second);
            let error = Some(PeerError::new(PeerErrorKind::Timeout, "late"));
            let delivery = Delivery { failures, error, transfer: None };
            let sample = MemberSample { matched: Some(matched), is_behind: true, delivery };
            progress.observe(&sample, Duration::from_secs(*second), Duration::from_secs(2));
            progress.stall().is_some()
        })
    }

    #[test]
    fn only_repeated_failures_without_progress_are_a_stall() {
        assert_eq!(stalls_at(|second| (7, second / 3)), Some(6));
        assert_eq!(stalls_at(|_| (7, 50)), None, "a long attempt, after failures in another term");
        assert_eq!(
            stalls_at(|second| (7, second.min(2))),
            None,
            "a long attempt, after a reconnect"
        );
        assert_eq!(stalls_at(|second| (second / 3, second)), None, "a link that often breaks");
    }
}
