//! The partition registry: an operator's calls about networks, partitions and workers, and the loop
//! in which a worker owns partitions.

pub mod balance;
pub(crate) mod loads;
pub mod network;
pub mod ownership;
pub mod plan;
pub mod policies;
pub mod reshape;
mod shard_names;
pub mod shard_sets;
pub(crate) mod standbys;
pub mod workers;
