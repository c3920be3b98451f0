//! Knows which processes of a network may still run in the partition that they have left.
//!
//! A split or merge gives processes to their new partition immediately. The former owner keeps a deleted partition that lists
//! them, until it has stopped them or its session has ended.

use quorate_client::{Client, OwnedPartition, internal::LiveMirror};
use quorate_core::{
    Filter, Kind, Name, Partition, PartitionState, RecordValue as _, internal::replaced_by,
};

/// Follows the partitions of one network.
pub(super) struct FormerOwners {
    partitions: LiveMirror,
    /// The processes of the deleted partitions.
    leaving: Vec<Name>,
}

impl FormerOwners {
    pub(super) async fn open(client: &Client, network: &Name) -> Result<Self, quorate::Error> {
        let network = Some(network.clone());
        let filter = Filter { kinds: vec![Kind::Partition], network, ..Filter::default() };
        let partitions = LiveMirror::open(client, filter).await?;
        Ok(Self { leaving: leaving(&partitions), partitions })
    }

    /// Waits until the answers may have changed. Logs and retries failures. Cancel safe.
    pub(super) async fn changed(&mut self) {
        if !self.partitions.next().await.is_empty() {
            self.leaving = leaving(&self.partitions);
        }
    }

    /// Returns whether no former owner runs any process of a partition, or a shard that one of them replaces.
    pub(super) fn have_stopped(&self, partition: &OwnedPartition) -> bool {
        // The deleted partitions appear at the revision of the epoch, which another watch has reported.
        if self.partitions.revision() < partition.epoch().revision {
            return false;
        }
        !partition.processes().iter().any(|process| {
            let is_replaced = replaced_by(&process.id);
            self.leaving.iter().any(|former| *former == process.id || is_replaced(former))
        })
    }
}

fn leaving(partitions: &LiveMirror) -> Vec<Name> {
    let partitions = partitions.values().filter_map(Partition::of);
    let deleted = partitions.filter(|partition| partition.state == PartitionState::Deleted);
    deleted.flat_map(|partition| &partition.processes).map(|process| process.id.clone()).collect()
}
