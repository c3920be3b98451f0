//! The commands about pools and allocations.

pub(crate) mod allocation;
pub(crate) mod grant;
pub(crate) mod holding;
pub(crate) mod pool;
pub(crate) mod requirement;
pub(crate) mod units;
