//! The partition registry: workers, ownership and placement.

mod drain;
mod needs;
mod network;
mod plan;
mod policies;
mod shards;
mod sidecar;
mod worker;
