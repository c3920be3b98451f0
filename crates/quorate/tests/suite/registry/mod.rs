//! The partition registry: workers, ownership and placement.

mod background;
mod keeping;
mod named_sets;
mod needs;
mod outages;
mod peers;
mod periodic_saves;
mod policies;
mod replaced_sets;
mod scenarios;
mod shards;
mod shared_failures;
mod standbys;
mod stateful;
mod stops;
