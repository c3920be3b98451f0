//! A large hashed set gets its shards in several revisions, so that other writes wait for a few milliseconds at most.
//!
//! The command that creates the set adds the first [`SHARDS_PER_REVISION_MAX`] shards, and checks the quota for all of them. The
//! leader then proposes `SetCommand::Convert` until none is missing, and so does a new leader. That command also adds the shards
//! of partitions that were merged while the set was a network.

use super::Set;
use crate::{
    base::{
        key::{Key, PartitionId},
        name::Name,
    },
    registry::unsettled::started_unsettled_in,
    store::{record::PartitionState, state::State},
};

/// Maximum number of shards that one revision adds to a new set.
pub const SHARDS_PER_REVISION_MAX: u32 = 2_000;

/// The label of the leader's commands that add the missing shards.
pub const CONVERTER_LABEL: &str = "converter";

/// Returns the number of shards that a hashed set has yet to get.
#[must_use]
pub fn missing_shards(state: &State, name: &Name) -> u32 {
    let set = state.value::<Set>(&Key::set(name));
    set.map_or(0, |set| set.count.saturating_sub(state.partitions_in(name)))
}

/// Returns whether a set lacks shards that can be added now. Those of a merged partition wait until its owner has released it.
#[must_use]
pub fn is_filling(state: &State, name: &Name) -> bool {
    missing_shards(state, name) > 0
        && started_unsettled_in(state, name).all(|(.., it)| it.state != PartitionState::Deleted)
}

/// Returns the numbers of the shards that the next revision adds.
pub(crate) fn next_shards(state: &State, name: &Name, set: &Set) -> impl Iterator<Item = u32> {
    // A new set has all shards below this number, and none above.
    let present = state.partitions_in(name);
    let is_missing =
        |number: &u32| state.partition(&PartitionId::new(name.clone(), *number)).is_none();
    let count = missing_shards(state, name).min(SHARDS_PER_REVISION_MAX);
    (present..set.count).chain(0..present).filter(is_missing).take(count as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, Level, Origin, Request, SetCommand, ShardSetOptions, Stamp, apply_request,
        fixtures::{accept, empty_state, name},
        streams::notice,
    };

    #[test]
    fn a_large_set_gets_all_its_shards_in_bounded_revisions() {
        let (mut state, carts) = (empty_state(), name("carts"));
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        let (count, options) = (Some(4_001), ShardSetOptions::default());
        let create = SetCommand::Create { name: carts.clone(), count, options };
        accept(&mut state, &Command::Set(create));

        let mut sizes = vec![state.partitions_in(&carts)];
        while is_filling(&state, &carts) {
            let fill = Request::from(Command::Set(SetCommand::Convert(carts.clone())));
            let fill = Request { origin: Origin::new(CONVERTER_LABEL, ""), ..fill };
            let event = apply_request(&mut state, Stamp::at(0), &fill).event.unwrap();
            assert_eq!(notice::of_event(&event), [], "the set's own notice covers its shards");
            sizes.push(state.partitions_in(&carts));
        }
        assert_eq!(sizes, [2_000, 4_000, 4_001]);
        assert_eq!(state.check(), Ok(()));
    }
}
