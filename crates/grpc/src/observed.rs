//! The loads that owners have reported, as usage of their partitions' declared needs.

use quorate_core::{Key, Load, LoadId, Partition, PartitionId, RecordValue as _, Resources, State};

/// Returns a partition's reported load in parts per million, and its needs times that load.
pub(crate) fn observed(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
) -> Option<(u64, Resources)> {
    let Load { load_ppm } =
        *Load::of(&state.get(&Key::load(&LoadId::Partition(id.clone())))?.value)?;
    let used = |need: u64| {
        u64::try_from(u128::from(need) * u128::from(load_ppm) / 1_000_000).unwrap_or(u64::MAX)
    };
    Some((
        load_ppm,
        partition.demand.iter().map(|(name, need)| (name.clone(), used(need))).collect(),
    ))
}
