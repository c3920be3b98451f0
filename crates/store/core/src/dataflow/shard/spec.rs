//! Conversion between the logical spec that an author wrote and the stored spec, in which each
//! shard is a process.
//!
//! Invariant: the first shard of a process is in the partition that the author's policy gives the process. Every other shard
//! has a partition of its own, in addition to those of the policy.

use std::collections::BTreeMap;

use super::{Shard, logical_name};
use crate::{
    base::name::Name,
    store::record::{NetworkSpec, Process, ProcessEdge},
};

/// The number of shards of each logical process that has several.
#[must_use]
pub fn shard_counts(stored: &NetworkSpec) -> BTreeMap<Name, u32> {
    let shards = stored.processes.iter().map(|it| (&it.id, Shard::of(&it.id).count));
    shards.filter(|(_, count)| *count > 1).map(|(id, count)| (logical_name(id), count)).collect()
}

/// Replaces processes by their shards, and edges by one for each pair of shards. The policy must be chosen.
#[must_use]
pub fn sharded_spec(logical: &NetworkSpec, counts: &BTreeMap<Name, u32>) -> NetworkSpec {
    let shards = |id: &Name| -> Vec<Name> {
        Shard::all(counts.get(id).copied().unwrap_or(1)).map(|shard| shard.name(id)).collect()
    };
    let mut spec = NetworkSpec { processes: vec![], connections: vec![], ..logical.clone() };
    for process in &logical.processes {
        let ids = shards(&process.id).into_iter();
        spec.processes.extend(ids.map(|id| Process { id, ..process.clone() }));
    }
    for edge in &logical.connections {
        let (senders, receivers) = (shards(&edge.from), shards(&edge.to));
        let pairs = senders.iter().flat_map(|from| receivers.iter().map(move |to| (from, to)));
        let count = (senders.len() * receivers.len()) as u64;
        spec.connections.extend(pairs.zip(0..).map(|((from, to), at)| {
            let rate = edge.rate / count + u64::from(at < edge.rate % count);
            ProcessEdge { from: from.clone(), to: to.clone(), rate }
        }));
    }
    spec.policy.partitions += counts.values().map(|count| count - 1).sum::<u32>();
    spec.canonicalize();
    spec
}

/// The inverse of [`sharded_spec`]. A spec without shards is returned as it is.
#[must_use]
pub fn logical_spec(stored: &NetworkSpec) -> NetworkSpec {
    let mut spec = stored.clone();
    if shard_counts(stored).is_empty() {
        return spec;
    }
    spec.processes.retain(|process| Shard::of(&process.id).index == 0);
    spec.processes.iter_mut().for_each(|process| process.id = logical_name(&process.id));
    let mut rates: BTreeMap<(Name, Name), u64> = BTreeMap::new();
    for ProcessEdge { from, to, rate } in &stored.connections {
        let sum = rates.entry((logical_name(from), logical_name(to))).or_default();
        *sum = sum.saturating_add(*rate);
    }
    let edges = rates.into_iter().map(|((from, to), rate)| ProcessEdge { from, to, rate });
    spec.connections = edges.collect();
    let added = u32::try_from(stored.processes.len() - spec.processes.len()).unwrap_or(u32::MAX);
    spec.policy.partitions = spec.policy.partitions.saturating_sub(added);
    spec.canonicalize();
    spec
}
