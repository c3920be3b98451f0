//! What the state machine stores for networks whose processes exchange messages on workers.
//!
//! A network's definition has two parts. The spec lists the processes and their edges, and the
//! registry partitions it. The options hold what workers and the leader need in addition, such as
//! the configuration of each process. They are stored as JSON in the entry
//! `networks/NETWORK/options`. A process can be divided into shards, each of which owns a part of
//! the message keys, and a `Throughput` record holds what a partition's owner has measured.
//!
//! For example, `DefineNetwork` stores the spec and the options of `orders`. Once its partitions
//! run, their measurements are recorded with `ReportThroughput`. If a process falls behind, the
//! leader proposes `ScaleProcesses` to run more instances of it. A new definition that changes the
//! path of messages is first stored as a pending `Deployment`, and is applied once the messages in
//! flight have finished. `DeleteNetwork` removes the spec and the options together.
//!
//! # Invariants
//!
//! - `DefineNetwork` writes the spec and the options at one revision, or changes nothing.
//! - Default options have no entry. Writing the entry directly needs the same permissions as
//!   defining the network, from the feature level that introduced definitions.
//! - The number of instances of a process stays within its bounds, and scaling never overcommits a
//!   resource that a worker declares.
//! - A shard's name determines its keys. Resharding therefore replaces the processes, which gives
//!   their partitions new epochs and fences the former assignment.
//! - The names of shards and the hash from key to shard are a stored format, and never change.
//! - A throughput record belongs to a partition that exists and is not deleted.
//!
//! This folder must not know how messages are sent or processed, or how the leader decides to
//! scale.
//!
//! `network` validates a spec, and checks the partitions that it is divided into. `definition` has the options and their validation. `deployment` names the entries through which
//! the leader and the workers coordinate a change or a pause of a running network.

pub(crate) mod apply;
pub mod definition;
pub(crate) mod deployment;
pub mod network;
pub(crate) mod shard;
pub(crate) mod throughput;
