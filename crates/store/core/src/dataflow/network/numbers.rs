//! The numbers of a network's partitions.
//!
//! Invariants, from `WITH_STABLE_NUMBERS` on: a partition keeps its number for life, and a new one gets a number that
//! its network has never used, also not for a tombstone. A network that is deleted and applied again is a new one, and
//! is numbered from 0. Below that level, the numbers have no gaps, so the last partitions take over those that become free.

use std::collections::BTreeSet;

use crate::{
    base::{
        key::{Key, PartitionId},
        level::WITH_STABLE_NUMBERS,
        name::Name,
    },
    registry::policy::NextPartition,
    store::{
        record::{Partition, PartitionState},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// Numbers the partitions of a plan. `former` has, for each of them, the number of the partition that it continues, or
/// `None` if it is new.
#[must_use]
pub fn assign(state: &State, network: &Name, former: &[Option<u32>]) -> Vec<u32> {
    let may_have_gaps = state.level() >= WITH_STABLE_NUMBERS;
    let may_stay = |number: &u32| may_have_gaps || (*number as usize) < former.len();
    let kept: BTreeSet<u32> = former.iter().flatten().copied().filter(may_stay).collect();

    let mut free = (first_unused(state, network)..u32::MAX).filter(|number| !kept.contains(number));
    // Apply rejects `u32::MAX`.
    let number =
        |former: &Option<u32>| former.filter(may_stay).or_else(|| free.next()).unwrap_or(u32::MAX);
    former.iter().map(number).collect()
}

/// Returns the lowest number that a new partition may have.
pub(crate) fn first_unused(state: &State, network: &Name) -> u32 {
    if state.level() < WITH_STABLE_NUMBERS || state.get(&Key::network(network)).is_none() {
        return 0;
    }
    let remembered = state.policy(&NextPartition(network)).copied().unwrap_or(0);
    remembered.max(after(state.all_in::<Partition>(network).map(|(id, _)| id)))
}

/// Returns the number that follows the highest of these ids, or 0 if there are none.
pub(crate) fn after(ids: impl Iterator<Item = PartitionId>) -> u32 {
    ids.map(|id| id.index().saturating_add(1)).max().unwrap_or(0)
}

/// Rejects a plan that gives a new partition a used number. It was made before the feature level was raised.
pub(crate) fn refuse_reuse(
    state: &State,
    network: &Name,
    assignment: &[u32],
) -> Result<(), Rejection> {
    let first_unused = first_unused(state, network);
    let used: BTreeSet<u32> = assignment.iter().copied().filter(|it| *it < first_unused).collect();
    for number in used {
        let id = PartitionId::new(network.clone(), number);
        if state.partition(&id).is_none_or(|found| found.state == PartitionState::Deleted) {
            let message = format!("partition {id} was removed, and its number is not used again");
            let rejection = Rejection::new(Reason::StalePlan, message);
            return Err(Rejection { field: "assignment".into(), ..rejection });
        }
    }
    Ok(())
}
