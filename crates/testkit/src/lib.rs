//! A Quorate cluster in one process, with faults to inject.
//!
//! [`TestCluster`] is for tests of what is built on Quorate: real coordinators, on sockets and disk,
//! in the test's own process.
//!
//! [`SimCluster`] runs coordinators without sockets, threads or files: consensus, storage,
//! controllers and services are the real ones, behind them are a [`SimNetwork`], disks in memory that lose power,
//! and a clock that a test sets. On a tokio runtime with paused time, minutes of elections pass in
//! milliseconds.
//!
//! ```
//! use std::time::Duration;
//! use quorate_node::core::MemberId;
//! use quorate_node::coordinator::Freshness;
//! use quorate_testkit::{SimCluster, SimOptions, put};
//! use tokio::time::Instant;
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = SimCluster::start(SimOptions::default()).await?;
//! let leader = cluster.leader(Duration::from_secs(10)).await?;
//!
//! // Write through a member that does not lead, while the third one has lost its power.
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
//! [`Proxy`] is for clusters with sockets: it stands before a coordinator and loses replies, or
//! holds everything back.
//!
//! [`simulation`] uses such clusters: programs that use the real client library work while faults are made,
//! and what they saw is checked. `cargo run --release -p quorate-testkit --bin simulate -- --seeds
//! 200 --time 120` runs many seeds; equal seeds take equal courses ([`simulate`], [`repeats`]). That it
//! finds faults is shown by the command `mutants`, which plants known ones (`MUTATIONS.md`).
//!
//! The simulation has crashes, lost power, cut, blocked, held and throttled links, broken connections,
//! slow and hung disks, paused processes, and clocks that jump or drift. It has no full disks.
//!
//! Must not know what the commands do.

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
pub use proxy::{Faults, Proxy};
pub use test_cluster::{TestCluster, TestClusterError};
