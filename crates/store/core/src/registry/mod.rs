//! The partition registry, which records which worker owns which part of the work.
//!
//! The work is divided into `Partition` records, which belong to a `Set` or to a dataflow network. A `Worker` is a program
//! that has registered under a session and can own partitions. Each ownership has an epoch, which
//! is a fencing token: a write that is fenced with an older epoch is rejected.
//!
//! For example, `SetCommand::Change` adds the unassigned partition `ingest/acme`, and the workers `a` and
//! `b` send `RegisterWorker`. The leader's `AssignPartitions` grants the partition to `a`. Later,
//! `MovePartitions` names `b` as the target and asks `a` to release it. Worker `a` stops its work
//! and sends `ReleasePartition`, and only then can the leader grant the partition to `b`, in a new
//! epoch. If `a` dies instead, the partition stays with it until its session has ended.
//!
//! # Invariants
//!
//! - A partition has at most one owner, which is a worker that holds a live session.
//! - Only an unowned partition is granted. An ownership ends only when the owner gives the
//!   partition up or its session ends. A policy can request or delay a release, but cannot perform
//!   one.
//! - Each grant of a partition has a higher epoch than that partition's earlier grants. An owned
//!   partition also gets a new epoch when it gains or loses processes, or its set or network is deleted.
//! - An owner that can stay is asked to release a partition only if another worker has `room` for it, or by force.
//! - A deleted partition stays as a tombstone until its ownership has ended.
//! - A worker's name belongs to one session at a time, and a worker without a session is down.
//! - A standby, which is a worker that follows the owner in order to take over quickly, is never
//!   the owner and has no epoch of the partition.
//!
//! This folder must not know how a placement is computed or what a process does. The leader decides
//! outside the state machine, and apply checks each decision again against the current state.
//!
//! `set` defines sets, and `options` how their partitions change owners. `status` is what an owner reports about loading and serving.
//! `policy` remembers crashes, pins, cordons and moves in progress. `plan` holds the planners' decisions as plain data. `component`
//! and `labels` restrict placement, `unsettled` indexes the records that need the leader's attention, and `workers` the live workers and those that are down.

pub(crate) mod apply;
pub mod component;
pub(crate) mod invariant;
pub(crate) mod labels;
mod load;
pub(crate) mod options;
pub mod plan;
pub(crate) mod policy;
pub(crate) mod room;
pub(crate) mod set;
pub(crate) mod standbys;
pub(crate) mod status;
pub(crate) mod unsettled;
pub(crate) mod workers;
