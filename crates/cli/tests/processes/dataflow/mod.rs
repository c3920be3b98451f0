//! Dataflow networks and the workers that run them.

mod definition;
mod files;
mod limits;
pub(crate) mod messages;
mod pipelining;
mod programs;
mod state;
