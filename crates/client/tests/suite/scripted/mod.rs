//! The client against scripted coordinators, which fail, hang and respond inconsistently on demand.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod call;
mod endpoints;
mod messages;
mod registry;
mod server;
mod sessions;
mod streams;
