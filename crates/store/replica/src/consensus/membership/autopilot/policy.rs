//! Chooses the autopilot's next change of the membership. No IO.
//!
//! The leader carries the change out. A member that starts or stops asks the same policy whether to wait for one.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{
    Key, MemberId, Record, State,
    internal::{Presence, presence},
};
use quorate_storage::StoredMembership;

use crate::consensus::membership::steps::retired;

/// How long a learner may be unreachable before it is removed. Until then it holds back the
/// feature level.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum time without a response that counts as unreachable: a new leader has not heard from
/// anyone yet.
pub(crate) const SILENCE_MIN: Duration = Duration::from_millis(500);

/// What is known of a member apart from the replicated state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Liveness {
    /// Whether the member responds and its log is nearly complete.
    pub(crate) is_caught_up: bool,
    /// How long the member has not responded. `None`: it responds.
    pub(crate) silence: Option<Duration>,
}

/// A voter or learner.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) id: MemberId,
    pub(crate) is_voter: bool,
    /// False for a member that an operator added.
    pub(crate) is_managed: bool,
    /// Whether the member's removal has begun.
    pub(crate) is_retired: bool,
    /// Whether the cluster records presence, but this member has not reported any yet.
    pub(crate) is_unannounced: bool,
    pub(crate) presence: Option<Presence>,
    pub(crate) liveness: Liveness,
    /// The other member that responds at its address.
    pub(crate) occupant: Option<MemberId>,
}

/// One change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// A learner takes a voter's place, in one joint consensus. The voter is removed.
    Replace {
        voter: MemberId,
        learner: MemberId,
    },
    /// A voter becomes a learner. In the same joint consensus, its successor becomes a voter.
    Demote {
        voter: MemberId,
        successor: Option<MemberId>,
    },
    Promote(BTreeSet<MemberId>),
    RemoveLearner(MemberId),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// The number of the leader's seeds.
    pub(crate) voters_min: usize,
    pub(crate) replace_voters_after: Option<Duration>,
}

/// Returns an observation of every voter and learner, ordered by id.
pub(crate) fn observe(
    state: &State,
    membership: &StoredMembership,
    liveness: impl Fn(MemberId) -> Liveness,
) -> Vec<Observed> {
    let observe = |id: MemberId, address: &str| {
        let mut member = Observed {
            id,
            is_voter: membership.voter_ids().any(|voter| voter == id.get()),
            is_managed: !was_added_by_operator(state, id),
            is_retired: retired(state, id),
            is_unannounced: presence(state, id).is_none(),
            presence: presence(state, id),
            liveness: liveness(id),
            occupant: None,
        };
        if member.is_stopped() || member.is_silent_for(SILENCE_MIN) {
            let later = membership.nodes().filter(|(it, at)| **it > id.get() && at.peer == address);
            member.occupant =
                later.map(|(it, _)| MemberId(*it)).find(|it| liveness(*it).silence.is_none());
        }
        member
    };
    membership.nodes().map(|(id, address)| observe(MemberId(*id), &address.peer)).collect()
}

/// Only `member add` records addresses. The record of a member that was merely retired has none.
fn was_added_by_operator(state: &State, id: MemberId) -> bool {
    state.get(&Key::member(id)).is_some_and(
        |record| matches!(&record.value, Record::Member(member) if !member.peer.is_empty()),
    )
}

impl Observed {
    pub(super) fn is_silent_for(&self, limit: Duration) -> bool {
        self.liveness.silence.is_some_and(|silence| silence >= limit)
    }

    fn is_stopped(&self) -> bool {
        self.presence == Some(Presence::Stopped)
    }

    /// Whether the member is a seed. `None`: it is stopped, or has not reported.
    fn is_seed(&self) -> Option<bool> {
        match self.presence? {
            Presence::Running { is_seed, .. } => Some(is_seed),
            Presence::Stopped => None,
        }
    }

    /// Whether its operator started it to vote, rather than as a spare.
    pub(super) fn is_meant_to_vote(&self) -> bool {
        matches!(self.presence, Some(Presence::Running { is_seed, is_new, .. }) if is_seed || is_new)
    }

    /// Returns the length of the member's seed list, if it is a seed.
    fn seed_count(&self) -> Option<usize> {
        match self.presence? {
            Presence::Running { seeds, is_seed: true, .. } => Some(seeds.into()),
            _ => None,
        }
    }

    fn can_vote(&self) -> bool {
        self.liveness.is_caught_up && !self.is_retired && !self.is_stopped() && !self.is_unannounced
    }
}

impl Policy {
    pub(crate) fn next(self, members: &[Observed]) -> Option<Action> {
        let count = members.iter().filter(|member| member.is_voter).count();
        let managed = members.iter().filter(|member| member.is_managed);
        let (voters, learners): (Vec<_>, Vec<_>) = managed.partition(|member| member.is_voter);
        let mut ready: Vec<_> = learners.iter().copied().filter(|it| it.can_vote()).collect();
        ready.sort_by_key(|learner| learner.is_seed() != Some(true));
        let is_dead = |learner: &&&Observed| {
            learner.is_retired
                || learner.occupant.is_some()
                || learner.is_silent_for(LEARNER_TIMEOUT)
        };
        // After a shrink, members keep their longer list until they restart. The youngest seed has the current one.
        let listed = members.iter().rev().find_map(Observed::seed_count);
        let wanted = self.voters_min.min(listed.unwrap_or(usize::MAX));
        self.replace(&voters, &ready)
            .or_else(|| promote(count, wanted, &ready))
            .or_else(|| demote(count, &voters, &ready))
            .or_else(|| learners.iter().find(is_dead).map(|it| Action::RemoveLearner(it.id)))
    }

    /// Replaces a voter that will not come back.
    fn replace(self, voters: &[&Observed], ready: &[&Observed]) -> Option<Action> {
        for voter in voters {
            if let Some(learner) = ready.iter().find(|it| Some(it.id) == voter.occupant) {
                return Some(Action::Replace { voter: voter.id, learner: learner.id });
            }
        }
        let is_gone = |voter: &&&Observed| {
            voter.is_retired && voter.is_silent_for(Duration::ZERO)
                || self.replace_voters_after.is_some_and(|limit| voter.is_silent_for(limit))
        };
        Some(Action::Replace { voter: voters.iter().find(is_gone)?.id, learner: ready.first()?.id })
    }
}

/// Raises the number of voters from `count` towards `wanted`.
fn promote(count: usize, wanted: usize, ready: &[&Observed]) -> Option<Action> {
    let mut total = wanted.min(count + ready.len());
    // An even number of voters needs a larger quorum and tolerates no more failures.
    if total < wanted && total.is_multiple_of(2) {
        total = total.saturating_sub(1);
    }
    let promoted = ready.iter().take(total.saturating_sub(count)).map(|it| it.id);
    (total > count).then(|| Action::Promote(promoted.collect()))
}

/// Moves a vote from a stopped, unreachable or non-seed voter to a better suited learner.
fn demote(count: usize, voters: &[&Observed], ready: &[&Observed]) -> Option<Action> {
    let pair = |gives: fn(&Observed) -> bool, takes: fn(&Observed) -> bool| {
        let voter = voters.iter().find(|voter| gives(voter))?.id;
        let successor = Some(ready.iter().find(|learner| takes(learner))?.id);
        Some(Action::Demote { voter, successor })
    };
    // Every majority of an even number of voters contains a majority of one voter fewer.
    let spare = voters.iter().find(|voter| voter.is_stopped() && count.is_multiple_of(2));
    pair(Observed::is_stopped, |_| true)
        .or_else(|| pair(|it| it.is_silent_for(SILENCE_MIN), Observed::is_meant_to_vote))
        .or_else(|| spare.map(|voter| Action::Demote { voter: voter.id, successor: None }))
        .or_else(|| pair(|it| it.is_seed() == Some(false), |it| it.is_seed() == Some(true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const DEFAULT: Policy = Policy { voters_min: 3, replace_voters_after: None };
    const REPLACING: Policy = Policy { replace_voters_after: Some(MINUTE), ..DEFAULT };

    /// Healthy members with ids from 1, the voters first.
    fn members(voters: u64, learners: u64) -> Vec<Observed> {
        let member = |id| Observed {
            id: MemberId(id),
            is_voter: id <= voters,
            is_managed: true,
            liveness: Liveness { is_caught_up: true, silence: None },
            ..Observed::default()
        };
        (1..=voters + learners).map(member).collect()
    }

    fn silence(member: &mut Observed, silence: Duration) {
        member.liveness = Liveness { is_caught_up: false, silence: Some(silence) };
    }

    fn replace(voter: u64, learner: u64) -> Option<Action> {
        Some(Action::Replace { voter: MemberId(voter), learner: MemberId(learner) })
    }

    #[test]
    fn a_voter_is_replaced_only_by_a_caught_up_learner() {
        let mut members = members(3, 2);
        silence(&mut members[2], MINUTE / 2);
        assert_eq!(REPLACING.next(&members), None);
        silence(&mut members[2], 100 * MINUTE);
        assert_eq!(DEFAULT.next(&members), None);
        assert_eq!(REPLACING.next(&members), replace(3, 4));
        members[2].occupant = Some(MemberId(5));
        assert_eq!(DEFAULT.next(&members), replace(3, 5));
        members[3..].iter_mut().for_each(|learner| learner.liveness.is_caught_up = false);
        assert_eq!(REPLACING.next(&members), None);
    }

    #[test]
    fn members_that_an_operator_added_are_left_alone() {
        let mut members = members(3, 2);
        silence(&mut members[2], 100 * MINUTE);
        silence(&mut members[4], 100 * MINUTE);
        (members[2].is_managed, members[4].is_managed) = (false, false);
        members[2].occupant = Some(MemberId(4));
        assert_eq!(REPLACING.next(&members), None);
        (members[2].is_managed, members[3].is_managed) = (true, false);
        assert_eq!(REPLACING.next(&members), None);
    }

    #[test]
    fn voters_grow_to_the_number_of_seeds_without_stopping_at_an_even_count() {
        let promoted = |voters_min, voters, learners| match (Policy { voters_min, ..DEFAULT })
            .next(&members(voters, learners))
        {
            Some(Action::Promote(ids)) => ids.len(),
            _ => 0,
        };
        assert_eq!([promoted(3, 3, 1), promoted(3, 2, 2), promoted(3, 1, 1)], [0, 1, 0]);
        assert_eq!([promoted(3, 1, 3), promoted(5, 1, 3), promoted(2, 1, 1)], [2, 2, 1]);
        assert_eq!([promoted(5, 4, 0), promoted(1, 3, 1)], [0, 0]);
    }

    #[test]
    fn a_vote_moves_from_a_stopped_voter_and_back_to_a_seed() {
        let running = |is_seed| Some(Presence::Running { seeds: 3, is_seed, is_new: false });
        let demote = |voter, successor: Option<u64>| {
            Some(Action::Demote { voter: MemberId(voter), successor: successor.map(MemberId) })
        };
        for (voters, learners, action) in [
            (3, 0, None),
            (1, 0, None),
            (3, 1, demote(1, Some(4))),
            (1, 1, demote(1, Some(2))),
            (2, 0, demote(1, None)),
            (4, 0, demote(1, None)),
        ] {
            let mut members = members(voters, learners);
            members[0].presence = Some(Presence::Stopped);
            assert_eq!(DEFAULT.next(&members), action, "{voters} voters, {learners} learners");
            members.last_mut().unwrap().presence = Some(Presence::Stopped);
            assert!(learners == 0 || DEFAULT.next(&members).is_none());
        }

        let mut members = members(3, 2);
        (members[1].presence, members[3].presence) = (running(false), running(false));
        assert_eq!(DEFAULT.next(&members), None);
        members[4].presence = running(true);
        assert_eq!(DEFAULT.next(&members), demote(2, Some(5)));
        silence(&mut members[2], MINUTE);
        assert_eq!(DEFAULT.next(&members), demote(3, Some(5)));
        members[4].presence = running(false);
        assert_eq!(DEFAULT.next(&members), None);
        members[4].presence = Some(Presence::Running { seeds: 3, is_seed: false, is_new: true });
        assert_eq!(DEFAULT.next(&members), demote(3, Some(5)));
    }

    #[test]
    fn a_leader_with_the_list_from_before_a_shrink_does_not_undo_it() {
        let seed = |seeds| Some(Presence::Running { seeds, is_seed: true, is_new: false });
        let (stale, mut members) = (Policy { voters_min: 5, ..DEFAULT }, members(3, 2));
        members[..4].iter_mut().for_each(|member| member.presence = seed(5));
        members[4].is_unannounced = true;
        assert_eq!(stale.next(&members), None);
        (members[4].presence, members[4].is_unannounced) = (seed(3), false);
        assert_eq!(stale.next(&members), None);
        members[4].presence = seed(5);
        assert_eq!(stale.next(&members), Some(Action::Promote([4, 5].map(MemberId).into())));
    }

    #[test]
    fn dead_learners_are_removed() {
        let (mut members, removed) = (members(3, 1), Some(Action::RemoveLearner(MemberId(4))));
        silence(&mut members[3], MINUTE);
        assert_eq!(DEFAULT.next(&members), None);
        members[3].occupant = Some(MemberId(1));
        assert_eq!(DEFAULT.next(&members), removed);
        members[3].occupant = None;
        silence(&mut members[3], LEARNER_TIMEOUT);
        assert_eq!(DEFAULT.next(&members), removed);
    }
}
