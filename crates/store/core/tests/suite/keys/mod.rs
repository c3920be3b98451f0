//! Keys: reads, writes, transactions and times to live.

pub(crate) mod expiry;
pub(crate) mod large_deletes;
mod slips;
