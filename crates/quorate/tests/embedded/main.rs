//! `Node` itself: its threads, files and sockets, and the in-process path. These tests use real clocks.
//! What a client can do without a node is tested in simulated time, in the target `suite`.

#![expect(clippy::unwrap_used, reason = "tests")]

#[path = "../common/mod.rs"]
mod common;
mod direct;
mod guest;
mod node;
mod rig;
mod secured;
mod shards;
mod user_code;
mod worker;
