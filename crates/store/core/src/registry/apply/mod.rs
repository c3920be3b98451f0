//! The commands about workers, sets and the ownership of partitions.

mod anti_affinity;
pub(crate) mod blame;
pub(crate) mod crash;
pub(crate) mod handoff;
pub(crate) mod ownership;
pub(crate) mod policy;
pub(crate) mod resize;
pub(crate) mod set;
pub(crate) mod standbys;
mod status;
pub(crate) mod worker;
