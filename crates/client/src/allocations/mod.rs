//! Allocations: the calls that manage pools, and leases that a program holds while it works.

pub mod leases;
pub mod pools;
