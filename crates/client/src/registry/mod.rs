//! The partition registry: an operator's calls about networks, partitions and workers, and the loop
//! in which a worker owns partitions.

pub mod balance;
mod drains;
pub(crate) mod loads;
mod needs;
pub mod network;
pub mod ownership;
pub mod plan;
pub mod policies;
pub mod reshape;
mod shard_edges;
mod shard_names;
pub mod shard_sets;
pub(crate) mod standbys;
pub mod workers;
