//! Invariants of networks:
//!
//! - the stored spec is valid and canonical, and its policy leaves no choice open;
//! - it has as many partitions as its policy says and none is empty; each process is in exactly
//!   one of them, at a parallelism within its bounds; demand, load, required labels and
//!   anti-affinity groups derive from the processes;
//! - processes of one affinity group are in one partition, those of one anti-affinity group in
//!   different ones; no partition requires two values of one label;
//! - its connections join two different partitions and carry exactly the edges that cross;
//! - a deleted partition (tombstone) is ignored;
//! - no connections exist without their network, and no partitions without a network or set; a `DescribedPartitions` record
//!   belongs to an existing network and differs from its current partitioning.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::{
        key::{ConnectionId, Key, PartitionId},
        name::Name,
        resources::Resources,
    },
    cluster::setting::Settings,
    dataflow::network::described::DescribedPartitions,
    store::{
        invariant::Report,
        kind::TypedRecord,
        record::{Network, NetworkSpec, Partition, PartitionState, Process, ProcessEdge},
        state::State,
    },
};

/// The partitions and connections of one network, by number.
#[derive(Default)]
struct Parts<'a> {
    partitions: BTreeMap<u32, &'a Partition>,
    connections: BTreeMap<(u32, u32), &'a [ProcessEdge]>,
}

pub(crate) fn check(state: &State, report: &mut Report) {
    let mut networks: BTreeMap<Name, &Network> = BTreeMap::new();
    let mut parts: BTreeMap<Name, Parts<'_>> = BTreeMap::new();
    let mut described: BTreeMap<Name, &DescribedPartitions> = BTreeMap::new();
    for (key, versioned) in crate::store::invariant::non_entry_records(state) {
        match TypedRecord::new(key, &versioned.value) {
            TypedRecord::Network(Some(name), network) => _ = networks.insert(name, network),
            TypedRecord::Partition(Some(id), partition)
                if partition.state != PartitionState::Deleted
                    && state.get(&Key::set(&id.network)).is_none() =>
            {
                let number = id.index();
                parts.entry(id.network).or_default().partitions.insert(number, partition);
            }
            TypedRecord::Connection(Some(ConnectionId { network, from, to }), connection) => {
                let connections = &mut parts.entry(network).or_default().connections;
                connections.insert((from, to), &connection.edges);
            }
            TypedRecord::Described(Some(name), asked) => _ = described.insert(name, asked),
            _ => {}
        }
    }
    for (name, asked) in described {
        let has = networks.get(&name).map(|it| DescribedPartitions::from_policy(&it.spec.policy));
        let is_other = has.is_some_and(|has| has != *asked);
        report.require(is_other, &name, format_args!("it has other partitions than {asked:?}"));
    }
    for (name, network) in networks {
        let parts = parts.remove(&name).unwrap_or_default();
        check_spec(&name, network, report);
        check_partitions(&name, &network.spec, &parts, report);
        check_constraints(&name, &network.spec, &parts, report);
        check_connections(&name, &network.spec, &parts, report);
    }
    for name in parts.keys() {
        report.require(false, name, format_args!("partitions or connections without a network"));
    }
}

fn check_spec(name: &Name, network: &Network, report: &mut Report) {
    let spec = &network.spec;
    // Size limits may have been lowered since the spec was applied, so ignore them.
    let sizes = Settings {
        network_processes_max: u64::MAX,
        network_connections_max: u64::MAX,
        ..Settings::default()
    };
    let valid = spec.validate(&sizes).and_then(|()| spec.validate_chosen());
    report.require(valid.is_ok(), name, format_args!("its description is valid: {valid:?}"));
    let before = |a: &ProcessEdge, b: &ProcessEdge| (&a.from, &a.to) < (&b.from, &b.to);
    let sorted =
        spec.processes.is_sorted_by(|a, b| a.id < b.id) && spec.connections.is_sorted_by(before);
    report.require(sorted, name, format_args!("its description is in canonical order"));
    report.require(network.generation.0 >= 1, name, format_args!("its generation is at least 1"));
}

fn check_partitions(name: &Name, spec: &NetworkSpec, parts: &Parts<'_>, report: &mut Report) {
    let count = spec.policy.partitions;
    let is_complete = parts.partitions.len() == count as usize;
    report.require(is_complete, name, format_args!("it has {count} partitions"));
    let processes: BTreeMap<&Name, &Process> = spec.processes.iter().map(|p| (&p.id, p)).collect();
    let mut total = Resources::default();
    spec.processes.iter().for_each(|it| total.add(&it.needs, it.parallelism.min));
    let (mut placed_total, mut loads) = (0, Vec::new());
    for (index, partition) in &parts.partitions {
        let id = PartitionId::new(name.clone(), *index);
        let sorted = partition.processes.is_sorted_by(|a, b| a.id < b.id);
        let filled = !partition.processes.is_empty();
        report.require(sorted && filled, &id, format_args!("its processes are some, by id"));
        placed_total += partition.processes.len();
        let mut demand = Resources::default();
        for placed in &partition.processes {
            let process = processes.get(&placed.id);
            let within = process.is_some_and(|process| {
                let bounds = process.parallelism;
                (bounds.min..=bounds.max).contains(&placed.parallelism)
            });
            report.require(within, &id, format_args!("{} is a process of its network", placed.id));
            process.inspect(|process| demand.add(&process.needs, placed.parallelism));
        }
        report.require(partition.demand == demand, &id, format_args!("its demand is {demand:?}"));
        loads.push((id, partition.load_ppm, demand.dominant_share_ppm(&total)));
    }
    // Report process violations first, because every load depends on all processes.
    for (id, load_ppm, load) in loads {
        report.require(load_ppm == load, &id, format_args!("its load is {load}"));
    }
    let unique = partition_of(parts).len();
    let exact = unique == processes.len() && placed_total == unique;
    report.require(exact, name, format_args!("each process is in exactly one partition"));
}

fn check_constraints(name: &Name, spec: &NetworkSpec, parts: &Parts<'_>, report: &mut Report) {
    let processes: BTreeMap<&Name, &Process> = spec.processes.iter().map(|p| (&p.id, p)).collect();
    let mut homes: BTreeMap<&Name, u32> = BTreeMap::new();
    for (index, partition) in &parts.partitions {
        let id = PartitionId::new(name.clone(), *index);
        let members = partition.processes.iter().filter_map(|placed| processes.get(&placed.id));
        let (mut required, mut groups) = (BTreeSet::new(), Vec::new());
        for process in members {
            required.extend(&process.requires);
            groups.extend(&process.anti_affinity);
            if let Some(group) = &process.affinity {
                let home = *homes.entry(group).or_insert(*index);
                let together = home == *index;
                report.require(together, &id, format_args!("affinity group {group} is in {home}"));
            }
        }
        groups.sort_unstable();
        // If processes require two values of a label, the record holds only one, so this fails.
        let same = required.into_iter().eq(&partition.requires);
        report.require(same, &id, format_args!("it requires what its processes do"));
        let same = groups.into_iter().eq(&partition.apart);
        report.require(same, &id, format_args!("it has its processes' anti-affinity groups, once"));
    }
}

fn check_connections(name: &Name, spec: &NetworkSpec, parts: &Parts<'_>, report: &mut Report) {
    let partition_of = partition_of(parts);
    let mut crossing: BTreeMap<(u32, u32), Vec<&ProcessEdge>> = BTreeMap::new();
    for edge in &spec.connections {
        let ends = (partition_of.get(&edge.from), partition_of.get(&edge.to));
        if let (Some(from), Some(to)) = ends
            && from != to
        {
            crossing.entry((*from, *to)).or_default().push(edge);
        }
    }
    for ((from, to), edges) in &parts.connections {
        let id = ConnectionId { network: name.clone(), from: *from, to: *to };
        let expected = crossing.remove(&(*from, *to)).unwrap_or_default();
        let exact = edges.iter().eq(expected) && !edges.is_empty();
        report.require(exact, &id, format_args!("it carries exactly the edges that cross"));
    }
    for (from, to) in crossing.keys() {
        report.require(false, name, format_args!("edges cross from {from} to {to} uncarried"));
    }
}

/// Returns the partition number of each process.
fn partition_of<'a>(parts: &Parts<'a>) -> BTreeMap<&'a Name, u32> {
    let placed = parts.partitions.iter().flat_map(|(index, partition)| {
        partition.processes.iter().map(|process| (&process.id, *index))
    });
    placed.collect()
}
