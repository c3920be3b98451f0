//! The loads that owners have reported, as usage of their partitions' declared needs.

use quorate_core::{Key, Load, LoadId, Partition, PartitionId, RecordValue as _, Resources, State};

/// Returns a partition's reported load in parts per million, and its needs times that load. A set's partition has no
/// such usage, because its load is in millionths of the set's own unit.
pub(crate) fn observed(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
) -> Option<(u64, Resources)> {
    let Load { load_ppm } =
        *Load::of(&state.get(&Key::load(&LoadId::Partition(id.clone())))?.value)?;
    if partition.processes.is_empty() {
        return Some((load_ppm, Resources::default()));
    }

    let used = |need: u64| {
        u64::try_from(u128::from(need) * u128::from(load_ppm) / 1_000_000).unwrap_or(u64::MAX)
    };
    Some((
        load_ppm,
        partition.demand.iter().map(|(name, need)| (name.clone(), used(need))).collect(),
    ))
}
