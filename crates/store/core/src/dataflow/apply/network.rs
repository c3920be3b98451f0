//! Applies networks: turns a spec and a plan into partition and connection records.
//!
//! Invariants: all of a network's records change at one revision; unchanged records are not
//! written; a retained partition keeps its owner and state; a retained process keeps its
//! parallelism, within its bounds; a partition that is removed while owned stays as a tombstone
//! (`Deleted`) until the ownership ends; a process that moves to another partition stays listed in
//! such a tombstone until its former owner has stopped it. An epoch identifies one set of
//! processes: an owned partition that gains or loses processes, or is removed, gets a new epoch,
//! which fences a worker that still runs the moved processes. Only a partition whose processes all
//! leave the network keeps its epoch, so that its owner can save them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::former_set;
use crate::{
    allocations::apply::{pool, requirement},
    base::{
        id::{Generation, Revision},
        key::{ConnectionId, Key, KeyRange, Kind, PartitionId},
        level::{WITH_DEFINITIONS, WITH_LEAVING, WITH_STABLE_NUMBERS, WITH_UNOWNED_EPOCHS},
        name::Name,
        resources::Resources,
    },
    cluster::setting::Settings,
    connections::connection::Connection,
    dataflow::{
        network::{constraint, demand, described::DescribedPartitions, numbers},
        shard::{Shard, logical_name},
    },
    registry::{
        apply::{ownership, policy, resize},
        policy::{BreakerOf, LostPools, NextPartition},
    },
    store::{
        apply::draft::Draft,
        command::ApplyNetwork,
        kind::RecordValue as _,
        mutation::{Mutation, planted},
        record::{
            Network, NetworkSpec, Parallelism, Partition, PartitionPolicy, PartitionState,
            PlacedProcess, Process, ProcessEdge, Record,
        },
        rejection::{Reason, Rejection},
        reply::{ApplyOutcome, Reply},
        size,
    },
};

/// Applies a network and leaves its options as they are.
pub(crate) fn apply(
    draft: &mut Draft<'_>,
    network: &ApplyNetwork,
    described: Option<&DescribedPartitions>,
) -> Result<Reply, Rejection> {
    let (outcome, generation) = store(draft, network, described)?;
    Ok(Reply::ApplyNetwork { outcome, generation })
}

/// Stores a network. `described`, the partitioning that its author asked for, is stored only while
/// it differs from the one in effect.
pub(crate) fn store(
    draft: &mut Draft<'_>,
    network: &ApplyNetwork,
    described: Option<&DescribedPartitions>,
) -> Result<(ApplyOutcome, Generation), Rejection> {
    former_set::refuse_change(draft.state(), network)?;
    let restored = former_set::restore(draft, network);
    let made = make(draft, restored.as_ref().unwrap_or(network))?;
    if made.0 == ApplyOutcome::Updated {
        resize::refuse_if_resized(draft.state(), &network.name)?;
    }
    let key = Key::of::<DescribedPartitions>(&network.name);
    let in_force = DescribedPartitions::from_policy(&network.spec.policy);
    match described.filter(|it| **it != in_force).map(|it| Record::Described(Arc::new(it.clone())))
    {
        Some(record) if draft.get(&key).is_some_and(|known| known.value == record) => {}
        Some(record) => draft.put(&key, record),
        None => draft.delete(&key),
    }
    Ok(made)
}

pub(crate) fn make(
    draft: &mut Draft<'_>,
    command: &ApplyNetwork,
) -> Result<(ApplyOutcome, Generation), Rejection> {
    let ApplyNetwork { name, spec, assignment, basis } = command;
    spec.validate(draft.settings())?;
    spec.validate_chosen()?;
    let has_stable_numbers = draft.state().level() >= WITH_STABLE_NUMBERS;
    validate_assignment(spec, assignment)?;
    if has_stable_numbers && basis.is_some() {
        validate_count(spec, assignment)?;
    } else {
        validate_no_gaps(spec, assignment)?;
    }
    let mut spec = spec.clone();
    spec.canonicalize();
    constraint::check(&spec.processes, assignment).map_err(|conflict| {
        Rejection::invalid(format!("assignment[{}]", conflict.at), conflict.to_string())
    })?;
    let key = Key::network(name);
    let existing = draft.get(&key).map(|record| (record.modified, record.value.clone()));
    validate_basis(name, *basis, existing.as_ref().map(|(modified, _)| *modified))?;
    let (outcome, generation) = match &existing {
        Some((_, Record::Network(old))) if old.spec == spec => {
            return Ok((ApplyOutcome::Unchanged, old.generation));
        }
        Some((_, Record::Network(old))) => (ApplyOutcome::Updated, old.generation.next()),
        _ => (ApplyOutcome::Created, Generation(1)),
    };
    numbers::refuse_reuse(draft.state(), name, assignment)?;
    if let Some((pool, tenant)) = spec.policy.source() {
        pool::check_source(draft.state(), "policy.", pool, tenant)?;
    }
    let mut partitions = partitions(draft, name, &spec, assignment);
    requirement::validate_demand(&spec.policy, &partitions)?;
    let connections = connections(draft.settings(), name, &spec, assignment);
    let network = Network { spec, generation };
    let policy = network.spec.policy.clone();
    let network = Record::Network(Arc::new(network));
    check_deletable(
        draft.settings(),
        name,
        &policy,
        [&partitions, &connections, &[(key.clone(), network.clone())].into()],
    )?;
    draft.put(&key, network);
    end_kept_state(draft, &partitions);
    let staying = logical_processes(draft, &partitions);
    let leaving = tombstones_for_moved_processes(draft, name, &partitions, &staying);
    if has_stable_numbers {
        remember_used_numbers(draft, name, &partitions, &leaving);
    } else {
        policy::renumber_pins(draft, name, &partitions);
    }
    partitions.extend(leaving);

    let range = KeyRange::in_network(Kind::Partition, name);
    for key in keys_except(draft, &range, &partitions) {
        end_partition(draft, &key, &staying);
    }
    put_changed(draft, partitions);
    requirement::refit_network(draft, name, &policy);
    for key in keys_except(draft, &KeyRange::in_network(Kind::Connection, name), &connections) {
        draft.delete(&key);
    }
    put_changed(draft, connections);
    Ok((outcome, generation))
}

pub(crate) fn delete(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    let key = Key::network(name);
    if draft.get(&key).is_none() {
        return Err(Rejection::new(Reason::NotFound, format!("no network {name}")));
    }
    draft.delete(&key);
    resize::remember_counts(draft, name);
    draft.forget(&LostPools(name));
    draft.forget(&BreakerOf(name));
    draft.forget(&NextPartition(name));
    draft.delete(&Key::of::<DescribedPartitions>(name));
    let connections = draft.delete_range(&KeyRange::in_network(Kind::Connection, name)).len();
    let range = KeyRange::in_network(Kind::Partition, name);
    let all = draft.range(&range).filter(|(_, record)| is_live(&record.value));
    let all: Vec<Key> = all.map(|(key, _)| key.clone()).collect();
    all.iter().for_each(|key| ownership::delete_or_tombstone(draft, key));
    let count = |records: usize| {
        u32::try_from(records).expect("the settings keep every network below 2^32 records")
    };
    let (partitions, connections) = (count(all.len()), count(connections));
    Ok(Reply::DeleteNetwork { partitions, connections })
}

/// Returns whether a partition is still part of its network, and not a tombstone.
fn is_live(record: &Record) -> bool {
    !matches!(record, Record::Partition(partition) if partition.state == PartitionState::Deleted)
}

fn validate_assignment(spec: &NetworkSpec, assignment: &[u32]) -> Result<(), Rejection> {
    let processes = spec.processes.len();
    if assignment.len() != processes {
        let rule = format!("one number per process: {processes}, not {}", assignment.len());
        return Err(Rejection::invalid("assignment", rule));
    }
    Ok(())
}

fn validate_count(spec: &NetworkSpec, assignment: &[u32]) -> Result<(), Rejection> {
    let partitions = spec.policy.partitions;
    let used: BTreeSet<u32> = assignment.iter().copied().collect();
    if used.len() != partitions as usize || used.contains(&u32::MAX) {
        let rule = format!("{partitions} different numbers below {}", u32::MAX);
        return Err(Rejection::invalid("assignment", rule));
    }
    Ok(())
}

fn validate_no_gaps(spec: &NetworkSpec, assignment: &[u32]) -> Result<(), Rejection> {
    let partitions = spec.policy.partitions;
    let mut used = vec![false; partitions as usize];
    for (at, &partition) in assignment.iter().enumerate() {
        let Some(used) = used.get_mut(partition as usize) else {
            let rule = format!("below the number of partitions, {partitions}, not {partition}");
            return Err(Rejection::invalid(format!("assignment[{at}]"), rule));
        };
        *used = true;
    }
    match used.iter().position(|used| !used) {
        Some(empty) => Err(Rejection::invalid("assignment", format!("partition {empty} is empty"))),
        None => Ok(()),
    }
}

fn validate_basis(
    name: &Name,
    basis: Option<Revision>,
    modified: Option<Revision>,
) -> Result<(), Rejection> {
    if basis == modified {
        return Ok(());
    }
    let describe = |at: Option<Revision>| {
        at.map_or("absent".to_owned(), |revision| format!("as of revision {revision}"))
    };
    let (planned, found) = (describe(basis), describe(modified));
    let message = format!("network {name} is {found}, but was {planned} when it was planned");
    Err(Rejection { field: "basis".into(), ..Rejection::new(Reason::StalePlan, message) })
}

/// Builds the partition records that the plan describes, by key.
fn partitions(
    draft: &Draft<'_>,
    network: &Name,
    spec: &NetworkSpec,
    assignment: &[u32],
) -> BTreeMap<Key, Record> {
    let total = demand(&spec.processes);
    let runs = parallelism(draft, network);
    let mut totals: BTreeMap<Name, u32> = BTreeMap::new();
    runs.iter().for_each(|(id, now)| *totals.entry(logical(draft, id)).or_default() += now);
    let mut members: BTreeMap<u32, Vec<&Process>> = BTreeMap::new();
    for (process, partition) in spec.processes.iter().zip(assignment) {
        members.entry(*partition).or_default().push(process);
    }
    let record = |(index, members): (u32, Vec<&Process>)| {
        let key = Key::partition(&PartitionId::new(network.clone(), index));
        let (owner, epoch, state, target) = match draft.get(&key).map(|record| &record.value) {
            Some(Record::Partition(kept)) => {
                // The owner of a deleted partition must release it before it can be granted again.
                let state = match kept.state {
                    PartitionState::Deleted => PartitionState::Releasing,
                    state => state,
                };
                let same = has_processes(kept, &members) || planted(Mutation::KeptEpoch);
                // A former owner may return with the state of the last epoch, which is stale once a process has left.
                let is_in_use = kept.owner.is_some()
                    || (kept.epoch.is_some() && draft.state().level() >= WITH_UNOWNED_EPOCHS);
                let epoch = if is_in_use && !same { Some(draft.epoch()) } else { kept.epoch };
                (kept.owner.clone(), epoch, state, kept.target.clone())
            }
            _ => (None, None, PartitionState::Unassigned, None),
        };
        let placed = |p: &&Process| {
            let Parallelism { min, max } = p.parallelism;
            // New shards divide the instances of the old ones among them.
            let share =
                || Some(totals.get(&logical(draft, &p.id))?.div_ceil(Shard::of(&p.id).count));
            let now = runs.get(&p.id).copied().or_else(share);
            let parallelism = now.map_or(min, |now| now.clamp(min, max));
            PlacedProcess { id: p.id.clone(), parallelism }
        };
        let processes: Vec<PlacedProcess> = members.iter().map(placed).collect();
        let mut demand = Resources::default();
        for (process, placed) in members.iter().zip(&processes) {
            demand.add(&process.needs, placed.parallelism);
        }
        let load_ppm = demand.dominant_share_ppm(&total);
        let requires = members.iter().flat_map(|process| process.requires.clone()).collect();
        let apart = members.iter().filter_map(|process| process.anti_affinity.clone()).collect();
        let partition =
            Partition { processes, demand, load_ppm, owner, epoch, state, target, requires, apart };
        (key, Record::Partition(Arc::new(partition)))
    };
    members.into_iter().map(record).collect()
}

/// Denies their kept state to the owners that have returned to a partition whose processes change.
fn end_kept_state(draft: &mut Draft<'_>, partitions: &BTreeMap<Key, Record>) {
    for (key, record) in partitions {
        if let (Some(id), Record::Partition(partition)) = (key.as_partition(), record)
            && partition.epoch == Some(draft.epoch())
        {
            draft.remember_since(WITH_UNOWNED_EPOCHS, &id, |facts| facts.previous_epoch = None);
        }
    }
}

/// Builds tombstone partitions that list running processes which move to another partition, so that
/// their current owners stop them.
fn tombstones_for_moved_processes(
    draft: &Draft<'_>,
    network: &Name,
    partitions: &BTreeMap<Key, Record>,
    staying: &BTreeSet<Name>,
) -> BTreeMap<Key, Record> {
    let range = KeyRange::in_network(Kind::Partition, network);
    if draft.state().level() < WITH_LEAVING || draft.range(&range).next().is_none() {
        return BTreeMap::new();
    }
    let of = |record: &Record| match record {
        Record::Partition(partition) => Some(partition.clone()),
        _ => None,
    };
    let known = draft.range(&range).filter_map(|(key, record)| Some((key, of(&record.value)?)));
    let known: Vec<(&Key, Arc<Partition>)> = known.collect();
    let keys = known.iter().map(|(key, _)| *key).chain(partitions.keys());
    let first = numbers::after(keys.filter_map(Key::as_partition));
    let free = first.max(numbers::first_unused(draft.state(), network))..;
    let left = known.into_iter().filter_map(|(key, before)| {
        // A partition that is removed entirely becomes a tombstone itself.
        let after = of(partitions.get(key)?)?;
        let stays = |id: &Name| after.processes.binary_search_by(|it| it.id.cmp(id)).is_ok();
        let goes =
            |it: &&PlacedProcess| !stays(&it.id) && staying.contains(&logical(draft, &it.id));
        let processes: Vec<_> = before.processes.iter().filter(goes).cloned().collect();
        let owner = before.owner.clone().filter(|_| !processes.is_empty())?;
        Some(Partition {
            processes,
            demand: Resources::default(),
            load_ppm: 0,
            owner: Some(owner),
            epoch: Some(draft.epoch()),
            state: PartitionState::Deleted,
            target: None,
            requires: BTreeMap::new(),
            apart: BTreeSet::new(),
        })
    });
    let record = |(index, partition)| {
        let key = Key::partition(&PartitionId::new(network.clone(), index));
        (key, Record::Partition(Arc::new(partition)))
    };
    free.zip(left).map(record).collect()
}

/// Stores the first unused number, unless it follows from the partitions that stay.
fn remember_used_numbers(
    draft: &mut Draft<'_>,
    network: &Name,
    partitions: &BTreeMap<Key, Record>,
    tombstones: &BTreeMap<Key, Record>,
) {
    let after = |records: &BTreeMap<Key, Record>| {
        numbers::after(records.keys().filter_map(Key::as_partition))
    };
    let next = numbers::first_unused(draft.state(), network).max(after(tombstones));
    let next = if next > after(partitions) { next } else { 0 };
    draft.remember(&NextPartition(network), |stored| *stored = next);
}

/// Ends a partition that the network no longer has. Its owner may save it first, unless one of its processes is among the
/// `staying`, and so can start elsewhere immediately.
fn end_partition(draft: &mut Draft<'_>, key: &Key, staying: &BTreeSet<Name>) {
    let (Some(id), Some(partition)) = (key.as_partition(), ownership::partition(draft, key)) else {
        return;
    };
    let runs_on = partition.processes.iter().any(|it| staying.contains(&logical(draft, &it.id)));

    if runs_on || draft.state().level() < WITH_STABLE_NUMBERS {
        let may_still_save =
            partition.state == PartitionState::Deleted && draft.policy(&id).must_release;
        ownership::delete_or_tombstone(draft, key);
        if may_still_save {
            let epoch = Some(draft.epoch());
            ownership::put(draft, key, Partition { epoch, ..(*partition).clone() });
        }
    } else if partition.state != PartitionState::Deleted {
        ownership::remove(draft, &id);
    }
}

/// Returns the [`logical`] names of the processes of these partitions.
fn logical_processes(draft: &Draft<'_>, partitions: &BTreeMap<Key, Record>) -> BTreeSet<Name> {
    let processes = partitions.values().filter_map(Partition::of).flat_map(|it| &it.processes);
    processes.map(|process| logical(draft, &process.id)).collect()
}

/// Returns a process's name without its shard suffix, so that a resharded process moves like any
/// other although its shards are renamed.
fn logical(draft: &Draft<'_>, process: &Name) -> Name {
    if draft.state().level() < WITH_DEFINITIONS { process.clone() } else { logical_name(process) }
}

/// Returns whether a partition currently has exactly these processes. Both lists are sorted by id.
/// A deleted partition has none.
fn has_processes(partition: &Partition, members: &[&Process]) -> bool {
    let now = partition.processes.iter().map(|it| &it.id);
    partition.state != PartitionState::Deleted && now.eq(members.iter().map(|it| &it.id))
}

/// Returns the current number of instances of each of a network's processes.
fn parallelism(draft: &Draft<'_>, network: &Name) -> BTreeMap<Name, u32> {
    let range = KeyRange::in_network(Kind::Partition, network);
    let partitions = draft.range(&range);
    let live = partitions.filter_map(|(_, record)| match &record.value {
        Record::Partition(partition) if is_live(&record.value) => Some(partition.clone()),
        _ => None,
    });
    live.flat_map(|partition| partition.processes.clone())
        .map(|it| (it.id, it.parallelism))
        .collect()
}

/// Checks that the network can be deleted in one revision, together with its connection statuses
/// and its partitions' required allocations.
fn check_deletable(
    settings: &Settings,
    name: &Name,
    policy: &PartitionPolicy,
    records: [&BTreeMap<Key, Record>; 3],
) -> Result<(), Rejection> {
    let all = records.into_iter().flatten();
    let (mut count, mut bytes) = (0, 0);
    for (key, record) in all {
        count += 1;
        bytes += size::removal(key, record);
        match key.kind {
            Kind::Connection => {
                count += 1;
                bytes += size::release_size_of_connection(name);
            }
            // A partition's load record is deleted with it.
            Kind::Partition => {
                count += 1;
                bytes += size::removal_of_load(key);
                if let Some(removal_bytes) = requirement::removal_bytes(policy, record) {
                    count += 2;
                    bytes += removal_bytes;
                }
            }
            _ => {}
        }
    }
    let limits = [
        (count, "command_changes_max", settings.command_changes_max),
        (bytes, "command_bytes_max", settings.command_bytes_max),
    ];
    match limits.into_iter().find(|(count, _, max)| count > max) {
        Some((count, limit, max)) => Err(Rejection::limit("changes", limit, count, max)),
        None => Ok(()),
    }
}

/// Builds the connection records by key: the edges that cross partitions, with the policy currently
/// in effect.
fn connections(
    settings: &Settings,
    network: &Name,
    spec: &NetworkSpec,
    assignment: &[u32],
) -> BTreeMap<Key, Record> {
    let partition_of = |id: &Name| {
        let at = spec.processes.binary_search_by(|process| process.id.cmp(id));
        assignment[at.expect("every edge was checked to join processes of the spec")]
    };
    let mut crossing: BTreeMap<(u32, u32), Vec<ProcessEdge>> = BTreeMap::new();
    for edge in &spec.connections {
        let (from, to) = (partition_of(&edge.from), partition_of(&edge.to));
        if from != to {
            // Most connections have one edge, and the record keeps any spare capacity.
            crossing.entry((from, to)).or_insert_with(|| Vec::with_capacity(1)).push(edge.clone());
        }
    }
    let policy = spec.connection_policy(settings);
    let record = |((from, to), edges)| {
        let key = Key::connection(&ConnectionId { network: network.clone(), from, to });
        (key, Record::Connection(Arc::new(Connection { edges, policy })))
    };
    crossing.into_iter().map(record).collect()
}

/// Returns the stored keys of a range that `records` lacks.
fn keys_except(draft: &Draft<'_>, range: &KeyRange, records: &BTreeMap<Key, Record>) -> Vec<Key> {
    let gone = draft.range(range).filter(|(key, _)| !records.contains_key(*key));
    gone.map(|(key, _)| key.clone()).collect()
}

/// Writes the records that differ from the stored ones.
fn put_changed(draft: &mut Draft<'_>, records: BTreeMap<Key, Record>) {
    draft.reserve(records.len());
    for (key, record) in records {
        if draft.get(&key).is_none_or(|existing| existing.value != record) {
            draft.put(&key, record);
        }
    }
}
