//! Applying a network: fill in the defaults of its policy, plan, propose, and plan again after a
//! concurrent change.
//!
//! ```text
//! spec -> validate -> choose policy -> same as stored? -> UNCHANGED, nothing is proposed
//!                                   -> strategy -> ApplyNetwork { assignment, basis } -> propose
//!          ^                                                                           |
//!          '------------------ STALE_PLAN: read again, at most 4 plans ---------------'
//! ```
//!
//! Invariants: a plan starts from the current placement of the network's processes, unless a
//! different strategy is requested. It is made from a linearizable view, and its basis is the
//! network's record in that view, so apply rejects it if the network has changed since. The same
//! spec, policy and view give the same plan on every coordinator. Must not depend on gRPC or on how
//! a command is committed.

mod apply;
mod definition;
pub mod deployment;
mod division;
mod dry_run;
mod planned;
mod pool;
mod reshape;
mod shards;
mod size;
mod summary;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

pub use apply::apply_definition;
pub use apply::{AppliedNetwork, ApplyError, Wanted, apply_network};
#[cfg(test)]
pub(crate) use definition::plan_definition;
pub use definition::stored_options;
pub use dry_run::dry_run_with;
pub use dry_run::{DryRun, dry_run};
pub(crate) use planned::plan_reshard;
pub use planned::{PARTITIONS_DEFAULT, Planned, choose_policy, plan_apply, planned_numbers};
pub use pool::pool_warning;
pub(crate) use reshape::plan_reshape_by_load;
pub use reshape::{PlannedReshape, Reshape, plan_reshape, reshaped_at};
pub(crate) use shards::has_own_partition;
pub use size::{planner_for, planner_for_stored};
pub use summary::{summaries, summary};
