//! The balancer's view of each scope, updated incrementally so that the cost of a reconcile pass
//! depends only on the changes. Pure.
//!
//! It can be rebuilt from the state and the current time, except for one hint: which workers are being relieved.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, Partition, PartitionId, PartitionState, Revision, State,
    internal::{
        policy::{self, MoveStage},
        replicas::standbys_of,
        timing::PATIENCE_MS,
    },
    registry::plan::counts_on,
};
use quorate_plan::{
    cluster::{ClusterError, ClusterView},
    internal::{HOT_PPM, Scope, Selection, is_tolerated, relative_loads},
};

use crate::controller::{
    followed::{Followed, PolicyChanges, View},
    timeline::Timeline,
};

/// A worker that is [hot](HOT_PPM) stays so until it is back at this share of the fair load.
const RELIEVED_PPM: u64 = 1_250_000;

/// The ledgers of all scopes.
#[derive(Debug, Default)]
pub(super) struct Ledgers {
    ledgers: Followed<Ledger>,
    policies: PolicyChanges,
    /// The workers that are being relieved. They outlast a rebuild of their ledger.
    hot: BTreeMap<Scope, BTreeSet<Name>>,
}

/// A scope that is to be planned.
pub(super) struct Due<'a> {
    pub(super) ledger: &'a mut Ledger,
    /// Its workers that are being relieved.
    pub(super) hot: &'a mut BTreeSet<Name>,
}

/// The balancer's view of one scope, plus the partitions that are being released or may be in cooldown.
#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) view: ClusterView,
    /// Whether the last plan has found nothing to do, however much time passes.
    pub(super) is_settled: bool,
    /// The cooldown by which `grants` has been pruned.
    cooldown_ms: u64,
    /// Partitions that are being released, or whose moves are queued.
    releasing: BTreeSet<PartitionId>,
    /// The other partitions that may still be in cooldown, by the revision that the view has as their `granted`.
    grants: BTreeMap<Revision, Cohort>,
    /// The partitions of hot workers whose cooldown the last pass has cut short.
    freed: Vec<PartitionId>,
}

/// Partitions whose epoch began at the same revision, by a grant or by gaining or losing processes.
/// In both cases their load has not been observed yet. Their cooldown ends at the same time.
#[derive(Debug, Default)]
struct Cohort {
    partitions: u64,
    /// Whether the view currently marks them as in cooldown.
    in_cooldown: bool,
}

impl Ledgers {
    /// Returns the scopes in which something may have to move, with their ledgers up to date. The caller must plan each.
    pub(super) fn due(&mut self, state: &State) -> Vec<Due<'_>> {
        self.ledgers.read(state);
        let scopes = self.ledgers.scopes();
        let with_new_policies = self.policies.follow(state, scopes);
        // Nothing can be planned for sets without workers.
        let with_workers = state.sets_with_workers().map(|set| scopes.of_network(set));
        let planned: BTreeSet<Scope> = with_workers.chain([&Scope::Shared]).cloned().collect();
        self.ledgers.retain(|scope| planned.contains(scope));
        self.hot.retain(|scope, _| planned.contains(scope));

        let mut due = BTreeSet::new();
        for scope in planned {
            let is_settled = self.ledgers.unchanged(&scope).is_some_and(|ledger| ledger.is_settled);
            if !is_settled || with_new_policies.contains(&scope) {
                self.hot.entry(scope.clone()).or_default();
                due.insert(scope);
            }
        }

        let mut hot: BTreeMap<&Scope, &mut BTreeSet<Name>> = self.hot.iter_mut().collect();
        let ledgers = self.ledgers.current(state, &due).into_iter();
        ledgers
            .filter_map(|(scope, ledger)| Some(Due { ledger, hot: hot.remove(scope)? }))
            .collect()
    }

    /// Reads changes that move no partition, so that the ledgers outlive the history.
    pub(super) fn skip(&mut self, state: &State) {
        self.ledgers.read(state);
    }
}

impl View for Ledger {
    fn build(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        let moving = selection.started_unsettled(state).filter(|(_, it)| is_moving(it));
        let releasing = moving.filter_map(|(key, _)| key.as_partition()).collect();
        let mut ledger = Self {
            view: ClusterView::of_selection(state, selection)?,
            is_settled: false,
            cooldown_ms: state.settings().balance_cooldown_ms,
            releasing,
            grants: BTreeMap::new(),
            freed: Vec::new(),
        };
        ledger.count_cohorts();
        Ok(ledger)
    }

    fn update(&mut self, state: &State, selection: Selection, changed: &[&Key]) -> bool {
        self.freed.drain(..).for_each(|id| self.view.rest(&id, true));
        let mut changed = changed.to_vec();
        changed.sort_unstable();
        changed.dedup();
        let ids: Vec<PartitionId> = changed.iter().filter_map(|key| key.as_partition()).collect();

        for id in &ids {
            if let Some(cohort) = self.granted(id).and_then(|at| self.grants.get_mut(&at)) {
                cohort.partitions = cohort.partitions.saturating_sub(1);
            }
        }
        if !self.view.follow_selection(state, selection, &changed) {
            return false;
        }
        for id in ids {
            self.take(state, id);
        }

        // A longer cooldown also applies to the partitions whose shorter one has ended.
        let cooldown_ms = state.settings().balance_cooldown_ms;
        if std::mem::replace(&mut self.cooldown_ms, cooldown_ms) < cooldown_ms {
            self.count_cohorts();
        }
        true
    }

    fn cluster(&self) -> &ClusterView {
        &self.view
    }
}

impl Ledger {
    /// Returns the worker that each move in flight counts against, except for overdue releases and standbys.
    pub(super) fn in_flight(&self, state: &State, now_ms: u64) -> Vec<Name> {
        let counted = self.releasing.iter().filter_map(|id| {
            let partition = state.partition(id)?;
            let facts = policy::of_partition(state, id);
            let mut behind = standbys_of(state, id).iter().filter(|it| !it.is_ready);
            let awaits_standby = behind.any(|it| Some(&it.worker) == partition.target.as_ref());
            let asked_ms = match facts.map(|facts| MoveStage::of(state, id, partition, facts)) {
                Some(MoveStage::Releasing { since_ms, .. }) => since_ms,
                Some(MoveStage::Queued { since_ms, .. }) if awaits_standby => since_ms,
                _ => None,
            };
            let is_overdue =
                asked_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) >= PATIENCE_MS);
            counts_on(partition).filter(|_| !is_overdue).cloned()
        });
        counted.collect()
    }

    /// Updates which workers are `hot`, and shortens the cooldown on those. Call it after [`Ledger::rest`]. Returns the workers that are outside
    /// the tolerance.
    pub(super) fn relieve(
        &mut self,
        state: &State,
        hot: &mut BTreeSet<Name>,
        timeline: &Timeline,
        now_ms: u64,
    ) -> BTreeSet<Name> {
        self.view.tie_reserved(state);
        let (loads, settings) = (relative_loads(&self.view), state.settings());
        let is_hot = |(name, ppm): &(&Name, &u64)| {
            **ppm > if hot.contains(*name) { RELIEVED_PPM } else { HOT_PPM }
        };
        *hot = loads.iter().filter(is_hot).map(|(name, _)| name.clone()).collect();
        let is_old = |at: Revision| now_ms.abs_diff(timeline.time_ms(state, at)) >= PATIENCE_MS;
        let cohorts =
            self.grants.iter().filter(|(at, it)| !hot.is_empty() && it.in_cooldown && is_old(**at));
        let old: BTreeSet<Revision> = cohorts.map(|(at, _)| *at).collect();
        if !old.is_empty() {
            self.view.rest_all(|partition| {
                let is_on_hot = partition.worker.as_ref().is_some_and(|it| hot.contains(it));
                if !is_on_hot || !old.contains(&partition.granted) {
                    return None;
                }
                self.freed.push(partition.id.clone());
                Some(false)
            });
        }
        loads
            .into_iter()
            .filter(|(_, ppm)| !is_tolerated(settings, *ppm))
            .map(|(name, _)| name)
            .collect()
    }

    /// Marks recently granted partitions as in cooldown. Returns how many the cooldown holds in
    /// place.
    pub(super) fn rest(&mut self, state: &State, timeline: &Timeline, now_ms: u64) -> u64 {
        let cooldown_ms = state.settings().balance_cooldown_ms;
        let mut cooling_down = 0;
        // The cohorts whose cooldown begins or ends.
        let mut changed = BTreeMap::new();
        self.grants.retain(|revision, cohort| {
            // A grant timestamped far in the future counts as old: the clock was wrong then.
            let granted_ms = timeline.time_ms(state, *revision);
            let in_cooldown = now_ms.abs_diff(granted_ms) < cooldown_ms;
            cooling_down += if in_cooldown { cohort.partitions } else { 0 };
            // Keep a cohort with a future timestamp: its cooldown applies when that time comes.
            let may_rest = now_ms < granted_ms.saturating_add(cooldown_ms);
            if std::mem::replace(&mut cohort.in_cooldown, in_cooldown) != in_cooldown {
                changed.insert(*revision, in_cooldown);
            }
            may_rest
        });

        if !changed.is_empty() {
            self.view.rest_all(|partition| changed.get(&partition.granted).copied());
        }
        cooling_down
    }

    fn count_cohorts(&mut self) {
        self.grants.values_mut().for_each(|cohort| cohort.partitions = 0);
        for run in self.view.partitions().chunk_by(|a, b| a.granted == b.granted) {
            self.grants.entry(run[0].granted).or_default().partitions += run.len() as u64;
        }
        self.grants.remove(&Revision(0));
    }

    /// Returns the cohort of a partition, as the view knows it.
    fn granted(&self, id: &PartitionId) -> Option<Revision> {
        let partition = &self.view.partitions()[self.view.partition(id)? as usize];
        Some(partition.granted).filter(|at| *at != Revision(0))
    }

    /// Indexes a partition that the view has just read from the state.
    fn take(&mut self, state: &State, id: PartitionId) {
        self.releasing.remove(&id);
        if let Some(at) = self.granted(&id) {
            let cohort = self.grants.entry(at).or_default();
            if cohort.in_cooldown {
                self.view.rest(&id, true);
            }
            cohort.partitions += 1;
        } else if state.partition(&id).is_some_and(|partition| is_moving(partition)) {
            self.releasing.insert(id);
        }
    }
}

/// Returns whether a partition is being released, or its move is queued.
fn is_moving(partition: &Partition) -> bool {
    partition.state == PartitionState::Releasing
        || partition.state == PartitionState::Assigned && partition.target.is_some()
}

#[cfg(test)]
impl Ledgers {
    /// Clears what cannot be rebuilt from the state.
    pub(super) fn forget_hints(&mut self) {
        self.hot.clear();
    }

    /// Prints the view of each scope that is up to date.
    pub(super) fn printed_views(&self) -> Vec<String> {
        let ledgers =
            self.ledgers.scopes().all().filter_map(|(scope, _)| self.ledgers.unchanged(scope));
        ledgers.map(|ledger| format!("{:?}", ledger.view)).collect()
    }
}
