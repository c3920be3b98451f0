//! Tracks the partitions whose records or allocations do not match their needs. Pure.
//!
//! Updated incrementally like the ledger, so that the cost of a reconcile pass depends only on the
//! changes. It can be rebuilt entirely from the state: if all requirements are met, a new leader
//! has nothing to do.
//!
//! Invariant: every partition that is unmet in the last followed state is in `unmet` or was already
//! submitted to apply. In that case it is in `tried` if it was skipped because the pool is at its
//! allocation limit, or in `refused` if the command was rejected.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    AllocationStatus, Holder, Holding, Key, KeyRange, Kind, Name, Network, Partition, PartitionId,
    PartitionNeeds, Record, RecordValue as _, Revision, Set, State, internal::needs::Clearance,
};

use crate::controller::changes::{self, Changed};

/// Index of the partitions with unmet pool requirements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Requirements {
    /// The last revision included in the index.
    seen: Revision,
    /// Partitions still to be submitted to apply.
    unmet: BTreeSet<PartitionId>,
    /// Submitted partitions, by required pool. Those still here after the command's changes were
    /// followed were skipped by apply.
    tried: BTreeMap<Name, BTreeSet<PartitionId>>,
    /// Partitions rejected even in a batch of one, by a per-command limit.
    refused: BTreeSet<PartitionId>,
}

impl Requirements {
    /// Builds the index by scanning all sets, the networks that name a pool, and all allocations of partitions.
    pub(super) fn of(state: &State) -> Self {
        let mut all = Self {
            seen: state.revision(),
            unmet: BTreeSet::new(),
            tried: BTreeMap::new(),
            refused: BTreeSet::new(),
        };
        for (name, _) in state.all::<Set>().filter(|(_, set)| set.pool.is_none()) {
            all.recheck_network(state, &name);
        }
        all.recheck_pooled(state);
        all
    }

    /// Applies the changes since `seen`, or rebuilds the index if they are no longer in the
    /// history.
    pub(super) fn follow(&mut self, state: &State) {
        let Some(changes) = changes::since(state, self.seen) else {
            *self = Self::of(state);
            return;
        };
        let mut has_new_rights = false;
        let mut clearance = Clearance::of(state);
        for change in changes {
            has_new_rights |= matches!(change.key.kind, Kind::Role | Kind::Account);
            self.changed(state, &mut clearance, &change);
        }
        // Any set or network that names a pool may have lost or regained it.
        if has_new_rights {
            self.recheck_pooled(state);
        }
        self.seen = state.revision();
        self.try_again(state);
    }

    /// Requeues as many skipped partitions as their pools now have free allocation slots.
    fn try_again(&mut self, state: &State) {
        for (pool, tried) in &mut self.tried {
            let taken = state.pool_use(pool).map_or(0, |in_use| in_use.allocations);
            let room = state.settings().allocations_max.saturating_sub(taken);
            for _ in 0..room {
                let Some(id) = tried.pop_first() else { break };
                self.unmet.insert(id);
            }
        }
        self.tried.retain(|_, tried| !tried.is_empty());
    }

    /// Returns up to `most` partitions to submit to apply.
    pub(super) fn unmet(&self, most: usize) -> Vec<PartitionId> {
        self.unmet.iter().take(most).cloned().collect()
    }

    /// Records that `partitions` were submitted. Any that apply skipped wait until their pool has a
    /// free slot.
    pub(super) fn tried(&mut self, state: &State, partitions: &[PartitionId]) {
        for id in partitions {
            self.unmet.remove(id);
            if let Some(wanted) = state.requirement(id) {
                self.tried.entry(wanted.pool).or_default().insert(id.clone());
            }
        }
    }

    /// Records a partition that was rejected in a batch of one. It is retried when a setting
    /// changes.
    pub(super) fn refused(&mut self, partitions: &[PartitionId]) {
        for id in partitions {
            self.unmet.remove(id);
            self.refused.insert(id.clone());
        }
    }

    fn changed(&mut self, state: &State, clearance: &mut Clearance<'_>, change: &Changed<'_>) {
        let Changed { key, before, after, .. } = *change;
        match key.kind {
            // If the record has changed again, that change follows.
            Kind::Partition => self.recheck_record(state, clearance, key, after),
            Kind::PartitionNeeds | Kind::Holding => {
                let id = key.id::<PartitionNeeds>().or_else(|| key.id::<Holding>());
                id.iter().for_each(|id| self.recheck(state, id));
            }
            Kind::Set => key.id::<Set>().iter().for_each(|name| self.recheck_network(state, name)),
            Kind::Pool => {
                let Some(pool) = change.reshaped_pool() else { return };
                state.networks_of(&pool).for_each(|name| self.recheck_network(state, name));
            }
            Kind::Network if source(before) != source(after) => {
                key.id::<Network>().iter().for_each(|name| self.recheck_network(state, name));
            }
            Kind::Allocation => change.holder().iter().for_each(|id| self.recheck(state, id)),
            Kind::AllocationStatus => {
                let found =
                    key.id::<AllocationStatus>().and_then(|id| state.get(&Key::allocation(&id)));
                held_by(found.map(|it| &it.value)).iter().for_each(|id| self.recheck(state, id));
            }
            // The limit on changes per command may have changed.
            Kind::Setting => self.unmet.append(&mut self.refused),
            _ => {}
        }
    }

    /// Rechecks the partitions of the sets and networks that name a pool, and those that hold an allocation.
    fn recheck_pooled(&mut self, state: &State) {
        for name in state.pools_named().flat_map(|pool| state.networks_of(pool)) {
            self.recheck_network(state, name);
        }
        for (_, record) in state.records_of(Kind::Allocation) {
            held_by(Some(&record.value)).iter().for_each(|id| self.recheck(state, id));
        }
    }

    fn recheck_network(&mut self, state: &State, network: &Name) {
        let range = KeyRange::in_network(Kind::Partition, network);
        let mut clearance = Clearance::of(state);
        for (key, record) in state.range(&range) {
            self.recheck_record(state, &mut clearance, key, Some(&record.value));
        }
    }

    /// Like [`Self::recheck`], without reading the state for a shard that needs nothing.
    fn recheck_record(
        &mut self,
        state: &State,
        clearance: &mut Clearance<'_>,
        key: &Key,
        record: Option<&Record>,
    ) {
        let Some(id) = key.as_partition() else { return };
        let is_plain = record.and_then(Partition::of).is_some_and(|it| clearance.is_plain(&id, it));
        self.note(&id, is_plain || state.requirement_is_met(&id));
    }

    fn recheck(&mut self, state: &State, id: &PartitionId) {
        self.note(id, state.requirement_is_met(id));
    }

    fn note(&mut self, id: &PartitionId, is_met: bool) {
        self.tried.retain(|_, tried| {
            tried.remove(id);
            !tried.is_empty()
        });
        self.refused.remove(id);
        if is_met {
            self.unmet.remove(id);
        } else {
            self.unmet.insert(id.clone());
        }
    }
}

/// Returns the partition that holds the allocation.
fn held_by(record: Option<&Record>) -> Option<&PartitionId> {
    let Some(Record::Allocation(allocation)) = record else { return None };
    match &allocation.holder {
        Holder::Partition(id) => Some(id),
        Holder::Session(_) => None,
    }
}

/// Returns the pool and tenant named in a network's policy.
fn source(record: Option<&Record>) -> Option<(&Name, &Name)> {
    match record {
        Some(Record::Network(network)) => network.spec.policy.source(),
        _ => None,
    }
}
