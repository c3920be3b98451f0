//! Multiplies the count of a shard set.
//!
//! ```text
//! resize: the children exist, and wait --> their parent is released for its split --> parent and children can be granted
//! ```
//!
//! Invariant: a shard's keys change only while it has no owner, in the revision that frees its children. So every key is
//! in exactly one shard that can be owned. Once its split has begun, any end of the ownership completes it, so a crash leaves
//! nothing to undo. The exception is an owner that may return with unsaved state: its shard splits later. Below feature level 11,
//! any end of an ownership splits.

use super::standbys;
use crate::{
    Resources,
    allocations::{grant::tenant_of, requirement::Requirement},
    base::{key::PartitionId, level::WITH_KEPT_LINEAGE, name::Name},
    registry::{
        policy::{DeletedSet, Purpose},
        set::{ShardSet, workers::is_resizable},
        standbys::{Replicas, of_partition},
    },
    store::{
        apply::draft::Draft,
        record::{Worker, WorkerState},
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
};

/// Checks that a set whose shards each have these `needs` can grow to `count`.
pub(crate) fn check(
    state: &State,
    set: &ShardSet,
    needs: &Resources,
    count: u32,
    count_max: u32,
) -> Result<(), Rejection> {
    let name = &set.name;
    let before = set.count;
    if count == 0 || !count.is_multiple_of(before) || count > count_max {
        let rule = format!(
            "must be a multiple of the present {before}, and at most {count_max}, not {count}"
        );
        return Err(Rejection::invalid("count", rule));
    }
    if let Some((id, _)) = state.all_in::<Replicas>(name).find(|(_, it)| it.splits_into.is_some()) {
        return Err(refusal(
            name,
            &format!("it is still growing to {before} shards, and {id} has yet to split"),
        ));
    }
    check_copies(state, set, needs, count)
}

/// Checks that a pool could grant each of `count` shards what it requires. A shard splits only when its children have their grants.
pub(crate) fn check_pool(
    state: &State,
    name: &Name,
    wanted: &Requirement,
    count: u32,
) -> Result<(), Rejection> {
    let Some(pool) = state.pool(&wanted.pool) else { return Ok(()) };
    let limits = tenant_of(pool, &wanted.tenant).unwrap_or_default().limit;
    for (resource, amount) in wanted.amount.iter() {
        let most = pool.capacity.get(resource).min(*limits.get(resource).unwrap_or(&u64::MAX));
        if most / amount < u64::from(count) {
            let why =
                format!("pool {} has {resource} for only {} shards", wanted.pool, most / amount);
            return Err(refusal(name, &why));
        }
    }
    Ok(())
}

/// Starts a resize, once the new shards exist. Counts them.
pub(crate) fn begin(draft: &mut Draft<'_>, name: &Name, before: u32, count: u32) -> Reply {
    let state = draft.state();
    let counts = shard_counts(state, name).map_or(vec![before], <[u32]>::to_vec);
    for index in 0..count {
        let id = PartitionId::new(name.clone(), index);
        let mut record = Replicas { shard_counts: counts.clone(), ..standbys::get(draft, &id) };
        if index < before {
            record.splits_into = Some(count);
            // A split of the last resize says nothing about this one.
            draft.remember(&id, |it| {
                if let Some(split) = it.handoff.as_mut().filter(|it| it.purpose == Purpose::Split) {
                    split.purpose = Purpose::Move;
                }
            });
        } else {
            record.shard_counts.push(count);
            record.parent = Some(index % before);
        }
        standbys::put(draft, &id, record);
    }
    Reply::Changed { changed: count - before }
}

/// Remembers the resizes of a set that is being deleted. Its saved state outlives it, and is named after them.
pub(crate) fn remember_counts(draft: &mut Draft<'_>, name: &Name) {
    let first = standbys::get(draft, &PartitionId::new(name.clone(), 0));
    draft.remember_since(WITH_KEPT_LINEAGE, &DeletedSet(name), |it| {
        *it = first.shard_counts.into_iter().chain(first.splits_into).collect();
    });
}

/// Gives a set that is created again the lineage of the deleted one, and returns the count that it must then have. With a new lineage,
/// its shards would load the state that their parents saved before a resize. A count that the resizes cannot explain starts a new one.
pub(crate) fn restore_counts(
    draft: &mut Draft<'_>,
    name: &Name,
    wanted: u32,
    count_max: u32,
) -> Option<u32> {
    let mut counts = draft.policy(&DeletedSet(name));
    draft.forget(&DeletedSet(name));

    let last = *counts.last()?;
    if wanted > last && wanted <= count_max && wanted.is_multiple_of(last) {
        counts.push(wanted);
    } else if !last.is_multiple_of(wanted) || !wanted.is_multiple_of(counts[0]) {
        return None;
    }
    let count = wanted.max(last);
    for index in 0..count {
        let record = Replicas { shard_counts: counts.clone(), ..Replicas::default() };
        standbys::put(draft, &PartitionId::new(name.clone(), index), record);
    }
    Some(count)
}

/// Splits a shard that has no owner, if a resize waits for that. Its standbys follow keys that it no longer has.
pub(crate) fn split(draft: &mut Draft<'_>, id: &PartitionId, record: &mut Replicas) {
    let Some((count, &before)) = record.splits_into.take().zip(record.shard_counts.last()) else {
        return;
    };
    record.shard_counts.push(count);
    record.standbys.clear();
    for index in (id.index() + before..count).step_by(before as usize) {
        let child = id.sibling(index);
        let parent = draft.policy(id);
        draft.remember(&child, |it| {
            it.handoff = parent.handoff_in_progress().cloned();
            it.pinned = it.pinned.take().or(parent.pinned.filter(|_| !parent.is_alone));
        });
        standbys::put(draft, &child, Replicas { parent: None, ..standbys::get(draft, &child) });
    }
}

/// Rejects a new description of a resized set, in which a key could have two shards.
pub(crate) fn refuse_if_resized(state: &State, name: &Name) -> Result<(), Rejection> {
    shard_counts(state, name).map_or(Ok(()), |_| {
        let message =
            format!("shard set {name} was resized, so only its options and its count can change");
        Err(Rejection::new(Reason::PreconditionFailed, message))
    })
}

fn shard_counts<'a>(state: &'a State, name: &Name) -> Option<&'a [u32]> {
    let first = of_partition(state, &PartitionId::new(name.clone(), 0))?;
    Some(first.shard_counts.as_slice()).filter(|it| !it.is_empty())
}

/// Checks that the running copies follow a resize, and have room for its shards.
fn check_copies(
    state: &State,
    set: &ShardSet,
    needs: &Resources,
    count: u32,
) -> Result<(), Rejection> {
    let name = &set.name;
    let mut room = 0_u64;
    let is_copy = |worker: &Worker| set.is_served_by(worker) && state.counts_for(worker, name);
    for (worker, copy) in state.live_workers_of(name).filter(|(_, worker)| is_copy(worker)) {
        if !is_resizable(copy) {
            let why = format!(
                "its copy {worker} is of an older release, was started before the cluster's upgrade, or lacks the option `resizable`"
            );
            return Err(refusal(name, &why));
        }
        let limited = needs.iter().filter(|(resource, _)| copy.capacity.get(resource) > 0);
        let fit = limited
            .filter_map(|(resource, need)| copy.capacity.get(resource).checked_div(need))
            .min();
        if copy.state == WorkerState::Active {
            room = room.saturating_add(
                fit.unwrap_or(u64::MAX).min(state.settings().worker_partitions_max),
            );
        }
    }
    match room {
        0 => Err(refusal(name, "none of its workers accepts shards; start one that is resizable")),
        room if room < count.into() => {
            Err(refusal(name, &format!("its copies have the capacity for only {room} shards")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn refusal(name: &Name, why: &str) -> Rejection {
    Rejection::new(Reason::PreconditionFailed, format!("cannot resize the shard set {name}: {why}"))
}
