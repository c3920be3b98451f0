//! The commands that change a network's definition or its parallelism.

pub(crate) mod definition;
pub(crate) mod former_set;
pub(crate) mod network;
pub(crate) mod scale;
pub(crate) mod throughput;
