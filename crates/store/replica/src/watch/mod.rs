//! Change streams: every subscriber is a cursor into the history that the state keeps.
//!
//! ```text
//! applied ──> Index ──wake──> Subscription ──step──> Cursor ──slice──> Group ──scan──> history
//!                                  │                    └──chunk──> Walk (snapshot)
//!                                  └──frame──> body ──> HTTP/2
//! ```
//!
//! This module computes a stream's next message from a view, without IO. The pacer and the
//! subscriptions that drive it are in `quorate-grpc`.
//!
//! Invariants:
//! - A subscriber pulls. It holds a revision and no queue, so a slow one costs nothing that grows
//!   with its lag. A snapshot in progress pins one state; `pins` bounds what those cost. A message
//!   that must wait for memory is dropped, and built again later.
//! - A change wakes only the subscribers that it may concern, and they skip all others (`index`). Only the
//!   subscribers of a popular topic wait for their notification (`pace`).
//! - A cursor says whether its next step is light. Any other runs in the queue of heavy reads, off the runtime's threads.
//! - Everything up to a message's resume token was delivered; a revision is never split.
//! - Subscribers with equal filters at equal revisions share the same encoded bytes (`group`).
//! - A stream never ends or skips changes silently: it ends with a status, or sends `RESYNC`.
//!
//! This module must not know about Raft, or how views are produced.

pub mod cursor;
pub mod frame;
pub mod group;
pub mod index;
mod pace;
pub mod pins;
pub mod scan;
mod slots;
pub mod walk;

#[cfg(test)]
mod tests;
