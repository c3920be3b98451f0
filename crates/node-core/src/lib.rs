//! Assembles a coordinator from `replica`, `control`, `grpc`, `web` and `etcd-server`.
//! Internal: `quorate-node` and `quorate` export the public parts.
//!
//! The feature `web` adds the web UI and the JSON gateway, and `etcd` adds etcd's API.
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
//! | `config` | the public parts of `replica`'s configuration |
//! | `replica` | [`Replica`]: a coordinator without sockets |
//! | `servers` | the servers for clients and for metrics |
//! | `node` | [`Node`]: a replica behind its sockets |

pub mod config;
pub mod replica;

mod node;
mod servers;

#[cfg(feature = "mutations")]
pub use node::Fault;
pub use node::Node;
#[doc(hidden)]
pub use node::internal;
pub use replica::Replica;
