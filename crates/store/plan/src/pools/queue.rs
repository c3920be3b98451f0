//! The leader's index of one pool's allocations, which lets a pass skip most of them.
//!
//! Waiting requests stand in lines, of which a pass reads the front. The grants of sets are summed by tenant, and a pass reads
//! them one by one only to choose victims.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, btree_map},
    sync::Arc,
};

use quorate_core::{
    Allocation, AllocationId, AllocationState, Holder, Key, KeyRange, Name, Partition, PartitionId,
    Resources, State,
};

use super::{service::Service, subtract};

/// An amount, in a form that can be a key.
pub(super) type Shape = Vec<(Name, u64)>;

/// A request's priority and id, which sort in the order of service.
pub(super) type Place = (Reverse<u32>, AllocationId);

/// What the leader keeps of one pool between passes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolQueue {
    pub(super) entries: BTreeMap<AllocationId, Entry>,
    pub(super) lines: BTreeMap<Arc<LineKey>, Line>,
    /// The allocations that every pass reads.
    pub(super) listed: BTreeSet<AllocationId>,
    /// The grants of sets that are not being revoked, by tenant.
    pub(super) summed: BTreeMap<Name, Summed>,
    /// The grants of partitions that have no owner.
    pub(super) unowned: BTreeSet<AllocationId>,
    /// The number of waiting allocations that partitions hold.
    waiting_partitions: usize,
    /// The requests that grants were revoked for, until a pass finds them granted or gone.
    pub(super) claimants: BTreeSet<AllocationId>,
    pub(super) service: Service,
}

/// An allocation as it was last noted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) allocation: Arc<Allocation>,
    pub(super) filing: Filing,
}

/// Where an allocation is in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Filing {
    Queued(Arc<LineKey>),
    Listed,
    Summed,
    /// Nowhere: it waits for a partition of a set whose owner must release it first.
    Parked,
}

/// What the requests of one line have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LineKey {
    pub(super) tenant: Name,
    resources: Vec<Name>,
    /// `None` for the requests of sessions.
    pub(super) partitions: Option<PartitionClass>,
}

/// Partitions of a set that need the same of a worker. If no worker can take one of them, none can take another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionClass {
    set: Name,
    demand: Shape,
    requires: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) places: BTreeSet<Place>,
    /// How many requests ask for each amount.
    pub(super) shapes: BTreeMap<Shape, usize>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Summed {
    pub(super) ids: BTreeSet<AllocationId>,
    pub(super) amount: Resources,
}

impl PoolQueue {
    /// Reads all allocations of a pool.
    #[must_use]
    pub fn of(state: &State, pool: &Name) -> Self {
        let mut queue = Self::default();
        for id in state.range(&KeyRange::of_pool(pool)).filter_map(|(key, _)| key.as_allocation()) {
            queue.note(state, &id);
        }
        queue
    }

    /// Reads an allocation again, after a change of it or of the partition that holds it.
    pub fn note(&mut self, state: &State, id: &AllocationId) {
        self.remove(id);
        if let Some(allocation) = state.allocation(id) {
            self.add(state, id, allocation);
        }
    }

    /// Notes a request that a grant was revoked for. That grant may have ended since.
    pub fn note_claimant(&mut self, request: &AllocationId) {
        self.claimants.insert(request.clone());
    }

    /// Returns whether the pool has no allocations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether a decision may change with the room that workers have.
    #[must_use]
    pub fn depends_on_workers(&self) -> bool {
        self.waiting_partitions > 0 || !self.unowned.is_empty()
    }

    fn add(&mut self, state: &State, id: &AllocationId, allocation: &Arc<Allocation>) {
        let partition = holder(allocation).and_then(|holder| state.partition(holder));
        if let AllocationState::Revoking { why, .. } = &allocation.state {
            self.note_claimant(&why.request);
        }
        self.waiting_partitions += usize::from(is_waiting_partition(allocation));
        if allocation.grant().is_some() && partition.is_some_and(|found| found.owner.is_none()) {
            self.unowned.insert(id.clone());
        }

        let mut filing = filing(state, allocation, partition.map(Arc::as_ref));
        match &mut filing {
            Filing::Queued(key) => {
                // The requests of a long line share one copy of its key.
                let entry = self.lines.entry(Arc::clone(key));
                *key = Arc::clone(entry.key());
                let line = entry.or_default();
                line.places.insert(place(id, allocation));
                *line.shapes.entry(shape(&allocation.amount)).or_default() += 1;
            }
            Filing::Listed => _ = self.listed.insert(id.clone()),
            Filing::Summed => {
                let summed = self.summed.entry(allocation.tenant.clone()).or_default();
                summed.ids.insert(id.clone());
                summed.amount.add(&allocation.amount, 1);
            }
            Filing::Parked => {}
        }
        self.entries.insert(id.clone(), Entry { allocation: Arc::clone(allocation), filing });
    }

    fn remove(&mut self, id: &AllocationId) {
        let Some(Entry { allocation, filing }) = self.entries.remove(id) else { return };
        self.waiting_partitions -= usize::from(is_waiting_partition(&allocation));
        self.unowned.remove(id);

        match filing {
            Filing::Queued(key) => {
                let btree_map::Entry::Occupied(mut entry) = self.lines.entry(key) else { return };
                let line = entry.get_mut();
                line.places.remove(&place(id, &allocation));
                let shape = shape(&allocation.amount);
                if let Some(count) = line.shapes.remove(&shape).filter(|count| *count > 1) {
                    line.shapes.insert(shape, count - 1);
                }
                if line.places.is_empty() {
                    entry.remove();
                }
            }
            Filing::Listed => _ = self.listed.remove(id),
            Filing::Summed => {
                let Some(summed) = self.summed.get_mut(&allocation.tenant) else { return };
                summed.ids.remove(id);
                subtract(&mut summed.amount, &allocation.amount);
                if summed.ids.is_empty() {
                    self.summed.remove(&allocation.tenant);
                }
            }
            Filing::Parked => {}
        }
    }
}

/// Returns the partition that holds an allocation.
pub(super) fn holder(allocation: &Allocation) -> Option<&PartitionId> {
    match &allocation.holder {
        Holder::Partition(id) => Some(id),
        Holder::Session(_) => None,
    }
}

/// Returns the network that requires an allocation. `None` for those of sets, and for those that clients request.
pub(super) fn network_of<'a>(state: &State, allocation: &'a Allocation) -> Option<&'a Name> {
    let name = &holder(allocation).filter(|_| allocation.required)?.network;
    state.get(&Key::set(name)).is_none().then_some(name)
}

pub(super) fn place(id: &AllocationId, allocation: &Allocation) -> Place {
    (Reverse(allocation.priority), id.clone())
}

pub(super) fn shape(amount: &Resources) -> Shape {
    amount.iter().map(|(name, amount)| (name.clone(), amount)).collect()
}

fn is_waiting_partition(allocation: &Allocation) -> bool {
    allocation.grant().is_none() && holder(allocation).is_some()
}

fn filing(state: &State, allocation: &Allocation, partition: Option<&Partition>) -> Filing {
    let line = |partitions| {
        let resources = allocation.amount.iter().map(|(name, _)| name.clone()).collect();
        Filing::Queued(Arc::new(LineKey {
            tenant: allocation.tenant.clone(),
            resources,
            partitions,
        }))
    };
    let Some(id) = holder(allocation) else {
        return if allocation.grant().is_none() { line(None) } else { Filing::Listed };
    };
    if !allocation.required || network_of(state, allocation).is_some() {
        return Filing::Listed;
    }

    match (&allocation.state, partition.filter(|partition| partition.owner.is_none())) {
        (AllocationState::Waiting, Some(partition)) => line(Some(PartitionClass {
            set: id.network.clone(),
            demand: shape(&partition.demand),
            requires: partition.requires.clone(),
        })),
        (AllocationState::Waiting, None) => Filing::Parked,
        (AllocationState::Granted(_), _) => Filing::Summed,
        _ => Filing::Listed,
    }
}
