//! The partition registry: workers, ownership and placement.

mod heartbeat_records;
mod heartbeats;
mod ownership;
mod shaping;
mod shard_names;
mod shard_sets;
mod workers;
