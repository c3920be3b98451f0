//! What becomes of a partition's unsaved state when its owner's session ends.
//!
//! The cluster cannot tell a crash from a network partition, so it records a loss at first. A worker that was only cut off
//! returns with a new session, and still has the state. If it is granted the partition next, it continues with that state under
//! the new epoch, and the record is withdrawn.
//!
//! Invariant: a state continues only if no other grant, and no restore, lies between its epoch and the new one.

use super::of_partition;
use crate::{
    base::{
        extensible::extensible,
        id::{Epoch, SessionId},
        key::PartitionId,
        level::WITH_BREAKERS,
        name::Name,
    },
    store::{
        mutation::InternalMutation,
        record::{PartitionState, WorkerState},
        state::State,
    },
};

extensible! {
    /// The loss of the changes that an owner had not saved.
    pub struct StateLoss {
        /// The owner.
        1 => worker: Option<Name>, since WITH_BREAKERS;
        /// The error that it has reported. Empty if its session has ended.
        2 => cause: String, since WITH_BREAKERS;
        /// When it was recorded.
        3 => at_ms: u64, since WITH_BREAKERS;
        /// Whether it stands even if the worker returns with its state: the worker has reported it, or it includes an earlier one.
        4 => is_final: bool, since WITH_BREAKERS;
        /// Whether the owner had not reported that it served. Then there is no alert, unless the worker reports a loss later.
        5 => was_loading: bool, since WITH_BREAKERS;
    }
}

/// Whether a worker can continue with the state that it has kept from an ended session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuity {
    /// It can, in this epoch.
    Granted(Epoch),
    /// Nobody has been granted the partition yet.
    Pending,
    /// It must discard the state.
    Broken,
}

/// Decides on the state of epoch `kept`, for a worker that is now registered under `session`.
#[must_use]
pub fn continuity(
    state: &State,
    (worker, session): (&Name, SessionId),
    id: &PartitionId,
    kept: Epoch,
) -> Continuity {
    let Some(partition) = state.partition(id) else { return Continuity::Broken };
    if state.level() < WITH_BREAKERS
        || kept.restore != state.identity().restore_epoch
        || partition.state == PartitionState::Deleted
    {
        return Continuity::Broken;
    }

    let is_careless = InternalMutation::KeepsStaleState.is_planted();
    let previous = of_partition(state, id).and_then(|facts| facts.previous_epoch);
    let accepts = state.worker(worker).is_some_and(|worker| worker.state == WorkerState::Active);
    match partition.owner.as_ref().zip(partition.epoch) {
        Some((owner, epoch))
            if owner.session == session && (previous == Some(kept) || is_careless) =>
        {
            Continuity::Granted(epoch)
        }
        None if accepts && partition.epoch == Some(kept) => Continuity::Pending,
        _ if is_careless => Continuity::Pending,
        _ => Continuity::Broken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ApplyNetwork, Command, Grant, Key, Level, Owner,
        fixtures::{accept, chain, empty_state, name, partition, register_worker},
        registry::policy::PolicyCommand,
        registry::status::Abilities,
    };

    /// A worker that has lost its session, kept the state of `net/0`, and registered again.
    struct Returned {
        state: State,
        owner: Owner,
        kept: Epoch,
    }

    impl Returned {
        fn at(level: Level) -> Self {
            let mut state = empty_state();
            accept(&mut state, &Command::RaiseLevel { to: level });
            divide(&mut state, &[0, 0]);
            let first = register_worker(&mut state, "a");
            let abilities = Abilities { keeps_state: true, ..Abilities::default() };
            accept(&mut state, &Command::Policy(PolicyCommand::Declare(first.session, abilities)));
            grant(&mut state, &first);
            let kept = state.partition(&partition("net/0")).unwrap().epoch.unwrap();

            accept(&mut state, &Command::Policy(PolicyCommand::Crashed(first.session)));
            let owner = register_worker(&mut state, "a");
            Self { state, owner, kept }
        }

        fn split_and_merge(&mut self) {
            divide(&mut self.state, &[0, 1]);
            divide(&mut self.state, &[0, 0]);
        }

        fn continuity(&self) -> Continuity {
            let Owner { worker, session } = &self.owner;
            continuity(&self.state, (worker, *session), &partition("net/0"), self.kept)
        }
    }

    /// Applies a network of two processes, with the partition of each.
    fn divide(state: &mut State, assignment: &[u32; 2]) {
        let mut network = chain("net", 2);
        network.spec.policy.partitions = assignment[1] + 1;
        let basis = state.get(&Key::network(&name("net"))).map(|record| record.modified);
        let network = ApplyNetwork { assignment: assignment.to_vec(), basis, ..network };
        accept(state, &Command::ApplyNetwork(network));
    }

    fn grant(state: &mut State, owner: &Owner) {
        let grants = vec![Grant { partition: partition("net/0"), owner: owner.clone() }];
        accept(state, &Command::AssignPartitions { grants });
    }

    #[test]
    fn kept_state_ends_when_a_process_leaves_the_unowned_partition() {
        let mut returned = Returned::at(Level::NEWEST);
        assert_eq!(returned.continuity(), Continuity::Pending);
        returned.split_and_merge();
        assert_eq!(returned.continuity(), Continuity::Broken);
        grant(&mut returned.state, &returned.owner);
        assert_eq!(returned.continuity(), Continuity::Broken);
        assert_eq!(returned.state.check(), Ok(()));
    }

    #[test]
    fn kept_state_ends_when_a_process_leaves_before_the_returned_owner_has_asked() {
        let mut returned = Returned::at(Level::NEWEST);
        grant(&mut returned.state, &returned.owner);
        assert!(matches!(returned.continuity(), Continuity::Granted(_)));
        returned.split_and_merge();
        assert_eq!(returned.continuity(), Continuity::Broken);
    }

    #[test]
    fn a_log_of_level_12_replays_with_the_old_epoch() {
        let mut returned = Returned::at(Level::new(12));
        returned.split_and_merge();
        assert_eq!(returned.continuity(), Continuity::Pending);
    }
}
