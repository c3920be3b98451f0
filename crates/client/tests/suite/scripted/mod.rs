//! The client against scripted coordinators, which fail, hang and respond inconsistently on demand.

#![expect(clippy::unwrap_used, reason = "a test that fails says so by panicking")]

mod endpoints;
mod failover;
mod freshness;
mod messages;
mod once;
mod ownership;
mod pages;
mod retries;
mod server;
mod sessions;
mod sockets;
mod streams;
mod typed;
