//! Computes the shard counts of a network's processes and the partitions of the shards. Pure.
//!
//! Strategies partition the logical network. Each shard except the first then gets its own
//! partition. Partitions keep their numbers where possible, since workers own partitions by number.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, NetworkSpec, Rejection, State,
    dataflow::definition::{NetworkOptions, ProcessOptions, ShardCount},
    internal::{
        Shard, check_process_bytes, logical_name, logical_spec, process_bytes, shard_counts,
        validate_options,
    },
};

use super::planned::{places, stored};

/// The number of shards of each logical process that has several.
pub(crate) type Counts = BTreeMap<Name, u32>;

/// The logical form of a stored network, with shards collapsed. Empty if the network does not
/// exist.
#[derive(Debug, Default)]
pub(super) struct Logical {
    pub(super) spec: Option<NetworkSpec>,
    pub(super) counts: Counts,
    /// The logical partition of each logical process.
    places: BTreeMap<Name, u32>,
    /// The stored number of each logical partition.
    numbers: Vec<u32>,
    /// The partitions that shards have added, by logical process and shard.
    added: BTreeMap<(Name, u32), u32>,
}

impl Logical {
    pub(super) fn of(state: &State, name: &Name) -> Self {
        let Some((_, network)) = stored(state, name) else { return Self::default() };
        let spec = &network.spec;
        let placed = spec.processes.iter().zip(places(state, name, spec));
        let placed = placed.filter_map(|(it, place)| Some((shard_key(&it.id), place?)));
        let (first, added): (BTreeMap<_, _>, BTreeMap<_, _>) =
            placed.partition(|((_, index), _)| *index == 0);
        let numbers = Vec::from_iter(first.values().copied().collect::<BTreeSet<_>>());
        let logical: BTreeMap<u32, u32> = numbers.iter().copied().zip(0..).collect();
        let places = first.into_iter().map(|((id, _), place)| (id, logical[&place])).collect();
        Self { spec: Some(logical_spec(spec)), counts: shard_counts(spec), places, numbers, added }
    }

    /// Returns the logical form of a client's spec, which may be a stored spec that the client read
    /// and edited.
    pub(super) fn read(&self, spec: NetworkSpec) -> Result<NetworkSpec, Rejection> {
        let counts = shard_counts(&spec);
        if counts.is_empty() {
            return Ok(spec);
        }
        match counts.iter().find(|(id, count)| self.counts.get(*id) != Some(*count)) {
            Some((id, _)) => Err(Rejection::invalid(
                "processes",
                format!("ids of the form {id}--shard-I-of-N are reserved for the option shards"),
            )),
            None => Ok(logical_spec(&spec)),
        }
    }

    /// Returns the shard counts that `options` request. `"auto"` keeps the current count.
    pub(super) fn counts_for(
        &self,
        spec: &NetworkSpec,
        options: &NetworkOptions,
    ) -> Result<Counts, Rejection> {
        let (mut counts, mut relevant) = (Counts::new(), NetworkOptions::default());
        for process in &spec.processes {
            let Some(&ProcessOptions { shards, .. }) = options.processes.get(&process.id) else {
                continue;
            };
            let count = match shards {
                ShardCount::Fixed(count) => count,
                _ => self.counts.get(&process.id).copied().unwrap_or(1),
            };
            counts.extend((count > 1).then(|| (process.id.clone(), count)));
            relevant.processes.entry(process.id.clone()).or_default().shards = shards;
        }
        // Stored options may have been validated against another spec, or written directly.
        validate_options(&relevant, spec)?;
        Ok(counts)
    }

    /// Returns the current logical partition of each process of a logical spec.
    pub(super) fn places(&self, spec: &NetworkSpec) -> Vec<Option<u32>> {
        spec.processes.iter().map(|it| self.places.get(&it.id).copied()).collect()
    }

    /// Returns the partition of each process of `sharded`, given that of each process of `logical`.
    pub(super) fn assignment(
        &self,
        (logical, places): (&NetworkSpec, &[u32]),
        sharded: &NetworkSpec,
    ) -> Vec<u32> {
        let total = sharded.policy.partitions;
        let current = self.numbers.iter().take(logical.policy.partitions as usize).copied();
        let keys: Vec<_> = sharded.processes.iter().map(|it| shard_key(&it.id)).collect();
        let added = keys.iter().filter_map(|key| self.added.get(key).copied());
        let kept: BTreeSet<u32> = current.chain(added).collect();
        let mut free = (0..total).filter(|number| !kept.contains(number));
        let mut number = |current: Option<&u32>| {
            let current = current.copied().filter(|number| *number < total);
            current.or_else(|| free.next()).expect("there is a number for each partition")
        };
        let numbers: Vec<u32> = (0..logical.policy.partitions)
            .map(|at| number(self.numbers.get(at as usize)))
            .collect();
        let places: BTreeMap<_, _> =
            logical.processes.iter().map(|it| &it.id).zip(places).collect();
        let place = |key: &(Name, u32)| match key {
            (id, 0) => numbers[*places[id] as usize],
            _ => number(self.added.get(key)),
        };
        keys.iter().map(place).collect()
    }
}

fn shard_key(process: &Name) -> (Name, u32) {
    (logical_name(process), Shard::of(process).index)
}

/// Returns how many partitions the shards add.
pub(super) fn added(counts: &Counts) -> u32 {
    counts.values().map(|count| count - 1).sum()
}

/// Returns whether a process is a shard with its own partition, which is never merged.
pub(crate) fn has_own_partition(process: &Name) -> bool {
    Shard::of(process).index > 0
}

/// Checks the limits before planning, and before the sharded spec is built, which can be thousands of times larger.
pub(super) fn check_size(
    state: &State,
    spec: &NetworkSpec,
    counts: &Counts,
) -> Result<(), Rejection> {
    let count = |id: &Name| u64::from(counts.get(id).copied().unwrap_or(1));
    let processes: u64 = spec.processes.iter().map(|it| count(&it.id)).sum();
    let edges: u64 = spec.connections.iter().map(|it| count(&it.from) * count(&it.to)).sum();
    let bytes: u64 = spec.processes.iter().map(|it| count(&it.id) * process_bytes(it)).sum();
    let limits = state.settings();
    let sizes = [
        ("network_processes_max", processes, limits.network_processes_max),
        ("network_connections_max", edges, limits.network_connections_max),
    ];
    match sizes.into_iter().find(|(_, size, max)| size > max) {
        Some((limit, size, max)) => Err(Rejection::limit("shards", limit, size, max)),
        None => check_process_bytes(state, bytes),
    }
}
