//! What the balancer moves, from a state and the time. Pure.
//!
//! Invariants: what is moved is part of a plan that begins with where everything is, and on its way to;
//! what is on its way counts against the budget; what was granted lately stays unless it must leave.
//! Nothing is remembered that is not in the state, so that a change of leader changes nothing.

use std::collections::BTreeSet;

use quorate_core::{
    Name, PartitionId, Settings, State,
    plan::{Basis, Move, MoveReason, Plan},
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterError, ClusterView, MoveScope, rebalance},
    internal::rebalance_without,
};

use super::ledger::Ledger;
use crate::{
    activity::{HoldReason, MoveCause},
    controller::timeline::Timeline,
};

/// Parts per million.
const WHOLE_PPM: u64 = 1_000_000;

/// A partition, the worker that is to have it next, and why.
pub(crate) type PlannedMove = (PartitionId, Name, MoveCause);

/// What owners are asked to release.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MovePlan {
    /// Empty: all is as it should be.
    pub(crate) moves: Vec<PlannedMove>,
    /// Where the first of them go, with the loads of the workers.
    pub(crate) why: String,
    /// What they were planned on.
    pub(crate) basis: Basis,
    /// Partitions that stay only because they were granted lately: another look may move them.
    pub(crate) resting: u64,
}

impl MovePlan {
    /// What can be moved first. What waits for others is planned again when they have gone.
    pub(crate) fn of(plan: &Plan) -> Self {
        let first = plan.waves.first().into_iter().flatten();
        let owned = first.filter(|one| one.from.is_some());
        let why = owned.clone().take(TOLD_MAX).map(|one| told(plan, one));
        let why = why.collect::<Vec<_>>().join(", ");
        let moves = owned
            .clone()
            .filter_map(|one| Some((one.partition.clone(), one.to.clone(), cause(&one.reason)?)));
        Self { moves: moves.collect(), why, basis: plan.basis.of_moves(owned), resting: 0 }
    }
}

/// How many moves are told with their numbers.
const TOLD_MAX: usize = 4;

/// `net/0 from a (95%) to b (20%)`.
fn told(plan: &Plan, one: &Move) -> String {
    let worker = |name: &Name| {
        let standing = plan.before.workers.iter().find(|it| it.worker == *name);
        let load = standing.map(|it| format!(" ({}%)", it.load_ppm / 10_000));
        format!("{name}{}", load.unwrap_or_default())
    };
    let from = one.from.as_ref().map(worker).unwrap_or_default();
    format!("{} from {from} to {}", one.partition, worker(&one.to))
}

/// None: no worker has it.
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

/// Plans at a time, milliseconds since 1970, with what is known of an earlier state. The `excluded` workers
/// get no partitions.
///
/// # Errors
/// When the maximum number of partitions is being moved.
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
            tracing::error!(%error, "the state is inconsistent");
            return Ok(MovePlan::default());
        }
    };
    let settings = state.settings();
    let (partitions, under_way) = ledger.counts();
    let left = policy(settings, partitions, under_way);
    // What must leave is moved all the same.
    let needed = || BalancePolicy { moves: MoveScope::Needed, ..BalancePolicy::of(settings) };
    let policy = left.unwrap_or_else(needed);
    let resting = ledger.rest(state, timeline, now_ms);
    let plan = rebalance_without(ledger.view(), &policy, excluded);
    let plan = MovePlan { resting, ..MovePlan::of(&plan) };
    if plan.moves.is_empty() && left.is_none() {
        return Err(HoldReason::UnderWay);
    }
    Ok(plan)
}

/// Plans as the settings say, but for what holds the balancer back.
///
/// # Errors
/// None for a state whose invariants hold.
pub(crate) fn plan_now(state: &State) -> Result<Plan, ClusterError> {
    Ok(rebalance(&ClusterView::of(state)?, &BalancePolicy::of(state.settings())))
}

/// What may still be moved while some are on their way. None: nothing.
fn policy(settings: &Settings, partitions: u64, under_way: u64) -> Option<BalancePolicy> {
    let full = BalancePolicy::of(settings);
    let of_all = |ppm: u32| partitions.saturating_mul(u64::from(ppm)) / WHOLE_PPM;
    let allowed = of_all(full.moved_ppm_max).max(1);
    let left = allowed.checked_sub(under_way).filter(|left| *left > 0)?;
    let share = |whole: u64| u32::try_from(whole.div_ceil(partitions.max(1))).unwrap_or(u32::MAX);
    let load = u64::from(full.moved_load_ppm_max).saturating_mul(left) / allowed;
    Some(BalancePolicy {
        moved_ppm_max: share(left.saturating_mul(WHOLE_PPM)),
        moved_load_ppm_max: u32::try_from(load).unwrap_or(u32::MAX),
        ..full
    })
}
