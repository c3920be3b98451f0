//! Health check for replica divergence.
//!
//! Everything else relies on identical states. Divergence means a software or hardware fault, and
//! is not repaired automatically. A member that the alert names stops serving reads.
//!
//! Invariants: a member is reported only if a majority of all members contradicts it, and is
//! cleared once it agrees with a majority. Without a majority, the finding lists the states and
//! blames no member.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use quorate_core::{Alert, AlertContent, LogIndex, MemberId, Name, Revision, Severity, StateHash};
use quorate_replica::{members::Standing, store::STATE_DIFFERS};
use quorate_storage::Mark;

use crate::health::check::{Finding, Findings, HealthCheck, HealthContext};

/// The alert subject when no state has a majority.
const UNDECIDED: &str = "members";

/// Compares the members' state hashes at the same log indexes.
pub(super) struct StateDiffers;

#[async_trait]
impl HealthCheck for StateDiffers {
    fn name(&self) -> Name {
        Name::new(STATE_DIFFERS).expect("the text is a valid name")
    }

    async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
        let takes_part = context
            .members()
            .iter()
            .filter(|it| matches!(it.standing, Standing::Voter | Standing::Learner));
        let members: BTreeSet<MemberId> = takes_part.map(|it| it.id).collect();
        let compared = compare(&context.marks().await, members.len());
        Ok(compared.findings(&members, standing(context, &self.name())))
    }
}

/// Returns the check's active alerts, by subject.
fn standing(context: &HealthContext, check: &Name) -> BTreeMap<String, AlertContent> {
    let alerts = context.state().alerts().filter(|(id, _)| id.check == *check);
    let raised = |alert: &Alert| {
        let Alert { severity, message, value, .. } = alert.clone();
        AlertContent { severity, message, value }
    };
    alerts.map(|(id, alert)| (id.subject, raised(alert))).collect()
}

/// The result of comparing the members' states.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Compared {
    /// Findings for members that a majority contradicts, and for divergence without a majority.
    found: Findings,
    /// Members that agreed with a majority.
    agree: BTreeSet<MemberId>,
}

impl Compared {
    /// Returns the findings, plus active alerts that could not be rechecked. An alert must not
    /// clear just because a member is unreachable or has nothing to compare yet.
    pub(super) fn findings(
        mut self,
        members: &BTreeSet<MemberId>,
        standing: BTreeMap<String, AlertContent>,
    ) -> Findings {
        for (subject, raised) in standing {
            let stays = match subject.parse().map(MemberId) {
                Ok(id) => members.contains(&id) && !self.agree.contains(&id),
                Err(_) => subject == UNDECIDED && self.agree.is_empty(),
            };
            if stays {
                let finding = Finding {
                    value: raised.value,
                    ..Finding::new(raised.severity, raised.message)
                };
                self.found.entry(subject).or_insert(finding);
            }
        }
        self.found
    }
}

/// The members at one log index, grouped by (revision, state hash).
type States = BTreeMap<(Revision, u64), BTreeSet<MemberId>>;

/// Compares the members' states at the same log indexes. `members` is the total number of members.
/// Yields one finding per divergent member, for the oldest index at which it differs.
pub(super) fn compare(marks: &BTreeMap<MemberId, Vec<Mark>>, members: usize) -> Compared {
    let mut compared = Compared::default();
    let mut by_index = by_index(marks);
    let mut wrong = BTreeSet::new();
    for (index, states) in &mut by_index {
        without(states, &wrong);
        let Some((most, right)) = states.iter().find(|(_, ids)| 2 * ids.len() > members) else {
            continue;
        };
        compared.agree.extend(right);
        for (state, ids) in states.iter().filter(|(state, _)| *state != most) {
            for id in ids {
                let message = format!(
                    "after log entry {index} {}, {}",
                    describe_hash(state, &[*id].into()),
                    describe_hash(most, right)
                );
                compared.found.insert(id.to_string(), finding(state.0, message));
                wrong.insert(*id);
            }
        }
    }
    compared.agree.retain(|id| !wrong.contains(id));
    for (index, mut states) in by_index {
        without(&mut states, &wrong);
        if states.len() > 1 && states.values().all(|ids| 2 * ids.len() <= members) {
            let all: Vec<String> =
                states.iter().map(|(state, ids)| describe_hash(state, ids)).collect();
            let message = format!(
                "after log entry {index} {}: there is no majority for any of these states",
                all.join(", ")
            );
            let revision = states.keys().next_back().map_or(Revision(0), |(revision, _)| *revision);
            compared.found.entry(UNDECIDED.to_owned()).or_insert(finding(revision, message));
        }
    }
    compared
}

fn by_index(marks: &BTreeMap<MemberId, Vec<Mark>>) -> BTreeMap<LogIndex, States> {
    let mut by_index: BTreeMap<LogIndex, States> = BTreeMap::new();
    for (id, marks) in marks {
        // Skip index 0: before the first entry, a state is either empty or restored from a backup.
        for mark in marks.iter().filter(|mark| mark.index.get() > 0) {
            let states = by_index.entry(mark.index).or_default();
            states.entry((mark.revision, mark.hash.0)).or_default().insert(*id);
        }
    }
    by_index
}

fn without(states: &mut States, wrong: &BTreeSet<MemberId>) {
    states.retain(|_, ids| {
        ids.retain(|id| !wrong.contains(id));
        !ids.is_empty()
    });
}

fn finding(revision: Revision, message: String) -> Finding {
    Finding { value: revision.get(), ..Finding::new(Severity::Critical, message) }
}

/// Formats a state as `members 1, 2 have state 00000000000000ab at revision 7`.
fn describe_hash((revision, hash): &(Revision, u64), ids: &BTreeSet<MemberId>) -> String {
    let all: Vec<String> = ids.iter().map(ToString::to_string).collect();
    let who = match ids.len() {
        1 => format!("member {} has", all[0]),
        _ => format!("members {} have", all.join(", ")),
    };
    format!("{who} state {} at revision {revision}", StateHash(*hash))
}
