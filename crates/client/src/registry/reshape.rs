//! Splitting and merging partitions.

use quorate_core::{PartitionId, registry::plan::Reshaping};
use quorate_proto::{
    convert::{nested, texts},
    rpc::partition,
    v1,
};

use crate::{call::Call, client::Client};

impl Client {
    /// Splits a partition into `into` parts (at least 2) with the network's strategy. One part
    /// keeps the partition's number and the others get unused ones. Other partitions are
    /// unchanged.
    pub fn split_partition(
        &self,
        partition: &PartitionId,
        into: u32,
    ) -> Call<partition::Split, Reshaping> {
        let request =
            v1::SplitPartitionRequest { partition: partition.to_string(), into, context: None };
        Call::write(self, partition::Split(request))
            .long()
            .decode(|response| nested(response.reshaping, "reshaping"))
    }

    /// Returns what [`Client::split_partition`] would do now (a dry run).
    pub fn plan_split(
        &self,
        partition: &PartitionId,
        into: u32,
    ) -> Call<partition::PlanSplit, Reshaping> {
        let request = v1::PlanSplitRequest { partition: partition.to_string(), into, read: None };
        Call::read(self, partition::PlanSplit(request))
            .long()
            .decode(|response| nested(response.reshaping, "reshaping"))
    }

    /// Merges partitions of one network into the one with the lowest number. Other partitions keep
    /// their numbers.
    pub fn merge_partitions(
        &self,
        partitions: Vec<PartitionId>,
    ) -> Call<partition::Merge, Reshaping> {
        let request = v1::MergePartitionsRequest { partitions: texts(partitions), context: None };
        Call::write(self, partition::Merge(request))
            .long()
            .decode(|response| nested(response.reshaping, "reshaping"))
    }

    /// Returns what [`Client::merge_partitions`] would do now (a dry run).
    pub fn plan_merge(
        &self,
        partitions: Vec<PartitionId>,
    ) -> Call<partition::PlanMerge, Reshaping> {
        let request = v1::PlanMergeRequest { partitions: texts(partitions), read: None };
        Call::read(self, partition::PlanMerge(request))
            .long()
            .decode(|response| nested(response.reshaping, "reshaping"))
    }
}
