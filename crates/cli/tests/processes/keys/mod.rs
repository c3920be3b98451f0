//! Keys: reads, writes, transactions and times to live.

mod etcd;
mod habits;
mod import;
mod kv;
