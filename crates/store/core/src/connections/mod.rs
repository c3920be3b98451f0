//! Connections between partitions, and the links between workers that carry them.
//!
//! A `Connection` lists the edges of a network that lead from one partition to another. It depends
//! only on the network. Its `ConnectionStatus` says whether the current owners of the two
//! partitions are connecting, up, broken or have failed. A `Link` is the path from one worker to
//! another, and carries all connections in that direction, so one report can cover many of them.
//!
//! For example, `ApplyNetwork` creates the connection `orders/0->orders/1`. The `AssignPartitions`
//! that gives both partitions an owner also creates the status, and the link if it is new. The
//! workers report what they observe with `LinkCommand::Report`, or for single connections with
//! `ReportConnections`, and the status follows. The leader's `ManageConnections` applies timeouts
//! and retries. When either partition loses its owner, the status is deleted.
//!
//! Sets store neither connections nor statuses. One `Edge` stands for all connections between two
//! sets, and each takes its state from its link: see `edge`.
//!
//! # Invariants
//!
//! - A connection has a status exactly while both its partitions have owners. The status names
//!   their epochs and sessions, and changes at the same revision as they do.
//! - A report names the epochs that it was observed in, and is ignored if they have changed.
//! - From feature level 10, each pair of workers with a stored connection between them has a link that
//!   counts those connections. A link that carries nothing stays only while it is broken or avoided.
//! - A link names the live sessions and the addresses of both workers. It ends with either session,
//!   and gets a new epoch when an address changes.
//! - No connection is up while an end reports its link as broken.
//!
//! This folder must not know how workers connect or what they send. It only records what they
//! report, and never ends an ownership because of it.
//!
//! `adjacency` indexes the connections by partition. `link::series` decides from a link's recent
//! failures whether placement should avoid it.

pub(crate) mod adjacency;
pub(crate) mod apply;
pub mod connection;
pub(crate) mod edge;
pub(crate) mod invariant;
pub(crate) mod link;
