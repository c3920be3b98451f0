//! The coordinator of Quorate, for programs that add their own health checks or partitioning
//! strategies. Other programs embed a coordinator through the crate `quorate`.
//!
//! Start a [`Node`] with a [`config::Config`]. Register a [`health::HealthCheck`] or a
//! [`plan::BalanceStrategy`] in its [`Environment`].
//!
//! The default feature `web` adds the web UI and the JSON gateway, and `etcd` adds etcd's API.
//!
//! Invariants: there are no globals, so several nodes can run in one process; only the log changes
//! the state; a write's error says whether it may have been applied. This crate must not know about
//! command lines.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/repository/layout` enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `config` | the configuration |
//! | `core` | the types that health checks and strategies read |
//! | `health` | what a health check implements |
//! | `plan` | what a partitioning strategy implements |
//! | `replica` | a coordinator without sockets |
//! | `servers` | the servers for clients and for metrics |
//! | `node` | [`Node`]: a replica behind its sockets |

pub mod config;
pub mod core;
pub mod health;
pub mod plan;

mod node;
mod replica;
mod servers;

#[cfg(feature = "mutations")]
#[doc(hidden)]
pub use node::Fault;
pub use node::Node;
#[doc(hidden)]
pub use node::internal;
pub use quorate_replica::bootstrap::BootstrapError;
pub use quorate_storage::{Fatal, OpenError};
#[doc(hidden)]
pub use replica::Replica;
pub use replica::{Environment, StartError};
