//! What callers may rely on. The tests cite the numbers of docs/concepts/guarantees.md.
//!
//! They run real coordinators in simulated time, with default settings unless a comment says why not.
//! `QUORATE_SEED` picks another schedule. Only the tests in [`sockets`] use real clocks.

#![expect(clippy::unwrap_used, reason = "a test that fails says where")]

mod backups;
mod clients;
mod cluster;
mod commands;
mod common;
mod connections;
mod consistency;
mod definitions;
mod errors;
mod eviction;
mod export;
mod interface;
mod leases;
mod links;
mod lists;
mod membership;
mod monitor;
mod overload;
mod ownership;
mod pipeline;
mod raw;
mod requirements;
mod resources;
mod sessions;
mod shaping;
mod sockets;
mod stream_ends;
mod streams;
mod views;
mod workers;
