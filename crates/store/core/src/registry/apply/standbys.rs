//! Changes the standbys of partitions, and keeps their records in step with partitions and workers.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    handoff,
    ownership::{self, cancel_move, partition, request_release},
    resize,
    worker::worker,
};
use crate::{
    base::{
        id::SessionId,
        key::{Key, Kind, PartitionId},
        level::WITH_REPLICAS,
        name::Name,
    },
    registry::{
        policy::{Purpose, has_gate, is_served, is_warming_up},
        standbys::{ReplicaStep, Replicas, Standby, is_replicated, keeps_standbys, standby},
        status::Report,
    },
    store::{
        apply::draft::Draft,
        kind::RecordValue as _,
        record::{Owner, Partition, PartitionState, Record, Worker},
    },
};

pub(crate) fn get(draft: &Draft<'_>, id: &PartitionId) -> Replicas {
    let found = draft.get(&Key::of::<Replicas>(id));
    found.and_then(|record| Replicas::of(&record.value)).cloned().unwrap_or_default()
}

/// Stores a record, unless it says no more than the partition does. Returns whether that was a change.
pub(crate) fn put(draft: &mut Draft<'_>, id: &PartitionId, new: Replicas) -> bool {
    let key = Key::of::<Replicas>(id);
    let stored = draft.get(&key).map(|record| &record.value);

    let is_redundant =
        new.standbys.is_empty() && new.error.is_empty() && new.shard_counts.is_empty();
    if is_redundant {
        let exists = stored.is_some();
        if exists {
            draft.delete(&key);
        }
        return exists;
    }

    let new = Record::Replicas(Arc::new(new));
    let differs = stored != Some(&new);
    if differs {
        draft.put(&key, new);
    }
    differs
}

/// Returns whether a partition's planned moves wait for a standby.
pub(crate) fn waits_for_standby(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
) -> bool {
    partition.state == PartitionState::Assigned
        && is_replicated(draft.state(), partition, &draft.options(&id.network))
}

/// Takes a step of the leader, if it is still valid. Returns whether it has changed anything.
pub(crate) fn step(draft: &mut Draft<'_>, id: &PartitionId, step: &ReplicaStep) -> bool {
    let state = draft.state();
    let key = Key::partition(id);
    let Some(found) = partition(draft, &key) else { return false };
    if found.state == PartitionState::Deleted {
        return false;
    }

    let mut record = get(draft, id);
    let is_wanted = draft.options(&id.network).standbys > 0;
    match step {
        ReplicaStep::Add(name) if is_wanted && found.owner.is_some() => {
            add(draft, id, &found, &mut record, name);
        }
        ReplicaStep::Retire(name) => {
            for standby in &mut record.standbys {
                if standby.worker == *name {
                    standby.is_leaving = true;
                }
            }
        }
        ReplicaStep::Drop(name) if found.target.as_ref() != Some(name) => {
            // While the partition moves or is not served, a ready standby may have to take over.
            let is_at_rest = is_served(state, id) && !is_warming_up(state, &found);
            record
                .standbys
                .retain(|standby| standby.worker != *name || (standby.is_ready && !is_at_rest));
        }
        // `settle` adds the target again.
        ReplicaStep::Drop(name) if has_gate(state) => {
            record.standbys.retain(|standby| standby.worker != *name || standby.is_ready);
        }
        ReplicaStep::Clear if !is_wanted => {
            record.standbys = Vec::new();
            record.error = String::new();
        }
        ReplicaStep::Split if record.splits_into.is_some() && draft.policy(id).may_split(state) => {
            match &found.owner {
                None if has_gate(state) => resize::split(draft, id, &mut record),
                Some(owner) if !has_gate(state) || is_served(state, id) => {
                    handoff::begin(draft, id, Purpose::Split);
                    return request_release(draft, &key, &owner.worker, None);
                }
                _ => return false,
            }
        }
        _ => {}
    }
    put(draft, id, record)
}

/// Makes a worker a standby, if it could also own the partition.
fn add(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    record: &mut Replicas,
    name: &Name,
) {
    if let Some(known) = record.standbys.iter_mut().find(|standby| standby.worker == *name) {
        known.is_leaving = false;
        return;
    }

    let Some(found) = worker(draft, name) else { return };
    let Some(session) = found.session else { return };
    let is_owner = partition.owner.as_ref().is_some_and(|owner| owner.worker == *name);
    let is_eligible = keeps_standbys(draft.state(), &found)
        && !is_owner
        && ownership::takes_partition(draft, name, id, partition).is_ok();
    if !is_eligible {
        return;
    }

    record.standbys.push(standby(name.clone(), session, found.address.clone(), draft.epoch()));
    let now_ms = draft.state().time_ms();
    draft.remember(id, |facts| {
        let crashes = &mut facts.standby_crashes;
        crashes.added_ms = if crashes.count > 0 { Some(now_ms) } else { None };
    });
}

/// Applies a report of a standby, and returns whether it was news. Returns `None` for all other reports.
pub(crate) fn report(
    draft: &mut Draft<'_>,
    session: SessionId,
    id: &PartitionId,
    report: &Report,
) -> Option<bool> {
    if !matches!(report, Report::Standby(..) | Report::PreloadFailed(_)) {
        return None;
    }

    let mut record = get(draft, id);
    let at = record.standbys.iter().position(|standby| standby.session == session)?;
    match *report {
        // The standby was told to start again after it sent this report.
        Report::Standby(since, _) if since != record.standbys[at].since => {}
        Report::Standby(_, false) => record.standbys[at].is_ready = false,
        Report::Standby(_, true) => {
            record.standbys[at].is_ready = true;
            record.error = String::new();

            // That it can follow does not show that it can load a partition that it has given back.
            if draft.policy(id).failures.count == 0 {
                draft.remember(id, |facts| {
                    facts.failures.sessions.retain(|failed| *failed != session)
                });
            }
        }
        _ => {
            let failed = record.standbys.remove(at).worker;
            record.error = format!("worker {failed}: {}", report.error());

            // Standbys are retried every few seconds, and would soon outweigh all loads of a healthy owner.
            if !has_gate(draft.state()) || record.target.as_ref() == Some(&failed) {
                let standby = Owner { worker: failed.clone(), session };
                super::blame::preparation_failed(draft, id, &standby, report.error());
            }
            let now_ms = draft.state().time_ms();
            draft.remember(id, |facts| facts.failures.add(session, now_ms));

            let key = Key::partition(id);
            let found = partition(draft, &key)?;
            if found.state == PartitionState::Assigned && found.target == Some(failed) {
                cancel_move(draft, &key, &found);
            }
        }
    }
    Some(put(draft, id, record))
}

/// Makes the ready standby with this name or address start again.
pub(crate) fn lagging(draft: &mut Draft<'_>, id: &PartitionId, who: &str) -> bool {
    let mut record = get(draft, id);
    for standby in &mut record.standbys {
        let is_meant = standby.worker.as_str() == who || standby.address == who;
        if is_meant && standby.is_ready {
            restart(draft, standby);
        }
    }
    put(draft, id, record)
}

/// Tells a standby to start again. The new `since` voids the reports that it has already sent.
fn restart(draft: &Draft<'_>, standby: &mut Standby) {
    standby.since = draft.epoch();
    standby.is_ready = false;
}

/// Updates the records that a command's other changes affect.
pub(crate) fn settle(draft: &mut Draft<'_>) {
    if draft.state().level() < WITH_REPLICAS {
        return;
    }

    for id in affected_keys(draft).iter().filter_map(Key::id::<Replicas>) {
        let record = match partition(draft, &Key::partition(&id)) {
            Some(found) if found.state != PartitionState::Deleted => settled(draft, &id, &found),
            _ => Replicas::default(),
        };
        put(draft, &id, record);
    }
}

/// Returns the keys of the records that may be out of date after the command's changes so far.
fn affected_keys(draft: &Draft<'_>) -> BTreeSet<Key> {
    let state = draft.state();
    let mut keys = BTreeSet::new();
    for change in draft.changes() {
        match change.key.kind {
            Kind::Replicas => {
                keys.insert(change.key.clone());
            }
            Kind::Partition => {
                let key = Key { kind: Kind::Replicas, bytes: change.key.bytes.clone() };
                let current =
                    change.current.as_ref().and_then(|record| Partition::of(&record.value));
                let has_target = current.is_some_and(|partition| partition.target.is_some());
                if has_target || state.get(&key).is_some() {
                    keys.insert(key);
                }
            }
            Kind::Worker => {
                if let Some(name) = change.key.id::<Worker>() {
                    keys.extend(state.expected_at(&name).cloned());
                }
            }
            _ => {}
        }
    }
    keys
}

/// Returns a partition's record, brought up to date with the partition and its workers.
fn settled(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> Replicas {
    let mut record = get(draft, id);
    let owner = partition.owner.as_ref().map(|owner| &owner.worker);

    // A standby ends with its session, when its worker stops, or when it becomes the owner.
    let followed = record.processes.iter().map(|process| &process.id);
    let has_same_processes = followed.eq(partition.processes.iter().map(|process| &process.id));
    record.standbys.retain_mut(|standby| {
        let Some(found) = worker(draft, &standby.worker) else { return false };
        if found.session != Some(standby.session) {
            return false;
        }

        standby.address.clone_from(&found.address);
        if !has_same_processes {
            restart(draft, standby);
        }
        Some(&standby.worker) != owner && !draft.policy(&standby.session).is_stopping
    });

    // An owner that has released the partition to a standby takes that standby's place. Otherwise
    // the target of a move becomes a standby first.
    let former = std::mem::replace(&mut record.owner, owner.cloned());
    if let Some(target) = &partition.target {
        let staying = || record.standbys.iter().filter(|standby| !standby.is_leaving);
        let swaps = owner.is_none()
            && staying().any(|standby| standby.worker == *target)
            && staying().count() <= draft.options(&id.network).standbys as usize;
        if swaps && let Some(former) = former {
            add(draft, id, partition, &mut record, &former);
        } else if waits_for_standby(draft, id, partition) {
            add(draft, id, partition, &mut record, target);
        }
    }

    // A shard's keys change only while it has no owner.
    if owner.is_none() && (!has_gate(draft.state()) || draft.policy(id).is_splitting()) {
        resize::split(draft, id, &mut record);
    }

    debug_assert!(
        record.standbys.iter().all(|standby| Some(&standby.worker) != owner),
        "the owner of a partition is not also its standby"
    );
    let owner_record = owner.and_then(|name| worker(draft, name));
    Replicas {
        address: owner_record.map(|worker| worker.address.clone()).unwrap_or_default(),
        target: partition.target.clone(),
        processes: partition.processes.clone(),
        ..record
    }
}
