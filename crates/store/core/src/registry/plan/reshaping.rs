//! The effect of splitting or merging a network's partitions, as plain data.

use std::sync::Arc;

use crate::{
    base::{key::PartitionId, name::Name},
    store::record::{Partition, PartitionState, Record},
    streams::event::Change,
};

/// The effect of splitting or merging a network's partitions. The set of processes is unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reshaping {
    /// The network.
    pub network: Name,
    /// The number of partitions before the change.
    pub partitions_before: u32,
    /// The number of partitions after the change.
    pub partitions_after: u32,
    /// The cross-partition traffic before the change, in bytes per second.
    pub cut_rate_before: u64,
    /// The cross-partition traffic after the change, in bytes per second.
    pub cut_rate_after: u64,
    /// The partitions that change, by number. All others stay exactly as they are.
    pub changes: Vec<PartitionChange>,
}

/// The change to one partition's set of processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionChange {
    /// The partition.
    pub id: PartitionId,
    /// The worker that owns the partition during the change. `None` if it is not running.
    pub owner: Option<Name>,
    /// The processes that move into the partition, sorted by id.
    pub starts: Vec<Name>,
    /// The processes that move out of the partition, sorted by id.
    pub stops: Vec<Name>,
    /// The number of processes after the change. 0 if the partition is removed.
    pub processes: u32,
    /// The declared load before the change, in parts per million of the network's demand. 0 for a
    /// new partition.
    pub load_ppm_before: u64,
    /// The declared load after the change. 0 if the partition is removed.
    pub load_ppm_after: u64,
}

impl Reshaping {
    /// Derives the summary from the committed changes, and from the network's partition count and
    /// cross-partition traffic after them.
    #[must_use]
    pub fn of(network: &Name, changes: &[Change], partitions: u32, cut_rate: u64) -> Self {
        let mut reshaping = Self {
            network: network.clone(),
            partitions_before: partitions,
            partitions_after: partitions,
            cut_rate_before: cut_rate,
            cut_rate_after: cut_rate,
            changes: Vec::new(),
        };
        let (mut less, mut more) = (0_u64, 0_u64);
        for change in changes {
            let before = change.previous.as_ref().map(|record| &record.value);
            let after = change.current.as_ref().map(|record| &record.value);
            less = less.saturating_add(rate(after));
            more = more.saturating_add(rate(before));
            if let Some(Record::Network(before)) = before {
                reshaping.partitions_before = before.spec.policy.partitions;
            }
            if let Some(id) = change.key.as_partition() {
                reshaping.changes.extend(partition_change(id, before, after));
            }
        }
        reshaping.cut_rate_before = cut_rate.saturating_add(more).saturating_sub(less);
        reshaping.changes.sort_by_key(|change| change.id.index());
        reshaping
    }
}

/// The traffic of a connection.
fn rate(record: Option<&Record>) -> u64 {
    match record {
        Some(Record::Connection(connection)) => {
            connection.edges.iter().fold(0, |sum, edge| sum.saturating_add(edge.rate))
        }
        _ => 0,
    }
}

fn partition_change(
    id: PartitionId,
    before: Option<&Record>,
    after: Option<&Record>,
) -> Option<PartitionChange> {
    let held = |record: Option<&Record>| match record {
        Some(Record::Partition(partition)) => Some(partition.clone()),
        _ => None,
    };
    let (before, after) = (held(before), held(after));
    let owner = before.as_ref().or(after.as_ref())?.owner.as_ref();
    let owner = owner.map(|owner| owner.worker.clone());
    // A tombstone that awaits release counts as having no processes.
    let live = |it: &&Arc<Partition>| it.state != PartitionState::Deleted;
    let (before, after) = (before.as_ref().filter(live), after.as_ref().filter(live));
    if before.is_none() && after.is_none() {
        // A tombstone only lists the processes that its owner must still stop.
        return None;
    }
    let ids = |it: Option<&Arc<Partition>>| -> Vec<Name> {
        it.map_or(Vec::new(), |it| it.processes.iter().map(|one| one.id.clone()).collect())
    };
    let (was, is) = (ids(before), ids(after));
    let without = |these: &[Name], those: &[Name]| -> Vec<Name> {
        these.iter().filter(|id| those.binary_search(id).is_err()).cloned().collect()
    };
    Some(PartitionChange {
        id,
        owner,
        starts: without(&is, &was),
        stops: without(&was, &is),
        processes: u32::try_from(is.len()).unwrap_or(u32::MAX),
        load_ppm_before: before.map_or(0, |it| it.load_ppm),
        load_ppm_after: after.map_or(0, |it| it.load_ppm),
    })
}
