//! The commands about workers, networks and the ownership of partitions.

mod anti_affinity;
pub(crate) mod blame;
pub(crate) mod crash;
pub(crate) mod handoff;
pub(crate) mod network;
pub(crate) mod ownership;
pub(crate) mod policy;
mod resize;
pub(crate) mod standbys;
mod status;
pub(crate) mod worker;
