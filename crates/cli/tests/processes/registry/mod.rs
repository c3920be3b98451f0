//! The partition registry: workers, ownership and placement.

mod network;
mod plan;
mod policies;
mod sidecar;
mod worker;
