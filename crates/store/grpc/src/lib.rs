//! The services for clients: gRPC, authentication, admission control, metrics and probes. Internal:
//! only what `quorate-node` re-exports is public API.
//!
//! This crate must not know how a write is committed, nor about the web UI or etcd's API, which are
//! built on it.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/repository/layout` enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `identity` | authentication of callers, and permission checks |
//! | `observed` | reported loads as usage |
//! | `metrics` | Prometheus metrics |
//! | `rpc` | what all gRPC calls have in common: deadline, response memory, status |
//! | `watch` | the server of change streams |
//! | `service` | the gRPC services for clients |
//! | `http` | `/metrics`, `/health`, `/ready`, `/live` |

pub mod http;
pub mod identity;
pub mod metrics;
mod observed;
pub mod rpc;
pub mod service;
pub mod watch;
