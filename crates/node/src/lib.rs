//! The embeddable coordinator of Quorate: consensus, reads, change streams and services.
//!
//! Start a [`Node`] with a [`config::Config`]; read and write in this process through its
//! [`Coordinator`], or over gRPC through its sockets. [`Replica`] is the same without sockets, for
//! simulations.
//!
//! Invariants: no globals, several nodes run in one process; nothing but the log changes the state;
//! an error of a write says whether it was applied. Must not know about command lines.
//!
//! # Modules
//!
//! Each uses only those above it. A test of `tests/tests/layout` reads this list and holds the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `exports` | the public parts of `core`, `plan`, `proto` and `storage` |
//! | `clock` | the time of day, as a trait |
//! | `tasks` | the tasks of a coordinator, of which some must not end before it |
//! | `overload` | what requests cost, and fair queueing between callers |
//! | `config` | configuration: shape, defaults, file, environment, rules |
//! | `security` | how connections are secured, by one set of credentials |
//! | `identity` | who calls, and what that one may do |
//! | `strangers` | connections of which nobody knows who made them, a bounded number |
//! | `members` | who the coordinators are, as callers see it |
//! | `redundancy` | how many failures the members tolerate |
//! | `outcome` | what a caller is told: freshness, outcome of a write, why there is no answer |
//! | `activity` | what controllers and health checks did, in numbers |
//! | `planner` | where plans are made: beside consensus, a bounded number at a time |
//! | `network` | planning of networks, splits and merges |
//! | `transport` | how coordinators reach each other: the traits, and gRPC behind them |
//! | `bootstrap` | how a cluster comes into being exactly once, and how a coordinator joins one |
//! | `consensus` | openraft and the ways in and out of it: proposals, read indexes, members, leadership |
//! | `session` | keep-alives on their way to the leader, and the end of sessions that are not heard |
//! | `coordinator` | [`Coordinator`], the handle through which everything below reads and writes |
//! | `compat` | adapters for released APIs, and deprecated names |
//! | `other_members` | what the other members say of themselves |
//! | `memory` | the memory limit of this coordinator, and its report to the cluster |
//! | `disk` | the disk budget of this coordinator, and its report to the cluster |
//! | `vitals` | how all members are doing |
//! | `periodic` | what is done periodically, with an interval that is a setting |
//! | `controller` | what the leader does without being asked, in seven controllers of one shape |
//! | `health` | health checks, alerts and the log of events |
//! | `metrics` | what is counted, for Prometheus |
//! | `rpc` | what all gRPC calls have in common: deadline, header, status |
//! | `watch` | change streams |
//! | `service` | the gRPC services for clients |
//! | `http` | `/metrics`, `/health`, `/ready`, `/live` |
//! | `initial_settings` | the settings that a new cluster begins with |
//! | `seeds` | founding, joining and rejoining a cluster from a list of seeds |
//! | `presence` | when a member is ready, and the handoff of its vote when it stops |
//! | `replica` | [`Replica`]: storage, consensus and all that acts by itself, without sockets |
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
