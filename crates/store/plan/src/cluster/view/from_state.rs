//! Builds a `ClusterView` from the replicated state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Connection, ConnectionId, Key, KeyRange, Kind, Level, LoadId, Name, Network, Partition,
    PartitionId, PartitionState, ProcessEdge, Record, RecordValue, Resources, Revision, Set, State,
    Throughput, Versioned, Worker,
    access::{PERMISSION_VALUE, permission_label},
    internal::{
        Shard,
        needs::Clearance,
        policy::{NETWORK_VALUE, names_networks, network_label, serves},
        shard_set::{SHARDS, former},
    },
    registry::{
        component::{
            COMPONENT_VALUE, Declarers, MEMBER_LABEL, component_label, components, names_components,
        },
        plan::counts_on,
    },
};

use super::{
    ClusterError, ClusterView, CountedAt, Labels, PartitionSpec, Traffic, Wish, WorkerSpec,
    label_index::{ANY_COMPONENT, DECLARED, is_of_component},
    selection::Selection,
};
use crate::cluster::holds::Holds;

impl ClusterView {
    /// Builds a view of `workers` and one network's partitions, all unassigned.
    ///
    /// # Errors
    /// Fails if a worker occurs twice.
    pub fn of_network(
        state: &State,
        network: &Name,
        workers: Vec<WorkerSpec>,
    ) -> Result<Self, ClusterError> {
        let implied = Implied::within(state, &Selection::around(state, [network]));
        let mut partitions = Reader::new(state, CountedAt::Target, &implied).partitions_in(network);
        if !workers.iter().any(|it| names_networks(&it.labels)) {
            for partition in &mut partitions {
                Arc::make_mut(&mut partition.requires).remove(&network_label(network));
            }
        }
        let without_worker = |it| PartitionSpec {
            worker: None,
            leaving: None,
            rests: false,
            is_waiting: false,
            ..it
        };
        let partitions = partitions.into_iter().map(without_worker).collect();
        Self::new(workers, partitions, &traffic(state, state.all_in(network)))
    }

    /// Builds a view of all workers and partitions of a state. A moving partition counts at its
    /// target; one that was removed from its network is omitted. O(n log n) in the number of
    /// records.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of(state: &State) -> Result<Self, ClusterError> {
        Self::within(state, Selection::default())
    }

    /// Like `of`, for a question about one set or network. It reads only the partitions that are planned together with those
    /// of `network`. It also has the workers of the scope of `worker`, so that it can say why that one is of no use.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn around(
        state: &State,
        network: &Name,
        worker: Option<&Name>,
    ) -> Result<Self, ClusterError> {
        let selection = Selection::around(state, [network]);
        let with_workers = Selection::around_workers(state, [network], worker);
        Ok(Self::read(state, CountedAt::Target, selection, &with_workers)?.tied(state))
    }

    /// Like `of`, for a part of the cluster.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn within(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Ok(Self::of_selection(state, selection)?.tied(state))
    }

    /// Like `within`, without the ownership policies: each plan of the balancer reads those.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of_selection(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Self::read(state, CountedAt::Target, selection.clone(), &selection)
    }

    fn tied(mut self, state: &State) -> Self {
        self.tie(state, &Holds::within(state, &self.selection, state.time_ms()));
        self
    }

    /// Like `around`, for a plan that places one network as if its pool had granted it. Other partitions stay unowned.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn placing_only(state: &State, network: &Name) -> Result<Self, ClusterError> {
        let mut view = Self::around(state, network, None)?;
        let waiting = view.sums.waiting.values().flatten();
        for partition in view.sums.unplaced.iter().chain(waiting).copied().collect::<Vec<_>>() {
            view.change(partition, |view| {
                let spec = &mut view.partitions[partition as usize];
                spec.is_waiting = spec.id.network != *network;
            });
        }
        Ok(view)
    }

    /// Like `of`, but a partition counts where it still runs, even if it is moving or was removed
    /// from its network. This is the view that [`grant`](crate::cluster::grant) expects.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of_owners(state: &State) -> Result<Self, ClusterError> {
        Self::of_selected_owners(state, Selection::default())
    }

    /// Like `of_owners`, for a part of the cluster.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of_selected_owners(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Self::read(state, CountedAt::Owner, selection.clone(), &selection)
    }

    /// Builds a view of the partitions of `selection`, and of the workers of `with_workers`, which must include it.
    fn read(
        state: &State,
        counted: CountedAt,
        selection: Selection,
        with_workers: &Selection,
    ) -> Result<Self, ClusterError> {
        let implied = Implied::within(state, with_workers);
        let mut reader = Reader::new(state, counted, &implied);
        let mut partitions = Vec::new();
        let mut of_sets = Vec::new();
        let mut rates = Vec::new();
        for name in selection.networks(state) {
            let own = reader.partitions_in(&name);
            let all = if implied.is_set(&name) { &mut of_sets } else { &mut partitions };
            if all.is_empty() {
                *all = own;
            } else {
                all.extend(own);
            }
            rates.extend(traffic(state, state.all_in(&name)));
        }

        let workers = workers_within(state, &implied, with_workers);
        let mut view = Self::with_sets(workers, partitions, of_sets, &rates)?;
        view.counted = counted;
        view.implied = Some(Arc::new(implied));
        view.networks = network_versions(state, counted, &selection);
        view.selection = selection;
        view.read_settings(state);
        Ok(view)
    }

    /// Updates all that depends on settings: how many partitions a worker may have.
    pub(super) fn read_settings(&mut self, state: &State) {
        for worker in &mut self.workers {
            worker.partitions_max = partitions_max(state);
        }
        let key = Key::setting(&Name::new(PARTITIONS_MAX).expect("the constant is a valid name"));
        let modified = state.get(&key).map_or(Revision(0), |record| record.modified);
        self.settings =
            if self.counted == CountedAt::Target { vec![(key, modified)] } else { Vec::new() };
    }
}

/// The setting that bounds how many partitions a worker may have.
const PARTITIONS_MAX: &str = "worker_partitions_max";

/// The prefix of the implied label of a set's worker that declares a resource. A set's partition fits on no other.
pub(super) const RESOURCE_LABEL: &str = "quorate.has:";

/// The placement requirements of partitions other than their declared labels. They are modelled as
/// labels too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Implied {
    /// The feature level, on which the rules depend.
    pub(crate) level: Level,
    /// Whether partitions require the components of their processes. They do once any worker declares its own.
    components: bool,
    /// Sets and networks that the account of some worker may not run.
    restricted: BTreeSet<Name>,
    /// Networks that some worker does not serve.
    declined: BTreeSet<Name>,
    /// By network: the labels of the components that some worker declares for it. Empty if all workers declare theirs.
    claimed: BTreeMap<Name, BTreeSet<String>>,
    /// The sets that are records.
    sets: BTreeMap<Name, ImpliedOfSet>,
    /// The sets that are still stored as networks. They are placed like networks, and explained like sets.
    pub(super) former_sets: BTreeSet<Name>,
}

/// What all partitions of a set have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ImpliedOfSet {
    requires: Arc<Labels>,
    is_named: bool,
}

impl Implied {
    pub(super) fn is_set(&self, name: &Name) -> bool {
        self.sets.contains_key(name)
    }

    pub(super) fn is_named(&self, name: &Name) -> bool {
        self.sets.get(name).is_some_and(|set| set.is_named)
    }

    /// Returns whether a network's partitions have the same requirements under both.
    pub(crate) fn agrees_on(&self, other: &Self, network: &Name) -> bool {
        let of = |it: &Self| {
            (it.components, it.restricted.contains(network), it.declined.contains(network))
        };
        of(self) == of(other) && self.claimed.get(network) == other.claimed.get(network)
    }

    /// Reads only the selected workers, sets and networks. No other worker can run their partitions.
    pub(crate) fn within(state: &State, selection: &Selection) -> Self {
        let all = selection.distinct_workers(state);
        let workers = || all.iter().copied();
        let set_records = selection.definitions::<Set>(state);
        let networks = selection.definitions::<Network>(state);
        let network_names = || networks.iter().map(|(name, ..)| name);

        let is_restricted = |name: &&Name| {
            state.has_accounts() && workers().any(|worker| !state.may_run(worker, name))
        };
        let names = set_records.iter().map(|(name, ..)| name).chain(network_names());
        let restricted: BTreeSet<Name> = names.filter(is_restricted).cloned().collect();
        let choosy: Vec<&Worker> = workers().filter(|it| names_networks(&it.labels)).collect();
        let is_declined = |name: &&Name| choosy.iter().any(|worker| !serves(state, worker, name));
        let declined = network_names().filter(is_declined).cloned().collect();
        // All workers of a set declare its component, so its first and its last need not cause a rebuild.
        let components =
            selection.only_sets().is_some() || workers().any(|it| names_components(&it.labels));
        let is_mixed = components && workers().any(|worker| !names_components(&worker.labels));
        let claimed =
            if is_mixed { claimed_components(state, network_names()) } else { BTreeMap::new() };

        let mut sets = BTreeMap::new();
        for (name, set, _) in set_records {
            let mut requires = Labels::from([(member_label(&name), NETWORK_VALUE.to_owned())]);
            if restricted.contains(&name) {
                requires.insert(permission_label(&name), PERMISSION_VALUE.to_owned());
            }
            sets.insert(name, ImpliedOfSet { requires: requires.into(), is_named: set.is_named });
        }
        let former_sets =
            networks.iter().filter_map(|(name, network, _)| former::of(name, &network.spec));
        let former_sets = former_sets.map(|set| set.name).collect();
        Self { level: state.level(), components, restricted, declined, claimed, sets, former_sets }
    }
}

/// Returns the name of the implied label of the workers that serve a set.
pub(crate) fn member_label(set: &Name) -> String {
    format!("{MEMBER_LABEL}{set}")
}

fn claimed_components<'a>(
    state: &State,
    networks: impl Iterator<Item = &'a Name>,
) -> BTreeMap<Name, BTreeSet<String>> {
    let declarers = Declarers::of(state);
    let mut claimed = BTreeMap::new();
    for name in networks {
        let labels = declarers.components(name).map(component_label).collect();
        claimed.insert(name.clone(), labels);
    }
    claimed
}

/// Returns the selected workers that have a session. One that is down owns nothing and takes nothing, so a view leaves it out.
pub(crate) fn workers_within(
    state: &State,
    implied: &Implied,
    selection: &Selection,
) -> Vec<WorkerSpec> {
    let selected = selection.live_workers(state).into_iter();
    let records = selected.filter_map(|(name, _)| record(state, &Key::worker(&name)));
    records.map(|found| worker_spec(state, implied, found)).collect()
}

pub(crate) fn worker_spec(
    state: &State,
    implied: &Implied,
    (name, worker, version): (Name, &Worker, Revision),
) -> WorkerSpec {
    let mut labels = worker.labels.clone();
    labels
        .retain(|label, _| !label.starts_with(MEMBER_LABEL) && !label.starts_with(RESOURCE_LABEL));
    // A worker names its set in a label, so it need not be tested for all others.
    let named = worker.labels.keys().filter_map(|label| Name::new(label.split_once(':')?.1).ok());
    for set in named.filter(|name| implied.is_set(name) && serves(state, worker, name)) {
        labels.insert(member_label(&set), NETWORK_VALUE.to_owned());
        labels.extend(resource_labels(&worker.capacity));
    }
    if implied.components && !names_components(&labels) {
        labels.insert(ANY_COMPONENT.to_owned(), String::new());
    }
    for network in implied.declined.iter().filter(|name| serves(state, worker, name)) {
        labels.insert(network_label(network), NETWORK_VALUE.to_owned());
    }
    for network in &implied.restricted {
        match state.may_run(worker, network) {
            true => labels.insert(permission_label(network), PERMISSION_VALUE.to_owned()),
            false => labels.remove(&permission_label(network)),
        };
    }
    let partitions_max = partitions_max(state);
    let (capacity, state) = (worker.capacity.clone(), worker.state);
    WorkerSpec { name, version, capacity, labels, partitions_max, state }
}

fn partitions_max(state: &State) -> u64 {
    // A worker's session holds its partitions and its own record.
    let settings = state.settings();
    settings.worker_partitions_max.min(settings.session_records_max - 1)
}

/// Returns the modification revisions of the sets and networks, for the basis of moves. Grants have no basis.
pub(crate) fn network_versions(
    state: &State,
    counted: CountedAt,
    selection: &Selection,
) -> BTreeMap<Name, Revision> {
    if counted == CountedAt::Owner {
        return BTreeMap::new();
    }
    let sets = selection.definitions::<Set>(state).into_iter();
    let networks = selection.definitions::<Network>(state).into_iter();
    let sets = sets.map(|(name, _, modified)| (name, modified));
    sets.chain(networks.map(|(name, _, modified)| (name, modified))).collect()
}

/// Returns the labels that a partition of a network requires, with the implied ones.
fn required_labels(
    state: &State,
    implied: &Implied,
    id: &PartitionId,
    partition: &Partition,
) -> Labels {
    let mut requires = partition.requires.clone();
    // The last partitions of a deleted set would otherwise fit every worker, and so join all fleets.
    if partition.processes.is_empty() && state.get(&Key::network(&id.network)).is_none() {
        requires.insert(member_label(&id.network), NETWORK_VALUE.to_owned());
    }
    if implied.restricted.contains(&id.network) {
        requires.insert(permission_label(&id.network), PERMISSION_VALUE.to_owned());
    }
    if implied.declined.contains(&id.network) {
        requires.insert(network_label(&id.network), NETWORK_VALUE.to_owned());
    }
    if implied.components {
        let components = required_components(state, id, partition);
        let claimed = implied.claimed.get(&id.network);
        let is_claimed = |label: &&String| claimed.is_some_and(|labels| labels.contains(*label));
        let own = partition.requires.keys().find(|name| is_of_component(name));
        let declared = own.or_else(|| components.iter().map(|(label, _)| label).find(is_claimed));
        requires.extend(declared.map(|name| (DECLARED.to_owned(), name.clone())));
        requires.extend(components);
    }
    requires
}

/// Returns the components that a partition requires, as labels.
fn required_components(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
) -> Vec<(String, String)> {
    let network = state.get(&Key::network(&id.network)).and_then(|it| Network::of(&it.value));
    let Some(Network { spec, .. }) = network else { return Vec::new() };
    let label = |component| (component_label(component), COMPONENT_VALUE.to_owned());
    components(spec, &partition.processes).map(label).collect()
}

/// Returns the soft anti-affinity groups of a partition's shards.
fn shard_groups(partition: &Partition) -> impl Iterator<Item = Name> {
    let shards = partition.processes.iter().map(|it| (&it.id, Shard::of(&it.id).count));
    shards.filter(|(_, count)| *count > 1).map(|(id, count)| Shard::first(count).name(id))
}

/// Returns the labels that a partition requires, with the implied ones.
pub(crate) fn requirements(
    state: &State,
    implied: &Implied,
    id: &PartitionId,
    partition: &Partition,
) -> Arc<Labels> {
    let Some(set) = implied.sets.get(&id.network) else {
        return Arc::new(required_labels(state, implied, id, partition));
    };
    if partition.requires.is_empty() && partition.demand.len() == 1 {
        return Arc::clone(&set.requires);
    }

    let mut requires = partition.requires.clone();
    requires.extend(resource_labels(&partition.demand));
    requires.extend(Labels::clone(&set.requires));
    Arc::new(requires)
}

/// Returns the implied labels for the resources that a set's partition needs, or that its worker declares. Any worker has shards.
fn resource_labels(amounts: &Resources) -> impl Iterator<Item = (String, String)> {
    let names = amounts.iter().map(|(name, _)| name).filter(|name| name.as_str() != SHARDS);
    names.map(|name| (format!("{RESOURCE_LABEL}{name}"), String::new()))
}

/// Converts partitions for placement.
pub(crate) struct Reader<'a> {
    state: &'a State,
    at: CountedAt,
    implied: &'a Implied,
    clearance: Clearance<'a>,
    /// The labels of the partitions so far. Those of a large set share one copy.
    labels: BTreeSet<Arc<Labels>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(state: &'a State, at: CountedAt, implied: &'a Implied) -> Self {
        Self { state, at, implied, clearance: Clearance::of(state), labels: BTreeSet::new() }
    }

    /// Returns the partitions of one network, sorted by id.
    pub(crate) fn partitions_in(&mut self, network: &Name) -> Vec<PartitionSpec> {
        let range = KeyRange::in_network(Kind::Partition, network);
        let records = self.state.range(&range).filter_map(|(key, record)| typed(key, record));
        let mut partitions = Vec::with_capacity(self.state.partitions_in(network) as usize);
        partitions.extend(records.filter_map(|it| self.partition(it)));
        partitions.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        partitions
    }

    /// Returns `None` for a deleted partition when counting at targets.
    pub(super) fn partition(
        &mut self,
        (id, partition, version): (PartitionId, &Partition, Revision),
    ) -> Option<PartitionSpec> {
        let deleted = partition.state == PartitionState::Deleted;
        if deleted && self.at == CountedAt::Target {
            return None;
        }
        let owner = partition.owner.as_ref().map(|owner| owner.worker.clone());
        let is_warming_up =
            partition.state == PartitionState::Assigned && partition.target.is_some();
        let moving = partition.state == PartitionState::Releasing || is_warming_up;
        let is_waiting =
            partition.state == PartitionState::Unassigned && self.clearance.awaited(&id).is_some();
        // An unowned partition prefers its target, if it has one.
        let target = partition.target.clone().filter(|_| owner.is_none());
        let leaving = match self.at {
            CountedAt::Target if moving => {
                owner.clone().filter(|owner| counts_on(partition) != Some(owner))
            }
            _ => None,
        };
        let worker = match self.at {
            _ if is_waiting => None,
            CountedAt::Target => counts_on(partition).cloned(),
            CountedAt::Owner => owner,
        };
        Some(PartitionSpec {
            version,
            granted: partition
                .epoch
                .filter(|_| !moving)
                .map_or(Revision(0), |epoch| epoch.revision),
            demand: partition.demand.clone(),
            observed_ppm: observed(self.state, &id),
            worker,
            requires: self.shared(requirements(self.state, self.implied, &id, partition)),
            apart: partition.apart.iter().cloned().chain(shard_groups(partition)).collect(),
            leaving,
            rests: moving || deleted,
            is_deleted: deleted,
            is_waiting,
            wish: Wish { target, avoid: None }.boxed(),
            id,
        })
    }

    fn shared(&mut self, labels: Arc<Labels>) -> Arc<Labels> {
        if let Some(known) = self.labels.get(&labels) {
            return Arc::clone(known);
        }
        self.labels.insert(Arc::clone(&labels));
        labels
    }
}

/// Returns a partition's observed load, in parts per million of its demand.
pub(crate) fn observed(state: &State, id: &PartitionId) -> Option<u64> {
    match state.get(&Key::load(&LoadId::Partition(id.clone())))?.value {
        Record::Load(load) => Some(load.load_ppm),
        _ => None,
    }
}

pub(crate) fn traffic<'a>(
    state: &State,
    connections: impl Iterator<Item = (ConnectionId, &'a Connection)>,
) -> Vec<Traffic> {
    let traffic = connections.map(|(id, connection)| {
        let [from, to] = id.ends();
        let rate = rate(state.get(&Key::throughput(&from)), connection);
        Traffic { from, to, rate }
    });
    traffic.collect()
}

/// Returns a connection's traffic in bytes per second. Each edge counts with the larger of its
/// declared and measured rates.
pub(crate) fn rate(sender: Option<&Arc<Versioned<Record>>>, connection: &Connection) -> u64 {
    let seen = sender.and_then(|record| <Throughput as RecordValue>::of(&record.value));
    let measured = |edge: &ProcessEdge| {
        let process = seen?.process(&edge.from)?;
        let sent = process.sent.binary_search_by(|sent| sent.to.cmp(&edge.to)).ok()?;
        Some(process.rate_milli(process.sent[sent].bytes) / 1_000)
    };
    let rates = connection.edges.iter().map(|edge| edge.rate.max(measured(edge).unwrap_or(0)));
    rates.fold(0, u64::saturating_add)
}

/// Returns the records of a kind, with their modification revisions.
pub(super) fn records<T: RecordValue>(
    state: &State,
) -> impl Iterator<Item = (T::Id, &T, Revision)> {
    state.records_of(T::KIND).filter_map(|(key, record)| typed(key, record))
}

/// Returns one record in the form of [`records`].
pub(crate) fn record<'a, T: RecordValue>(
    state: &'a State,
    key: &Key,
) -> Option<(T::Id, &'a T, Revision)> {
    typed(key, state.get(key)?)
}

fn typed<'a, T: RecordValue>(
    key: &Key,
    record: &'a Versioned<Record>,
) -> Option<(T::Id, &'a T, Revision)> {
    Some((key.id::<T>()?, T::of(&record.value)?, record.modified))
}
