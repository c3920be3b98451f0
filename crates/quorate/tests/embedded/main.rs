//! The crate as a service uses it: real nodes in this process, on loopback.

#![expect(clippy::unwrap_used, reason = "tests")]

mod direct;
mod follow;
mod guest;
mod node;
mod policies;
mod rig;
mod secured;
mod shards;
mod singleton;
mod stateful;
mod values;
mod worker;
