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

pub(crate) mod balancing;
pub(crate) mod explanations;
pub(crate) mod holds;
pub(crate) mod moves;
pub(crate) mod placement;
pub(crate) mod policy;
pub(crate) mod view;

pub use balancing::rebalance::rebalance;
pub use explanations::explain::{explain, explain_worker, what_if_lost};
pub use placement::{
    fair_share::worker_loads,
    place::{Candidate, grant, place},
};
pub use policy::{BalancePolicy, MoveScope};
pub use view::{
    ClusterError, ClusterView, DISTANCE_LABELS, PartitionSpec, Traffic, Wish, WorkerSpec,
};
