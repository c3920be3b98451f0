//! The commands that change a network's definition or its parallelism.

pub(crate) mod definition;
pub(crate) mod scale;
