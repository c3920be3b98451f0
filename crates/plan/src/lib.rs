//! Quorate's planners: pure functions from a specification to a decision.
//!
//! Owns the [`BalanceStrategy`] interface for graph partitioning, the built-in strategies, their
//! `Strategies` registry, and the metrics that compare their results.
//!
//! ```text
//! NetworkSpec -> NetworkView -> BalanceStrategy -> Assignment -> PartitionPlan { facts }
//! ```
//!
//! Invariants: the same view, partition count and seed give the same plan on every machine;
//! integers only; ties go to the lower number; no recursion, so a network may be arbitrarily deep.
//! Must not know about Raft, disks, networking, wire formats or clocks.
//!
//! In addition, [`cluster`] places partitions on workers and plans moves, `scale()` chooses the
//! number of instances of each process, `allocate` grants the resources of a pool, and `drawing`
//! lays out the graph of a network.

mod affinity_units;
pub mod allocate;
mod assignment;
pub mod cluster;
mod compat;
mod constrained;
pub mod drawing;
mod facts;
#[doc(hidden)]
pub mod internal;
mod load_based;
mod loads;
mod multilevel;
mod pools;
mod registry;
mod round_robin;
mod scale;
mod shortlist;
mod strategy;
mod tags;
mod topology;
mod view;

pub use assignment::{Assignment, MalformedAssignment};
pub use constrained::NoPlace;
pub use facts::{COARSE_PPM, PartitionFacts, PlanFacts, imbalance_of_shares_ppm, imbalance_ppm};
pub use load_based::LoadBased;
pub use multilevel::{Multilevel, Tolerance};
pub use registry::{DuplicateStrategy, Strategies, UnknownStrategy};
pub use round_robin::RoundRobin;
pub use scale::{
    Cycles, Fallback, Finding, FlowCounts, InvalidScalePolicy, Limit, MeasuredRates, Observation,
    ObservedProcess, ScaleDecision, ScaleError, ScaleHistory, ScalePolicy, ScaleRequest, ScaleRule,
    Scaling, UpLimit, scale, scale_to,
};
pub use strategy::{
    BalanceStrategy, PartitionPlan, PartitionRequest, PlanError, Seed, StrategyFailure, partition,
};
pub use tags::{Tag, TagKey};
pub use topology::topological_order;
pub use view::{Edge, NetworkView, ViewError};
