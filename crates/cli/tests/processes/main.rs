//! The built command against real processes: what it prints, in tables and JSON, and how it exits.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, helpers too")]

mod access;
mod allocations;
mod cluster;
mod dataflow;
mod dev;
mod escapes;
mod harness;
mod keys;
mod offline;
mod registry;
mod sessions;
mod streams;
