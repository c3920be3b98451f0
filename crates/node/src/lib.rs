//! The coordinator of Quorate, an embedded, consensus-backed cluster store: consensus, reads, change
//! streams and services.
//!
//! Start a [`Node`] with a [`config::Config`]; read and write in this process through its
//! [`Coordinator`], or over gRPC through its sockets. [`Replica`] is the same without sockets, for
//! simulations.
//!
//! This crate re-exports the public parts of the internal crates. The feature `etcd` adds etcd's API.
//!
//! There are no globals, so several nodes can run in one process.

mod exports;
mod paths;

pub use coordinator::Coordinator;
pub use exports::{core, plan, proto, storage};
pub use paths::{
    clock, controller, coordinator, health, http, members, metrics, network, planner, rejoin,
    restore, service, transport, watch,
};
#[cfg(feature = "mutations")]
pub use quorate_node_core::Fault;
#[doc(hidden)]
pub use quorate_node_core::internal;
pub use quorate_node_core::{Node, config, replica};
pub use quorate_replica::bootstrap::BootstrapError;
pub use replica::{Environment, Replica, StartError};
