//! The services for keys: reads, writes, transactions, times to live and exports.

pub mod direct;
mod expiry;
pub(crate) mod export;
pub(crate) mod page;
pub(crate) mod store;
