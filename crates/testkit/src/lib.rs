//! A Quorate cluster in one process, with faults to inject.
//!
//! [`TestService`] runs copies of your service on embedded nodes with production defaults. [`TestCluster`]
//! runs coordinators alone. Both use real sockets, disks and time.
//!
//! [`Proxy`] is a TCP proxy in front of a real coordinator, which drops or delays traffic.
//!
//! The hidden items of this crate are Quorate's own simulator.

mod clock;
mod cluster;
mod connection;
mod course;
mod disk;
#[doc(hidden)]
pub mod internal;
mod network;
mod peer;
mod program;
mod proxy;
mod rpc;
#[cfg(test)]
mod schedules;
#[cfg(test)]
mod seeded;
#[doc(hidden)]
pub mod simulation;
mod test_cluster;
mod transcript;
mod wait;

#[doc(hidden)]
pub use clock::SimClock;
pub use cluster::{Agreed, NotConverged, NotRunning};
#[doc(hidden)]
pub use cluster::{NoLeader, SimCluster, SimOptions, put};
#[doc(hidden)]
pub use course::{repeats, simulate};
#[doc(hidden)]
pub use network::{Conditions, Counts, SimNetwork};
#[doc(hidden)]
pub use program::SimProgram;
pub use proxy::{Faults, Proxy};
pub use test_cluster::{TestCluster, TestClusterError, TestService};
