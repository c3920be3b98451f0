//! The balancer's view of the cluster, updated incrementally so that the cost of a reconcile pass
//! depends only on the changes. Pure.
//!
//! It can be rebuilt from the state and the current time, except for one hint: which workers are being relieved.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Kind, Name, Partition, PartitionId, PartitionState, Revision, State,
    internal::{policy, replicas::standbys_of, timing::PATIENCE_MS},
    registry::plan::counts_on,
};
use quorate_plan::{
    cluster::{ClusterError, ClusterView},
    internal::relative_loads,
};

use crate::controller::{changes, timeline::Timeline};

/// A worker is hot from above this share of the fair load, until it is back at the second.
const HOT_PPM: u64 = 2_000_000;
const RELIEVED_PPM: u64 = 1_250_000;

/// The balancer's cluster view, plus the partitions that are being released or may be in cooldown.
#[derive(Debug)]
pub(super) struct Ledger {
    /// The last revision included in the view.
    seen: Revision,
    view: ClusterView,
    /// Partitions that are being released, or whose moves are queued.
    releasing: BTreeSet<PartitionId>,
    /// The other partitions that may still be in cooldown, keyed by the revision of their epoch.
    grants: BTreeMap<Revision, Cohort>,
    /// Reverse index of `grants`.
    granted_at: BTreeMap<PartitionId, Revision>,
    /// The workers that are being relieved.
    hot: BTreeSet<Name>,
    /// Their partitions whose cooldown the last pass has cut short.
    freed: Vec<PartitionId>,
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
        let (releasing, grants, granted_at, hot, freed) = Default::default();
        let mut ledger =
            Self { seen: state.revision(), view, releasing, grants, granted_at, hot, freed };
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
        ledger.freed.drain(..).for_each(|id| ledger.view.rest(&id, true));
        let rebuilt = |hot| Self::of(state).map(|it| Self { hot, ..it });
        let Some(changes) = changes::since(state, ledger.seen) else { return rebuilt(ledger.hot) };
        // These are most of the changes, and no view reads them.
        let is_read =
            |kind| !matches!(kind, Kind::Entry | Kind::ConnectionStatus | Kind::Edge | Kind::Link);
        let recleared: Vec<Key> =
            changes::recleared(state, ledger.seen).iter().map(Key::partition).collect();
        let changed = changes.map(|it| it.key).filter(|it| is_read(it.kind));
        let changed: BTreeSet<_> = changed.chain(&recleared).collect();
        if !ledger.view.follow(state, changed.iter().copied()) {
            return rebuilt(ledger.hot);
        }
        for id in changed.into_iter().filter_map(|key| key.as_partition()) {
            let partition = state.partition(&id).map(|it| &**it);
            ledger.take(id, partition);
        }
        ledger.seen = state.revision();
        Ok(ledger)
    }

    /// Skips the changes after `since`, none of which can move a partition, so that the ledger outlives the history.
    pub(super) fn skip(&mut self, state: &State, since: Revision) {
        let affects_view =
            |kind| matches!(kind, Kind::Set | Kind::Network | Kind::Role | Kind::Account);
        let changes = changes::since(state, since).filter(|_| self.seen == since);
        if changes.is_some_and(|mut all| !all.any(|it| affects_view(it.key.kind)))
            && changes::recleared(state, since).is_empty()
        {
            self.seen = state.revision();
        }
    }

    pub(super) fn view(&mut self) -> &mut ClusterView {
        &mut self.view
    }

    /// Returns the worker that each move in flight counts against, except for overdue releases and standbys.
    pub(super) fn in_flight(&self, state: &State, now_ms: u64) -> Vec<Name> {
        let counted = self.releasing.iter().filter_map(|id| {
            let partition = state.partition(id)?;
            let asked_ms = policy::of_partition(state, id).and_then(|it| it.moving_ms);
            let mut behind = standbys_of(state, id).iter().filter(|it| !it.is_ready);
            let waits_for_worker = partition.state == PartitionState::Releasing
                || behind.any(|it| Some(&it.worker) == partition.target.as_ref());
            let is_overdue = waits_for_worker
                && asked_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) >= PATIENCE_MS);
            counts_on(partition).filter(|_| !is_overdue).cloned()
        });
        counted.collect()
    }

    /// Shortens the cooldown on hot workers. Call it after [`Ledger::rest`]. Returns the workers that are outside
    /// the tolerance.
    pub(super) fn relieve(
        &mut self,
        state: &State,
        timeline: &Timeline,
        now_ms: u64,
    ) -> BTreeSet<Name> {
        let (loads, settings) = (relative_loads(&self.view), state.settings());
        let is_hot = |(name, ppm): &(&Name, &u64)| {
            **ppm > if self.hot.contains(*name) { RELIEVED_PPM } else { HOT_PPM }
        };
        self.hot = loads.iter().filter(is_hot).map(|(name, _)| name.clone()).collect();
        let is_old = |at: Revision| now_ms.abs_diff(timeline.time_ms(state, at)) >= PATIENCE_MS;
        let cohorts = self
            .grants
            .iter()
            .filter(|(at, it)| !self.hot.is_empty() && it.in_cooldown && is_old(**at));
        for id in cohorts.flat_map(|(_, cohort)| &cohort.partitions) {
            let owner = state.partition(id).and_then(|it| it.owner.as_ref());
            if owner.is_some_and(|it| self.hot.contains(&it.worker)) {
                self.view.rest(id, false);
                self.freed.push(id.clone());
            }
        }
        let tolerated =
            1_000_000 - settings.balance_below_ppm..=1_000_000 + settings.balance_above_ppm;
        loads
            .into_iter()
            .filter(|(_, ppm)| !tolerated.contains(ppm))
            .map(|(name, _)| name)
            .collect()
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
        let is_warming_up =
            partition.state == PartitionState::Assigned && partition.target.is_some();
        if partition.state == PartitionState::Releasing || is_warming_up {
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

#[cfg(test)]
impl Ledger {
    /// Clears what cannot be rebuilt from the state.
    pub(super) fn forget_hints(&mut self) {
        self.hot.clear();
    }
}
