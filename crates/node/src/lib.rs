//! The embeddable coordinator of Quorate: consensus, reads, change streams and services.
//!
//! Start a [`Node`] with a [`config::Config`]; read and write in this process through its
//! [`Coordinator`], or over gRPC through its sockets. [`Replica`] is the same without sockets, for
//! simulations.
//!
//! This crate assembles the internal crates `replica`, `control`, `grpc`, `web` and `etcd-server`, and
//! re-exports their public parts. The default feature `web` adds the web UI and the JSON gateway;
//! the feature `etcd` adds etcd's API.
//!
//! Invariants: there are no globals, so several nodes can run in one process; only the log changes
//! the state; a write's error says whether it may have been applied. This crate must not know about
//! command lines.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/layout` enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `exports` | the public parts of `core`, `plan`, `proto` and `storage` |
//! | `paths` | the public parts of the internal crates |
//! | `replica` | [`Replica`]: a coordinator without sockets |
//! | `servers` | the servers for clients and for metrics |
//! | `node` | [`Node`]: a replica behind its sockets |

pub mod replica;

mod exports;
mod node;
mod paths;
mod servers;

pub use coordinator::Coordinator;
pub use exports::{core, plan, proto, storage};
#[cfg(feature = "mutations")]
pub use node::Fault;
pub use node::Node;
#[doc(hidden)]
pub use node::internal;
pub use paths::{
    clock, config, controller, coordinator, health, http, members, metrics, network, planner,
    rejoin, restore, service, transport, watch,
};
pub use quorate_replica::bootstrap::BootstrapError;
pub use replica::{Environment, Replica, StartError};
