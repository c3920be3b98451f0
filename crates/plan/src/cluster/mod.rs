//! Placement: assigns partitions to workers, and plans moves.
//!
//! ```text
//! State -> ClusterView -> rebalance -> Plan { waves of moves, each with its reason }
//!          ^          \-> explain, what_if_lost
//! ```
//!
//! Objectives, by priority: respect labels, anti-affinity groups, capacities and partition limits;
//! keep connections off dead links; spread the shards of a process over workers, and groups over zones; return partitions to former owners; keep workers' loads near their fair shares; co-locate partitions
//! with heavy traffic; minimize moves.
//!
//! Invariants: the same view and policy give the same plan on every machine; every prefix of a
//! plan's moves respects the workers' capacities.
//!
//! Partitions are never swapped between two full workers. Whether a partition fits depends on its
//! declared demand; its observed usage counts for balance.

mod adjacency;
mod amounts;
mod balance;
mod basis;
mod budget;
mod census;
pub(crate) mod describe;
mod detour;
mod explain;
pub(crate) mod fleet_views;
mod fleets;
mod follow;
mod from_state;
pub(crate) mod gate;
mod groups;
mod holdings;
pub(crate) mod holds;
pub(crate) mod join;
mod label_index;
pub(crate) mod lag;
pub(crate) mod links;
mod losses;
mod no_fit;
mod observed;
pub(crate) mod operations;
mod order;
pub(crate) mod place;
mod policy;
mod probation;
pub(crate) mod rank;
mod rebalance;
mod rejected;
mod repair;
pub(crate) mod restraints;
pub(crate) mod risks;
mod rules;
mod splits;
mod spread;
pub(crate) mod standbys;
mod sums;
mod ties;
mod topology;
mod traffic;
mod usage;
mod view;
mod weights;

pub use explain::{explain, explain_worker, what_if_lost};
pub use place::{Candidate, grant, place};
pub use policy::{BalancePolicy, MoveScope};
pub use rebalance::rebalance;
pub use view::{
    ClusterError, ClusterView, DISTANCE_LABELS, PartitionSpec, Traffic, Wish, WorkerSpec,
};

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::Moves;
