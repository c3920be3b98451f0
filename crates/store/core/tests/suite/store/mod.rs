//! The state, its history and its checkpoints.

mod archive;
pub(crate) mod checkpoint;
mod gaps;
mod limits;
mod properties;
mod rewind;
mod script;
