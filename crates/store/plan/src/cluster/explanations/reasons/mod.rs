//! The one reason why a partition is where it is, or has no owner. Explanations, holds and alerts all show its sentence.
//!
//! ```text
//! no owner ---- unowned: its pool, its workers, or a policy that holds it back
//! on its way -- moving:  the next step of its operation
//! served ------ staying: what keeps the planner from moving it, or that no worker would be better
//! ```
//!
//! Invariant: a stated cause really holds the partition back. Where several do, the reason names one, and the next appears when
//! that is removed. After the last, the partition is placed or moved. `generated` tests this against the planners.

mod cause;
#[cfg(test)]
mod generated;
pub(super) mod moving;
mod staying;
#[cfg(test)]
mod tests;
pub(crate) mod unowned;
pub(crate) mod workers;

use std::collections::BTreeMap;

use quorate_core::{
    Name, OwnerState, PartitionId, PartitionState, State,
    internal::{policy::of_partition, replicas, status},
};

pub use self::cause::ReasonCause;
use self::unowned::Unowned;
use crate::cluster::{
    balancing::join::Joiners,
    holds::{Cause, Held, Holds},
    moves::operations::Operation,
    view::{ClusterView, selection::Selection},
};

/// Why a partition is where it is, or has no owner.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reason {
    /// The kind of reason.
    pub cause: ReasonCause,
    /// A clause about the partition, in lower case and without a full stop.
    pub text: String,
    /// The worker that the clause is about.
    pub worker: Option<Name>,
    /// When it ends at the latest, on the state's clock.
    pub until_ms: Option<u64>,
}

/// Finds the reasons of the partitions of one state. It reads the workers and the holds only once.
#[derive(Debug)]
pub struct Reasons<'a> {
    state: &'a State,
    now_ms: u64,
    holds: Holds,
    operations: BTreeMap<PartitionId, Operation>,
    /// Built on first use.
    unowned: Option<Unowned<'a>>,
}

/// What the reason of a served partition depends on, other than the state.
#[derive(Clone, Copy)]
pub struct Inquiry<'a> {
    /// A view of the state, with at least the partition's fleet.
    pub view: &'a ClusterView,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
    /// Classifies the workers that lack their share, as the balancer does. That reads the history, so it is called only if the
    /// partition's fleet is uneven or has such a worker.
    pub joiners: &'a dyn Fn() -> Joiners,
    /// Whether the reader may learn the name of a worker that the partition could move to.
    pub may_name: &'a dyn Fn(&Name) -> bool,
}

impl std::fmt::Debug for Inquiry<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inquiry").field("now_ms", &self.now_ms).finish_non_exhaustive()
    }
}

impl Reason {
    fn new(cause: ReasonCause, text: impl Into<String>) -> Self {
        Self { cause, text: text.into(), worker: None, until_ms: None }
    }

    fn about<'a>(self, worker: impl Into<Option<&'a Name>>) -> Self {
        Self { worker: worker.into().cloned(), ..self }
    }

    fn until(self, until_ms: u64) -> Self {
        Self { until_ms: Some(until_ms), ..self }
    }
}

impl<'a> Reasons<'a> {
    /// Takes the [`operations`](crate::internal::operations) of the state. Only partitions with an owner need them.
    #[must_use]
    pub fn of(state: &'a State, now_ms: u64, operations: Vec<Operation>) -> Self {
        Self::under(state, Holds::of(state, now_ms), now_ms, operations)
    }

    /// Like `of`, for the partitions of a part of the cluster.
    #[must_use]
    pub fn within(
        state: &'a State,
        selection: &Selection,
        now_ms: u64,
        operations: Vec<Operation>,
    ) -> Self {
        Self::under(state, Holds::within(state, selection, now_ms), now_ms, operations)
    }

    fn under(state: &'a State, holds: Holds, now_ms: u64, operations: Vec<Operation>) -> Self {
        let now_ms = now_ms.max(state.time_ms());
        let operations = operations.into_iter();
        let operations = operations.map(|one| (one.partition.clone(), one)).collect();
        Self { state, now_ms, holds, operations, unowned: None }
    }

    /// Returns the reason of any partition. `None` if it does not exist.
    pub fn reason(&mut self, id: &PartitionId, inquiry: Inquiry<'_>) -> Option<Reason> {
        self.why_waiting(id).or_else(|| staying::reason(self, id, inquiry))
    }

    /// Returns the reason of a partition that has no owner, is on its way or is loading. It plans nothing.
    pub fn why_waiting(&mut self, id: &PartitionId) -> Option<Reason> {
        self.waits(id).into_iter().next()
    }

    /// Returns the decisions of the ownership policies.
    #[must_use]
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Returns the partitions that have an operation.
    pub(super) fn in_operation(&self) -> impl Iterator<Item = &PartitionId> {
        self.operations.keys()
    }

    /// Returns all that a partition waits for. The first is its reason.
    pub(super) fn waits(&mut self, id: &PartitionId) -> Vec<Reason> {
        let state = self.state;
        let Some(partition) = state.partition(id) else { return Vec::new() };
        let mut waits = match partition.state {
            PartitionState::Unassigned => self.without_owner(id),
            _ => Vec::new(),
        };
        waits.extend(moving::waits(state, id, partition, self.operations.get(id)));

        let loading = status::of_partition(state, id).filter(|it| it.state == OwnerState::Loading);
        if let Some(worker) = loading.and_then(|status| status.worker.as_ref()) {
            let text = format!("worker {worker} is still loading it");
            waits.push(Reason::new(ReasonCause::Loading, text).about(worker));
        }
        waits
    }

    fn without_owner(&mut self, id: &PartitionId) -> Vec<Reason> {
        let state = self.state;
        let missing = self.unowned.get_or_insert_with(|| Unowned::of(state)).missing(id);
        let held = self.held(id);

        // The return of a worker ends these two holds and also gives the partition a place. The end of another would change
        // nothing while something is missing.
        let awaits_worker = held.as_ref().is_some_and(|held| {
            matches!(held.cause, ReasonCause::RestartGrace | ReasonCause::CrashLoop)
        });
        let ordered = if awaits_worker { [held, missing] } else { [missing, held] };
        let mut waits: Vec<Reason> = ordered.into_iter().flatten().collect();

        if let Some(parent) = replicas::of_partition(state, id).and_then(|record| record.parent) {
            let text = format!("its keys are in {}/{parent} until that has split", id.network);
            waits.push(Reason::new(ReasonCause::Resize, text));
        }
        if waits.is_empty() {
            let text = "a worker has room for it, and gets it now unless that worker has missed its heartbeats";
            waits.push(Reason::new(ReasonCause::Assigning, text));
        }
        waits
    }

    /// Returns the policy that holds an unowned partition back.
    fn held(&self, id: &PartitionId) -> Option<Reason> {
        let Held { cause, until_ms } = *self.holds.held.get(id)?;
        let facts = of_partition(self.state, id)?;
        let last = facts.former.last().map(|former| &former.worker);
        let reason = match cause {
            Cause::RestartGrace => {
                let text = format!("it waits for worker {} to restart", last?);
                Reason::new(ReasonCause::RestartGrace, text).about(last)
            }
            Cause::CrashLoop => {
                let count = facts.crashes;
                let text = format!(
                    "{count} owners in a row died with it; it waits for a worker to restart"
                );
                Reason::new(ReasonCause::CrashLoop, text)
            }
            Cause::MassLoss => {
                let text = "most of its fleet was lost, and the survivors take no more";
                Reason::new(ReasonCause::MassLoss, text).about(last)
            }
            Cause::Outage => {
                let text = "its former owner may be about to return";
                Reason::new(ReasonCause::Outage, text).about(last)
            }
            Cause::Failed => {
                let who = match facts.failures.count {
                    1 => "its last owner".to_owned(),
                    count => format!("{count} owners in a row"),
                };
                let text = format!("{who} gave it back; it is retried after a pause");
                Reason::new(ReasonCause::Failed, text)
            }
        };
        Some(reason.until(until_ms))
    }
}
