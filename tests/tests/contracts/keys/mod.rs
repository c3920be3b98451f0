//! Keys: reads, writes, transactions and times to live.

mod consistency;
mod export;
