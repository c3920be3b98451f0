//! Computes the balancer's moves from a state and the time. Pure.
//!
//! Invariants: every move belongs to a plan that starts from the current placement, including
//! in-flight moves; in-flight moves count against the budget; a recently granted partition stays
//! unless it must leave. Everything is derived from the state, so a leader change has no effect.

use std::collections::BTreeSet;

use quorate_core::{
    Name, PartitionId, Settings, State,
    plan::{Basis, Move, MoveReason, Plan},
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterError, ClusterView, MoveScope, rebalance},
    internal::rebalance_without,
};
use quorate_replica::log;

use super::ledger::Ledger;
use crate::{
    activity::{HoldReason, MoveCause},
    controller::timeline::Timeline,
};

/// Parts per million.
const WHOLE_PPM: u64 = 1_000_000;

/// A partition, its target worker and the cause of the move.
pub type PlannedMove = (PartitionId, Name, MoveCause);

/// The partitions that owners are asked to release in one pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MovePlan {
    /// Empty if nothing needs to move.
    pub moves: Vec<PlannedMove>,
    /// Description of the first few moves, with the workers' loads.
    pub(crate) why: String,
    /// The state that the moves were planned on.
    pub basis: Basis,
    /// Number of partitions held in place only by the cooldown. A later pass may move them.
    pub(crate) cooling_down: u64,
}

impl MovePlan {
    /// Takes the first wave of `plan`. Moves that depend on it are planned again once it has
    /// completed.
    pub fn of(plan: &Plan) -> Self {
        let first = plan.waves.first().into_iter().flatten();
        let owned = first.filter(|one| one.from.is_some());
        let why = owned.clone().take(DESCRIBED_MAX).map(|one| describe_move(plan, one));
        let why = why.collect::<Vec<_>>().join(", ");
        let moves = owned
            .clone()
            .filter_map(|one| Some((one.partition.clone(), one.to.clone(), cause(&one.reason)?)));
        Self { moves: moves.collect(), why, basis: plan.basis.of_moves(owned), cooling_down: 0 }
    }
}

/// Maximum number of moves described in detail.
const DESCRIBED_MAX: usize = 4;

/// Formats a move as `net/0 from a (95%) to b (20%)`.
fn describe_move(plan: &Plan, one: &Move) -> String {
    let worker = |name: &Name| {
        let standing = plan.before.workers.iter().find(|it| it.worker == *name);
        let load = standing.map(|it| format!(" ({}%)", it.load_ppm / 10_000));
        format!("{name}{}", load.unwrap_or_default())
    };
    let from = one.from.as_ref().map(worker).unwrap_or_default();
    format!("{} from {from} to {}", one.partition, worker(&one.to))
}

/// Maps the planner's reason to a cause. Returns `None` if the partition has no owner.
fn cause(reason: &MoveReason) -> Option<MoveCause> {
    Some(match reason {
        MoveReason::Evacuate(_) => MoveCause::Evacuate,
        MoveReason::Label { .. } | MoveReason::AntiAffinity { .. } => MoveCause::Placement,
        MoveReason::Overload { .. } => MoveCause::Overload,
        MoveReason::Balance => MoveCause::Balance,
        MoveReason::Traffic => MoveCause::Traffic,
        _ => return None,
    })
}

/// Plans the moves at `now_ms` (Unix milliseconds), updating the ledger `known` from an earlier
/// state. The `excluded` workers get no partitions.
///
/// # Errors
/// Fails if the maximum number of moves is already in flight.
pub(super) fn plan(
    known: &mut Option<Ledger>,
    state: &State,
    timeline: &Timeline,
    now_ms: u64,
    excluded: &BTreeSet<Name>,
) -> Result<MovePlan, HoldReason> {
    let ledger = match Ledger::follow(known.take(), state) {
        Ok(ledger) => known.insert(ledger),
        Err(error) => {
            log::error!(%error, "the state is inconsistent");
            return Ok(MovePlan::default());
        }
    };
    let settings = state.settings();
    let (partitions, in_flight) = ledger.counts();
    let left = policy(settings, partitions, in_flight);
    // Mandatory moves happen even when the budget is used up.
    let needed = || BalancePolicy { moves: MoveScope::Needed, ..BalancePolicy::of(settings) };
    let policy = left.unwrap_or_else(needed);
    let cooling_down = ledger.rest(state, timeline, now_ms);
    let plan = rebalance_without(ledger.view(), &policy, excluded);
    let plan = MovePlan { cooling_down, ..MovePlan::of(&plan) };
    if plan.moves.is_empty() && left.is_none() {
        return Err(HoldReason::UnderWay);
    }
    Ok(plan)
}

/// Plans with the current settings, ignoring anything that pauses or delays the balancer.
///
/// # Errors
/// Fails only if the state violates its invariants.
pub fn plan_now(state: &State) -> Result<Plan, ClusterError> {
    Ok(rebalance(&ClusterView::of(state)?, &BalancePolicy::of(state.settings())))
}

/// Returns the policy with its move budget reduced by the in-flight moves, or `None` if no budget
/// is left.
fn policy(settings: &Settings, partitions: u64, in_flight: u64) -> Option<BalancePolicy> {
    let full = BalancePolicy::of(settings);
    let of_all = |ppm: u32| partitions.saturating_mul(u64::from(ppm)) / WHOLE_PPM;
    let allowed = of_all(full.moved_ppm_max).max(1);
    let left = allowed.checked_sub(in_flight).filter(|left| *left > 0)?;
    let share = |whole: u64| u32::try_from(whole.div_ceil(partitions.max(1))).unwrap_or(u32::MAX);
    let load = u64::from(full.moved_load_ppm_max).saturating_mul(left) / allowed;
    Some(BalancePolicy {
        moved_ppm_max: share(left.saturating_mul(WHOLE_PPM)),
        moved_load_ppm_max: u32::try_from(load).unwrap_or(u32::MAX),
        ..full
    })
}
