//! The balancer's view of the cluster, updated incrementally so that the cost of a reconcile pass
//! depends only on the changes. Pure.
//!
//! It can be rebuilt entirely from the state and the current time.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Partition, PartitionId, PartitionState, Revision, State};
use quorate_plan::cluster::{ClusterError, ClusterView};

use crate::controller::{changes, timeline::Timeline};

/// The balancer's cluster view, plus the partitions that are being released or may be in cooldown.
#[derive(Debug)]
pub(super) struct Ledger {
    /// The last revision included in the view.
    seen: Revision,
    view: ClusterView,
    /// Partitions that are being released.
    releasing: BTreeSet<PartitionId>,
    /// The other partitions that may still be in cooldown, keyed by the revision of their epoch.
    grants: BTreeMap<Revision, Cohort>,
    /// Reverse index of `grants`.
    granted_at: BTreeMap<PartitionId, Revision>,
}

/// Partitions whose epoch began at the same revision, by a grant or by gaining or losing processes.
/// In both cases their load has not been observed yet. Their cooldown ends at the same time.
#[derive(Debug, Default)]
struct Cohort {
    partitions: BTreeSet<PartitionId>,
    /// Whether the view currently marks them as in cooldown.
    in_cooldown: bool,
}

impl Ledger {
    /// Builds the ledger with a full scan of the state.
    ///
    /// # Errors
    /// Fails only if the state violates its invariants.
    fn of(state: &State) -> Result<Self, ClusterError> {
        let view = ClusterView::of(state)?;
        let (releasing, grants, granted_at) = Default::default();
        let mut ledger = Self { seen: state.revision(), view, releasing, grants, granted_at };
        state.all::<Partition>().for_each(|(id, partition)| ledger.take(id, Some(partition)));
        Ok(ledger)
    }

    /// Updates `known` with the changes since its revision, or rebuilds it if they cannot be
    /// applied incrementally.
    ///
    /// # Errors
    /// As [`Ledger::of`].
    pub(super) fn follow(known: Option<Self>, state: &State) -> Result<Self, ClusterError> {
        let Some(mut ledger) = known else { return Self::of(state) };
        let Some(changes) = changes::since(state, ledger.seen) else { return Self::of(state) };
        let changed: BTreeSet<_> = changes.map(|change| change.key).collect();
        if !ledger.view.follow(state, changed.iter().copied()) {
            return Self::of(state);
        }
        for id in changed.into_iter().filter_map(|key| key.as_partition()) {
            let partition = state.partition(&id).map(|it| &**it);
            ledger.take(id, partition);
        }
        ledger.seen = state.revision();
        Ok(ledger)
    }

    pub(super) fn view(&mut self) -> &mut ClusterView {
        &mut self.view
    }

    /// Returns the total number of partitions and the number being released.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.view.partitions().len() as u64, self.releasing.len() as u64)
    }

    /// Marks recently granted partitions as in cooldown. Returns how many the cooldown holds in
    /// place.
    pub(super) fn rest(&mut self, state: &State, timeline: &Timeline, now_ms: u64) -> u64 {
        let cooldown_ms = state.settings().balance_cooldown_ms;
        let mut cooling_down = 0;
        let Self { view, grants, granted_at, .. } = self;
        grants.retain(|revision, cohort| {
            // A grant timestamped far in the future counts as old: the clock was wrong then.
            let granted_ms = timeline.time_ms(state, *revision);
            let in_cooldown = now_ms.abs_diff(granted_ms) < cooldown_ms;
            if std::mem::replace(&mut cohort.in_cooldown, in_cooldown) != in_cooldown {
                cohort.partitions.iter().for_each(|id| view.rest(id, in_cooldown));
            }
            cooling_down += if in_cooldown { cohort.partitions.len() as u64 } else { 0 };
            // Keep a cohort with a future timestamp: its cooldown applies when that time comes.
            let may_rest = now_ms < granted_ms.saturating_add(cooldown_ms);
            if !may_rest {
                cohort.partitions.iter().for_each(|id| _ = granted_at.remove(id));
            }
            may_rest
        });
        cooling_down
    }

    /// Indexes a partition that the view has just read from the state.
    fn take(&mut self, id: PartitionId, partition: Option<&Partition>) {
        self.releasing.remove(&id);
        if let Some(cohort) = self.granted_at.remove(&id).and_then(|at| self.grants.get_mut(&at)) {
            cohort.partitions.remove(&id);
        }
        let Some(partition) = partition else { return };
        if partition.state == PartitionState::Releasing {
            self.releasing.insert(id);
        } else if let Some(epoch) = partition.epoch {
            let cohort = self.grants.entry(epoch.revision).or_default();
            if cohort.in_cooldown {
                self.view.rest(&id, true);
            }
            cohort.partitions.insert(id.clone());
            self.granted_at.insert(id, epoch.revision);
        }
    }
}
