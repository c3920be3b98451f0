//! The services for pools, allocations and leases.

mod acquire;
pub(crate) mod pools;
pub(crate) mod resources;
