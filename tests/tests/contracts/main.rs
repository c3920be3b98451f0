//! What callers may rely on. The tests cite the numbers of docs/reference/guarantees.md.
//!
//! They run real coordinators in simulated time, with default settings unless a comment says why not.
//! `QUORATE_SEED` picks another schedule. Only the tests in [`sockets`] use real clocks.

mod allocations;
mod call;
mod clients;
mod cluster;
mod commands;
mod common;
mod connections;
mod dataflow;
mod keys;
mod raw;
mod registry;
mod sessions;
mod sockets;
mod streams;
