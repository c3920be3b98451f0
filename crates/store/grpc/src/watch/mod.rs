//! Serves change streams. [`quorate_replica::watch`] has their design and computes their messages.
//!
//! Owns where a stream starts (`start`), when it wakes (`hub`, `subscription`), whether its caller
//! may still read it (`watcher`), and its HTTP/2 body (`server`).

mod hub;
mod server;
mod start;
mod subscription;
mod watcher;

pub use hub::{Permit, Ticks, Watches};
pub use server::WatchServer;
