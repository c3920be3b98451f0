//! Definitions of dataflow networks.

pub(crate) mod apply;
pub mod definition;
pub(crate) mod deployment;
pub(crate) mod shard;
pub(crate) mod throughput;
