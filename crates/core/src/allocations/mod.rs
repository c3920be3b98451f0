//! Pools and their allocations.

pub(crate) mod apply;
pub(crate) mod grant;
pub(crate) mod invariant;
pub mod pool;
pub mod requirement;
pub(crate) mod sums;
