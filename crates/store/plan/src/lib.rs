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

pub mod allocate;
pub mod cluster;
pub mod drawing;
#[doc(hidden)]
pub mod internal;
mod partitioning;
mod pools;
mod scale;

pub use partitioning::assignment::{Assignment, MalformedAssignment};
pub use partitioning::constrained::NoPlace;
pub use partitioning::facts::{
    COARSE_PPM, PartitionFacts, PlanFacts, imbalance_of_shares_ppm, imbalance_ppm,
};
pub use partitioning::load_based::LoadBased;
pub use partitioning::multilevel::{Multilevel, Tolerance};
pub use partitioning::round_robin::RoundRobin;
pub use partitioning::strategies::{DuplicateStrategy, Strategies, UnknownStrategy};
pub use partitioning::strategy::{
    BalanceStrategy, PartitionPlan, PartitionRequest, PlanError, Seed, StrategyFailure, partition,
};
pub use partitioning::tags::{Tag, TagKey};
pub use partitioning::topology::topological_order;
pub use partitioning::view::{Edge, NetworkView, ViewError};
pub use scale::{
    Cycles, Fallback, Finding, FlowCounts, InvalidScalePolicy, Limit, MeasuredRates, Observation,
    ObservedProcess, ScaleDecision, ScaleError, ScaleHistory, ScalePolicy, ScaleRequest, ScaleRule,
    Scaling, UpLimit, scale, scale_to,
};
