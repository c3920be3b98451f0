//! Invariants of edges:
//!
//! - both ends of an edge exist;
//! - a link carries connections of sets only while an edge leads from a partition of its sender to one of its receiver.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::key::{Key, KeyRange, Kind},
    connections::{
        edge::{Edge, EdgeEnd, live_shard},
        link::Link,
    },
    store::{invariant::Report, state::State},
};

pub(crate) fn check(state: &State, report: &mut Report) {
    let edges: Vec<_> = state.all::<Edge>().map(|(id, _)| id).collect();

    // From the records, and not from the index that apply uses.
    let mut workers = BTreeMap::<&EdgeEnd, BTreeSet<_>>::new();
    for id in &edges {
        for end in id.ends() {
            if workers.contains_key(end) {
                continue;
            }
            let shard = |id| live_shard(&state.get(&Key::partition(id))?.value);
            let partitions: Vec<_> = match end {
                EdgeEnd::Set(set) => {
                    let range = KeyRange::in_network(Kind::Partition, set);
                    let records = state.range(&range).filter_map(|(key, _)| state.get(key));
                    records.filter_map(|record| live_shard(&record.value)).collect()
                }
                EdgeEnd::Partition(id) => shard(id).into_iter().collect(),
            };
            let exists = state.get(&Key::set(end.set())).is_some()
                && (matches!(end, EdgeEnd::Set(_)) || !partitions.is_empty());
            report.require(exists, id, format_args!("has its end {end}"));

            let owners = partitions.iter().filter_map(|partition| partition.owner.as_ref());
            workers.insert(end, owners.map(|owner| &owner.worker).collect());
        }
    }

    for (id, _) in state.all::<Link>().filter(|(_, link)| link.carries_sets) {
        let is_used = edges.iter().any(|edge| {
            workers[&edge.from].contains(&id.from) && workers[&edge.to].contains(&id.to)
        });
        report.require(is_used, &id, format_args!("carries a connection of sets"));
    }
}
