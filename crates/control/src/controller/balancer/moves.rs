//! Computes the balancer's moves from a state and the time. Pure.
//!
//! Invariants: every move belongs to a plan that starts from the current placement, including
//! in-flight moves; in-flight moves count against the budget; a recently granted partition stays
//! unless it must leave. Everything is derived from the state, so a leader change has no effect.

use std::collections::BTreeSet;

use quorate_core::{
    Name, PartitionId, State,
    registry::plan::{Basis, Move, MoveReason, Plan},
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterError, ClusterView, rebalance},
    internal::{Gate, Restraints, rebalance_within, without_reported_loads},
};
use quorate_platform::log;

use super::ledger::Ledger;
use crate::{
    activity::{HoldReason, MoveCause},
    controller::timeline::Timeline,
};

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
    /// The workers whose shares are to be corrected despite the cooldown, since it only damps moves that follow reported loads.
    pub(crate) uneven: BTreeSet<Name>,
    /// What may keep further moves back.
    pub(crate) held: Option<HoldReason>,
    /// Whether a later pass may plan otherwise although nothing has changed.
    pub(crate) is_provisional: bool,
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
        Self { moves: moves.collect(), why, basis: plan.basis.of_moves(owned), ..Self::default() }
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
    let link = matches!(one.reason, MoveReason::Link(_)).then(|| format!(" since {}", one.reason));
    format!("{} from {from} to {}{}", one.partition, worker(&one.to), link.unwrap_or_default())
}

/// Maps the planner's reason to a cause. Returns `None` if the partition has no owner.
fn cause(reason: &MoveReason) -> Option<MoveCause> {
    Some(match reason {
        MoveReason::Evacuate(_) => MoveCause::Evacuate,
        MoveReason::Label { .. }
        | MoveReason::AntiAffinity { .. }
        | MoveReason::Reserved { .. }
        | MoveReason::Link(_) => MoveCause::Placement,
        MoveReason::Overload { .. } => MoveCause::Overload,
        MoveReason::Balance => MoveCause::Balance,
        MoveReason::Traffic => MoveCause::Traffic,
        _ => return None,
    })
}

/// Plans the moves at `now_ms` (Unix milliseconds), updating the ledger `known` from an earlier
/// state. The `excluded` workers get no partitions. With `doubts_links`, nothing moves because of a link.
///
/// # Errors
/// Fails if nothing can move because a fleet's maximum number of moves is in flight, or its gate accepts none.
pub(super) fn plan(
    known: &mut Option<Ledger>,
    state: &State,
    timeline: &Timeline,
    now_ms: u64,
    excluded: &BTreeSet<Name>,
    doubts_links: bool,
) -> Result<MovePlan, HoldReason> {
    let ledger = match Ledger::follow(known.take(), state) {
        Ok(ledger) => known.insert(ledger),
        Err(error) => {
            log::error!(%error, "the state is inconsistent");
            return Ok(MovePlan::default());
        }
    };
    let cooling_down = ledger.rest(state, timeline, now_ms);
    let uneven = match cooling_down {
        0 => BTreeSet::new(),
        _ => ledger.relieve(state, timeline, now_ms),
    };
    let is_uneven = !uneven.is_empty();
    let uneven = without_reported_loads(ledger.view(), uneven);
    let in_flight = ledger.in_flight(state, now_ms);
    let mut restraints = Restraints::new(excluded, &in_flight, now_ms);
    restraints.doubts_links = doubts_links;
    let mut planned =
        rebalance_within(ledger.view(), state, &BalancePolicy::of(state.settings()), restraints);
    let mut must_wait = false;
    if let Some(wave) = planned.plan.waves.first_mut() {
        let mut gate = Gate::of(ledger.view(), state, now_ms);
        let count = wave.len();
        wave.retain(|it| it.from.is_none() || gate.accepts(it));
        must_wait = wave.len() < count;
    }
    let plan = MovePlan::of(&planned.plan);
    if plan.moves.is_empty() && (planned.is_out_of_budget || must_wait) {
        return Err(HoldReason::UnderWay);
    }
    let reasons = [
        (planned.is_waiting, HoldReason::AwaitingWorkers),
        (!excluded.is_empty() || planned.has_closed_workers, HoldReason::WorkerBackoff),
        (is_uneven, HoldReason::Cooldown),
    ];
    let held = reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
    let is_provisional =
        held.is_some() || cooling_down > 0 || !in_flight.is_empty() || planned.changes_with_time;
    Ok(MovePlan { cooling_down, uneven, held, is_provisional, ..plan })
}

/// Plans with the current settings, ignoring anything that pauses or delays the balancer.
///
/// # Errors
/// Fails only if the state violates its invariants.
pub fn plan_now(state: &State) -> Result<Plan, ClusterError> {
    Ok(rebalance(&ClusterView::of(state)?, &BalancePolicy::of(state.settings())))
}
