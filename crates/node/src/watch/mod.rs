//! Change streams: every subscriber is a cursor into the history that the state keeps.
//!
//! ```text
//! applied ──> Pacer ──tick──> Subscription ──step──> Cursor ──slice──> Group ──scan──> history
//!                                  │                    └──chunk──> Walk (snapshot)
//!                                  └──frame──> body ──> HTTP/2
//! ```
//!
//! Owns where a stream starts (`start`), its next message (`cursor`, `walk`, `scan`: pure, given a
//! view), when it wakes (`hub`, `subscription`), and the bytes on the wire (`frame`, `server`).
//!
//! Invariants:
//! - A subscriber pulls. It holds a revision and no queue, so a slow one costs nothing that grows
//!   with its lag. A snapshot in progress pins one state; `pins` bounds what those cost. A message
//!   that must wait for memory is dropped, and built again later.
//! - Everything up to a message's resume token was delivered; a revision is never split.
//! - Subscribers with equal filters at equal revisions share the same encoded bytes (`group`).
//! - A stream never ends or skips changes silently: it ends with a status, or sends `RESYNC`.
//!
//! This module must not know about Raft, or how views are produced.

mod cursor;
mod frame;
mod group;
mod hub;
mod pins;
mod scan;
mod server;
mod start;
mod subscription;
mod walk;
mod watcher;

pub use hub::Watches;
#[cfg(feature = "etcd")]
pub(crate) use hub::{Permit, Ticks};
pub use server::WatchServer;

#[cfg(test)]
mod tests;
