//! Splitting and merging partitions.

use std::sync::Arc;

use quorate_core::{PartitionId, registry::plan::Reshaping};
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, Read, Write, rpc},
    client::Client,
    registry::plan::part,
};

impl Client {
    /// Splits a partition into `into` parts (at least 2) with the network's strategy. One part
    /// keeps the partition's number and the others get unused ones. Other partitions are
    /// unchanged.
    pub fn split_partition(&self, partition: &PartitionId, into: u32) -> Call<Split> {
        Call::new(self, Split { partition: partition.clone(), into })
    }

    /// Returns what [`Client::split_partition`] would do now (a dry run).
    pub fn plan_split(&self, partition: &PartitionId, into: u32) -> Call<PlanSplit> {
        Call::new(self, PlanSplit { partition: partition.clone(), into })
    }

    /// Merges partitions of one network into the one with the lowest number. Other partitions keep
    /// their numbers.
    pub fn merge_partitions(&self, partitions: Vec<PartitionId>) -> Call<Merge> {
        Call::new(self, Merge { partitions: partitions.into() })
    }

    /// Returns what [`Client::merge_partitions`] would do now (a dry run).
    pub fn plan_merge(&self, partitions: Vec<PartitionId>) -> Call<PlanMerge> {
        Call::new(self, PlanMerge { partitions: partitions.into() })
    }
}

/// Splits a partition.
#[derive(Debug, Clone)]
pub struct Split {
    partition: PartitionId,
    into: u32,
}

impl Write for Split {}

impl Operation for Split {
    type Output = Reshaping;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        partition_service_client::PartitionServiceClient.split(SplitPartitionRequest)
            -> SplitPartitionResponse
    );

    fn request(&self, carried: Carried) -> v1::SplitPartitionRequest {
        let (partition, into) = (self.partition.to_string(), self.into);
        v1::SplitPartitionRequest { partition, into, context: carried.context }
    }

    fn read(&self, answer: v1::SplitPartitionResponse) -> Result<Reshaping, ConvertError> {
        part(answer.reshaping, "reshaping")
    }
}

/// Plans a split without executing it.
#[derive(Debug, Clone)]
pub struct PlanSplit {
    partition: PartitionId,
    into: u32,
}

impl Read for PlanSplit {}

impl Operation for PlanSplit {
    type Output = Reshaping;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        partition_service_client::PartitionServiceClient.plan_split(PlanSplitRequest)
            -> PlanSplitResponse
    );

    fn request(&self, carried: Carried) -> v1::PlanSplitRequest {
        let (partition, into) = (self.partition.to_string(), self.into);
        v1::PlanSplitRequest { partition, into, read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::PlanSplitResponse) -> Result<Reshaping, ConvertError> {
        part(answer.reshaping, "reshaping")
    }
}

/// Merges partitions.
#[derive(Debug, Clone)]
pub struct Merge {
    partitions: Arc<[PartitionId]>,
}

impl Write for Merge {}

impl Operation for Merge {
    type Output = Reshaping;
    const IS_LONG: bool = true;
    rpc!(
        Write,
        partition_service_client::PartitionServiceClient.merge(MergePartitionsRequest)
            -> MergePartitionsResponse
    );

    fn request(&self, carried: Carried) -> v1::MergePartitionsRequest {
        v1::MergePartitionsRequest { partitions: texts(&self.partitions), context: carried.context }
    }

    fn read(&self, answer: v1::MergePartitionsResponse) -> Result<Reshaping, ConvertError> {
        part(answer.reshaping, "reshaping")
    }
}

/// Plans a merge without executing it.
#[derive(Debug, Clone)]
pub struct PlanMerge {
    partitions: Arc<[PartitionId]>,
}

impl Read for PlanMerge {}

impl Operation for PlanMerge {
    type Output = Reshaping;
    const IS_LONG: bool = true;
    rpc!(
        Read,
        partition_service_client::PartitionServiceClient.plan_merge(PlanMergeRequest)
            -> PlanMergeResponse
    );

    fn request(&self, carried: Carried) -> v1::PlanMergeRequest {
        let read = Some(carried.read.into());
        v1::PlanMergeRequest { partitions: texts(&self.partitions), read }
    }

    fn read(&self, answer: v1::PlanMergeResponse) -> Result<Reshaping, ConvertError> {
        part(answer.reshaping, "reshaping")
    }
}

fn texts(partitions: &[PartitionId]) -> Vec<String> {
    partitions.iter().map(ToString::to_string).collect()
}
