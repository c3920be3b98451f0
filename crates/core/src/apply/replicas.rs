//! Changes the standbys of partitions, and keeps their records in step with partitions and workers.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    draft::Draft,
    handoff,
    ownership::{self, cancel_move, partition, request_release},
    resize, status,
    worker::worker,
};
use crate::{
    id::SessionId,
    key::{Key, Kind, PartitionId},
    kind::RecordValue as _,
    level::WITH_REPLICAS,
    name::Name,
    policy::{Purpose, has_gate, is_served, is_warming_up},
    record::{Partition, PartitionState, Record, Worker},
    replicas::{ReplicaStep, Replicas, Standby, is_replicated, keeps_standbys, standby},
    status::Report,
};

pub(super) fn get(draft: &Draft<'_>, id: &PartitionId) -> Replicas {
    let found = draft.get(&Key::of::<Replicas>(id));
    found.and_then(|it| Replicas::of(&it.value)).cloned().unwrap_or_default()
}

/// Stores a record, unless it says no more than the partition does. Returns whether that was a change.
pub(super) fn put(draft: &mut Draft<'_>, id: &PartitionId, new: Replicas) -> bool {
    let is_needed =
        !(new.standbys.is_empty() && new.error.is_empty() && new.shard_counts.is_empty());
    let (key, new) = (Key::of::<Replicas>(id), is_needed.then(|| Record::Replicas(Arc::new(new))));
    let differs = draft.get(&key).map(|it| &it.value) != new.as_ref();
    match new {
        _ if !differs => {}
        Some(new) => draft.put(&key, new),
        None => draft.delete(&key),
    }
    differs
}

/// Returns whether a partition's planned moves wait for a standby.
pub(super) fn waits_for_standby(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
) -> bool {
    partition.state == PartitionState::Assigned
        && is_replicated(draft.state(), partition, &draft.options(&id.network))
}

/// Takes a step of the leader, if it is still valid. Returns whether it has changed anything.
pub(super) fn step(draft: &mut Draft<'_>, id: &PartitionId, step: &ReplicaStep) -> bool {
    let (state, key, mut record) = (draft.state(), Key::partition(id), get(draft, id));
    let Some(found) = partition(draft, &key).filter(|it| it.state != PartitionState::Deleted)
    else {
        return false;
    };
    let is_wanted = draft.options(&id.network).standbys > 0;
    match step {
        ReplicaStep::Add(name) if is_wanted && found.owner.is_some() => {
            add(draft, (id, &found), &mut record, name)
        }
        ReplicaStep::Retire(name) => {
            record.standbys.iter_mut().for_each(|it| it.is_leaving |= it.worker == *name)
        }
        ReplicaStep::Drop(name) if found.target.as_ref() != Some(name) => {
            let is_at_rest = is_served(state, id) && !is_warming_up(state, &found);
            record.standbys.retain(|it| it.worker != *name || (it.is_ready && !is_at_rest));
        }
        // `settle` adds the target again.
        ReplicaStep::Drop(name) if has_gate(state) => {
            record.standbys.retain(|it| it.worker != *name || it.is_ready);
        }
        ReplicaStep::Clear if !is_wanted => (record.standbys, record.error) = Default::default(),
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
    (id, partition): (&PartitionId, &Partition),
    record: &mut Replicas,
    name: &Name,
) {
    if let Some(known) = record.standbys.iter_mut().find(|it| it.worker == *name) {
        known.is_leaving = false;
    } else if let Some(found) = worker(draft, name).filter(|it| keeps_standbys(draft.state(), it))
        && let Some(session) = found.session
        && partition.owner.as_ref().is_none_or(|it| it.worker != *name)
        && ownership::takes_partition(draft, name, id, partition).is_ok()
    {
        record.standbys.push(standby(name.clone(), session, found.address.clone(), draft.epoch()));
        let now_ms = draft.state().time_ms();
        draft.remember(id, |it| {
            it.standby_crashes.added_ms = (it.standby_crashes.count > 0).then_some(now_ms);
        });
    }
}

/// Applies a report of a standby, and returns whether it was news. Returns `None` for all other reports.
pub(super) fn report(
    draft: &mut Draft<'_>,
    session: SessionId,
    id: &PartitionId,
    report: &Report,
) -> Option<bool> {
    if !matches!(report, Report::Standby(..) | Report::PreloadFailed(_)) {
        return None;
    }
    let mut record = get(draft, id);
    let at = record.standbys.iter().position(|it| it.session == session)?;
    match *report {
        Report::Standby(since, _) if since != record.standbys[at].since => {}
        Report::Standby(_, false) => record.standbys[at].is_ready = false,
        Report::Standby(_, true) => {
            (record.standbys[at].is_ready, record.error) = (true, String::new());
            // That it can follow does not show that it can load a partition that it has given back.
            if draft.policy(id).failures.count == 0 {
                draft.remember(id, |it| it.failures.sessions.retain(|it| *it != session));
            }
        }
        _ => {
            let (key, now_ms, failed) =
                (Key::partition(id), draft.state().time_ms(), record.standbys.remove(at).worker);
            record.error = format!("worker {failed}: {}", report.error());
            // Standbys are retried every few seconds, and would soon outweigh all loads of a healthy owner.
            if !has_gate(draft.state()) || record.target.as_ref() == Some(&failed) {
                status::blame(draft, id, session, report.error());
            }
            draft.remember(id, |it| it.failures.add(session, now_ms));
            let found = partition(draft, &key)?;
            if found.state == PartitionState::Assigned && found.target == Some(failed) {
                cancel_move(draft, &key, &found);
            }
        }
    }
    Some(put(draft, id, record))
}

/// Makes the ready standby with this name or address start again.
pub(super) fn lagging(draft: &mut Draft<'_>, id: &PartitionId, who: &str) -> bool {
    let mut record = get(draft, id);
    let is_meant =
        |it: &&mut Standby| it.is_ready && (it.worker.as_str() == who || it.address == who);
    record
        .standbys
        .iter_mut()
        .filter(is_meant)
        .for_each(|it| (it.since, it.is_ready) = (draft.epoch(), false));
    put(draft, id, record)
}

/// Updates the records that a command's other changes affect.
pub(super) fn settle(draft: &mut Draft<'_>) {
    let (state, mut keys) = (draft.state(), BTreeSet::new());
    for change in draft.changes().iter().take_while(|_| state.level() >= WITH_REPLICAS) {
        let own = || Key { kind: Kind::Replicas, bytes: change.key.bytes.clone() };
        let target = || Partition::of(&change.current.as_ref()?.value)?.target.as_ref();
        match change.key.kind {
            Kind::Replicas => _ = keys.insert(own()),
            Kind::Partition if target().is_some() || state.get(&own()).is_some() => {
                _ = keys.insert(own())
            }
            Kind::Worker => keys.extend(
                change.key.id::<Worker>().iter().flat_map(|it| state.expected_at(it)).cloned(),
            ),
            _ => {}
        }
    }
    for id in keys.iter().filter_map(Key::id::<Replicas>) {
        let found =
            partition(draft, &Key::partition(&id)).filter(|it| it.state != PartitionState::Deleted);
        let record = found.map(|it| settled(draft, &id, &it)).unwrap_or_default();
        put(draft, &id, record);
    }
}

fn settled(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> Replicas {
    let (mut record, owner) = (get(draft, id), partition.owner.as_ref().map(|it| &it.worker));
    let is_same =
        record.processes.iter().map(|it| &it.id).eq(partition.processes.iter().map(|it| &it.id));
    record.standbys.retain_mut(|it| {
        let Some(found) =
            worker(draft, &it.worker).filter(|found| found.session == Some(it.session))
        else {
            return false;
        };
        it.address.clone_from(&found.address);
        if !is_same {
            (it.since, it.is_ready) = (draft.epoch(), false);
        }
        Some(&it.worker) != owner && !draft.policy(&it.session).is_stopping
    });
    let former = std::mem::replace(&mut record.owner, owner.cloned()).filter(|_| owner.is_none());
    if let Some(target) = &partition.target {
        let staying = || record.standbys.iter().filter(|it| !it.is_leaving);
        let swaps = staying().any(|it| it.worker == *target)
            && staying().count() <= draft.options(&id.network).standbys as usize;
        if let Some(former) = former.filter(|_| swaps) {
            add(draft, (id, partition), &mut record, &former);
        } else if waits_for_standby(draft, id, partition) {
            add(draft, (id, partition), &mut record, target);
        }
    }
    if owner.is_none() && (!has_gate(draft.state()) || draft.policy(id).is_splitting()) {
        resize::split(draft, id, &mut record);
    }
    let address =
        owner.and_then(|it| worker(draft, it)).map(|it| it.address.clone()).unwrap_or_default();
    Replicas {
        address,
        target: partition.target.clone(),
        processes: partition.processes.clone(),
        ..record
    }
}
