//! The replicated store: Raft, the transport between members, membership, reads, sessions and
//! change streams. Internal: only what `quorate-node` re-exports is public API.
//!
//! Open a [`Replica`](replica::Replica), serve its peer service and join the cluster. The result is
//! a [`Store`](store::Store), the handle for reads and writes. The module `consensus` begins with
//! an essay on the protocol.
//!
//! Invariants: there are no globals, so several replicas can run in one process; only the log
//! changes the state; a write's error says whether it may have been applied. This crate must not
//! know about planning, controllers or the services for clients.
//!
//! # Modules
//!
//! Each module uses only those above it. A test in `tests/tests/repository/layout` enforces the order.
//!
//! | module | what it holds |
//! | --- | --- |
//! | `opaque` | a shared pointer that saves compile time |
//! | `clock` | the wall clock, as a trait |
//! | `tasks` | the tasks of a coordinator; a critical one that exits early is fatal |
//! | `overload` | what requests cost, and fair queueing between callers |
//! | `config` | configuration: shape, defaults, file, environment, rules |
//! | `security` | TLS for all connections, from one set of credentials |
//! | `unauthenticated` | a limit on the number of unauthenticated connections |
//! | `members` | the membership, as callers see it |
//! | `redundancy` | how many failures the members tolerate |
//! | `outcome` | types of reads and writes: freshness, the outcome of a write, errors |
//! | `transport` | the transport between coordinators: the traits, and their gRPC implementation |
//! | `bootstrap` | forming a cluster exactly once, and joining one |
//! | `consensus` | openraft and the layer around it: proposals, read indexes, membership, leadership |
//! | `session` | forwarding of keep-alives to the leader, and session expiry |
//! | `store` | [`Store`](store::Store), the handle through which everything below reads and writes |
//! | `header` | response headers |
//! | `other_members` | queries for the status of the other members |
//! | `memory` | the memory limit of this coordinator, and its report to the cluster |
//! | `disk` | the disk budget of this coordinator, and its report to the cluster |
//! | `vitals` | health data of all members |
//! | `periodic` | periodic work whose interval is a setting |
//! | `watch` | change streams: cursors into the history |
//! | `initial_settings` | the settings that a new cluster begins with |
//! | `seeds` | founding, joining and rejoining a cluster from a list of seeds |
//! | `presence` | when a member is ready, and the handoff of its vote when it stops |
//! | `replica` | [`Replica`](replica::Replica): storage, consensus and their tasks, without sockets |
//! | `rejoin` | the identity of a member that comes back on an empty disk |
//! | `restore` | a new cluster from a backup or a surviving member, offline |

pub mod bootstrap;
pub mod clock;
pub mod config;
pub mod header;
pub mod members;
pub mod memory;
mod opaque;
pub mod other_members;
pub mod outcome;
pub mod overload;
pub mod periodic;
pub mod redundancy;
pub mod rejoin;
pub mod replica;
pub mod restore;
pub mod security;
pub mod store;
pub mod tasks;
pub mod transport;
pub mod unauthenticated;
pub mod vitals;
pub mod watch;

pub mod consensus;
mod disk;
mod initial_settings;
mod presence;
mod seeds;
mod session;
