//! Keys: reads, writes, transactions, times to live and exports.

pub mod expiry;
pub(crate) mod export;
pub mod records;
pub mod transaction;
pub(crate) mod typed;
pub(crate) mod value;
