//! The partition registry: workers, ownership and placement.

mod partitioning;
mod placement;
