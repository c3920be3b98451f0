//! The partitioning that a network's author asked for, kept while the leader has split partitions.

use serde::{Deserialize, Serialize};

use crate::store::record::PartitionPolicy;

/// The partitioning that a network's author asked for, while the leader has put a different one
/// into effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedPartitions {
    /// The number of partitions.
    pub count: u32,
    /// The relative size of each partition. Empty means equal sizes.
    pub shares: Vec<u32>,
}

impl DescribedPartitions {
    /// Returns the partitioning that a policy asks for.
    #[must_use]
    pub fn from_policy(policy: &PartitionPolicy) -> Self {
        Self { count: policy.count(), shares: policy.shares.clone() }
    }

    /// Returns whether a policy asks for this same partitioning, or leaves the count unspecified.
    #[must_use]
    pub fn is_meant_by(&self, policy: &PartitionPolicy) -> bool {
        policy.count() == 0 || Self::from_policy(policy) == *self
    }
}
