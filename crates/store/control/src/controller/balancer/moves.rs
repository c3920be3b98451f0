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
    internal::{Gate, Restrained, Restraints, rebalance_within, without_reported_loads},
};

use super::ledger::{Due, Ledgers};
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
        Self::of_all([plan])
    }

    /// Like `of`, for the plans of different scopes.
    fn of_all<'a>(plans: impl IntoIterator<Item = &'a Plan>) -> Self {
        let mut all = Self::default();
        let mut described = Vec::new();
        for plan in plans {
            let first = plan.waves.first().into_iter().flatten();
            let owned = first.filter(|one| one.from.is_some());
            for one in owned.clone() {
                if described.len() < DESCRIBED_MAX {
                    described.push(describe_move(plan, one));
                }
                if let Some(cause) = cause(&one.reason) {
                    all.moves.push((one.partition.clone(), one.to.clone(), cause));
                }
            }
            let basis = plan.basis.of_moves(owned);
            all.basis.records.extend(basis.records);
            all.basis.targets.extend(basis.targets);
        }

        // Each plan depends on the same settings.
        all.basis.records.sort();
        all.basis.records.dedup();
        all.basis.targets.sort_by(|a, b| a.worker.cmp(&b.worker));
        Self { why: described.join(", "), ..all }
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

/// Plans the moves at `now_ms` (Unix milliseconds), updating the ledgers `known` from an earlier
/// state. The `excluded` workers get no partitions. With `doubts_links`, nothing moves because of a link.
///
/// # Errors
/// Fails if nothing can move because a fleet's maximum number of moves is in flight, or its gate accepts none.
pub(super) fn plan(
    known: &mut Ledgers,
    state: &State,
    timeline: &Timeline,
    now_ms: u64,
    excluded: &BTreeSet<Name>,
    doubts_links: bool,
) -> Result<MovePlan, HoldReason> {
    let pass = Pass { state, timeline, now_ms, excluded, doubts_links };
    let mut scopes: Vec<ScopePlan<'_>> =
        known.due(state).into_iter().map(|due| pass.plan(due)).collect();
    let must_wait = keep_accepted(&mut scopes, state, now_ms);

    let any = |test: fn(&ScopePlan<'_>) -> bool| scopes.iter().any(test);
    let plan = MovePlan::of_all(scopes.iter().map(|scope| &scope.planned.plan));
    let is_gate_closed = plan.moves.is_empty() && has_closed_gate(&scopes, state, now_ms);
    if plan.moves.is_empty() && (must_wait || any(|scope| scope.planned.is_out_of_budget)) {
        return Err(if is_gate_closed { HoldReason::GateClosed } else { HoldReason::UnderWay });
    }
    let has_closed_workers = any(|scope| scope.planned.has_closed_workers);
    // In the order in which a partition's reason names them.
    let reasons = [
        (is_gate_closed, HoldReason::GateClosed),
        (any(|scope| scope.planned.is_waiting), HoldReason::AwaitingWorkers),
        (!excluded.is_empty() || has_closed_workers, HoldReason::WorkerBackoff),
        (any(|scope| scope.is_uneven), HoldReason::Cooldown),
    ];
    let held = reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
    let is_provisional = held.is_some() || any(|scope| scope.is_provisional);
    let cooling_down = scopes.iter().map(|scope| scope.cooling_down).sum();
    let uneven = scopes.into_iter().flat_map(|scope| scope.uneven).collect();
    Ok(MovePlan { cooling_down, uneven, held, is_provisional, ..plan })
}

/// What the plans of all scopes in one pass have in common.
struct Pass<'a> {
    state: &'a State,
    timeline: &'a Timeline,
    now_ms: u64,
    excluded: &'a BTreeSet<Name>,
    doubts_links: bool,
}

/// The plan of one scope. The last fields are like those of [`MovePlan`].
struct ScopePlan<'a> {
    view: &'a ClusterView,
    planned: Restrained,
    /// Whether any worker is outside the tolerance during a cooldown.
    is_uneven: bool,
    cooling_down: u64,
    uneven: BTreeSet<Name>,
    is_provisional: bool,
}

impl Pass<'_> {
    /// Plans one scope, and notes in its ledger whether later passes can skip it.
    fn plan<'a>(&self, Due { ledger, hot }: Due<'a>) -> ScopePlan<'a> {
        let &Self { state, timeline, now_ms, excluded, doubts_links } = self;
        let cooling_down = ledger.rest(state, timeline, now_ms);
        let uneven = match cooling_down {
            0 => BTreeSet::new(),
            _ => ledger.relieve(state, hot, timeline, now_ms),
        };
        let is_uneven = !uneven.is_empty();
        let uneven = without_reported_loads(&ledger.view, uneven);

        let in_flight = ledger.in_flight(state, now_ms);
        let mut restraints = Restraints::new(excluded, &in_flight, now_ms);
        restraints.doubts_links = doubts_links;
        let policy = BalancePolicy::of(state.settings());
        let planned = rebalance_within(&mut ledger.view, state, &policy, restraints);

        let is_provisional = cooling_down > 0
            || !in_flight.is_empty()
            || planned.is_waiting
            || planned.has_closed_workers
            || planned.changes_with_time
            || has_failed_handoff(&ledger.view, state)
            || excluded.iter().any(|name| ledger.view.worker(name).is_some());
        let has_moves = planned.plan.moves().any(|one| one.from.is_some());
        ledger.is_settled = !is_provisional && !has_moves && !planned.is_out_of_budget;
        ScopePlan { view: &ledger.view, planned, is_uneven, cooling_down, uneven, is_provisional }
    }
}

/// Removes the moves that the gate does not accept now from the first waves. Returns whether there were any.
fn keep_accepted(scopes: &mut [ScopePlan<'_>], state: &State, now_ms: u64) -> bool {
    let moving = scopes.iter().filter(|scope| !scope.planned.plan.waves.is_empty());
    let views: Vec<&ClusterView> = moving.map(|scope| scope.view).collect();
    if views.is_empty() {
        return false;
    }

    let mut gate = Gate::of_views(&views, state, now_ms);
    let mut must_wait = false;
    for wave in scopes.iter_mut().filter_map(|scope| scope.planned.plan.waves.first_mut()) {
        let count = wave.len();
        wave.retain(|one| one.from.is_none() || gate.accepts(one));
        must_wait |= wave.len() < count;
    }
    must_wait
}

fn has_closed_gate(scopes: &[ScopePlan<'_>], state: &State, now_ms: u64) -> bool {
    // A gate reads all fleets, and only a failed handoff can close it.
    let views = scopes.iter().map(|scope| scope.view);
    let views: Vec<&ClusterView> = views.filter(|view| has_failed_handoff(view, state)).collect();
    !views.is_empty() && Gate::of_views(&views, state, now_ms).closed().next().is_some()
}

fn has_failed_handoff(view: &ClusterView, state: &State) -> bool {
    view.selection().active(state).any(|(id, facts)| {
        facts.handoff_in_progress().is_some_and(|handoff| handoff.has_failed)
            && view.partition(id).is_some()
    })
}

/// Plans with the current settings, ignoring anything that pauses or delays the balancer.
///
/// # Errors
/// Fails only if the state violates its invariants.
pub fn plan_now(state: &State) -> Result<Plan, ClusterError> {
    Ok(rebalance(&ClusterView::of(state)?, &BalancePolicy::of(state.settings())))
}
