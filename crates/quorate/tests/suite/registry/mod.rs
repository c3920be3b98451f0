//! The partition registry: workers, ownership and placement.

mod background;
mod keeping;
mod outages;
mod periodic_saves;
mod policies;
mod scenarios;
mod shards;
mod shared_failures;
mod standbys;
mod stateful;
mod stops;
