//! Records which of this leader's requests each member has acknowledged, and when they were sent.
//!
//! A response proves that its sender still followed this leader at some time after the *request* was sent. It
//! proves nothing about the time of its arrival, since it may have been delayed across an election. openraft
//! matches responses by log position, and can credit one with the send time of a later request. So reads,
//! keep-alives and contact rely on this record instead.
//!
//! Invariant: a stamp is taken before its request leaves, and recorded only for the response to that request.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::{MemberId, Term};
use quorate_storage::{Histogram, Membership};
use tokio::{sync::watch, time::Instant};

use super::Raft;

/// Beyond this many members, the latencies of former ones are dropped.
const LATENCIES_MAX: usize = 256;

/// A moment on this member. The sequence number orders stamps even if the clock has not moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    sequence: u64,
    pub(super) at: Instant,
}

/// The acknowledgements of the last term in which this member led.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements {
    sequence: AtomicU64,
    latest: watch::Sender<Latest>,
    latencies: Mutex<BTreeMap<MemberId, Arc<Latencies>>>,
}

/// How long a member took to acknowledge this leader's requests.
#[derive(Debug, Default)]
pub struct Latencies {
    /// Heartbeats, which measure the network and the member's CPU.
    pub heartbeat: Histogram,
    /// Appends with entries, which also wait for its fsync.
    pub append: Histogram,
}

#[derive(Debug, Default)]
pub(super) struct Latest {
    term: u64,
    by_member: BTreeMap<u64, Stamp>,
    /// The last term in which this member has stepped down.
    resigned: u64,
}

impl Acknowledgements {
    /// Returns the latencies of a member, which are forgotten some time after its replication has ended.
    pub(crate) fn latencies(&self, member: MemberId) -> Arc<Latencies> {
        let mut all = self.latencies.lock();
        if all.len() > LATENCIES_MAX {
            all.retain(|_, it| Arc::strong_count(it) > 1);
        }
        all.entry(member).or_default().clone()
    }

    /// Returns a stamp for the current moment.
    pub(super) fn stamp(&self) -> Stamp {
        Stamp { sequence: self.sequence.fetch_add(1, Ordering::SeqCst), at: Instant::now() }
    }

    /// Records that `member` accepted this member as the leader of `term`, in response to the
    /// request stamped `sent`.
    pub(super) fn record(&self, term: Term, member: MemberId, sent: Stamp) {
        self.latest.send_modify(|latest| {
            if term.get() > latest.term {
                latest.term = term.get();
                latest.by_member.clear();
            }
            if term.get() == latest.term {
                let before = latest.by_member.entry(member.get()).or_insert(sent);
                *before = sent.max(*before);
            }
        });
    }

    /// Stops counting any quorum in `term`, even if openraft is blocked and still reports that it
    /// leads.
    pub(super) fn resign(&self, term: Term) {
        self.latest.send_modify(|latest| latest.resigned = term.get());
    }

    /// Returns whether this member has stepped down in `term` or later.
    pub(super) fn has_resigned(&self, term: Term) -> bool {
        self.latest.borrow().resigned >= term.get()
    }

    /// Returns the members that have acknowledged a request sent after `since`.
    pub(super) fn members_since(&self, since: Stamp) -> Vec<u64> {
        self.latest
            .borrow()
            .by_member
            .iter()
            .filter(|(_, sent)| **sent > since)
            .map(|(id, _)| *id)
            .collect()
    }

    #[cfg(test)]
    pub(super) fn of(&self, member: MemberId) -> Stamp {
        self.latest.borrow().by_member[&member.get()]
    }

    /// Returns a receiver that is notified of every change.
    pub(super) fn subscribe(&self) -> watch::Receiver<Latest> {
        self.latest.subscribe()
    }

    /// Returns the latest moment after which a quorum is known to have followed this member in
    /// `term`.
    ///
    /// # Errors
    /// If this member does not lead in `term`, or has stepped down.
    pub(super) fn quorum(&self, raft: &Raft, term: Term) -> Result<Option<Stamp>, NotLeading> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() || metrics.current_term != term.get() {
            return Err(NotLeading);
        }
        self.quorum_of(metrics.membership_config.membership(), metrics.id, term)
    }

    fn quorum_of(
        &self,
        membership: &Membership,
        me: u64,
        term: Term,
    ) -> Result<Option<Stamp>, NotLeading> {
        let now = self.stamp();
        let latest = self.latest.borrow();
        if latest.resigned >= term.get() {
            return Err(NotLeading);
        }

        let of_other = |id| latest.by_member.get(&id).filter(|_| latest.term == term.get());
        Ok(reached_by_quorum(membership, |id| if id == me { Some(&now) } else { of_other(id) })
            .copied())
    }

    /// Waits until a quorum has acknowledged requests of `term` that were sent after `since`.
    ///
    /// # Errors
    /// Fails if this member does not lead in `term`, or has stepped down.
    pub(super) async fn confirm(
        &self,
        raft: &Raft,
        term: Term,
        since: Stamp,
    ) -> Result<(), NotLeading> {
        let mut recorded = self.subscribe();
        let mut metrics = raft.metrics();
        loop {
            // openraft publishes its metrics after it responds, so they may not show the term yet.
            let is_published = {
                let metrics = metrics.borrow_and_update();
                (metrics.current_term, metrics.vote.committed) >= (term.get(), true)
            };
            if is_published && self.quorum(raft, term)? > Some(since) {
                return Ok(());
            }

            tokio::select! {
                biased;
                changed = recorded.changed() => changed.map_err(|_| NotLeading)?,
                changed = metrics.changed() => changed.map_err(|_| NotLeading)?,
            }
        }
    }
}

/// This member does not lead in the given term.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotLeading;

/// Returns whether the chosen voters are a majority of each (joint) configuration.
pub(super) fn is_quorum(membership: &Membership, is_chosen: impl Fn(u64) -> bool) -> bool {
    reached_by_quorum(membership, |id| is_chosen(id).then_some(())).is_some()
}

/// Returns the highest value that a majority of each (joint) configuration has reached.
pub(super) fn reached_by_quorum<T: Ord>(
    membership: &Membership,
    value_of: impl Fn(u64) -> Option<T>,
) -> Option<T> {
    let of_configurations = membership.get_joint_config().iter().map(|voters| {
        let mut values: Vec<Option<T>> = voters.iter().map(|id| value_of(*id)).collect();
        values.sort_unstable();
        values.into_iter().nth_back(voters.len() / 2)?
    });
    of_configurations.min()?
}

#[cfg(test)]
mod tests {
    use quorate_storage::MemberAddress;

    use super::*;

    fn membership(configurations: &[&[u64]]) -> Membership {
        let voters = configurations.iter().map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=6).map(|id| (id, MemberAddress::default())).collect();
        Membership::new(voters, nodes).unwrap()
    }

    #[test]
    fn a_quorum_is_a_majority_of_each_configuration_without_learners() {
        let reached = |configurations| reached_by_quorum(&membership(configurations), Some);
        assert_eq!(reached(&[&[1]]), Some(1));
        assert_eq!(reached(&[&[1, 2]]), Some(1));
        assert_eq!(reached(&[&[1, 2, 3, 4]]), Some(2));
        assert_eq!(reached(&[&[1, 2, 3, 4, 5]]), Some(3));
        assert_eq!(reached(&[&[3, 4, 5], &[1, 2, 3]]), Some(2));
    }

    #[test]
    fn only_the_send_time_in_the_same_term_counts() {
        let record = Acknowledgements::default();
        let voters = membership(&[&[1, 2, 3]]);
        let quorum = |term| record.quorum_of(&voters, 1, Term(term));
        let early = record.stamp();
        let late = record.stamp();
        record.record(Term(2), MemberId(6), late);
        assert_eq!(quorum(2), Ok(None), "a learner");
        record.record(Term(2), MemberId(2), early);
        record.record(Term(1), MemberId(3), late);
        assert_eq!((quorum(2), quorum(3)), (Ok(Some(early)), Ok(None)));
        record.resign(Term(2));
        record.record(Term(2), MemberId(3), late);
        assert_eq!(quorum(2), Err(NotLeading));
        record.record(Term(3), MemberId(3), late);
        assert_eq!(quorum(3), Ok(Some(late)));
    }
}
