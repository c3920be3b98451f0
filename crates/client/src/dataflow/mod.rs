//! Dataflow networks: their files and definitions, how they are deployed, and how they scale.

pub mod definition;
pub(crate) mod deployment;
pub(crate) mod namesake;
pub mod network_file;
pub mod scale;
#[doc(hidden)]
pub mod senders;
