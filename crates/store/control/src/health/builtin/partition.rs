//! Health check for unowned partitions.

use quorate_core::{
    Key, Partition, PartitionId, PartitionState, Severity, State,
    internal::{
        replicas,
        shard_set::{self, ShardSet},
        shell_word, unsettled_in,
    },
};
use quorate_plan::internal::{ReasonCause, Reasons};

use super::age::Ages;
use crate::health::check::{Finding, Findings, HealthContext};

/// If more partitions of one set have the same problem, they raise a single alert, which leaves `alerts_max` to other problems.
const FINDINGS_PER_SET_MAX: usize = 4_096;

/// A partition that has had a problem for `age_ms`.
pub(super) struct Overdue<'a> {
    pub(super) id: PartitionId,
    pub(super) partition: &'a Partition,
    pub(super) age_ms: u64,
}

/// Finds partitions that have had no owner for too long, each with the reason.
pub(super) fn unowned(context: &HealthContext, ages: &mut Ages) -> Findings {
    let state = context.state();
    let max = state.settings().health_unowned_ms_max;
    let mut reasons = Reasons::of(state, context.now_ms(), Vec::new());
    let mut overdue = Vec::new();
    for name in shard_set::names(state) {
        // Of a large set, only enough is read to tell whether it gets a single alert.
        let enough = ShardSet::get(state, &name).map_or(usize::MAX, |_| FINDINGS_PER_SET_MAX + 1);
        // No shard is older than its set. The first ones are read all the same, so that `ages` knows since when they wait.
        let set = state.get(&Key::set(&name));
        let is_new = set.is_some_and(|set| ages.since(context, set.created) <= max);

        let unsettled = unsettled_in(state, &name).take(if is_new { enough } else { usize::MAX });
        let found = unsettled.filter_map(|(key, record, partition)| {
            let id = key.as_partition()?;
            // The keys of a new shard are served by its parent, until that has split.
            let parent = || replicas::of_partition(state, &id)?.parent;
            if partition.state != PartitionState::Unassigned || parent().is_some() {
                return None;
            }
            let age_ms = ages.of(context, record);
            // The other holds have alerts of their own, and a restart grace is intended.
            let is_overdue = age_ms > max && !reasons.holds().held.contains_key(&id);
            is_overdue.then_some(Overdue { id, partition, age_ms })
        });
        overdue.extend(found.take(enough));
    }

    findings(state, &overdue, Severity::Critical, |one| message(&mut reasons, &one.id))
}

/// Returns a finding for each partition, or one for a set that has too many. `overdue` must be grouped by set.
pub(super) fn findings(
    state: &State,
    overdue: &[Overdue<'_>],
    severity: Severity,
    mut describe: impl FnMut(&Overdue<'_>) -> String,
) -> Findings {
    let mut findings = Findings::new();
    for group in overdue.chunk_by(|a, b| a.id.network == b.id.network) {
        let first = &group[0];
        let set = &first.id.network;
        if group.len() > FINDINGS_PER_SET_MAX && ShardSet::get(state, set).is_some() {
            let (id, problem) = (&first.id, describe(first));
            let message =
                format!("over {FINDINGS_PER_SET_MAX} partitions are like {id}: {problem}");
            let finding = Finding { value: first.age_ms, ..Finding::new(severity, message) };
            findings.insert(set.to_string(), finding);
            continue;
        }
        for one in group {
            let finding = Finding { value: one.age_ms, ..Finding::new(severity, describe(one)) };
            findings.insert(one.id.to_string(), finding);
        }
    }
    findings
}

/// Gives an unowned partition's reason, and where to find its details if it concerns single workers.
fn message(reasons: &mut Reasons<'_>, id: &PartitionId) -> String {
    let Some(reason) = reasons.why_waiting(id) else { return "it has no owner".to_owned() };
    if reason.worker.is_none() && reason.cause != ReasonCause::Assigning {
        return format!("it has no owner: {}", reason.text);
    }
    let word = shell_word(&id.to_string());
    format!("it has no owner: {}; see `quorate partition explain {word}`", reason.text)
}
