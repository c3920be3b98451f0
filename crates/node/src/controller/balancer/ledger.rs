//! The cluster as the balancer sees it, kept up with its state: a look costs what has changed. Pure.
//!
//! All of it can be had from the state and the time again.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Partition, PartitionId, PartitionState, Revision, State};
use quorate_plan::cluster::{ClusterError, ClusterView};

use crate::controller::{changes, timeline::Timeline};

/// See the module.
#[derive(Debug)]
pub(super) struct Ledger {
    /// Everything up to this revision is in it.
    seen: Revision,
    view: ClusterView,
    /// What is to be released.
    releasing: BTreeSet<PartitionId>,
    /// Of the other partitions, those that may have been granted lately, by the revision of their epoch.
    grants: BTreeMap<Revision, Cohort>,
    /// Where each of them is in `grants`.
    granted_at: BTreeMap<PartitionId, Revision>,
}

/// Partitions that were granted at one revision, or got or lost processes: both begin an epoch, and after
/// both their load is yet to be seen. Their cooldown ends at the same time.
#[derive(Debug, Default)]
struct Cohort {
    partitions: BTreeSet<PartitionId>,
    /// What the view says of them.
    rests: bool,
}

impl Ledger {
    /// Looks at everything.
    ///
    /// # Errors
    /// None for a state whose invariants hold.
    fn of(state: &State) -> Result<Self, ClusterError> {
        let view = ClusterView::of(state)?;
        let (releasing, grants, granted_at) = Default::default();
        let mut ledger = Self { seen: state.revision(), view, releasing, grants, granted_at };
        state.all::<Partition>().for_each(|(id, partition)| ledger.take(id, Some(partition)));
        Ok(ledger)
    }

    /// Looks at what has changed since, or at everything when more has than can be followed.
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

    /// The cluster.
    pub(super) fn view(&mut self) -> &mut ClusterView {
        &mut self.view
    }

    /// How many partitions there are, and how many are to be released.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.view.partitions().len() as u64, self.releasing.len() as u64)
    }

    /// Lets rest what was granted lately. Returns how many stay for no other reason.
    pub(super) fn rest(&mut self, state: &State, timeline: &Timeline, now_ms: u64) -> u64 {
        let cooldown_ms = state.settings().balance_cooldown_ms;
        let mut resting = 0;
        let Self { view, grants, granted_at, .. } = self;
        grants.retain(|revision, cohort| {
            // A grant from far in the future counts as long ago: a clock was wrong then.
            let granted_ms = timeline.time_ms(state, *revision);
            let rests = now_ms.abs_diff(granted_ms) < cooldown_ms;
            if std::mem::replace(&mut cohort.rests, rests) != rests {
                cohort.partitions.iter().for_each(|id| view.rest(id, rests));
            }
            resting += if rests { cohort.partitions.len() as u64 } else { 0 };
            // One from the future rests when its time has come.
            let may_rest = now_ms < granted_ms.saturating_add(cooldown_ms);
            if !may_rest {
                cohort.partitions.iter().for_each(|id| _ = granted_at.remove(id));
            }
            may_rest
        });
        resting
    }

    /// Takes in a partition that the view has just read from the state.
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
            if cohort.rests {
                self.view.rest(&id, true);
            }
            cohort.partitions.insert(id.clone());
            self.granted_at.insert(id, epoch.revision);
        }
    }
}
