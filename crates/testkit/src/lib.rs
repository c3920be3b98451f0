//! A Quorate cluster in one process, with faults to inject.
//!
//! [`TestService`] runs copies of your service on embedded nodes with production defaults. [`TestCluster`]
//! runs coordinators alone. Both use real sockets, disks and time.
//!
//! [`SimCluster`] runs the real coordinators on a simulated network ([`SimNetwork`]), disk and clock, and
//! [`SimProgram`] runs your client code beside them. With paused time, minutes pass in milliseconds.
//!
//! ```
//! use std::time::Duration;
//! use quorate_core::MemberId;
//! use quorate_replica::outcome::Freshness;
//! use quorate_testkit::{SimCluster, SimOptions, put};
//! use tokio::time::Instant;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = SimCluster::start(SimOptions::default()).await?;
//! let leader = cluster.leader(Duration::from_secs(10)).await?;
//!
//! // Write through a follower, while the other one has crashed.
//! let mut others = cluster.members().filter(|id| *id != leader);
//! let (writer, victim) = (others.next().unwrap(), others.next().unwrap());
//! drop(others);
//! cluster.crash(victim);
//! let deadline = Instant::now() + Duration::from_secs(5);
//! cluster.coordinator(writer)?.propose(put("key", "value"), deadline).await?;
//!
//! // It comes back with what it had synced, and catches up.
//! cluster.restart(victim).await?;
//! let agreed = cluster.converge(Duration::from_secs(30)).await?;
//! assert_eq!(agreed.revision.get(), 2, "the settings of a new cluster, and what was written");
//! cluster.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! [`Proxy`] is a TCP proxy in front of a real coordinator, which drops or delays traffic.
//!
//! [`simulation`] is Quorate's own randomized test: clients run under faults, and their history is checked.
//! `cargo run --release -p quorate-testkit --bin simulate -- --seeds 200 --time 120` runs many seeds, each
//! deterministically ([`simulate`], [`repeats`]). The command `mutants` plants known bugs (`MUTATIONS.md`).
//!
//! The simulation has crashes, lost power, cut, blocked, held and throttled links, broken connections,
//! slow and hung disks, paused processes, and clocks that jump or drift. It has no full disks.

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
pub mod simulation;
mod test_cluster;
mod transcript;
mod wait;

pub use clock::SimClock;
pub use cluster::{Agreed, NoLeader, NotConverged, NotRunning, SimCluster, SimOptions, put};
pub use course::{repeats, simulate};
pub use network::{Conditions, Counts, SimNetwork};
pub use program::SimProgram;
pub use proxy::{Faults, Proxy};
pub use test_cluster::{TestCluster, TestClusterError, TestService};
