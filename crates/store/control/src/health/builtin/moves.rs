//! The health check for moves that wait without a deadline.

use std::collections::BTreeSet;

use quorate_core::{
    Name, PartitionId, Severity, State,
    internal::{
        policy::{PartitionFacts, active, ownership_options},
        shell_word, status,
        timing::WAIT_MS_MAX,
    },
};
use quorate_plan::{
    cluster::ClusterView,
    internal::{Gate, Operation, Selection, Step, operations},
};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// The most partitions that a message names.
const NAMED_MAX: usize = 5;

/// Finds the networks whose partitions close a gate, or whose moves have waited for too long.
pub(super) fn stalled(context: &HealthContext, _: &mut Ages) -> Findings {
    let state = context.state();
    let now_ms = context.now_ms();
    let mut findings = Findings::new();
    let may_stall = |it: &PartitionFacts| {
        let handoff = it.handoff_in_progress();
        let mut times = handoff.map(|it| it.began_ms).into_iter().chain(it.moving_ms);
        handoff.is_some_and(|it| it.has_failed) || times.any(|at_ms| at_ms + WAIT_MS_MAX <= now_ms)
    };
    // The view is expensive, and healthy moves need none.
    let networks: BTreeSet<&Name> =
        active(state).filter(|(_, it)| may_stall(it)).map(|(id, _)| &id.network).collect();
    let view = || ClusterView::within(state, Selection::around(state, networks.iter().copied()));
    let Some(Ok(view)) = (!networks.is_empty()).then(view) else {
        return findings;
    };
    let gate = Gate::of(&view, state, now_ms);
    let closed = gate.closed().map(|ids| (ids[0].clone(), closed(state, &ids)));
    let overdue =
        operations(&view, state, now_ms).into_iter().filter_map(|it| overdue(state, it, now_ms));
    for (id, message) in closed.chain(overdue) {
        findings.entry(id.network.to_string()).or_insert(Finding::new(Severity::Warning, message));
    }
    findings
}

fn closed(state: &State, ids: &[&PartitionId]) -> String {
    let words = ids.iter().take(NAMED_MAX).map(|id| shell_word(&id.to_string()));
    let named = words.collect::<Vec<_>>().join(" ");
    let more = match ids.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let mut errors = ids.iter().filter_map(|id| Some(&*status::of_partition(state, id)?.error));
    let error = errors.find(|it| !it.is_empty()).unwrap_or("an owner has died");
    format!(
        "the gate is closed: moves left {named}{more} unserved, so further ones wait. Fix the cause, or continue with \
         `quorate partition resume {named}`. Cause: {error}"
    )
}

/// Returns the partition that is to blame for a long wait, and what to do.
fn overdue(state: &State, operation: Operation, now_ms: u64) -> Option<(PartitionId, String)> {
    let is_old = |since_ms: u64| now_ms.saturating_sub(since_ms) >= WAIT_MS_MAX;
    let id = operation.partition;
    match operation.step {
        Step::Gate(blocked) if is_old(blocked.since_ms) => {
            let id = blocked.by;
            let owner = state.partition(&id)?.owner.as_ref();
            let remedy = owner.map_or("add a worker".to_owned(), |it| {
                format!("repair or stop worker {}", it.worker)
            });
            let message = format!(
                "moves wait for {id}, which is not served five minutes after its own began; \
                 {remedy}, or continue without it by `quorate partition resume {}`",
                shell_word(&id.to_string())
            );
            Some((id, message))
        }
        Step::Room if is_old(operation.since_ms) => {
            let worker = &state.partition(&id)?.owner.as_ref()?.worker;
            let message = format!(
                "the drained worker {worker} still serves {id} after five minutes, because no other worker has room; add a \
                 worker, or end the drain with `quorate worker undrain {worker}`"
            );
            Some((id, message))
        }
        Step::Needs(shortage) if is_old(operation.since_ms) => {
            let message = format!(
                "{id} is still served with its former needs after five minutes: {shortage}. Provide the new needs, or change them back"
            );
            Some((id, message))
        }
        Step::Prepare
            if is_old(operation.since_ms) && ownership_options(state, &id.network).standbys > 0 =>
        {
            let target = state.partition(&id)?.target.as_ref();
            let who = target.map_or("a standby".to_owned(), |it| format!("worker {it}"));
            let message = format!(
                "{id} has waited five minutes for {who} to catch up; repair or add a worker, or move it without \
                 a ready standby with `quorate partition resume {}`",
                shell_word(&id.to_string())
            );
            Some((id, message))
        }
        _ => None,
    }
}
