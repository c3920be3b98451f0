//! Builds a `ClusterView` from the replicated state.

use std::{collections::BTreeSet, sync::Arc};

use quorate_core::{
    Connection, Key, LoadId, Name, Network, Partition, PartitionId, PartitionState, ProcessEdge,
    Record, RecordValue, Revision, State, Throughput, Versioned, Worker,
    access::{PERMISSION_VALUE, permission_label},
    component::{COMPONENT_VALUE, component_label, components, names_components},
    internal::{
        PROTOCOL_LABEL, Shard,
        policy::{NETWORK_VALUE, names_networks, network_label, serves},
    },
    plan::counts_on,
};

use super::{
    holds::Holds,
    view::{ClusterError, ClusterView, CountedAt, PartitionSpec, Traffic, Wish, WorkerSpec},
};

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
        let mut partitions = partitions(state, CountedAt::Target);
        partitions.retain(|it| it.id.network == *network);
        // Hypothetical workers are of this release.
        partitions.iter_mut().for_each(|it| drop(it.requires.remove(PROTOCOL_LABEL.0)));
        if !workers.iter().any(|it| names_networks(&it.labels)) {
            partitions.iter_mut().for_each(|it| drop(it.requires.remove(&network_label(network))));
        }
        let without_worker = |it| PartitionSpec { worker: None, leaving: None, rests: false, ..it };
        let partitions = partitions.into_iter().map(without_worker).collect();
        let mut traffic = traffic(state);
        traffic.retain(|it| it.from.network == *network);
        Self::new(workers, partitions, &traffic)
    }

    /// Builds a view of all workers and partitions of a state. A moving partition counts at its
    /// target; one that was removed from its network is omitted. O(n log n) in the number of
    /// records.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of(state: &State) -> Result<Self, ClusterError> {
        let mut view =
            Self::new(workers(state), partitions(state, CountedAt::Target), &traffic(state))?;
        let key = Key::setting(&Name::new(PARTITIONS_MAX).expect("the constant is a valid name"));
        let modified = state.get(&key).map_or(Revision(0), |record| record.modified);
        view.settings.push((key, modified));
        let networks = records::<Network>(state);
        view.networks = networks.map(|(name, _, modified)| (name, modified)).collect();
        view.tie(state, &Holds::of(state, state.time_ms()));
        Ok(view)
    }

    /// Like `of`, but a partition counts where it still runs, even if it is moving or was removed
    /// from its network. This is the view that [`grant`](super::grant) expects.
    ///
    /// # Errors
    /// Never fails for a state whose invariants hold.
    pub fn of_owners(state: &State) -> Result<Self, ClusterError> {
        let partitions = partitions(state, CountedAt::Owner);
        let mut view = Self::new(workers(state), partitions, &traffic(state))?;
        view.counted = CountedAt::Owner;
        Ok(view)
    }
}

/// The setting that bounds how many partitions a worker may have.
const PARTITIONS_MAX: &str = "worker_partitions_max";

/// The placement requirements of partitions other than their declared labels. They are modelled as
/// labels too.
pub(super) struct Implied {
    /// Whether partitions require the components of their processes.
    components: bool,
    /// Networks that the account of some worker may not run.
    restricted: BTreeSet<Name>,
    /// Networks that some worker does not serve.
    declined: BTreeSet<Name>,
}

impl Implied {
    pub(super) fn of(state: &State) -> Self {
        let workers = || records::<Worker>(state).map(|(_, worker, _)| worker);
        let is_restricted = |name: &Name| workers().any(|worker| !state.may_run(worker, name));
        let networks = state.has_accounts().then(|| records::<Network>(state));
        let names = networks.into_iter().flatten().map(|(name, ..)| name);
        let restricted = names.filter(is_restricted).collect();
        let choosy: Vec<&Worker> = workers().filter(|it| names_networks(&it.labels)).collect();
        let networks = (!choosy.is_empty()).then(|| records::<Network>(state));
        let names = networks.into_iter().flatten().map(|(name, ..)| name);
        let declined =
            names.filter(|name| choosy.iter().any(|it| !serves(state, it, name))).collect();
        Self { components: components_count(state), restricted, declined }
    }
}

pub(super) fn workers(state: &State) -> Vec<WorkerSpec> {
    let partitions_max = state.settings().worker_partitions_max;
    let implied = Implied::of(state);
    let all = implied.components.then(|| records::<Partition>(state));
    let required = all.into_iter().flatten();
    let required = required.flat_map(|(id, it, _)| required_components(state, &id, it));
    let components: BTreeSet<(String, String)> = required.collect();
    let worker = |(name, worker, version): (Name, &Worker, Revision)| {
        let mut labels = worker.labels.clone();
        if !names_components(&labels) {
            // A worker that declares no components accepts any.
            labels.extend(components.iter().cloned());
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
        let (capacity, state) = (worker.capacity.clone(), worker.state);
        WorkerSpec { name, version, capacity, labels, partitions_max, state }
    };
    records(state).map(worker).collect()
}

/// Returns whether any worker declares its components. Only then do partitions require theirs.
fn components_count(state: &State) -> bool {
    records::<Worker>(state).any(|(_, worker, _)| names_components(&worker.labels))
}

/// Returns the components that a partition requires, as labels. Shards and their senders also need
/// a worker that supports shards.
fn required_components(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
) -> Vec<(String, String)> {
    let network = state.get(&Key::network(&id.network)).and_then(|it| Network::of(&it.value));
    let Some(Network { spec, .. }) = network else { return Vec::new() };
    let involves_shards = partition.processes.iter().any(|process| {
        let edges =
            &spec.connections[spec.connections.partition_point(|it| it.from < process.id)..];
        let receivers = edges.iter().take_while(|it| it.from == process.id).map(|it| &it.to);
        receivers.chain([&process.id]).any(|id| Shard::of(id).count > 1)
    });
    let protocol = involves_shards.then(|| (PROTOCOL_LABEL.0.into(), PROTOCOL_LABEL.1.into()));
    let label = |component| (component_label(component), COMPONENT_VALUE.to_owned());
    components(spec, &partition.processes).map(label).chain(protocol).collect()
}

/// Returns the soft anti-affinity groups of a partition's shards.
fn shard_groups(partition: &Partition) -> impl Iterator<Item = Name> {
    let shards = partition.processes.iter().map(|it| (&it.id, Shard::of(&it.id).count));
    shards.filter(|(_, count)| *count > 1).map(|(id, count)| Shard::first(count).name(id))
}

pub(super) fn partitions(state: &State, at: CountedAt) -> Vec<PartitionSpec> {
    let implied = Implied::of(state);
    records(state).filter_map(|it| partition_spec(state, at, &implied, it)).collect()
}

/// Converts a partition for placement. Returns `None` for a deleted partition when counting at
/// targets.
pub(super) fn partition_spec(
    state: &State,
    at: CountedAt,
    implied: &Implied,
    (id, partition, version): (PartitionId, &Partition, Revision),
) -> Option<PartitionSpec> {
    let deleted = partition.state == PartitionState::Deleted;
    if deleted && at == CountedAt::Target {
        return None;
    }
    let owner = partition.owner.as_ref().map(|owner| owner.worker.clone());
    let is_warming_up = partition.state == PartitionState::Assigned && partition.target.is_some();
    let moving = partition.state == PartitionState::Releasing || is_warming_up;
    // An unowned partition prefers its target, if it has one.
    let target = partition.target.clone().filter(|_| owner.is_none());
    let leaving = match at {
        CountedAt::Target if moving => {
            owner.clone().filter(|owner| counts_on(partition) != Some(owner))
        }
        _ => None,
    };
    let worker = match at {
        CountedAt::Target => counts_on(partition).cloned(),
        CountedAt::Owner => owner,
    };
    let observed_ppm = observed(state, &id);
    let mut requires = partition.requires.clone();
    if implied.restricted.contains(&id.network) {
        requires.insert(permission_label(&id.network), PERMISSION_VALUE.to_owned());
    }
    if implied.declined.contains(&id.network) {
        requires.insert(network_label(&id.network), NETWORK_VALUE.to_owned());
    }
    if implied.components {
        requires.extend(required_components(state, &id, partition));
    }
    Some(PartitionSpec {
        id,
        version,
        demand: partition.demand.clone(),
        observed_ppm,
        worker,
        requires,
        apart: partition.apart.iter().cloned().chain(shard_groups(partition)).collect(),
        leaving,
        rests: moving || deleted,
        wish: Wish { target, avoid: None },
    })
}

/// Returns a partition's observed load, in parts per million of its demand.
pub(super) fn observed(state: &State, id: &PartitionId) -> Option<u64> {
    match state.get(&Key::load(&LoadId::Partition(id.clone())))?.value {
        Record::Load(load) => Some(load.load_ppm),
        _ => None,
    }
}

pub(super) fn traffic(state: &State) -> Vec<Traffic> {
    let traffic = state.all::<Connection>().map(|(id, connection)| {
        let [from, to] = id.ends();
        let rate = rate(state.get(&Key::throughput(&from)), connection);
        Traffic { from, to, rate }
    });
    traffic.collect()
}

/// Returns a connection's traffic in bytes per second. Each edge counts with the larger of its
/// declared and measured rates.
pub(super) fn rate(sender: Option<&Arc<Versioned<Record>>>, connection: &Connection) -> u64 {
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
fn records<T: RecordValue>(state: &State) -> impl Iterator<Item = (T::Id, &T, Revision)> {
    state
        .records_of(T::KIND)
        .filter_map(|(key, record)| Some((key.id::<T>()?, T::of(&record.value)?, record.modified)))
}
