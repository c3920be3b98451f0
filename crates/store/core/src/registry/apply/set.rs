//! The commands of shard sets.

use std::{collections::BTreeSet, sync::Arc};

use super::{ownership, policy::Ending, resize, worker};
use crate::{
    allocations::{
        apply::pool::check_source,
        needs::{self, Needs, PartitionNeeds, source_of},
    },
    base::{
        key::{Key, KeyRange, Kind, PartitionId},
        name::Name,
    },
    registry::{
        policy::{BreakerOf, DeletedSet, LostPools},
        set::{
            Members, SHARDS_MAX, Set, ShardSet, ShardSetOptions, declared, former, new_partition,
            workers::{counting_shards, set_of},
        },
    },
    store::{
        apply::draft::Draft,
        mutation::InternalMutation,
        record::{Partition, PartitionState, Record},
        rejection::{Reason, Rejection},
        reply::Reply,
        size,
        state::State,
    },
};

pub(crate) fn create(
    draft: &mut Draft<'_>,
    name: &Name,
    count: Option<u32>,
    options: &ShardSetOptions,
) -> Result<Reply, Rejection> {
    let state = draft.state();
    let wanted = match count {
        Some(count) => ShardSet::new(name.as_str(), count)?,
        None => ShardSet::named(name.as_str())?,
    };
    let configured = configured(state, &Set::default(), options)?;
    if state.get(&Key::set(name)).or_else(|| state.get(&Key::network(name))).is_some() {
        return Err(Rejection::new(Reason::StalePlan, format!("the name {name} is taken")));
    }
    check_no_remnant(state, &wanted)?;

    let restored = count.and_then(|count| resize::restore_counts(draft, name, count, SHARDS_MAX));
    let set = Set {
        is_named: wanted.is_named,
        initial_count: wanted.initial_count,
        count: restored.unwrap_or(wanted.count),
        is_resized: restored.is_some(),
        ..configured
    };
    add_shards(draft, name, &set, 0..set.count);
    put(draft, name, set);
    adopt_workers(draft, name);
    Ok(Reply::Changed { changed: 1 })
}

/// Returns a set's record after a change of its options, if they are valid.
fn configured(state: &State, stored: &Set, change: &ShardSetOptions) -> Result<Set, Rejection> {
    let set = stored.with(change);
    set.ownership.validate()?;
    needs::validate(set.needs.iter().map(|(resource, _)| resource), &set.requires)?;
    if change.drops_pool && change.pool.is_some() {
        return Err(Rejection::invalid("pool", "must not be given and removed in one change"));
    }

    match source_of(&set) {
        None if set.tenant.is_some() => {
            return Err(Rejection::invalid("tenant", "requires a pool"));
        }
        // A set keeps the default tenant when its pool gets others.
        Some((pool, tenant)) if source_of(&set) != source_of(stored) => {
            check_source(state, "", &pool, &tenant)?;
        }
        _ => {}
    }
    Ok(set)
}

/// Counts the capacity of a new record's workers in shards. They may have registered while a set of its name was a network.
pub(crate) fn adopt_workers(draft: &mut Draft<'_>, name: &Name) {
    let state = draft.state();
    for (id, worker) in state.live_workers_of(name).chain(state.down_workers_of(name)) {
        if set_of(worker).as_ref() == Some(name) {
            let adopted = counting_shards(worker.clone());
            if adopted != *worker {
                draft.put(&Key::worker(&id), Record::Worker(Arc::new(adopted)));
            }
        }
    }
}

/// Checks that no worker still holds a shard of a deleted set that had this name, and divided the work differently. That work
/// would have two owners. A shard with the same work is the same partition, so its next grant waits for the release.
///
/// # Errors
/// Fails with `PreconditionFailed`, and names such a shard.
pub fn check_no_remnant(state: &State, wanted: &ShardSet) -> Result<(), Rejection> {
    let was_resized = !wanted.is_named && state.policy(&DeletedSet(&wanted.name)).is_some();
    for (id, partition) in state.all_in::<Partition>(&wanted.name) {
        let Some(owner) = &partition.owner else { continue };
        let is_alike = state.worker(&owner.worker).is_some_and(|it| wanted.is_served_by(it));
        if !is_alike || was_resized || former::is_merged(&id, &partition.processes) {
            let message = format!(
                "worker {} has yet to release {id} of the deleted shard set; try again when it has, or its session has expired",
                owner.worker
            );
            return Err(Rejection::new(Reason::PreconditionFailed, message));
        }
    }
    Ok(())
}

/// Removes and adds partitions of a named set.
pub(crate) fn change(
    draft: &mut Draft<'_>,
    name: &Name,
    added: &[String],
    removed: &[String],
) -> Result<Reply, Rejection> {
    let state = draft.state();
    require_named(state, name)?;
    let (mut added, mut removed) = (ids(name, "add", added)?, ids(name, "remove", removed)?);
    if let Some(both) = added.intersection(&removed).next() {
        return Err(Rejection::invalid("remove", format!("must not have {both}, which is added")));
    }

    added.retain(|id| !is_live(state, id));
    removed.retain(|id| is_live(state, id));
    size_after(state, name, added.len(), removed.len())?;

    for id in &removed {
        ownership::remove(draft, id);
    }
    let fresh = fresh(state, record(state, name)?, None);
    for id in &added {
        add(draft, id, &fresh);
    }
    Ok(Reply::Changed { changed: u32::try_from(added.len() + removed.len()).unwrap_or(u32::MAX) })
}

/// Adds partitions with needs of their own, or replaces the own needs of those that are present.
pub(crate) fn add_with_needs(
    draft: &mut Draft<'_>,
    name: &Name,
    names: &[String],
    own: &PartitionNeeds,
) -> Result<Reply, Rejection> {
    let state = draft.state();
    require_named(state, name)?;
    needs::validate(own.needs.keys(), &own.requires)?;
    let ids = ids(name, "names", names)?;
    size_after(state, name, ids.iter().filter(|id| !is_live(state, id)).count(), 0)?;

    let own = (*own != PartitionNeeds::default()).then(|| Arc::new(own.clone()));
    let fresh = fresh(state, record(state, name)?, own.as_deref());
    let mut changed = 0;
    for id in &ids {
        let is_new = !is_live(state, id);
        if is_new {
            add(draft, id, &fresh);
        }

        let key = Key::of::<PartitionNeeds>(id);
        let differs = state.value::<PartitionNeeds>(&key) != own.as_deref();
        match &own {
            Some(own) if differs => draft.put(&key, Record::PartitionNeeds(Arc::clone(own))),
            Some(_) => {}
            None => draft.delete_if_present(&key),
        }
        changed += u32::from(is_new || differs);
    }
    Ok(Reply::Changed { changed })
}

fn is_live(state: &State, id: &PartitionId) -> bool {
    state.partition(id).is_some_and(|partition| partition.state != PartitionState::Deleted)
}

/// Returns a partition of a set as it is created.
fn fresh(state: &State, set: &Set, own: Option<&PartitionNeeds>) -> Arc<Partition> {
    Arc::new(Needs::in_set(state, set, own).recorded_in(new_partition()))
}

/// Checks that `name` is a named set.
///
/// # Errors
/// Fails like [`ShardSet::find`], and with `PreconditionFailed` for a hashed set.
pub fn require_named(state: &State, name: &Name) -> Result<(), Rejection> {
    if ShardSet::find(state, name)?.is_named {
        return Ok(());
    }
    let message = format!(
        "shard set {name} is hashed, so its shards cannot be added or removed by name; see `quorate shards resize --help`"
    );
    Err(Rejection { field: "name".into(), ..Rejection::new(Reason::PreconditionFailed, message) })
}

/// Returns the size of a set after this many absent names are added, and this many present ones are removed.
///
/// # Errors
/// Fails with `LimitExceeded` if that is more than [`SHARDS_MAX`].
pub fn size_after(
    state: &State,
    name: &Name,
    added: usize,
    removed: usize,
) -> Result<u32, Rejection> {
    let size = u64::from(state.partitions_in(name)) + added as u64 - removed as u64;
    let allowed = u32::try_from(size).ok().filter(|size| *size <= SHARDS_MAX);
    allowed.ok_or_else(|| Rejection::limit("names", "partitions of a set", size, SHARDS_MAX.into()))
}

/// Checks that a set has the partitions that a list was compared with.
pub(crate) fn check_basis(state: &State, name: &Name, basis: Members) -> Result<(), Rejection> {
    if state.members_of(name) == basis {
        return Ok(());
    }
    let message = format!("shard set {name} has changed since it was compared with the list");
    Err(Rejection::new(Reason::StalePlan, message))
}

fn ids(set: &Name, field: &str, names: &[String]) -> Result<BTreeSet<PartitionId>, Rejection> {
    let id = |(at, name): (usize, &String)| {
        PartitionId::named(set.clone(), name)
            .map_err(|fault| Rejection::invalid(format!("{field}[{at}]"), fault.to_string()))
    };
    names.iter().enumerate().map(id).collect()
}

/// Adds the shards with these numbers.
pub(crate) fn add_shards(
    draft: &mut Draft<'_>,
    name: &Name,
    set: &Set,
    numbers: impl Iterator<Item = u32>,
) {
    let fresh = fresh(draft.state(), set, None);
    for number in numbers {
        add(draft, &PartitionId::new(name.clone(), number), &fresh);
    }
}

/// Adds a partition. If it is still a tombstone, it has its former owner until that has released it.
fn add(draft: &mut Draft<'_>, id: &PartitionId, fresh: &Arc<Partition>) {
    let key = Key::partition(id);
    if InternalMutation::ReturnsBeforeRelease.is_planted() {
        ownership::relinquish(draft, &key, Ending::Released);
    }
    let Some(tombstone) = ownership::partition(draft, &key) else {
        return draft.put(&key, Record::Partition(Arc::clone(fresh)));
    };
    let returning = Partition {
        owner: tombstone.owner.clone(),
        epoch: tombstone.epoch,
        state: PartitionState::Releasing,
        // The owner still has what the removed shard needed.
        ..if tombstone.processes.is_empty() { (*tombstone).clone() } else { new_partition() }
    };
    ownership::put(draft, &key, returning);
    ownership::insist_on_release(draft, id);
}

/// Starts a resize. Idempotent. Counts the shards that are added.
pub(crate) fn resize(draft: &mut Draft<'_>, name: &Name, count: u32) -> Result<Reply, Rejection> {
    let state = draft.state();
    let stored = record(state, name)?;
    let before = stored.count;
    if stored.is_named {
        return Err(resize::refusal(name, "its partitions are added and removed by name"));
    }
    if count == before {
        return Ok(Reply::Changed { changed: 0 });
    }
    if state.partitions_in(name) < before {
        return Err(resize::refusal(name, "its merged partitions have yet to be released"));
    }
    let set = ShardSet::of_record(name, stored);
    let needs = Needs::in_set(state, stored, None);
    resize::check(state, &set, &needs.worker, count, SHARDS_MAX)?;
    if let Some(wanted) = &needs.pool {
        resize::check_pool(state, name, wanted, count)?;
    }

    put(draft, name, Set { count, is_resized: true, ..stored.clone() });
    add_shards(draft, name, stored, before..count);
    Ok(resize::begin(draft, name, before, count))
}

/// Changes some options of a set, and keeps the others.
pub(crate) fn configure(
    draft: &mut Draft<'_>,
    name: &Name,
    change: &ShardSetOptions,
) -> Result<Reply, Rejection> {
    let stored = record(draft.state(), name)?;
    let set = configured(draft.state(), stored, change)?;
    let has_changed = set != *stored;
    if has_changed {
        put(draft, name, set);
    }
    Ok(Reply::Changed { changed: has_changed.into() })
}

/// Applies those of a starting worker's options that differ from the last declaration, and records them all.
pub(crate) fn declare(
    draft: &mut Draft<'_>,
    name: &Name,
    options: &ShardSetOptions,
) -> Result<Reply, Rejection> {
    needs::validate(options.needs.keys(), &options.requires)?;
    let change = declared::newly_declared(draft.state(), name, options);
    let reply = configure(draft, name, &change)?;
    declared::remember(draft, name, options);
    Ok(reply)
}

pub(crate) fn delete(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    if !record(draft.state(), name)?.is_named {
        resize::remember_counts(draft, name);
    }
    draft.delete(&Key::set(name));
    draft.forget(&LostPools(name));
    draft.forget(&BreakerOf(name));
    declared::forget(draft, name);
    for (key, _) in draft.state().range(&KeyRange::in_network(Kind::Partition, name)) {
        ownership::delete_or_tombstone(draft, key);
    }
    remove_down_workers(draft, name);
    Ok(Reply::Changed { changed: 1 })
}

/// Removes a set's workers that are down. The leader removes those that go down later, and those that would make this change too large.
fn remove_down_workers(draft: &mut Draft<'_>, set: &Name) {
    let mut bytes = 0;
    for (name, record) in draft.state().down_workers_of(set) {
        bytes += size::worker(record);
        if bytes > draft.settings().command_bytes_max {
            break;
        }
        worker::remove(draft, &name);
    }
}

pub(crate) fn put(draft: &mut Draft<'_>, name: &Name, set: Set) {
    draft.put(&Key::set(name), Record::Set(Arc::new(set)));
}

fn record<'a>(state: &'a State, name: &Name) -> Result<&'a Set, Rejection> {
    let missing = || Rejection::new(Reason::NotFound, format!("there is no shard set {name}"));
    state.value(&Key::set(name)).ok_or_else(missing)
}
