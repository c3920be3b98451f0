//! The commands of a shard set that is still stored as a network, and its conversion to a record.
//!
//! Invariant: conversion keeps ids, owners, epochs, pins, standbys and lineage, so nothing moves.

use super::{
    definition::{define_network, key, put_options},
    network,
};
use crate::{
    access::quota::check_process_bytes,
    base::{
        key::{Key, KeyRange, Kind, PartitionId},
        level::{WITH_CHOSEN_DROPS, WITH_SETS, WITH_SHARES},
        name::Name,
    },
    dataflow::{
        definition::{DeadLetterOverflow, NetworkOptions, OwnershipOptions},
        network::described::DescribedPartitions,
    },
    registry::{
        apply::{
            ownership,
            resize::{self, refusal},
            set, standbys,
        },
        options::ownership_options,
        policy::DeletedSet,
        set::{
            Set, ShardSet, ShardSetOptions, declared,
            former::{self, SHARDS_MAX, process_id},
            new_partition, not_converted, options_of, refuse_as_network,
            workers::RESIZABLE_LABEL,
        },
        standbys::Replicas,
    },
    store::{
        apply::draft::Draft,
        command::{ApplyNetwork, Command},
        record::{Entry, Network, NetworkSpec, Partition, PartitionState, Process},
        rejection::{Reason, Rejection},
        reply::Reply,
        size,
        state::State,
    },
};

/// Returns the command that creates a set at the state's feature level. It is rejected as a stale plan if the name is taken.
#[must_use]
pub fn create(state: &State, set: &ShardSet, options: &ShardSetOptions) -> Command {
    let name = set.name.clone();
    // Below its feature level, this command is refused with the advice to finish the upgrade.
    if state.level() >= WITH_SETS || set.is_named || set.count > SHARDS_MAX || options.has_needs() {
        let count = (!set.is_named).then_some(set.count);
        return Command::Set(crate::SetCommand::Create { name, count, options: options.clone() });
    }

    let assignment = (0..set.count).collect();
    let network = ApplyNetwork { name, spec: former::spec(set), assignment, basis: None };
    let ownership = options.applied_to(&OwnershipOptions::default());
    define_network(network, None, NetworkOptions { ownership, ..NetworkOptions::default() })
}

/// Rejects a network that would replace a set, or be one. A worker of 0.6.0 changes options by applying its set's own network.
pub(super) fn refuse_change(state: &State, network: &ApplyNetwork) -> Result<(), Rejection> {
    let ApplyNetwork { name, spec, .. } = network;
    let stored = state.value::<Network>(&Key::network(name));
    if state.level() < WITH_SETS || stored.is_some_and(|it| it.spec == *spec) {
        return Ok(());
    }
    refuse_as_network(state, name)?;
    let is_of_set = |(_, partition): &(PartitionId, &Partition)| partition.processes.is_empty();
    if stored.is_none()
        && let Some((id, _)) = state.all_in::<Partition>(name).find(is_of_set)
    {
        let message = format!(
            "{id} of the deleted shard set has yet to be released; try again when it is, or its owner's session has expired"
        );
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    former::of(name, spec).map_or(Ok(()), |set| {
        let message = format!(
            "a shard set is no longer described as a network; create it with `quorate shards create {name} {}` or CreateShardSet",
            set.count
        );
        Err(Rejection::new(Reason::PreconditionFailed, message))
    })
}

/// Starts a resize. Idempotent. Counts the shards that are added.
pub(crate) fn resize(draft: &mut Draft<'_>, name: &Name, count: u32) -> Result<Reply, Rejection> {
    let (state, key) = (draft.state(), Key::network(name));
    let Some(Network { spec, .. }) = state.value(&key) else {
        return Err(Rejection::new(Reason::NotFound, format!("no shard set {name}")));
    };
    let set = former::of(name, spec);
    let set = set.ok_or_else(|| refusal(name, "it is a network of another kind"))?;
    check_partitions(state, name)?;
    let model = &spec.processes[0];
    let before = spec.policy.partitions;
    if count == before {
        return Ok(Reply::Changed { changed: 0 });
    }
    // Its network may have been edited to have another count.
    resize::check(state, &ShardSet { count: before, ..set }, &model.needs, count, SHARDS_MAX)?;
    if state.level() >= WITH_SHARES {
        check_process_bytes(state, size::process(model) * u64::from(count))?;
    }
    let basis = state.get(&key).map(|it| it.modified);
    network::make(draft, &ApplyNetwork { basis, ..grown(name, spec, count) })?;
    Ok(resize::begin(draft, name, before, count))
}

/// Returns what to create instead, if `network` creates a resized set again.
pub(super) fn restore(draft: &mut Draft<'_>, network: &ApplyNetwork) -> Option<ApplyNetwork> {
    let ApplyNetwork { name, spec, basis, .. } = network;
    if former::of(name, spec).is_none() {
        draft.forget(&DeletedSet(name));
        return None;
    }
    let count = resize::restore_counts(draft, name, spec.policy.partitions, SHARDS_MAX)?;
    Some(ApplyNetwork { basis: *basis, ..grown(name, spec, count) })
}

/// Changes some ownership options of a shard set, and keeps the others.
pub(crate) fn configure(
    draft: &mut Draft<'_>,
    name: &Name,
    change: &ShardSetOptions,
) -> Result<Reply, Rejection> {
    let state = draft.state();
    ShardSet::find(state, name)?;
    if change.has_needs() {
        return Err(not_converted(name));
    }
    let network: &Network = state.value(&Key::network(name)).expect("a set is a network");

    // Options that cannot be decoded count as the defaults, here as everywhere.
    let known = state.value::<Entry>(&key(name));
    let mut options =
        known.and_then(|entry| NetworkOptions::decode(&entry.value).ok()).unwrap_or_default();
    options.ownership = change.applied_to(&options.ownership);
    if state.level() < WITH_CHOSEN_DROPS && options.dead_letter_overflow == DeadLetterOverflow::Drop
    {
        // A direct write of the entry can name it. It was the default then, and so was left out.
        options.dead_letter_overflow = DeadLetterOverflow::Unset;
    }

    let has_changed = put_options(draft, name, &network.spec, &options)?;
    Ok(Reply::Changed { changed: has_changed.into() })
}

/// Takes the next step of a set's conversion, if one is due.
pub(crate) fn convert(draft: &mut Draft<'_>, name: &Name) -> Reply {
    let state = draft.state();
    if !former::is_conversion_due(state, name) {
        return Reply::Changed { changed: 0 };
    }

    if let Some(found) = former::find(state, name) {
        let ShardSet { is_named, initial_count, count, is_resized, name: _ } = found;
        let ownership = ownership_options(state, name);
        let set = Set { is_named, initial_count, count, is_resized, ownership, ..Set::default() };
        set::put(draft, name, set);
        // The running workers started when their options could not be recorded.
        declared::remember(draft, name, &options_of(state, name));
        for key in [Key::network(name), key(name), Key::of::<DescribedPartitions>(name)] {
            draft.delete_if_present(&key);
        }
        convert_partitions(draft, name);
        set::adopt_workers(draft, name);
    } else if let Some(found) = state.value::<Set>(&Key::set(name)) {
        let is_missing =
            |number: &u32| state.partition(&PartitionId::new(name.clone(), *number)).is_none();
        set::add_shards(draft, name, found, (0..found.count).filter(is_missing));
    }
    Reply::Changed { changed: 1 }
}

/// Takes the dummy process out of each partition. One that was merged is removed, so that its owner saves and releases it.
fn convert_partitions(draft: &mut Draft<'_>, name: &Name) {
    let partitions = draft.state().all_in::<Partition>(name);
    for (id, partition) in partitions.filter(|(_, it)| it.state != PartitionState::Deleted) {
        if former::is_merged(&id, &partition.processes) {
            ownership::remove(draft, &id);
            continue;
        }
        let Partition { owner, epoch, state, target, .. } = partition.clone();
        let converted = Partition { owner, epoch, state, target, ..new_partition() };
        ownership::put(draft, &Key::partition(&id), converted);
        // A standby would start again if the processes that it follows were to change.
        standbys::put(draft, &id, Replicas { processes: Vec::new(), ..standbys::get(draft, &id) });
    }
    draft.delete_range(&KeyRange::in_network(Kind::Throughput, name));
}

/// Checks that every shard is the partition of its number.
fn check_partitions(state: &State, name: &Name) -> Result<(), Rejection> {
    let is_odd = |(id, it): &(PartitionId, &Partition)| {
        it.state == PartitionState::Deleted
            || !it.processes.iter().map(|it| &it.id).eq([&process_id(id.index())])
    };
    match state.all_in::<Partition>(name).find(is_odd) {
        Some((id, _)) => {
            Err(refusal(name, &format!("partition {id} was merged, split or deleted")))
        }
        None => Ok(()),
    }
}

/// Describes a set with another count. It requires workers that follow a resize.
fn grown(name: &Name, spec: &NetworkSpec, count: u32) -> ApplyNetwork {
    let mut model = spec.processes[0].clone();
    model.requires.insert(RESIZABLE_LABEL.0.to_owned(), RESIZABLE_LABEL.1.to_owned());
    let mut spec = spec.clone();
    spec.processes = (0..count).map(|it| Process { id: process_id(it), ..model.clone() }).collect();
    spec.policy.partitions = count;
    ApplyNetwork { name: name.clone(), spec, assignment: (0..count).collect(), basis: None }
}
