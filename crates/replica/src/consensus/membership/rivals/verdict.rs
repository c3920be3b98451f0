//! Decides which of two clusters stops. Pure, and symmetric: both sides reach the same verdict.
//!
//! The *new* cluster is the one that replaces the other, or else the one that was restored later.
//!
//! | situation | who stops |
//! | --- | --- |
//! | the new cluster was forced | the old |
//! | the new cluster has not served yet | the new, if a quorum of the old one runs |
//! | the old one has no quorum | the old |
//! | only the old one has a quorum | the new |
//! | both have a quorum | the one that is not preferred |
//!
//! The old cluster is preferred if it had a leader when the new one started to serve: it has *kept*
//! its quorum, so the restore was a mistake. One that has *regained* its quorum is preferred only if
//! it has writes that the new one lacks, and the new one has none. A preferred cluster that had a
//! leader within [`ELECTION_GRACE`] does not stop: it may be electing, or restarting a member.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::ClusterId;
use quorate_proto::v1::Lineage;
use tokio::time::Instant;

use super::{
    periods::{Periods, ago},
    report::Report,
};

/// How long a preferred cluster may be without a leader.
pub(super) const ELECTION_GRACE: Duration = Duration::from_secs(10);

/// What the reports of its members say about a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Side {
    id: u64,
    name: String,
    restore_epoch: u64,
    lineage: Option<Lineage>,
    started: Option<Instant>,
    /// A quorum has just confirmed its leader.
    pub(crate) has_quorum: bool,
    /// A majority of its voters responds, with or without a leader.
    pub(crate) has_running_quorum: bool,
    served: Periods,
    last_write: u64,
    is_legacy: bool,
}

impl Side {
    /// Sums up reports of one cluster.
    pub(crate) fn of(reports: &[Report]) -> Self {
        let mut side = Self { is_legacy: reports.iter().all(|it| it.is_legacy), ..Self::default() };
        for Report { wire, at, .. } in reports {
            side.id = wire.cluster_id;
            side.name.clone_from(&wire.cluster_name);
            side.restore_epoch = side.restore_epoch.max(wire.restore_epoch);
            side.has_quorum |= wire.has_quorum;
            side.served.merge(&wire.served, *at);
            side.last_write = side.last_write.max(wire.last_write_revision);
        }
        // A complete lineage has the cluster's id.
        let rank =
            |it: &&Report| (it.wire.lineage.as_ref().map(|it| it.cluster_id), it.wire.age_ms);
        if let Some(Report { wire, at, .. }) = reports.iter().max_by_key(rank) {
            side.lineage.clone_from(&wire.lineage);
            side.started = wire.age_ms.map(|age_ms| ago(*at, age_ms));
        }
        let running: BTreeSet<u64> = reports.iter().map(|it| it.wire.member_id).collect();
        let is_majority =
            |ids: &[u64]| 2 * ids.iter().filter(|id| running.contains(id)).count() > ids.len();
        let newest = reports.iter().max_by_key(|it| it.last_log());
        let configs = newest.and_then(|it| it.wire.membership.as_ref()).map(|it| &it.configs);
        side.has_running_quorum = side.has_quorum
            || configs
                .is_some_and(|all| !all.is_empty() && all.iter().all(|it| is_majority(&it.ids)));
        side
    }

    /// The side of a cluster that is about to be made from the `former` ones.
    pub(crate) fn planned(name: &str, former: &[u64]) -> Self {
        let mut lineage = Lineage::default();
        lineage.former_cluster_ids = former.to_vec();
        Self { name: name.to_owned(), lineage: Some(lineage), ..Self::default() }
    }

    fn former(&self) -> &[u64] {
        self.lineage.as_ref().map_or(&[], |it| &it.former_cluster_ids)
    }

    pub(crate) fn replaces(&self, other: ClusterId) -> bool {
        self.former().contains(&other.get())
    }

    /// Whether one was made from the other, or both from a third.
    fn is_kin(&self, other: &Self) -> bool {
        self.replaces(ClusterId(other.id))
            || other.replaces(ClusterId(self.id))
            || self.former().iter().any(|id| other.former().contains(id))
    }

    /// Whether these are two clusters in the place of one. With only the name in common, one may have
    /// been restored from the backup of an unrelated cluster.
    pub(crate) fn is_rival(&self, other: &Self) -> bool {
        let is_restored = self.lineage.is_some() || other.lineage.is_some();
        self.id != other.id && (self.is_kin(other) || is_restored && self.name == other.name)
    }

    pub(super) fn is_newer(&self, other: &Self) -> bool {
        let rank = |one: &Self, other: &Self| {
            (one.replaces(ClusterId(other.id)), one.restore_epoch, one.id)
        };
        rank(self, other) > rank(other, self)
    }

    pub(super) fn is_forced(&self) -> bool {
        self.lineage.as_ref().is_some_and(|it| it.is_forced)
    }

    /// Whether it was restored or recovered, and has not served yet.
    pub(super) fn is_newcomer(&self) -> bool {
        self.lineage.is_some() && self.started.is_none()
    }

    /// Whether it had a leader so recently that it may have one again soon.
    pub(super) fn may_elect(&self, now: Instant) -> bool {
        self.served.end().is_some_and(|end| now < end + ELECTION_GRACE)
    }

    /// Whether no client has written to it since its restore, and `other` has later writes.
    fn is_behind(&self, other: &Self) -> bool {
        self.lineage.as_ref().is_some_and(|it| {
            self.last_write <= it.first_revision && other.last_write > it.source_revision
        })
    }

    /// Whether this cluster stops because of `other`.
    pub(super) fn yields_to(&self, other: &Self, now: Instant) -> bool {
        match self.is_newer(other) {
            true => verdict(other, self, now) == Some(Stops::New),
            false => verdict(self, other, now) == Some(Stops::Old),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stops {
    Old,
    New,
}

fn verdict(old: &Side, new: &Side, now: Instant) -> Option<Stops> {
    let (lineage, is_kin) = (new.lineage.as_ref().filter(|_| old.is_rival(new))?, old.is_kin(new));
    if lineage.is_forced && is_kin {
        return Some(Stops::Old);
    }
    let Some(started) = new.started else { return old.has_running_quorum.then_some(Stops::New) };
    // An older release does not say when it served, so it may have.
    let has_kept = old.is_legacy || new.is_legacy || old.served.contains(started);
    if !is_kin {
        return (has_kept && old.has_quorum).then_some(Stops::New);
    }
    // Of two that were made from a third, neither has the better claim.
    let is_spare = !new.replaces(ClusterId(old.id)) && old.is_behind(new);
    let prefers_old = new.is_behind(old) || has_kept && !is_spare;
    match (old.has_quorum, new.has_quorum) {
        (true, true) => Some(if prefers_old { Stops::New } else { Stops::Old }),
        (true, false) => (prefers_old || !new.may_elect(now)).then_some(Stops::New),
        (false, _) => (!prefers_old || !old.may_elect(now)).then_some(Stops::Old),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cluster 1, and cluster 2, which was restored from its revision 5 and started 100 s ago. Both have served
    /// since then, and have no writes.
    fn sides(now: Instant) -> (Side, Side) {
        let served = |since_s: u64| {
            let mut periods = Periods::default();
            periods.note(ago(now, since_s * 1_000), Duration::ZERO);
            periods.note(now, Duration::from_secs(since_s));
            periods
        };
        let live = Side {
            has_quorum: true,
            has_running_quorum: true,
            last_write: 5,
            ..Side::planned("a", &[1])
        };
        let old = Side { id: 1, lineage: None, served: served(200), ..live.clone() };
        let mut new = Side {
            id: 2,
            restore_epoch: 9,
            started: Some(ago(now, 100_000)),
            served: served(100),
            ..live
        };
        let lineage = new.lineage.as_mut().unwrap();
        (lineage.source_revision, lineage.first_revision) = (5, 5);
        (old, new)
    }

    type Change = fn(&mut Side, &mut Side);

    #[track_caller]
    fn assert_stops(changes: &[Change], expected: Option<Stops>) {
        let now = Instant::now();
        let (mut old, mut new) = sides(now);
        changes.iter().for_each(|change| change(&mut old, &mut new));
        let stops = (old.yields_to(&new, now), new.yields_to(&old, now));
        assert_eq!(stops, (expected == Some(Stops::Old), expected == Some(Stops::New)));
    }

    #[test]
    fn each_situation_stops_at_most_one_cluster() {
        let regained: Change = |old, _| {
            old.served = Periods::default();
            old.served.note(Instant::now(), Duration::ZERO);
        };
        let old_lost: Change = |old, _| (old.has_quorum, old.served) = (false, Periods::default());
        let new_lost: Change = |_, new| (new.has_quorum, new.served) = (false, Periods::default());
        let old_wrote: Change = |old, _| old.last_write = 7;
        let new_wrote: Change = |_, new| new.last_write = 6;
        let newcomer: Change = |_, new| new.started = None;
        let (old, new) = (Some(Stops::Old), Some(Stops::New));

        assert_stops(&[new_wrote], new);
        assert_stops(&[|old, _| old.has_quorum = false], None);
        assert_stops(&[|_, new| new.lineage.as_mut().unwrap().is_forced = true], old);
        assert_stops(&[regained], old);
        assert_stops(&[regained, old_wrote], new);
        assert_stops(&[regained, old_wrote, new_wrote], old);
        assert_stops(&[regained, |_, new| new.has_quorum = false], None);
        assert_stops(&[regained, new_lost], new);
        assert_stops(&[regained, |old, _| old.is_legacy = true], new);
        assert_stops(&[old_lost, old_wrote], old);
        assert_stops(&[old_lost, newcomer], new);
        assert_stops(&[old_lost, newcomer, |old, _| old.has_running_quorum = false], None);
        // Only the name is the same.
        assert_stops(&[old_lost, |old, _| old.id = 7], None);
    }
}
