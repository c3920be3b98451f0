//! Chooses the autopilot's next change of the membership. No IO.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::MemberId;

/// How long a learner may be unreachable before it is removed. Until then it holds back the
/// feature level.
const LEARNER_TIMEOUT: Duration = Duration::from_secs(600);

/// A voter or learner, as the leader sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    pub(super) id: MemberId,
    pub(super) is_voter: bool,
    /// False for a member that an operator added.
    pub(super) is_managed: bool,
    /// Its removal was begun.
    pub(super) is_retired: bool,
    /// It responds, and its log is nearly complete.
    pub(super) is_caught_up: bool,
    /// For how long it has not responded to this leader. None: it responds.
    pub(super) silence: Option<Duration>,
    /// The other member that responds at its address.
    pub(super) occupant: Option<MemberId>,
}

/// One change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// A learner takes a voter's place, in one joint consensus.
    Replace {
        voter: MemberId,
        learner: MemberId,
    },
    Promote(BTreeSet<MemberId>),
    RemoveLearner(MemberId),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    /// The number of seeds.
    pub(super) voters_min: usize,
    pub(super) replace_voters_after: Option<Duration>,
}

impl Policy {
    pub(super) fn next(self, members: &[Observed]) -> Option<Action> {
        let managed = || members.iter().filter(|member| member.is_managed);
        let learners = || managed().filter(|member| !member.is_voter);
        let voters = || managed().filter(|member| member.is_voter);
        let ready = learners().filter(|learner| learner.is_caught_up && !learner.is_retired);
        let mut ready: Vec<MemberId> = ready.map(|learner| learner.id).collect();
        let silent_for = |member: &Observed, limit| member.silence.is_some_and(|it| it >= limit);

        for voter in voters() {
            if let Some(learner) = voter.occupant.filter(|occupant| ready.contains(occupant)) {
                return Some(Action::Replace { voter: voter.id, learner });
            }
        }
        let is_gone = |voter: &&Observed| {
            voter.silence.is_some() && voter.is_retired
                || self.replace_voters_after.is_some_and(|limit| silent_for(voter, limit))
        };
        if let (Some(voter), Some(learner)) = (voters().find(is_gone), ready.first()) {
            return Some(Action::Replace { voter: voter.id, learner: *learner });
        }

        let count = members.iter().filter(|member| member.is_voter).count();
        ready.truncate(self.voters_min.saturating_sub(count));
        // An even number of voters needs a larger quorum and tolerates no more failures.
        if count + ready.len() < self.voters_min && (count + ready.len()).is_multiple_of(2) {
            ready.pop();
        }
        if !ready.is_empty() {
            return Some(Action::Promote(ready.into_iter().collect()));
        }

        let is_dead = |learner: &&Observed| {
            learner.is_retired || learner.occupant.is_some() || silent_for(learner, LEARNER_TIMEOUT)
        };
        learners().find(is_dead).map(|learner| Action::RemoveLearner(learner.id))
    }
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
            is_caught_up: true,
            ..Observed::default()
        };
        (1..=voters + learners).map(member).collect()
    }

    fn silence(member: &mut Observed, silence: Duration) {
        (member.silence, member.is_caught_up) = (Some(silence), false);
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
        (members[3].is_caught_up, members[4].is_caught_up) = (false, false);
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
