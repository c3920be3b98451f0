//! The registration, draining and removal of workers, and their load reports.
//!
//! Invariants: a worker that is not down has a live session; while that session lives, no other
//! session can register the worker's name.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use super::{
    blame, ownership,
    policy::{self, Ending, Patience, Successors, begin_warm_up},
    standbys::waits_for_standby,
};
use crate::{
    allocations::{
        apply::{holding, units},
        grant::Units,
        holding::{counting_units, units_of_worker},
    },
    base::{
        id::{Revision, SessionId},
        key::{Key, LoadId},
        label,
        level::{
            Level, WITH_COMPONENTS, WITH_HEARTBEATS, WITH_REPLACED_WORKERS, WITH_REPORTS, WITH_ROOM,
        },
        name::Name,
    },
    keys::apply::validate::ADDRESS_BYTES_MAX,
    registry::{
        policy::{
            Cordon, Drain, WorkerName, WorkerUnits, has_announced_stop, is_cordoned, is_served,
            keeps_serving, needs_gate,
        },
        set::workers,
        unsettled::owned_by,
    },
    sessions::apply::{eviction::is_evicted, exactly_once::expired, session},
    store::{
        apply::draft::Draft,
        command::RegisterWorker,
        record::{Load, PartitionState, Record, Worker, WorkerState},
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
};

/// The label that names a worker's machine.
const HOST_LABEL: &str = "host";

/// Registers a worker, or updates its address, capacity, labels and units. Idempotent.
pub(crate) fn register(
    draft: &mut Draft<'_>,
    command: &RegisterWorker,
    units: &Units,
) -> Result<Reply, Rejection> {
    validate(command, draft.state().level())?;
    units::validate(units, "units", "worker")?;
    session::require(draft, command.session)?;
    let RegisterWorker { name, session, address, capacity, labels } = command.clone();

    // A name belongs to one session at a time, so two processes never act as the same worker.
    let known = worker(draft, &name);
    if let Some(holder) = known.as_ref().and_then(|worker| worker.session)
        && holder != session
    {
        let message = format!("worker {name} is registered by session {holder}, which is alive");
        return Err(Rejection {
            field: "name".into(),
            ..Rejection::new(Reason::AlreadyExists, message)
        });
    }
    if known.is_none() {
        make_room(draft)?;
    }

    let state = match &known {
        Some(known) if known.session.is_some() => known.state,
        _ if is_cordoned(draft.state(), &name) => WorkerState::Draining,
        _ => WorkerState::Active,
    };
    let is_new_incarnation = known.as_ref().is_none_or(|known| known.session.is_none());
    if is_new_incarnation {
        let now_ms = draft.state().time_ms();
        draft.remember_since(WITH_REPORTS, &WorkerName(&name), |facts| facts.registered(now_ms));
        blame::owe_share(draft, &name);
    }

    check_units_in_use(draft.state(), command, units)?;
    check_units_of_host(draft.state(), command, units)?;
    draft.remember(&WorkerUnits(&name), |known| known.clone_from(units));

    let capacity = counting_units(capacity, units);
    let worker = Worker { address, capacity, labels, state, session: Some(session) };
    let worker = workers::registered(draft.state(), worker)?;
    if known.as_deref() != Some(&worker) {
        draft.put(&Key::worker(&name), Record::Worker(Arc::new(worker.clone())));
    }
    holding::check_owner(draft, &name, &worker, units);
    Ok(Reply::Done)
}

/// Makes room for a new name. Only live workers can keep it out, and `workers_max` still bounds the number of all records.
fn make_room(draft: &mut Draft<'_>) -> Result<(), Rejection> {
    let state = draft.state();
    let max = draft.settings().workers_max;
    let replaces = state.level() >= WITH_REPLACED_WORKERS;
    let counted = if replaces { state.workers.live_count() } else { state.workers() };
    if counted as u64 >= max {
        return Err(Rejection::limit("name", "workers_max", counted as u64 + 1, max));
    }

    if state.workers() as u64 >= max
        && let Some(oldest) = state.workers.longest_down()
    {
        remove(draft, &oldest);
    }
    Ok(())
}

/// Returns whether a worker is registered exactly so, and the command would change nothing.
#[must_use]
pub fn is_registered(state: &State, command: &RegisterWorker, units: &Units) -> bool {
    let Some(known) = state.worker(&command.name) else { return false };
    let RegisterWorker { name, session, address, capacity, labels } = command.clone();
    let capacity = counting_units(capacity, units);
    let wanted = Worker { address, capacity, labels, state: known.state, session: Some(session) };

    workers::registered(state, wanted).is_ok_and(|wanted| wanted == **known)
        && units_of_worker(state, &name).map_or(units.is_empty(), |known| known == units)
}

/// Checks that no resource switches between an amount and named units while partitions use it. Their owners know either all
/// their units or none.
fn check_units_in_use(
    state: &State,
    command: &RegisterWorker,
    units: &Units,
) -> Result<(), Rejection> {
    let name = &command.name;
    let Some(before) = state.worker(name) else { return Ok(()) };
    let none = Units::new();
    let known = units_of_worker(state, name).unwrap_or(&none);
    for resource in units.keys().chain(known.keys()) {
        // A resource may also disappear, as when the only GPU fails.
        let switches = match (known.contains_key(resource), units.contains_key(resource)) {
            (true, false) => command.capacity.get(resource) > 0,
            (false, true) => before.capacity.get(resource) > 0,
            _ => false,
        };
        if switches && state.worker_use(name).is_some_and(|used| used.get(resource) > 0) {
            let message = format!(
                "the partitions of worker {name} use {resource}, so it cannot start or stop naming its units; drain or restart the worker first"
            );
            let rejection = Rejection::new(Reason::PreconditionFailed, message);
            return Err(Rejection { field: "units".into(), ..rejection });
        }
    }
    Ok(())
}

/// Checks that no other running worker of the same machine declares one of these units, or has a partition that holds it.
///
/// Workers of different accounts are not compared, or one team could lock out another by copying its labels.
fn check_units_of_host(
    state: &State,
    command: &RegisterWorker,
    units: &Units,
) -> Result<(), Rejection> {
    if units.is_empty() {
        return Ok(());
    }

    let account = |session| Some(state.session(session)?.attribution()?.account);
    for (other, worker) in state.live_workers() {
        let Some(host) = shared_host(command, worker) else { continue };
        if other == command.name || worker.session.map(account) != Some(account(command.session)) {
            continue;
        }

        for (resource, names) in units {
            let declared = units_of_worker(state, &other).and_then(|units| units.get(resource));
            let is_taken = |unit: &&String| {
                let held = (other.clone(), resource.clone(), (*unit).clone());
                declared.is_some_and(|names| names.contains(unit))
                    || state.in_use.worker_units.contains_key(&held)
            };
            let Some(unit) = names.iter().find(is_taken) else { continue };
            let message = format!(
                "{resource} {unit} of host {host} belongs to worker {other}, whose session is alive; give each worker of a \
                 machine its own units, or, if these are different devices, give the workers different `{HOST_LABEL}` labels"
            );
            // As with a name, the other may be an earlier run, and workers wait for its session to expire.
            let rejection = Rejection::new(Reason::AlreadyExists, message);
            return Err(Rejection { field: "units".into(), ..rejection });
        }
    }
    Ok(())
}

/// Returns the machine that both workers run on, if any. Their labels decide if both have one, and otherwise their addresses.
fn shared_host<'a>(command: &'a RegisterWorker, other: &Worker) -> Option<&'a str> {
    if let Some(label) = command.labels.get(HOST_LABEL)
        && let Some(other_label) = other.labels.get(HOST_LABEL)
    {
        return (label == other_label).then_some(label.as_str());
    }

    let host = host_of(&command.address);
    if host != host_of(&other.address) {
        return None;
    }
    // Workers on any machine can have an address such as `:80` or `0.0.0.0:80`.
    let is_wildcard = host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    (!is_wildcard).then_some(host)
}

/// Returns the host of an address such as `m7:80`, `[::1]:80` or `https://m7/path`. Any other text is a host as a whole.
fn host_of(address: &str) -> &str {
    let authority = match address.split_once("://") {
        Some((_, rest)) => rest.split_once('/').map_or(rest, |(authority, _)| authority),
        None => address,
    };
    if let Some(bracketed) = authority.strip_prefix('[') {
        return bracketed.split_once(']').map_or(authority, |(host, _)| host);
    }
    match authority.split_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    }
}

fn validate(command: &RegisterWorker, level: Level) -> Result<(), Rejection> {
    let RegisterWorker { address, labels, .. } = command;
    if address.is_empty() || address.len() > ADDRESS_BYTES_MAX {
        let rule = format!("a host and port, at most {ADDRESS_BYTES_MAX} bytes");
        return Err(Rejection::invalid("address", rule));
    }
    if level < WITH_COMPONENTS {
        return label::validate("labels", labels);
    }
    label::validate_worker(labels)
}

/// Asks a worker to release its partitions even if no other has room, or lets it accept partitions again. The latter also ends a cordon.
pub(crate) fn drain(draft: &mut Draft<'_>, name: &Name, drain: bool) -> Result<Reply, Rejection> {
    let session = live_session(draft, name)?;
    let was_waiting = draft.remember(&session, |record| record.serves_while_drained = false);
    if drain && was_waiting && draft.state().level() >= WITH_ROOM {
        return Ok(Reply::Changed { changed: release_all(draft, name, Patience::Gate) });
    }
    if drain {
        return Ok(Reply::Changed { changed: begin_drain(draft, name, Patience::Gate) });
    }

    draft.forget(&Cordon(name));
    let has_changed = set_state(draft, name, WorkerState::Active);
    if has_changed {
        cancel_drain(draft, name);
        blame::owe_share(draft, name);
    }
    Ok(Reply::Changed { changed: 0 })
}

/// Drains the workers that have a session, or ends their drains. Counts the partitions that are to move.
pub(crate) fn drain_all(
    draft: &mut Draft<'_>,
    names: &[Name],
    how: Drain,
) -> Result<Reply, Rejection> {
    let mut moving = 0;
    for name in BTreeSet::from_iter(names) {
        let Ok(session) = live_session(draft, name) else { continue };
        let reply = match how {
            Drain::Serving => drain_serving(draft, name)?,
            Drain::Forced => drain(draft, name, true)?,
            // A worker that stops or is evicted stays drained until it has gone.
            Drain::Ended if is_leaving(draft.state(), name, session) => continue,
            Drain::Ended => drain(draft, name, false)?,
        };
        if let Reply::Changed { changed } = reply {
            moving += changed;
        }
    }
    Ok(Reply::Changed { changed: moving })
}

fn is_leaving(state: &State, name: &Name, session: SessionId) -> bool {
    is_evicted(state, session) || state.worker(name).is_some_and(|it| has_announced_stop(state, it))
}

/// Drains a worker, and leaves each of its partitions with it until the leader has found room for it.
pub(crate) fn drain_serving(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    let state = draft.state();
    let session = live_session(draft, name)?;
    if state.worker(name).is_some_and(|worker| has_announced_stop(state, worker)) {
        return Ok(Reply::Changed { changed: 0 });
    }

    let checks_room = state.level() >= WITH_ROOM;
    // A worker that a forced drain has emptied must not take its partitions back.
    let is_emptied = state.worker(name).is_some_and(|worker| worker.state != WorkerState::Active)
        && owned_by(state, name).next().is_none();
    if checks_room && (is_emptied || is_evicted(state, session)) {
        return Ok(Reply::Changed { changed: 0 });
    }

    draft.remember(&session, |record| record.serves_while_drained = true);
    set_state(draft, name, WorkerState::Draining);
    let mut changed = 0;
    for (key, _, partition) in owned_by(state, name) {
        if let Some(id) = key.as_partition()
            && partition.state == PartitionState::Assigned
        {
            let is_paced = needs_gate(state, &id, None)
                && (is_served(state, &id) || waits_for_standby(draft, &id, partition));
            // At a lower feature level, only the gate keeps a partition until the leader has found room.
            draft.remember(&id, |facts| facts.is_gated = is_paced || !checks_room);
            begin_warm_up(draft, &id, partition, partition.target.as_ref());
            changed += 1;
        }
    }
    Ok(Reply::Changed { changed })
}

fn live_session(draft: &Draft<'_>, name: &Name) -> Result<SessionId, Rejection> {
    let worker = worker(draft, name).ok_or_else(|| unknown(name))?;
    let session = worker.session.filter(|_| worker.state != WorkerState::Down);
    session
        .ok_or_else(|| Rejection::new(Reason::PreconditionFailed, format!("worker {name} is down")))
}

/// Drains a worker that is about to stop. One that was drained before is not expected back.
pub(crate) fn stop(
    draft: &mut Draft<'_>,
    name: &Name,
    session: SessionId,
    warms_up: bool,
) -> Result<Reply, Rejection> {
    let Some(worker) = worker(draft, name) else { return Err(expired(session)) };
    if worker.session != Some(session) {
        return Err(expired(session));
    }

    let patience = if warms_up { Patience::WarmUps } else { Patience::Standbys };
    if worker.state == WorkerState::Draining {
        skip_gate(draft, name);
        // Its partitions may wait for the warm-up of a successor that does not exist.
        if draft.state().level() >= WITH_ROOM && keeps_serving(draft.state(), &worker) {
            release_all(draft, name, patience);
        }
        if draft
            .remember_since(WITH_HEARTBEATS, &session, |record| record.stops_while_drained = true)
        {
            request_unsaved(draft, name);
        }
        return Ok(Reply::Changed { changed: 0 });
    }

    draft.remember(&session, |record| record.is_stopping = true);
    begin_drain(draft, name, patience);
    Ok(Reply::Changed { changed: 1 })
}

/// Asks again for the partitions whose release was postponed after a failed save.
fn request_unsaved(draft: &mut Draft<'_>, name: &Name) {
    for (key, _, partition) in owned_by(draft.state(), name) {
        if key.as_partition().is_some_and(|id| draft.policy(&id).failures.is_unsaved) {
            ownership::request_release(draft, key, name, partition.target.as_ref());
        }
    }
}

/// Keeps the partitions that still wait for the gate, or for a save that keeps failing.
fn cancel_drain(draft: &mut Draft<'_>, name: &Name) {
    for (key, _, partition) in owned_by(draft.state(), name) {
        let Some(id) = key.as_partition() else { continue };
        let facts = draft.policy(&id);
        let still_waits = partition.state == PartitionState::Assigned || facts.failures.is_unsaved;
        if facts.is_gated && still_waits {
            ownership::cancel_move(draft, key, partition);
        }
    }
}

/// Lets the partitions of a worker that cannot stay leave without waiting for the gate.
pub(crate) fn skip_gate(draft: &mut Draft<'_>, name: &Name) {
    for id in owned_by(draft.state(), name).filter_map(|(key, ..)| key.as_partition()) {
        draft.remember(&id, |facts| facts.is_gated = false);
    }
}

/// Drains a live worker, unless it drains already. Counts the partitions that are to move.
pub(crate) fn begin_drain(draft: &mut Draft<'_>, name: &Name, patience: Patience) -> u32 {
    let is_new = set_state(draft, name, WorkerState::Draining);
    if is_new { release_all(draft, name, patience) } else { 0 }
}

/// Requests or queues the release of a drained worker's partitions, whether or not others have room. Counts them.
fn release_all(draft: &mut Draft<'_>, name: &Name, patience: Patience) -> u32 {
    let Some(session) = worker(draft, name).and_then(|worker| worker.session) else { return 0 };

    let mut successors = Successors::default();
    let mut moving = 0;
    for key in draft.bound_to(session) {
        let is_deferred = successors.defer_release(draft, &key, name, patience);
        if is_deferred {
            moving += 1;
        } else {
            moving += u32::from(ownership::request_release(draft, &key, name, None));
        }
    }
    moving
}

/// Returns whether the state has changed.
fn set_state(draft: &mut Draft<'_>, name: &Name, state: WorkerState) -> bool {
    let Some(worker) = worker(draft, name) else { return false };
    if worker.state == state {
        return false;
    }

    debug_assert!(worker.session.is_some(), "a worker stays down until it registers again");
    draft.put(&Key::worker(name), Record::Worker(Arc::new(Worker { state, ..(*worker).clone() })));
    true
}

/// Removes a worker. Its partitions become unassigned. Without a session, the leave is final: no partition waits for
/// the name any more.
pub(crate) fn leave(
    draft: &mut Draft<'_>,
    name: &Name,
    session: Option<SessionId>,
) -> Result<Reply, Rejection> {
    let was_expected = session.is_none() && policy::forget_worker(draft, name);
    let Some(worker) = worker(draft, name) else {
        return if was_expected { Ok(Reply::Done) } else { Err(unknown(name)) };
    };
    match (worker.session, session) {
        (Some(holder), Some(session)) if holder != session => return Err(expired(session)),
        (Some(holder), None) => {
            let message = format!("worker {name} is held by session {holder}, which is alive");
            return Err(Rejection::new(Reason::PreconditionFailed, message));
        }
        _ => {}
    }

    // Several workers may share the session, so only this worker's partitions are released.
    if let Some(session) = worker.session {
        for key in draft.bound_to(session) {
            if let Some(partition) = ownership::partition(draft, &key)
                && let Some(owner) = &partition.owner
                && owner.worker == *name
            {
                ownership::relinquish(draft, &key, Ending::Stopped);
            }
        }
    }

    remove(draft, name);
    Ok(Reply::Done)
}

/// Deletes the records of a worker that owns nothing.
pub(crate) fn remove(draft: &mut Draft<'_>, name: &Name) {
    draft.forget(&WorkerName(name));
    draft.forget(&WorkerUnits(name));
    draft.delete(&Key::worker(name));
    draft.delete(&Key::load(&LoadId::Worker(name.clone())));
}

/// Marks a worker as down because its session has ended.
pub(crate) fn lost(draft: &mut Draft<'_>, key: &Key) {
    if let Some(Record::Worker(worker)) = draft.get(key).map(|record| &record.value) {
        let down = Worker { state: WorkerState::Down, session: None, ..worker.as_ref().clone() };
        draft.put(key, Record::Worker(Arc::new(down)));
    }
}

/// Records observed loads, skipping subjects that do not exist. An unchanged load is rewritten if
/// its partition has changed since, to show that it describes the current partition.
pub(crate) fn report(draft: &mut Draft<'_>, loads: &[(LoadId, Load)]) -> Reply {
    let mut changed = 0;
    for (id, load) in loads {
        let Some(since) = measurable_since(draft, id) else { continue };

        let key = Key::load(id);
        let record = Record::Load(*load);
        let is_current =
            draft.get(&key).is_some_and(|known| known.value == record && known.modified >= since);
        if !is_current {
            draft.put(&key, record);
            changed += 1;
        }
    }
    Reply::Changed { changed }
}

/// Returns the revision from which a load record describes its subject as it is now. `None` if the
/// subject can have no load: it does not exist, is deleted, or is an allocation that waits.
fn measurable_since(draft: &Draft<'_>, id: &LoadId) -> Option<Revision> {
    let key = match id {
        LoadId::Worker(name) => Key::worker(name),
        LoadId::Partition(id) => Key::partition(id),
        LoadId::Allocation(id) => Key::allocation(id),
        LoadId::Connection(id) => Key::connection_status(id),
    };
    let subject = draft.get(&key)?;

    match &subject.value {
        Record::Partition(partition) if partition.state == PartitionState::Deleted => None,
        Record::Partition(_) => Some(subject.modified),
        Record::Allocation(allocation) if allocation.grant().is_none() => None,
        _ => Some(Revision(0)),
    }
}

pub(crate) fn worker(draft: &Draft<'_>, name: &Name) -> Option<Arc<Worker>> {
    match &draft.get(&Key::worker(name))?.value {
        Record::Worker(worker) => Some(worker.clone()),
        _ => None,
    }
}

pub(crate) fn unknown(name: &Name) -> Rejection {
    Rejection::new(Reason::NotFound, format!("no worker {name}"))
}
