//! Computes the shard counts of a network's processes and the partitions of the shards. Pure.
//!
//! Strategies partition the logical network. Each shard except the first then gets its own
//! partition, which it keeps when the number of shards changes.

use std::collections::BTreeMap;

use quorate_core::{
    Name, NetworkSpec, Rejection, State,
    dataflow::{
        definition::{NetworkOptions, ProcessOptions, ShardCount},
        network::numbers,
    },
    internal::{
        Shard, check_process_bytes, logical_name, logical_spec, process_bytes, shard_counts,
        validate_options,
    },
};

use super::{
    division::{Division, Remainder},
    planned::{places, stored},
};

/// The number of shards of each logical process that has several.
pub(crate) type Counts = BTreeMap<Name, u32>;

/// The logical form of a stored network, with shards collapsed. Empty if the network does not
/// exist.
#[derive(Debug, Default)]
pub(super) struct Logical {
    pub(super) spec: Option<NetworkSpec>,
    pub(super) counts: Counts,
    /// The number of each shard's partition, by logical process and shard.
    places: BTreeMap<(Name, u32), u32>,
}

impl Logical {
    pub(super) fn of(state: &State, name: &Name) -> Self {
        let Some((_, network)) = stored(state, name) else { return Self::default() };
        let spec = &network.spec;
        let placed = spec.processes.iter().zip(places(state, name, spec));
        let placed = placed.filter_map(|(it, place)| Some((shard_key(&it.id), place?)));
        let places = placed.collect();
        Self { spec: Some(logical_spec(spec)), counts: shard_counts(spec), places }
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

    /// Returns what remains of the logical partitions under a logical spec.
    pub(super) fn remainder(&self, spec: &NetworkSpec) -> Remainder {
        let current = spec.processes.iter().map(|it| self.places.get(&(it.id.clone(), 0)).copied());
        Remainder::of(spec, &current.collect::<Vec<_>>())
    }

    /// Returns the number of the partition of each process of `sharded`, given the division of `logical`.
    pub(super) fn assignment(
        &self,
        state: &State,
        name: &Name,
        (logical, division): (&NetworkSpec, &Division),
        sharded: &NetworkSpec,
    ) -> Vec<u32> {
        let of_first: BTreeMap<&Name, &u32> =
            logical.processes.iter().map(|it| &it.id).zip(&division.places).collect();
        let mut former = division.former.clone();
        let mut positions = Vec::new();
        for process in &sharded.processes {
            let key = shard_key(&process.id);
            if has_own_partition(&process.id) {
                positions.push(former.len());
                former.push(self.places.get(&key).copied());
            } else {
                positions.push(*of_first[&key.0] as usize);
            }
        }

        let numbers = numbers::assign(state, name, &former);
        positions.into_iter().map(|position| numbers[position]).collect()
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
