//! What the leader does without being asked: controllers, planning and health checks. Internal:
//! only what `quorate-node` re-exports is public API.
//!
//! Any voter can lead, so every coordinator runs this. Controllers derive everything from the
//! state, and propose commands like any client. This crate must not know about Raft or gRPC.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/repository/layout` enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `activity` | counters of controllers and health checks |
//! | `planner` | runs planning jobs outside consensus, a bounded number at a time |
//! | `network` | planning of networks, splits and merges |
//! | `coordinator` | [`Coordinator`](coordinator::Coordinator): a store with a planner and counters |
//! | `controller` | the leader's controllers, which share one reconcile loop |
//! | `health` | health checks, alerts and the log of events |
//! | `start` | starts all of this on a replica |

pub mod activity;
pub mod controller;
pub mod coordinator;
pub mod health;
pub mod network;
pub mod planner;

mod start;

pub use start::Control;
