//! The views: who serves a partition, who holds an allocation, and who is at the ends of a connection.
//!
//! | row | one for each | joined with |
//! | --- | --- | --- |
//! | [`Route`] | partition | its status and replicas, those of its parent shard, its owner's address |
//! | [`Grant`] | allocation | its status, its session, its partition's owner |
//! | [`Path`] | connection | its status, both partitions, their owners' addresses |
//! | [`Path`] | pair of partitions at the ends of an edge | their owners, those owners' addresses and link |
//!
//! Invariant: a row is a pure function of the records at one revision, and is never stored. Coordinators run that
//! function on their state, and clients of an older cluster on the records that they watch.
//!
//! Holds and reasons for waiting change without a revision, so no row has them. Nor does it have loads, processes or
//! edges, which keeps the changes of a failover small.

pub(crate) mod grant;
pub(crate) mod join;
pub(crate) mod path;
pub(crate) mod route;
pub(crate) mod source;

pub use self::{
    grant::Grant,
    path::{Path, PathId},
    route::{Route, RouteState},
    source::Endpoint,
};
