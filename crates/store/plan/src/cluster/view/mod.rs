//! The input of placement: the workers and partitions of a cluster, or of one of its [`scopes`], addressed by index.
//!
//! Invariants: workers are indexed in name order; the partitions of networks come first, in id order, and then those of
//! [`sets`], in any; a resource has the same number in needs and capacities; the input is validated once, when the view is built.

mod adjacency;
pub(crate) mod amounts;
pub(crate) mod basis;
pub(crate) mod fleet_views;
pub(crate) mod fleets;
mod follow;
pub(crate) mod from_state;
pub(crate) mod groups;
pub(crate) mod holdings;
pub(crate) mod label_index;
mod observed;
pub(crate) mod paged;
pub(crate) mod scopes;
pub(crate) mod selection;
mod set_numbers;
mod sets;
pub(crate) mod sums;
pub(crate) mod topology;
pub(crate) mod weights;

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use quorate_core::{
    Key, Name, PartitionId, Resources, Revision, WorkerState, internal::shard_set::SHARDS,
};

use super::{
    placement::ties::Ties,
    view::{
        adjacency::Adjacency, amounts::Amounts, fleets::Fleets, from_state::Implied,
        groups::Groups, label_index::lacked, observed::Observed, paged::Paged,
        selection::Selection, set_numbers::SetNumbers, sums::Sums, topology::Topology,
    },
};

pub(super) type Labels = BTreeMap<String, String>;

/// A worker as input for placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerSpec {
    /// The worker's name.
    pub name: Name,
    /// The revision that last modified the worker's record.
    pub version: Revision,
    /// The worker's capacity. An absent resource is unlimited.
    pub capacity: Resources,
    /// The worker's labels, such as `zone=a`.
    pub labels: BTreeMap<String, String>,
    /// The maximum number of partitions on the worker.
    pub partitions_max: u64,
    /// Whether the worker accepts new partitions, and whether it keeps its current ones.
    pub state: WorkerState,
}

impl WorkerSpec {
    /// Returns whether the worker has all of these labels.
    pub(super) fn has(&self, labels: &Labels) -> bool {
        lacked(&self.labels, labels).is_none()
    }
}

/// A partition as input for placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionSpec {
    /// The partition's id.
    pub id: PartitionId,
    /// The revision that last modified the partition's record.
    pub version: Revision,
    /// The revision at which its epoch began, and its cooldown with it. Zero if it is moving, or has never had an owner.
    pub granted: Revision,
    /// The declared resource needs, which are reserved on its worker.
    pub demand: Resources,
    /// The observed usage, in parts per million of `demand`, or of the unit of its set. `None` if not observed yet, which
    /// counts as full usage, or as the average of its set.
    pub observed_ppm: Option<u64>,
    /// The current or next owner. `None` if the partition is unowned.
    pub worker: Option<Name>,
    /// The labels that its worker must have. The partitions of a set share them.
    pub requires: Arc<BTreeMap<String, String>>,
    /// The partition's anti-affinity groups within its network. No two members of a group may share
    /// a worker.
    pub apart: BTreeSet<Name>,
    /// The worker that still runs the partition while it is moving to another.
    pub leaving: Option<Name>,
    /// Whether the partition is exempt from optional moves, because it is moving or in its
    /// cooldown.
    pub rests: bool,
    /// Whether it was deleted, and its owner has yet to release it.
    pub is_deleted: bool,
    /// Whether it is unowned and may not be assigned yet, as when its pool has not granted it. It is not placed, and adds no load.
    pub is_waiting: bool,
    /// The placement preference that applies when the partition needs a worker. Boxed, since a served partition has none.
    pub wish: Option<Box<Wish>>,
}

impl PartitionSpec {
    /// Creates an unowned partition without constraints.
    #[must_use]
    pub fn new(id: PartitionId, version: Revision, demand: Resources) -> Self {
        Self {
            id,
            version,
            granted: Revision(0),
            demand,
            observed_ppm: None,
            worker: None,
            requires: Arc::default(),
            apart: BTreeSet::new(),
            leaving: None,
            rests: false,
            is_deleted: false,
            is_waiting: false,
            wish: None,
        }
    }
}

/// A placement preference (hint) for a partition that needs a worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wish {
    /// The preferred worker, chosen if the partition fits there.
    pub target: Option<Name>,
    /// A worker to choose only if the partition fits on no other.
    pub avoid: Option<Name>,
}

impl Wish {
    /// Returns it as a partition holds it: `None` if it prefers nothing.
    #[must_use]
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// The traffic from one partition to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Traffic {
    /// The sender.
    pub from: PartitionId,
    /// The receiver.
    pub to: PartitionId,
    /// Bytes per second.
    pub rate: u64,
}

/// Invalid input for a cluster view.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// Two workers have the same name.
    #[error("worker {0} occurs twice")]
    WorkerTwice(Name),
    /// Two partitions have the same id.
    #[error("partition {0} occurs twice")]
    PartitionTwice(PartitionId),
    /// Traffic refers to a partition that does not exist.
    #[error("traffic {from} -> {to}: there is no partition {missing}")]
    MissingPartition {
        /// The sender.
        from: PartitionId,
        /// The receiver.
        to: PartitionId,
        /// The one of the two that does not exist.
        missing: PartitionId,
    },
    /// There are more workers or partitions than a `u32` can index.
    #[error("{what} exceed the maximum of {max}", max = u32::MAX)]
    TooMany {
        /// Either "workers" or "partitions".
        what: &'static str,
    },
}

/// The worker that a moving partition is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountedAt {
    /// The target of the move.
    Target,
    /// The worker that still runs it. Partitions that were removed from their network count too.
    Owner,
}

/// An indexed snapshot of a cluster's workers, partitions and traffic, for planning.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// The worker that moving partitions are charged to.
    pub(super) counted: CountedAt,
    /// The part of the cluster that it contains.
    pub(super) selection: Selection,
    /// The implied labels of workers and partitions. `None` if the view was not built from a state.
    pub(super) implied: Option<Arc<Implied>>,
    /// Sorted by name.
    pub(super) workers: Vec<WorkerSpec>,
    pub(super) partitions: Vec<PartitionSpec>,
    /// The number of the first partition of a set. Those before it are sorted by id.
    pub(super) first_of_sets: u32,
    /// The numbers of the partitions of sets.
    pub(super) of_sets: SetNumbers,
    /// The partitions with each set of required labels.
    pub(super) requirements: BTreeMap<Labels, BTreeSet<u32>>,
    /// The resources that any partition needs.
    pub(super) resources: Vec<Name>,
    /// Declared demand, by partition.
    pub(super) needs: Vec<Amounts>,
    /// The usage of each partition of a set if nothing was observed.
    one_shard: Amounts,
    /// `None` if nothing was observed: the usage of a network's partitions then equals `needs`.
    pub(super) observed: Option<Observed>,
    /// Capacity, by worker. An absent resource is unlimited.
    pub(super) capacity: Vec<Amounts>,
    /// The worker of each partition. `None` if it is unowned or its worker is unknown.
    pub(super) worker_of: Paged<Option<u32>>,
    pub(super) adjacency: Adjacency,
    /// The topology of the workers.
    pub(super) topology: Topology,
    /// The anti-affinity groups.
    pub(super) groups: Groups,
    /// The number of each partition's network. Empty if there is only one.
    pub(super) network_of: Vec<u32>,
    /// What the ownership policies say.
    pub(super) ties: Ties,
    /// The fleet of each worker.
    pub(super) fleets: Vec<usize>,
    /// Cached aggregates over all partitions.
    pub(super) sums: Sums,
    /// The byte limits for the records of grants. `None` means unlimited.
    pub(super) bytes: Option<Bytes>,
    /// The modification revisions of the sets and networks, where known.
    pub(super) networks: BTreeMap<Name, Revision>,
    /// The modification revisions of the settings that limit workers, where known.
    pub(super) settings: Vec<(Key, Revision)>,
}

/// The record sizes of grants, and the workers' byte budgets for them.
#[derive(Debug, Clone)]
pub(super) struct Bytes {
    /// The record size of each partition, excluding the owner's name.
    pub(super) need: Paged<u64>,
    /// For each worker, the bytes that its name adds to each record.
    pub(super) extra: Vec<u64>,
    /// Each worker's remaining budget.
    pub(super) left: Vec<u64>,
}

/// The default topology labels that determine the distance between workers.
pub const DISTANCE_LABELS: [&str; 2] = ["zone", "rack"];

/// The capacity of an unlimited resource.
pub(super) const UNLIMITED: u128 = u128::MAX;

/// The synthetic resource that counts partitions when none declares any needs.
const COUNTED: &str = "partitions";

impl ClusterView {
    /// Validates and indexes a cluster. Traffic entries for the same pair are summed over both
    /// directions, and traffic within one partition is ignored. O(n log n) in the size of the
    /// input.
    ///
    /// # Errors
    /// [`ClusterError`] if a worker or partition occurs twice, or traffic refers to an unknown
    /// partition.
    pub fn new(
        workers: Vec<WorkerSpec>,
        partitions: Vec<PartitionSpec>,
        traffic: &[Traffic],
    ) -> Result<Self, ClusterError> {
        Self::with_sets(workers, partitions, Vec::new(), traffic)
    }

    /// Like `new`, with the partitions of sets.
    fn with_sets(
        mut workers: Vec<WorkerSpec>,
        mut partitions: Vec<PartitionSpec>,
        mut of_sets: Vec<PartitionSpec>,
        traffic: &[Traffic],
    ) -> Result<Self, ClusterError> {
        workers.sort_by(|a, b| a.name.cmp(&b.name));
        partitions.sort_by(|a, b| a.id.cmp(&b.id));
        of_sets.sort_by(|a, b| a.id.cmp(&b.id));
        if let Some(two) = workers.windows(2).find(|two| two[0].name == two[1].name) {
            return Err(ClusterError::WorkerTwice(two[0].name.clone()));
        }
        if let Some(two) = partitions.windows(2).find(|two| two[0].id == two[1].id) {
            return Err(ClusterError::PartitionTwice(two[0].id.clone()));
        }
        let partition_count = partitions.len() + of_sets.len();
        for (what, count) in [("workers", workers.len()), ("partitions", partition_count)] {
            u32::try_from(count).map_err(|_| ClusterError::TooMany { what })?;
        }
        let adjacency = Adjacency::new(&partitions, traffic)?;
        let distance = DISTANCE_LABELS.map(str::to_owned);
        Ok(Self::index(workers, partitions, of_sets, adjacency, &distance))
    }

    /// Indexes valid input. The workers and `partitions` must be sorted.
    pub(super) fn index(
        workers: Vec<WorkerSpec>,
        mut partitions: Vec<PartitionSpec>,
        mut of_sets: Vec<PartitionSpec>,
        adjacency: Adjacency,
        distance: &[String],
    ) -> Self {
        let groups = Groups::new(&partitions);
        let first_of_sets = number(partitions.len());
        if partitions.is_empty() {
            partitions = of_sets;
        } else {
            partitions.append(&mut of_sets);
        }
        partitions.shrink_to_fit();
        let numbers_of_sets = SetNumbers::of(&partitions, first_of_sets);

        let resources = resources(&partitions);
        let counted = Name::new(COUNTED).expect("the constant is a valid name");
        let uncounted = !resources.is_empty();
        let resources = if uncounted { resources } else { vec![counted] };
        let need = |it: &PartitionSpec| match uncounted {
            true => Amounts::of(&it.demand, &resources),
            false => Amounts::from_iter([(0, 1)]),
        };
        let mut needs = Vec::with_capacity(partitions.len());
        for alike in partitions.chunk_by(|a, b| a.demand == b.demand) {
            needs.extend(iter::repeat_n(need(&alike[0]), alike.len()));
        }
        let observed = Observed::of(&partitions, first_of_sets, &needs, &resources);
        let one_shard = shards_resource(&resources).map(|shards| (shards, 1)).into_iter().collect();
        let network_of = networks(&partitions);
        let index = |name: &Name| workers.binary_search_by(|worker| worker.name.cmp(name)).ok();
        let owner = |it: &PartitionSpec| it.worker.as_ref().and_then(index).map(number);
        let worker_of = partitions.iter().map(owner).collect();
        let mut view = Self {
            counted: CountedAt::Target,
            selection: Selection::default(),
            implied: None,
            requirements: requirements(&partitions),
            workers,
            partitions,
            first_of_sets,
            of_sets: numbers_of_sets,
            resources,
            needs,
            one_shard,
            observed,
            network_of,
            ties: Ties::default(),
            capacity: Vec::new(),
            worker_of,
            adjacency,
            topology: Topology::new(&[], distance),
            groups,
            fleets: Vec::new(),
            sums: Sums::default(),
            bytes: None,
            networks: BTreeMap::new(),
            settings: Vec::new(),
        };
        view.index_workers();
        Self { sums: Sums::of(&view), ..view }
    }

    /// Derives the capacities, the topology and the fleets from the workers.
    pub(super) fn index_workers(&mut self) {
        let capacity = self.workers.iter().map(|it| Amounts::of(&it.capacity, &self.resources));
        self.capacity = capacity.collect();
        self.topology = Topology::new(&self.workers, &self.topology.labels);
        let fleets = Fleets::new(&self.workers, self.requirements.keys());
        self.fleets = (0..self.workers.len()).map(|at| fleets.of_worker(at)).collect();
    }

    /// Replaces the topology labels, which are ordered from coarsest to finest.
    #[must_use]
    pub fn with_distance(self, labels: Vec<String>) -> Self {
        let view = Self { topology: Topology::new(&self.workers, &labels), ..self };
        Self { sums: Sums::of(&view), ..view }
    }

    /// Exempts the partitions that `rests` selects from optional moves, in addition to those
    /// already exempt.
    #[must_use]
    pub fn resting(mut self, mut rests: impl FnMut(&PartitionId) -> bool) -> Self {
        for partition in &mut self.partitions {
            partition.rests = partition.rests || rests(&partition.id);
        }
        self
    }

    /// Sets whether a partition is exempt from optional moves.
    pub fn rest(&mut self, id: &PartitionId, rests: bool) {
        if let Some(partition) = self.partition(id) {
            self.partitions[partition as usize].rests = rests;
        }
    }

    /// Like [`ClusterView::rest`], for each partition about which `rests` decides.
    pub fn rest_all(&mut self, mut rests: impl FnMut(&PartitionSpec) -> Option<bool>) {
        for partition in &mut self.partitions {
            partition.rests = rests(partition).unwrap_or(partition.rests);
        }
    }

    /// Returns the part of the cluster that the view contains.
    #[must_use]
    pub fn selection(&self) -> &Selection {
        &self.selection
    }

    /// Returns the workers, sorted by name.
    #[must_use]
    pub fn workers(&self) -> &[WorkerSpec] {
        &self.workers
    }

    /// Returns the partitions, by index.
    #[must_use]
    pub fn partitions(&self) -> &[PartitionSpec] {
        &self.partitions
    }

    /// Returns the sets and networks that have partitions.
    pub(super) fn network_names(&self) -> Vec<Name> {
        let mut names = Vec::new();
        let mut rest = &self.partitions[..self.first_of_sets as usize];
        while let Some(first) = rest.first() {
            names.push(first.id.network.clone());
            rest = &rest[rest.partition_point(|spec| spec.id.network == first.id.network)..];
        }
        names.extend(self.sums.by_set.keys().cloned());
        names
    }

    /// Returns the index of a worker.
    #[must_use]
    pub fn worker(&self, name: &Name) -> Option<u32> {
        self.workers.binary_search_by(|worker| worker.name.cmp(name)).ok().map(number)
    }

    /// Returns the index of a partition.
    #[must_use]
    pub fn partition(&self, id: &PartitionId) -> Option<u32> {
        let sorted = &self.partitions[..self.first_of_sets as usize];
        let found = sorted.binary_search_by(|it| it.id.cmp(id)).ok().map(number);
        found.or_else(|| self.of_sets.get(&self.partitions, id))
    }

    /// Returns the distance between two workers: 0 for the same worker, 1 if all topology labels
    /// match, and one more for each level from the finest up to the coarsest label that differs.
    #[must_use]
    pub fn distance(&self, a: u32, b: u32) -> u32 {
        self.topology.distance(a, b)
    }

    /// Returns a partition's neighbors, each with the rate of both directions.
    pub(super) fn neighbors(&self, partition: u32) -> &[(u32, i64)] {
        self.adjacency.of(partition)
    }

    /// Sets the rate between two partitions. Returns false if they are not neighbors.
    pub(super) fn set_rate(&mut self, ends: (u32, u32), rate: i64) -> bool {
        let Some(before) = self.adjacency.replace(ends, rate) else { return false };
        self.recount(ends, before, rate);
        true
    }

    /// Returns a partition's observed usage by resource, or its demand if none was observed. One that was removed has none, so
    /// that the partitions which replace it go to its worker.
    pub(super) fn effective_usage(&self, partition: u32) -> &Amounts {
        if self.is_removed(partition) || self.partitions[partition as usize].is_waiting {
            return Amounts::NONE;
        }
        match &self.observed {
            Some(observed) => &observed.usage[partition as usize],
            None if self.is_of_set(partition) => &self.one_shard,
            None => self.needs(partition),
        }
    }

    /// Returns the network of a partition without connections, if the view has several networks.
    pub(super) fn network_of_unconnected(&self, partition: u32) -> Option<u32> {
        self.network_of
            .get(partition as usize)
            .copied()
            .filter(|_| self.neighbors(partition).is_empty() && !self.is_removed(partition))
    }

    /// Returns a partition's declared demand, by resource.
    pub(super) fn needs(&self, partition: u32) -> &Amounts {
        &self.needs[partition as usize]
    }

    /// Returns a worker's capacity of a resource, which may be [`UNLIMITED`].
    pub(super) fn capacity(&self, worker: u32, resource: usize) -> u128 {
        match self.capacity[worker as usize].get(resource) {
            0 => UNLIMITED,
            amount => amount.into(),
        }
    }

    /// Returns whether a worker is active, and so accepts partitions.
    pub(super) fn is_active(&self, worker: u32) -> bool {
        self.workers[worker as usize].state == WorkerState::Active
    }

    /// Returns whether a worker is active, and not reserved for one partition. Only such workers share the load.
    pub(super) fn is_shared(&self, worker: u32) -> bool {
        self.is_active(worker) && !self.ties.reserved.contains_key(&worker)
    }

    /// Returns the other partition for which a worker is reserved.
    pub(super) fn reserved_against(&self, partition: u32, worker: u32) -> Option<&PartitionId> {
        self.ties.reserved.get(&worker).filter(|id| **id != self.partitions[partition as usize].id)
    }

    /// Returns the first label that a partition requires and a worker lacks.
    pub(super) fn lacks(&self, partition: u32, worker: u32) -> Option<(&str, &str)> {
        let labels = &self.workers[worker as usize].labels;
        let lacks = lacked(labels, &self.partitions[partition as usize].requires);
        lacks.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(super) fn worker_numbers(&self) -> std::ops::Range<u32> {
        0..number(self.workers.len())
    }

    pub(super) fn partition_numbers(&self) -> std::ops::Range<u32> {
        0..number(self.partitions.len())
    }
}

/// Converts an index to `u32`. Lengths were checked when the view was built.
pub(super) fn number(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

/// Numbers the sets and networks of partitions. Empty if there is only one.
fn networks(partitions: &[PartitionSpec]) -> Vec<u32> {
    let mut known = BTreeMap::new();
    let mut numbers = Vec::with_capacity(partitions.len());
    for run in partitions.chunk_by(|a, b| a.id.network == b.id.network) {
        let next = number(known.len());
        let network = *known.entry(&run[0].id.network).or_insert(next);
        numbers.extend(run.iter().map(|_| network));
    }
    if known.len() > 1 { numbers } else { Vec::new() }
}

/// Returns the number of the resource of which each partition of a set needs one.
fn shards_resource(resources: &[Name]) -> Option<usize> {
    resources.iter().position(|name| name.as_str() == SHARDS)
}

fn resources(partitions: &[PartitionSpec]) -> Vec<Name> {
    let names = partitions.iter().flat_map(|it| it.demand.iter().map(|(name, _)| name));
    // Inserting is faster than collecting, which would sort all duplicates.
    let mut distinct = BTreeSet::new();
    distinct.extend(names);
    distinct.into_iter().cloned().collect()
}

fn requirements(partitions: &[PartitionSpec]) -> BTreeMap<Labels, BTreeSet<u32>> {
    let mut members = BTreeMap::<&Labels, Vec<u32>>::new();
    let mut numbers = 0..;
    // The partitions of a set share their labels, which are then compared once.
    for run in partitions.chunk_by(|a, b| Arc::ptr_eq(&a.requires, &b.requires)) {
        members.entry(&*run[0].requires).or_default().extend(numbers.by_ref().take(run.len()));
    }
    members.into_iter().map(|(labels, all)| (labels.clone(), all.into_iter().collect())).collect()
}
