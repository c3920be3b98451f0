//! The services of the partition registry: shard sets, networks, partitions, workers and their reports.

pub(crate) mod heartbeat;
pub(crate) mod holders;
pub(crate) mod load_reports;
pub(crate) mod network;
pub(crate) mod ownership;
pub(crate) mod partitions;
mod peers;
mod placement;
mod shard_names;
pub(crate) mod shard_sets;
mod split_merge;
pub(crate) mod standbys;
pub(crate) mod workers;
