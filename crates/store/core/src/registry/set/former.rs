//! Reads a shard set that is stored as a network, as releases up to 0.6.0 stored all of them.
//!
//! Such a network has no connections, and one dummy process in each partition. Shard 7 of `carts` is the process `shard-0007` in
//! the partition `carts/7`. Each requires the labels of the set's workers, and needs 1,000 `cpu_millis`.
//!
//! A cluster below the feature level `WITH_SETS` creates sets in this form, and serves them so until they are converted.

use std::{borrow::Cow, collections::BTreeMap};

use super::{
    ShardSet, new_partition,
    workers::{RESIZABLE_LABEL, initial_count, knows_sets},
};
use crate::{
    base::{
        key::{Key, PartitionId},
        level::WITH_SETS,
        name::Name,
        resources::Resources,
    },
    store::{
        record::{
            Network, NetworkSpec, Partition, PartitionPolicy, PlacedProcess, Process, Worker,
        },
        state::State,
    },
};

/// The most shards of a set in this form.
pub const SHARDS_MAX: u32 = 4_096;

pub(crate) const COMPONENT: &str = "shard";
/// What each shard needs of `cpu_millis`.
pub(super) const NEED: u64 = 1_000;
const PROCESS_PREFIX: &str = "shard-";

/// Recognizes a set by its network. Returns `None` for a network of another kind.
#[must_use]
pub fn of(name: &Name, spec: &NetworkSpec) -> Option<ShardSet> {
    let requires = &spec.processes.first()?.requires;
    let initial_count = initial_count(name, requires)?;
    let is_resized = requires.contains_key(RESIZABLE_LABEL.0);
    // The partitions of a set that was never resized may have been merged.
    let count = if is_resized { spec.policy.partitions } else { initial_count };
    Some(ShardSet { name: name.clone(), is_named: false, initial_count, count, is_resized })
}

/// Returns the set with this name, if it is stored as a network.
#[must_use]
pub fn find(state: &State, name: &Name) -> Option<ShardSet> {
    of(name, &state.value::<Network>(&Key::network(name))?.spec)
}

/// Returns the network that stands for a hashed set.
#[must_use]
pub fn spec(set: &ShardSet) -> NetworkSpec {
    let mut requires = BTreeMap::from([set.label()]);
    if set.is_resized {
        requires.insert(RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned());
    }
    let process = |number: u32| Process {
        needs: needs(1),
        requires: requires.clone(),
        ..Process::new(process_id(number), COMPONENT)
    };
    let policy = PartitionPolicy {
        partitions: set.count,
        strategy: Name::new("round-robin").expect("the text is a valid name"),
        ..PartitionPolicy::default()
    };
    NetworkSpec {
        processes: (0..set.count).map(process).collect(),
        connections: Vec::new(),
        policy,
        connection: Default::default(),
    }
}

/// Returns whether a partition of a set has other shards than the one of its id, because an operator has merged or split
/// partitions. Conversion repairs that.
#[must_use]
pub fn is_merged(id: &PartitionId, processes: &[PlacedProcess]) -> bool {
    !processes.is_empty() && !shards(processes).eq([id.index()])
}

/// Returns the count that a partition's set was created with. Returns `None` in a network of another kind.
pub(crate) fn initial_count_of(id: &PartitionId, partition: &Partition) -> Option<u32> {
    initial_count(&id.network, &partition.requires)
}

/// Returns a partition as users see it: a shard looks as it will after its set's conversion.
#[must_use]
pub fn shown<'a>(id: &PartitionId, partition: &'a Partition) -> Cow<'a, Partition> {
    if initial_count_of(id, partition).is_none() {
        return Cow::Borrowed(partition);
    }
    let Partition { owner, epoch, state, target, .. } = partition.clone();
    Cow::Owned(Partition { owner, epoch, state, target, ..new_partition() })
}

/// Returns the shards that dummy processes stand for.
pub fn shards(processes: &[PlacedProcess]) -> impl Iterator<Item = u32> {
    processes.iter().filter_map(|it| it.id.as_str().strip_prefix(PROCESS_PREFIX)?.parse().ok())
}

/// Returns whether `SetCommand::Convert` would change something.
///
/// A set stays a network while a worker needs that. One whose session has expired is expected back, unless an upgraded worker
/// runs: otherwise an outage would lock a whole service out. A network that was edited to have more than shards, such as a pool,
/// is never converted. The shards of merged partitions are created in a second step, once their owners have released those.
#[must_use]
pub fn is_conversion_due(state: &State, name: &Name) -> bool {
    if state.get(&Key::set(name)).is_some() {
        return super::filling::is_filling(state, name);
    }
    let Some(network) = state.value::<Network>(&Key::network(name)) else { return false };
    let Some(set) = of(name, &network.spec).filter(|_| state.level() >= WITH_SETS) else {
        return false;
    };

    let workers = set.workers(state);
    let is_upgraded = workers.iter().any(|worker| knows_sets(worker) && worker.session.is_some());
    let needs_network =
        |worker: &Worker| !knows_sets(worker) && (worker.session.is_some() || !is_upgraded);
    if workers.into_iter().any(needs_network) || !is_plain(&set, &network.spec) {
        return false;
    }

    // A program that registers by itself may have any name. This reads all workers, so it comes last.
    !state.all::<Worker>().any(|(_, worker)| set.is_served_by(worker) && needs_network(worker))
}

fn is_plain(set: &ShardSet, stored: &NetworkSpec) -> bool {
    stored.processes.len() == set.count as usize
        && stored.connections.is_empty()
        && stored.policy.pool.is_none()
        && stored.processes == spec(set).processes
}

/// Returns the id of a shard's process. It is padded, so that shard N is partition N.
#[must_use]
pub fn process_id(number: u32) -> Name {
    Name::new(&format!("{PROCESS_PREFIX}{number:04}")).expect("the text is a valid name")
}

pub(super) fn needs(shards: u32) -> Resources {
    let cpu = Name::new(Resources::CPU_MILLIS).expect("the constant is a valid name");
    [(cpu, u64::from(shards) * NEED)].into_iter().collect()
}

/// Converts an amount of a set's demand or capacity to the unit that users know: a number of shards, rounded up.
#[must_use]
pub fn in_shards(resource: &Name, amount: u64) -> (Name, u64) {
    match resource.as_str() {
        Resources::CPU_MILLIS => (super::shards(), amount.div_ceil(NEED)),
        _ => (resource.clone(), amount),
    }
}
