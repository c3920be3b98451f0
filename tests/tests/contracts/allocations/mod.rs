//! Pools and their allocations.

mod leases;
mod requirements;
mod resources;
