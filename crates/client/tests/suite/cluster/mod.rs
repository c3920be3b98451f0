//! The client against three real coordinators with default settings, in simulated time.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod calls;
mod cancellation;
mod expiry;
mod leases;
mod once;
mod ownership;
mod recipes;
mod sockets;
mod streams;
