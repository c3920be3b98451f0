//! Computes the size of partitions relative to their workers. Pure.
//!
//! If throughput was measured, a partition's size is its largest share of its worker: of the
//! worker's time, or of any resource the worker declares, at the instance counts that its load
//! calls for. Otherwise its reported load is used.

use std::{collections::BTreeMap, fmt};

use quorate_core::{
    Key, Load, LoadId, Name, Network, Partition, PartitionId, PartitionState, RecordValue as _,
    Resources, Settings, State, Throughput, Worker, WorkerState,
};
use quorate_platform::log;

use crate::{
    controller::scaler::{load, needed, throughput},
    network::has_own_partition,
};

/// The properties of a partition that matter for splitting and merging.
#[derive(Debug, Clone)]
pub(super) struct Size {
    pub(super) id: PartitionId,
    pub(super) processes: u64,
    /// Whether the partition was added for a shard of a process.
    pub(super) is_shard: bool,
    /// `None` if no load was observed since the partition last changed.
    pub(super) load: Option<SeenLoad>,
}

/// The observed load of a partition.
#[derive(Debug, Clone)]
pub(super) struct SeenLoad {
    /// In parts per million.
    pub(super) ppm: u64,
    of: Of,
}

#[derive(Debug, Clone)]
enum Of {
    /// Relative to the partition's capacity, as reported by its owner.
    Itself,
    /// Relative to its worker's time.
    Time(Name),
    /// Relative to its worker's capacity for a resource.
    Resource(Name, Name),
}

impl SeenLoad {
    /// Returns whether the load derives from measured throughput. If so, a split needs another
    /// worker with spare capacity.
    pub(super) fn is_measured(&self) -> bool {
        !matches!(self.of, Of::Itself)
    }

    /// Returns the load above which the partition is too large. It may use 100% of a resource that
    /// its worker declares.
    pub(super) fn limit_ppm(&self, settings: &Settings) -> u64 {
        match self.of {
            Of::Itself | Of::Time(_) => settings.split_load_ppm_above,
            Of::Resource(..) => settings.split_load_ppm_above.max(WHOLE_PPM),
        }
    }
}

impl fmt::Display for SeenLoad {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.ppm / 10_000;
        match &self.of {
            Of::Itself => write!(out, "has a load of {} ppm", self.ppm),
            Of::Time(worker) => write!(out, "takes {percent}% of the time of worker {worker}"),
            Of::Resource(worker, resource) => {
                write!(out, "needs {percent}% of the {resource} of worker {worker}")
            }
        }
    }
}

/// Returns the partition sizes of the networks that match `is_wanted`, by network.
pub(super) fn sizes(state: &State, is_wanted: impl Fn(&Name) -> bool) -> BTreeMap<Name, Vec<Size>> {
    let busy = busy(state);
    let mut networks = BTreeMap::new();
    for (name, network) in state.all::<Network>().filter(|(name, _)| is_wanted(name)) {
        let is_measured = state.all_in::<Throughput>(&name).next().is_some();
        let needed = match is_measured.then(|| needed(state, &name, &network.spec)).transpose() {
            Ok(needed) => needed.unwrap_or_default(),
            Err(error) => {
                log::error!(network = %name, %error, "its requirements cannot be determined");
                continue;
            }
        };
        let live = state.all_in::<Partition>(&name);
        let live = live.filter(|(_, it)| it.state != PartitionState::Deleted);
        let size = |(id, partition): (PartitionId, &Partition)| {
            let load = seen_load(state, &id, partition, needed.get(&id), &busy);
            let is_shard = partition.processes.iter().any(|it| has_own_partition(&it.id));
            Size { processes: partition.processes.len() as u64, is_shard, id, load }
        };
        let sizes = live.map(size).collect();
        networks.insert(name, sizes);
    }
    networks
}

fn seen_load(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    needed: Option<&Resources>,
    busy: &BTreeMap<Name, u64>,
) -> Option<SeenLoad> {
    let changed = state.get(&Key::partition(id))?.modified;
    let observed = load(state, id, partition, changed);
    let of_itself = observed.map(|ppm| SeenLoad { ppm, of: Of::Itself });
    let seen = throughput(state, id, partition, changed);
    let (Some(seen), Some(owner)) = (seen, &partition.owner) else {
        // A measurement from before the change means a new one will come, so wait for it.
        return of_itself.filter(|_| state.get(&Key::throughput(id)).is_none());
    };
    let worker = &owner.worker;
    let own = busy_of(seen);
    let all = busy.get(worker).copied().unwrap_or(own).max(1);
    let time = worker_load(state, worker)
        .map(|load| SeenLoad { ppm: share(own, all, load), of: Of::Time(worker.clone()) });
    let capacity = state.worker(worker).map(|it| it.capacity.clone()).unwrap_or_default();
    let resource = |(resource, has): (&Name, u64)| {
        let needs = needed.map_or(0, |needed| needed.get(resource));
        let of = Of::Resource(worker.clone(), resource.clone());
        SeenLoad { ppm: share(needs, has.max(1), WHOLE_PPM), of }
    };
    let resources = capacity.iter().map(resource);
    resources.chain(time).max_by_key(|it| it.ppm).or(of_itself)
}

const WHOLE_PPM: u64 = 1_000_000;

fn share(part: u64, whole: u64, of: u64) -> u64 {
    let share = u128::from(part) * u128::from(of) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// Returns the total busy time of the processes, in microseconds per second.
fn busy_of(seen: &Throughput) -> u64 {
    let busy = seen.processes.iter().map(|it| it.rate_milli(it.busy_us) / 1_000);
    busy.fold(0, u64::saturating_add)
}

/// Sums `busy_of` over each worker's partitions.
fn busy(state: &State) -> BTreeMap<Name, u64> {
    let mut busy: BTreeMap<Name, u64> = BTreeMap::new();
    for (id, seen) in state.all::<Throughput>() {
        if let Some(owner) = state.partition(&id).and_then(|it| it.owner.as_ref()) {
            let sum = busy.entry(owner.worker.clone()).or_default();
            *sum = sum.saturating_add(busy_of(seen));
        }
    }
    busy
}

fn worker_load(state: &State, worker: &Name) -> Option<u64> {
    let record = state.get(&Key::load(&LoadId::Worker(worker.clone())))?;
    Load::of(&record.value).map(|load| load.load_ppm)
}

/// Counts the active workers with capacity for a split-off part: their load and resource use are at
/// most half the split threshold.
pub(super) fn free_workers(state: &State, split_above_ppm: u64) -> usize {
    let half = split_above_ppm / 2;
    let is_free = |(name, worker): &(Name, &Worker)| {
        let used = state.worker_use(name);
        let fill = worker.capacity.iter().map(|(resource, has)| {
            let used = used.map_or(0, |used| used.get(resource));
            share(u64::try_from(used).unwrap_or(u64::MAX), has, WHOLE_PPM)
        });
        let time = worker_load(state, name).unwrap_or(0);
        worker.state == WorkerState::Active && fill.chain([time]).all(|ppm| ppm <= half)
    };
    state.shared_workers().filter(is_free).count()
}
