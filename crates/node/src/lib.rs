//! The embeddable coordinator of Quorate: consensus, reads, change streams and services.
//!
//! Start a [`Node`] with a [`config::Config`]; read and write in this process through its
//! [`Coordinator`], or over gRPC through its sockets. [`Replica`] is the same without sockets, for
//! simulations.
//!
//! Invariants: there are no globals, so several nodes can run in one process; only the log changes
//! the state; a write's error says whether it may have been applied. This crate must not know about
//! command lines.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/layout` parses this table and
//! enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `exports` | the public parts of `core`, `plan`, `proto` and `storage` |
//! | `clock` | the wall clock, as a trait |
//! | `tasks` | the tasks of a coordinator; a critical one that exits early is fatal |
//! | `overload` | what requests cost, and fair queueing between callers |
//! | `config` | configuration: shape, defaults, file, environment, rules |
//! | `security` | TLS for all connections, from one set of credentials |
//! | `identity` | authentication of callers, and permission checks |
//! | `strangers` | a limit on the number of unauthenticated connections |
//! | `members` | the membership, as callers see it |
//! | `redundancy` | how many failures the members tolerate |
//! | `outcome` | types of reads and writes: freshness, the outcome of a write, errors |
//! | `activity` | counters of controllers and health checks |
//! | `planner` | runs planning jobs outside consensus, a bounded number at a time |
//! | `network` | planning of networks, splits and merges |
//! | `transport` | the transport between coordinators: the traits, and their gRPC implementation |
//! | `bootstrap` | forming a cluster exactly once, and joining one |
//! | `consensus` | openraft and the layer around it: proposals, read indexes, membership, leadership |
//! | `session` | forwarding of keep-alives to the leader, and session expiry |
//! | `coordinator` | [`Coordinator`], the handle through which everything below reads and writes |
//! | `compat` | adapters for released APIs, and deprecated names |
//! | `other_members` | queries for the status of the other members |
//! | `memory` | the memory limit of this coordinator, and its report to the cluster |
//! | `disk` | the disk budget of this coordinator, and its report to the cluster |
//! | `vitals` | health data of all members |
//! | `periodic` | periodic work whose interval is a setting |
//! | `controller` | the leader's seven controllers, which share one reconcile loop |
//! | `health` | health checks, alerts and the log of events |
//! | `metrics` | Prometheus metrics |
//! | `rpc` | what all gRPC calls have in common: deadline, header, status |
//! | `watch` | change streams |
//! | `service` | the gRPC services for clients |
//! | `http` | `/metrics`, `/health`, `/ready`, `/live` |
//! | `initial_settings` | the settings that a new cluster begins with |
//! | `seeds` | founding, joining and rejoining a cluster from a list of seeds |
//! | `presence` | when a member is ready, and the handoff of its vote when it stops |
//! | `replica` | [`Replica`]: storage, consensus and all background tasks, without sockets |
//! | `rejoin` | the identity of a member that comes back on an empty disk |
//! | `restore` | a new cluster from a backup or a surviving member, offline |
//! | `servers` | the servers for clients and for metrics |
//! | `node` | [`Node`]: a replica behind its sockets |

pub mod clock;
pub mod config;
pub mod controller;
pub mod coordinator;
pub mod health;
pub mod http;
pub mod members;
pub mod metrics;
pub mod network;
pub mod planner;
pub mod rejoin;
pub mod replica;
pub mod restore;
pub mod service;
pub mod transport;
pub mod watch;

mod activity;
mod bootstrap;
mod compat;
mod consensus;
mod disk;
mod exports;
mod identity;
mod initial_settings;
mod memory;
mod node;
mod other_members;
mod outcome;
mod overload;
mod periodic;
mod presence;
mod redundancy;
mod rpc;
mod security;
mod seeds;
mod servers;
mod session;
mod strangers;
mod tasks;
mod vitals;

pub use bootstrap::BootstrapError;
pub use coordinator::Coordinator;
pub use exports::{core, plan, proto, storage};
#[cfg(feature = "mutations")]
pub use node::Fault;
pub use node::Node;
#[doc(hidden)]
pub use node::internal;
pub use replica::{Environment, Replica, StartError};
