//! The client against three real coordinators with default settings, in simulated time.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod allocations;
mod call;
mod from_now;
mod keys;
mod registry;
mod sessions;
mod streams;
