//! Counts the responses to this member's vote requests, to recognise a split vote.
//!
//! A rejection names the candidate that the voter has chosen instead. So a candidate can know that nobody will win its
//! term, and need not wait for the election timeout before it tries the next one.

use std::collections::{BTreeMap, BTreeSet};

use quorate_storage::Vote;

/// The known votes in the latest term in which this member was a candidate.
#[derive(Debug, Default)]
pub(super) struct Tally {
    term: u64,
    /// The candidate that each voter has chosen.
    choices: BTreeMap<u64, u64>,
}

impl Tally {
    /// Records that `voter` had `vote` when it responded to a request of `candidate`.
    pub(super) fn record(&mut self, candidate: Vote, voter: u64, vote: Vote) {
        let term = candidate.leader_id.term;
        if term > self.term {
            let me = candidate.leader_id.voted_for;
            *self = Self { term, choices: [(me, me)].into() };
        }
        if term == self.term && vote.leader_id.term == term {
            self.choices.insert(voter, vote.leader_id.voted_for);
        }
    }

    /// Whether no candidate can win `term` without the vote of `absent`. A winner needs a majority of each set of voters.
    pub(super) fn is_split(&self, term: u64, voter_sets: &[BTreeSet<u64>], absent: u64) -> bool {
        let can_win = |candidate: &u64| {
            let may_support = |voter: &&u64| match self.choices.get(voter) {
                Some(choice) => choice == candidate,
                None => **voter != absent,
            };
            voter_sets.iter().all(|set| 2 * set.iter().filter(may_support).count() > set.len())
        };
        term == self.term && !self.choices.values().any(can_win)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member 2 campaigns in term 7, after member 1 has failed.
    fn is_split(voter_sets: &[&[u64]], responses: &[(u64, Vote)]) -> bool {
        let mut tally = Tally::default();
        tally.record(Vote::new(6, 2), 4, Vote::new(6, 4));
        for (voter, vote) in responses {
            tally.record(Vote::new(7, 2), *voter, *vote);
        }
        let sets: Vec<_> = voter_sets.iter().map(|set| set.iter().copied().collect()).collect();
        tally.is_split(7, &sets, 1)
    }

    #[test]
    fn a_vote_is_split_only_once_no_candidate_can_reach_a_majority() {
        let three: &[u64] = &[1, 2, 3];
        assert!(is_split(&[three], &[(3, Vote::new(7, 3))]));
        assert!(!is_split(&[three], &[]));
        assert!(!is_split(&[three], &[(3, Vote::new(7, 2))]));
        assert!(!is_split(&[three], &[(3, Vote::new(6, 3))]), "member 3 may still vote");

        let five: &[u64] = &[1, 2, 3, 4, 5];
        let mut responses = vec![(3, Vote::new(7, 3)), (4, Vote::new(7, 3))];
        assert!(!is_split(&[five], &responses), "member 5 may elect member 3");
        responses.push((5, Vote::new(7, 2)));
        assert!(is_split(&[five], &responses));
    }

    #[test]
    fn a_vote_during_a_change_of_members_is_split_if_either_set_is() {
        let responses = [(3, Vote::new(7, 3)), (4, Vote::new(7, 2))];
        assert!(!is_split(&[&[2, 3, 4]], &responses));
        assert!(is_split(&[&[1, 2, 3], &[2, 3, 4]], &responses));
    }
}
