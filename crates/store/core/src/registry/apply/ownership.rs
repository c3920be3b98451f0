//! Partition ownership: grants, moves and releases.
//!
//! ```text
//!                  assign                 move, drain
//! unassigned ----------------> assigned -------------> releasing
//!      ^                           |                       |
//!      +------- session ends ------+------- released ------+
//!
//! assigned, releasing -- removed, or its set deleted --> deleted -- released, session ends --> record removed
//! ```
//!
//! While a move waits for a warm-up or the gate, its partition stays assigned and already has its target.
//!
//! Invariants: only an unowned partition is granted, and only to a worker that is active, has its last ready copy or takes it back, has the
//! required labels, owns no other partition of the same anti-affinity groups, has capacity for all
//! its partitions, is not reserved for another, and holds the named session. The partition must have what it needs of a pool. Each grant has a new epoch, the revision of the
//! grant (changing an owned partition's processes also starts one: see `network`). No worker is
//! granted more than the settings allow. An ownership ends only when the owner releases it or its
//! session ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    anti_affinity::GroupMembers,
    blame, handoff,
    policy::{self, Ending},
    standbys, status,
    worker::{unknown, worker},
};
use crate::{
    access::{Need, Right},
    allocations::{
        apply::{
            allocation,
            holding::{self, WorkerPicks},
        },
        clearance::Clearance,
        holding::records_of_grant,
        needs::{PartitionNeeds, limit_on, never_fits},
        sums::Sums,
    },
    base::{
        id::{Epoch, SessionId},
        key::{Key, KeyRange, LoadId, PartitionId},
        level::{WITH_BREAKERS, WITH_COMPONENTS, WITH_ISOLATION, WITH_NEEDS, WITH_ROOM},
        name::Name,
        shell::shell_word,
    },
    registry::{
        component,
        labels::serves,
        options::Spread,
        plan::{Basis, counts_on},
        policy::{
            PROBATION_CRASHES, PartitionFacts, StateLoss, has_announced_stop, has_gate, is_served,
            needs_gate, needs_room, of_partition as policy_of, reserved_against,
        },
        room::{Room, is_protected},
        set::{Set, ShardSet, workers::shard_set_label},
        standbys::{of_partition as replicas_of, promotable, standbys_of},
        unsettled::{moving_partitions, owned_by},
    },
    sessions::apply::eviction::is_evicted,
    store::{
        apply::draft::Draft,
        command::Grant,
        mutation::{Mutation, planted},
        record::{Owner, Partition, PartitionState, Record, Worker, WorkerState},
        rejection::{Reason, Rejection},
        reply::Reply,
        size,
        state::State,
    },
};

/// Grants partitions. Skips grants that are no longer valid in the current state.
pub(crate) fn assign(draft: &mut Draft<'_>, grants: &[Grant]) -> Result<Reply, Rejection> {
    let epoch = draft.epoch();
    let mut granted: BTreeMap<&Name, (u64, SessionId)> = BTreeMap::new();
    // A partition that is being moved counts against its current owner until it is released.
    let mut groups =
        GroupMembers::new(|partition| partition.owner.as_ref().map(|owner| &owner.worker));
    let mut needed: BTreeMap<&Name, Sums> = BTreeMap::new();
    let mut clearance = Clearance::of(draft.state());
    let mut picks = WorkerPicks::default();
    // Most grants write a partition and its status.
    draft.reserve(2 * grants.len());

    for Grant { partition: id, owner } in grants {
        let key = Key::partition(id);
        let Some(partition) = partition(draft, &key) else { continue };
        let Some(worker) = worker(draft, &owner.worker) else { continue };

        let is_eligible = accepts(draft, id, owner, &worker)
            && may_own(draft, id, &partition, owner, &worker)
            && has_capacity(draft, &mut needed, &owner.worker, &worker, &partition);
        if !is_eligible || partition.state != PartitionState::Unassigned {
            continue;
        }

        // The keys of a new shard belong to its parent until the parent has split.
        let waits_for_parent =
            replicas_of(draft.state(), id).is_some_and(|replicas| replicas.parent.is_some());
        if waits_for_parent || groups.find_conflict(draft, id, &partition, &owner.worker).is_some()
        {
            continue;
        }

        if clearance.awaited(id).is_some() {
            continue;
        }
        let Some(units) = picks.take(draft.state(), id, &partition, &owner.worker) else {
            continue;
        };

        debug_assert!(partition.owner.is_none(), "only an unowned partition is granted");
        debug_assert!(partition.epoch < Some(epoch), "each grant has a higher epoch");
        let granted_to = Arc::new(Partition {
            owner: Some(owner.clone()),
            epoch: Some(epoch),
            state: PartitionState::Assigned,
            target: None,
            ..(*partition).clone()
        });
        groups.changed(id, &partition, &granted_to);
        needed.entry(&owner.worker).or_default().add(&partition.demand);
        draft.put(&key, Record::Partition(Arc::clone(&granted_to)));
        holding::begin(draft, id, owner, units);

        if partition.epoch.is_some() {
            policy::note_motion(draft, id, &partition);
        }
        let now_ms = draft.state().time_ms();
        draft.remember(id, |facts| {
            facts.granted(&owner.worker, now_ms);
            let had_state = facts.state_loss.as_ref().and_then(|loss| loss.worker.as_ref());
            facts.previous_epoch = partition.epoch.filter(|_| had_state == Some(&owner.worker));
        });
        status::granted(draft, id, owner);
        handoff::end_if_served(draft, id);

        if worker.state == WorkerState::Draining {
            // It joins the drain, and so waits for the gate like the worker's other partitions.
            let reports = draft.policy(&owner.session).loads.is_reported;
            let is_gated = reports && !has_announced_stop(draft.state(), &worker);
            draft.remember_since(WITH_BREAKERS, id, |facts| facts.is_gated = is_gated);
            policy::begin_warm_up(draft, id, &granted_to, None);
        }

        let (added, _) = granted.entry(&owner.worker).or_insert((0, owner.session));
        *added += 1;
    }

    let mut changed = 0;
    for (worker, (added, session)) in granted {
        check_partition_limit(draft, "grants", worker, session, added)?;
        changed += u32::try_from(added).unwrap_or(u32::MAX);
    }
    Ok(Reply::Changed { changed })
}

/// Returns whether a worker is active, or must take an unowned partition although it is drained.
fn accepts(draft: &mut Draft<'_>, id: &PartitionId, owner: &Owner, worker: &Worker) -> bool {
    worker.state == WorkerState::Active
        || last_copy(draft.state(), id).as_ref() == Some(owner)
        || draft.room().fallback(id).as_ref() == Some(owner)
}

/// Returns whether `worker`, whom the grant names as `owner`, is able and allowed to run a
/// partition. Does not check its capacity or the anti-affinity groups.
fn may_own(
    draft: &Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    owner: &Owner,
    worker: &Worker,
) -> bool {
    // The worker may have registered again, with another session, since the grant was planned.
    let holds_session = worker.session == Some(owner.session);

    holds_session
        && reserved_against(draft.state(), &owner.worker, id).is_none()
        && lacks(worker, partition).is_none()
        && serves(draft.state(), worker, &id.network)
        && lacked_component(draft, id, worker, partition).is_none()
        && may_run(draft, owner.session, id).is_ok()
}

/// Returns a ready standby of an unowned partition, if all such are on draining workers. It is granted the partition all the
/// same, unless that is a suspect, and its drain waits for the next standby.
#[must_use]
pub fn last_copy(state: &State, id: &PartitionId) -> Option<Owner> {
    let standby = standbys_of(state, id).iter().find(|standby| {
        standby.is_ready
            && !is_evicted(state, standby.session)
            && reserved_against(state, &standby.worker, id).is_none()
    })?;

    let is_suspect = policy_of(state, id).is_some_and(|facts| facts.crashes >= PROBATION_CRASHES);
    if is_suspect || !promotable(state, id).is_empty() {
        return None;
    }
    Some(Owner { worker: standby.worker.clone(), session: standby.session })
}

/// Returns whether a worker has capacity for its current partitions plus this one.
fn has_capacity<'a>(
    draft: &Draft<'_>,
    needed: &mut BTreeMap<&'a Name, Sums>,
    name: &'a Name,
    worker: &Worker,
    partition: &Partition,
) -> bool {
    let before = || draft.state().worker_use(name).cloned().unwrap_or_default();
    let gives = |resource: &Name| limit_on(partition, worker, resource);
    needed.entry(name).or_insert_with(before).exceeded(&partition.demand, gives).is_none()
}

/// Checks that a worker may own `added` partitions more than it did before this command.
fn check_partition_limit(
    draft: &Draft<'_>,
    field: &str,
    worker: &Name,
    session: SessionId,
    added: u64,
) -> Result<(), Rejection> {
    let max = draft.settings().worker_partitions_max;
    // The session's records include the partitions, so those are counted only near the limit.
    if draft.held(session).0 + added <= max {
        return Ok(());
    }
    match owned_by(draft.state(), worker).count() as u64 + added {
        count if count > max => Err(Rejection::limit(field, "worker_partitions_max", count, max)),
        _ => Ok(()),
    }
}

/// Ends the ownership with this epoch. A retry is rejected, because it finds another epoch or no
/// owner.
pub(crate) fn release(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    epoch: Epoch,
) -> Result<Reply, Rejection> {
    guard(draft, id, epoch)?;
    blame::released(draft, id);
    relinquish(draft, &Key::partition(id), Ending::Released);
    Ok(Reply::Done)
}

/// Checks that the partition is owned in this epoch.
pub(crate) fn guard(draft: &Draft<'_>, id: &PartitionId, epoch: Epoch) -> Result<(), Rejection> {
    let current = current_epoch(draft, id);
    if current == Some(epoch) {
        return Ok(());
    }

    if draft.state().level() >= crate::base::level::WITH_TOKENS_IN_REJECTIONS {
        return Err(stale_token(id, current, epoch.token()));
    }
    let now = current.map_or("has no owner".to_owned(), |now| format!("is owned in epoch {now}"));
    let message = format!("partition {id} {now}, not in epoch {epoch}");
    Err(Rejection::new(Reason::StaleEpoch, message))
}

/// Checks that the partition is owned in the epoch that has this token.
pub(crate) fn guard_token(
    draft: &Draft<'_>,
    id: &PartitionId,
    token: i64,
) -> Result<(), Rejection> {
    let current = current_epoch(draft, id);
    if current.map(Epoch::token) == Some(token) {
        return Ok(());
    }
    Err(stale_token(id, current, token))
}

fn stale_token(id: &PartitionId, current: Option<Epoch>, token: i64) -> Rejection {
    let message = match current.map(Epoch::token) {
        Some(current) => format!("partition {id} is owned with token {current}, not {token}"),
        None => format!("partition {id} has no owner, so token {token} is stale"),
    };
    Rejection::new(Reason::StaleEpoch, message)
}

fn current_epoch(draft: &Draft<'_>, id: &PartitionId) -> Option<Epoch> {
    // An unowned partition keeps the epoch of its last owner, which must not pass the fence.
    partition(draft, &Key::partition(id)).filter(|found| found.owner.is_some())?.epoch
}

/// Moves partitions: asks their owners to release them, or first their targets to warm up. Moves without a basis are
/// an operator's, and override what the policies remember. The others wait for the gate.
pub(crate) fn move_partitions(
    draft: &mut Draft<'_>,
    moves: &[(PartitionId, Option<Name>)],
    basis: &Basis,
) -> Result<Reply, Rejection> {
    not_stale(draft, basis)?;

    let is_planned = *basis != Basis::default();
    let mut changed = 0;
    let mut targets = BTreeSet::new();
    let mut departures = Vec::new();
    // A partition that is being moved counts against its target.
    let mut groups = GroupMembers::new(counts_on);

    for (id, target) in moves {
        let key = Key::partition(id);
        let Some(partition) = partition(draft, &key) else {
            return Err(Rejection::new(Reason::NotFound, format!("no partition {id}")));
        };
        let target = match target {
            Some(named) => Some(named.clone()),
            None => standby_target(draft, id, &partition)?,
        };
        if let Some(target) = &target {
            takes_partition(draft, target, id, &partition)?;
            // The leader's plans may swap zones.
            let is_strict = !is_planned && draft.options(&id.network).spread == Spread::Required;
            stays_apart(draft, &mut groups, id, &partition, target, is_strict)?;
        }
        if partition.state == PartitionState::Deleted {
            let message = format!("partition {id} was deleted");
            return Err(Rejection::new(Reason::PreconditionFailed, message));
        }

        let owner = partition.owner.as_ref().map(|owner| &owner.worker);
        let stays = owner.is_some() && target.as_ref() == owner;
        if !is_planned && !stays && (owner.is_some() || target.is_some()) {
            departures.push((id, target.clone()));
        }
        let has_changed = match owner {
            Some(_) if stays => cancel_move(draft, &key, &partition),
            Some(from) => {
                let to = target.as_ref();
                let request = Move { id, key: &key, partition: &partition, from, to, is_planned };
                begin_move(draft, request)
            }
            None if partition.target != target => {
                put(draft, &key, Partition { target: target.clone(), ..(*partition).clone() });
                true
            }
            None => false,
        };
        changed += u32::from(has_changed);

        if !is_planned {
            policy::overrule(draft, id, target.as_ref());
        }
        if let Some(after) = self::partition(draft, &key) {
            groups.changed(id, &partition, &after);
        }
        if has_changed
            && !stays
            && let Some(target) = target
        {
            targets.insert(target);
        }
    }

    // Check the limits last, since several moves may share a target.
    fit(draft, &targets)?;
    if draft.state().level() >= WITH_ROOM && !departures.is_empty() {
        require_room(draft.state(), &departures)?;
    }
    Ok(Reply::Changed { changed })
}

/// Checks that an operator's moves have room together: each on its target, or else on any worker but its owner.
fn require_room(state: &State, moves: &[(&PartitionId, Option<Name>)]) -> Result<(), Rejection> {
    let refuse = |message: String| {
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        Err(Rejection { field: "target".into(), ..rejection })
    };

    let mut room = Room::of(state).with_queued();
    for (id, target) in moves {
        let Some(target) = target else { continue };
        if let Some(lack) = room.lack(id, target) {
            return refuse(format!("worker {target} has no room for {id}: it {lack}"));
        }
        room.reserve(id, target);
    }

    let mut untargeted = moves.iter().filter(|(_, target)| target.is_none()).peekable();
    if untargeted.peek().is_some() {
        room = room.with_untargeted();
    }
    for (id, _) in untargeted {
        if !room.reserve_anywhere(id) {
            let word = shell_word(&id.to_string());
            return refuse(format!(
                "no other worker has room for {id}; `quorate partition explain {word}` shows why"
            ));
        }
    }
    Ok(())
}

/// The move of an owned partition away from its owner.
struct Move<'a> {
    id: &'a PartitionId,
    key: &'a Key,
    partition: &'a Partition,
    from: &'a Name,
    /// `None` leaves the choice of the next owner to the leader.
    to: Option<&'a Name>,
    /// Whether the move comes from a plan, and not from an operator.
    is_planned: bool,
}

/// Asks the owner to release a partition, unless the move has to wait. Returns whether the
/// partition has changed.
fn begin_move(draft: &mut Draft<'_>, request: Move<'_>) -> bool {
    let Move { id, key, partition, from, to, is_planned } = request;

    let is_gated = is_planned && is_gated(draft, id, to);
    let waits_for_gate = is_gated && is_served(draft.state(), id);
    let is_first_request = is_planned && partition.state == PartitionState::Assigned;
    let is_protected = is_first_request && is_protected(draft.state(), partition);
    // The scheduler releases the partitions of a drain, since it may have to choose another target.
    let waits_for_room = is_protected && needs_room(draft.state(), id, partition);
    if waits_for_gate
        || waits_for_room
        || to.is_some_and(|to| policy::needs_warm_up(draft, id, partition, to))
    {
        draft.remember(id, |facts| facts.is_gated = is_gated);
        return policy::begin_warm_up(draft, id, partition, to);
    }

    // A plan may count on room that an earlier move has yet to free.
    let successor = to.filter(|_| is_protected);
    if successor.is_some_and(|to| !draft.room().fits(id, to)) {
        return false;
    }

    // Planned moves take turns within an anti-affinity group. An operator's move does not wait.
    if is_planned && !policy::admit(draft, id, partition) {
        return false;
    }
    if let Some(to) = successor {
        draft.room().reserve(id, to);
    }
    request_release(draft, key, from, to)
}

/// Returns whether a planned move must pass the gate. For a worker that drains or stops, that was decided when it began to.
fn is_gated(draft: &Draft<'_>, id: &PartitionId, target: Option<&Name>) -> bool {
    let state = draft.state();
    let owner = state.partition(id).and_then(|partition| partition.owner.as_ref());
    let worker = owner.and_then(|owner| state.worker(&owner.worker));

    if worker.is_some_and(|worker| worker.state == WorkerState::Active) {
        target.is_some() && needs_gate(state, id, target)
    } else {
        draft.policy(id).is_gated
    }
}

/// Returns where a partition goes that is moved without a target: to a standby, if its network has them.
fn standby_target(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
) -> Result<Option<Name>, Rejection> {
    if !standbys::waits_for_standby(draft, id, partition) {
        return Ok(None);
    }

    // With the gate, being ready matters most. Without it, staying a standby does.
    let prefers_ready = has_gate(draft.state());
    let best = standbys_of(draft.state(), id).iter().min_by_key(|standby| {
        (prefers_ready && !standby.is_ready, standby.is_leaving, !standby.is_ready)
    });
    let Some(best) = best else {
        let message = format!("partition {id} has no standby to move to: name a worker");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    };
    Ok(Some(best.worker.clone()))
}

/// Checks that `target`, or its zone if `is_strict`, has no other partition of the same anti-affinity groups.
fn stays_apart(
    draft: &Draft<'_>,
    groups: &mut GroupMembers,
    id: &PartitionId,
    partition: &Partition,
    target: &Name,
    is_strict: bool,
) -> Result<(), Rejection> {
    let refuse = |message: String| {
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        Err(Rejection { field: "target".into(), ..rejection })
    };

    if let Some((group, other)) = groups.find_conflict(draft, id, partition, target) {
        return refuse(format!("worker {target} has {other} of the group {group}"));
    }
    if is_strict && let Some((group, other)) = groups.find_in_zone(draft, id, partition, target) {
        return refuse(format!(
            "the zone of worker {target} has {other} of the group {group}, and spread is required"
        ));
    }
    Ok(())
}

/// Checks that no record in the plan's basis has changed. Must be called before the draft is
/// written to.
pub(crate) fn not_stale(draft: &Draft<'_>, basis: &Basis) -> Result<(), Rejection> {
    let Some(key) = basis.changed(draft.state()) else { return Ok(()) };
    let message = format!("{key} has changed since this was planned");
    Err(Rejection { field: "basis".into(), ..Rejection::new(Reason::StalePlan, message) })
}

/// The first label that a partition requires and a worker lacks.
pub(crate) fn lacks<'a>(
    worker: &Worker,
    partition: &'a Partition,
) -> Option<(&'a String, &'a String)> {
    partition.requires.iter().find(|(label, value)| worker.labels.get(*label) != Some(*value))
}

/// Returns the first of a partition's components that the worker lacks, if the worker declares its
/// components.
fn lacked_component(
    draft: &Draft<'_>,
    id: &PartitionId,
    worker: &Worker,
    partition: &Partition,
) -> Option<String> {
    if draft.state().level() < WITH_COMPONENTS || !component::names_components(&worker.labels) {
        return None;
    }
    match &draft.get(&Key::network(&id.network))?.value {
        Record::Network(network) => {
            component::lacked_component(&worker.labels, &network.spec, &partition.processes)
                .map(str::to_owned)
        }
        _ => None,
    }
}

/// Checks that the worker's account may run partitions of this network.
fn may_run(draft: &Draft<'_>, session: SessionId, id: &PartitionId) -> Result<(), Rejection> {
    let range = KeyRange::Single(Key::partition(id));
    draft.state().session_allows(session, &Need::new(Right::Write, range))
}

/// Explains why a worker may not run a partition. The worker may be another tenant's, so its
/// account and roles are not named.
fn why_not_run(draft: &Draft<'_>, session: SessionId, id: &PartitionId) -> Option<String> {
    let denied = may_run(draft, session, id).err()?;
    if draft.state().level() < WITH_ISOLATION {
        return Some(denied.message);
    }
    Some(format!("its account lacks the permission \"write networks:{}\"", id.network))
}

/// Checks that the target worker exists, is active, and has the labels, components and permission
/// for the partition.
pub(crate) fn takes_partition(
    draft: &Draft<'_>,
    target: &Name,
    id: &PartitionId,
    partition: &Partition,
) -> Result<(), Rejection> {
    let rejection = match worker(draft, target) {
        None => unknown(target),
        Some(worker) if worker.state == WorkerState::Active => {
            let reserved = reserved_against(draft.state(), target, id);
            let lack = why_unsuitable(draft, &worker, id, partition)
                .or(reserved.map(|other| format!("is reserved for {other}")));
            let Some(lack) = lack else { return Ok(()) };
            Rejection::new(Reason::PreconditionFailed, format!("worker {target} {lack}"))
        }
        Some(worker) => {
            let what = match worker.state {
                WorkerState::Down => "is down",
                WorkerState::Draining => "drains",
                _ => "is not ready",
            };
            let message = format!("worker {target} {what} and takes no partitions");
            Rejection::new(Reason::PreconditionFailed, message)
        }
    };
    Err(Rejection { field: "target".into(), ..rejection })
}

/// Returns the first reason why an active worker cannot run a partition, as the rest of a sentence
/// about the worker.
fn why_unsuitable(
    draft: &Draft<'_>,
    worker: &Worker,
    id: &PartitionId,
    partition: &Partition,
) -> Option<String> {
    let stranger = || Some(format!("is no worker of the shard set {}", id.network));
    if let Some(set) = draft.state().value::<Set>(&Key::set(&id.network))
        && !ShardSet::of_record(&id.network, set).admits(worker)
    {
        return stranger();
    }
    if let Some((label, value)) = lacks(worker, partition) {
        if *label == shard_set_label(&id.network) {
            return stranger();
        }
        return Some(format!("is not {label}={value}"));
    }
    if partition.processes.is_empty()
        && let Some(resource) = never_fits(partition, worker)
    {
        return Some(format!("has too little {resource} for it"));
    }
    if let Some(component) = lacked_component(draft, id, worker, partition) {
        return Some(format!("has no component {component}"));
    }
    if !serves(draft.state(), worker, &id.network) {
        return Some(format!("does not serve network {}", id.network));
    }
    if let Some(session) = worker.session
        && let Some(denial) = why_not_run(draft, session, id)
    {
        return Some(format!("may not run it: {denial}"));
    }
    None
}

/// The partitions that are being moved to a worker.
#[derive(Default)]
struct ExpectedLoad {
    coming: u64,
    /// The partitions and their grants.
    records: u64,
    bytes: u64,
}

/// Checks that each target has capacity for the partitions it owns plus all that are moving to it.
/// Otherwise the excess would go to another worker or stay unassigned.
fn fit(draft: &Draft<'_>, targets: &BTreeSet<Name>) -> Result<(), Rejection> {
    if targets.is_empty() {
        return Ok(());
    }

    let mut expected: BTreeMap<&Name, ExpectedLoad> =
        targets.iter().map(|target| (target, ExpectedLoad::default())).collect();
    let moving =
        moving_partitions(draft.state()).filter(|(.., partition)| partition.target.is_some());
    let moved = draft.changes().iter().map(|change| &change.key);
    for key in moving.map(|(key, ..)| key).chain(moved).collect::<BTreeSet<_>>() {
        let Some(partition) = &partition(draft, key) else { continue };
        let Some(target) = &partition.target else { continue };
        let has_arrived = partition.owner.as_ref().is_some_and(|owner| owner.worker == *target);
        if !has_arrived && let Some(load) = expected.get_mut(target) {
            load.coming += 1;
            load.records += 1;
            load.bytes += size::release_size_of_partition(key, partition, target);
            if let Some(id) = key.as_partition() {
                let state = draft.state();
                load.bytes += state.bytes_of_connections(&id);
                if state.level() >= WITH_NEEDS {
                    load.records += records_of_grant(state, &id) - 1;
                    load.bytes += state.bytes_of_allocations(&id);
                }
            }
        }
    }

    for (target, load) in expected {
        check_target_limits(draft, target, &load)?;
    }
    Ok(())
}

fn check_target_limits(
    draft: &Draft<'_>,
    target: &Name,
    load: &ExpectedLoad,
) -> Result<(), Rejection> {
    let Some(session) = worker(draft, target).and_then(|worker| worker.session) else {
        return Ok(());
    };

    let (records, held) = draft.held(session);
    let settings = draft.settings();
    check_partition_limit(draft, "target", target, session, load.coming)?;

    let limits = [
        (records + load.records, "session_records_max", settings.session_records_max),
        (held + load.bytes, "session_record_bytes_max", settings.session_record_bytes_max),
    ];
    for (count, limit, max) in limits {
        if count > max {
            return Err(Rejection::limit("target", limit, count, max));
        }
    }
    Ok(())
}

/// Cancels a move that the owner has not yet completed by releasing. Returns whether anything
/// changed.
pub(crate) fn cancel_move(draft: &mut Draft<'_>, key: &Key, partition: &Partition) -> bool {
    let kept = Partition { state: PartitionState::Assigned, target: None, ..partition.clone() };
    if kept == *partition || key.as_partition().is_some_and(|id| is_release_final(draft, &id)) {
        return false;
    }
    put(draft, key, kept);

    // A handoff begins with the request to release, so a cancelled warm-up has none to fail.
    let was_requested = partition.state != PartitionState::Assigned;
    if was_requested && let Some(id) = key.as_partition() {
        handoff::fail(draft, &id);
    }
    true
}

/// Returns whether nothing may cancel or postpone the request to release a partition: it was removed, or its grant was revoked.
pub(crate) fn is_release_final(draft: &Draft<'_>, id: &PartitionId) -> bool {
    draft.policy(id).must_release || holding::is_revoked(draft, id)
}

/// Asks a worker to release a partition, if it owns it. Returns whether anything changed.
pub(crate) fn request_release(
    draft: &mut Draft<'_>,
    key: &Key,
    worker: &Name,
    target: Option<&Name>,
) -> bool {
    let Some(partition) = partition(draft, key) else { return false };
    let owns = partition.owner.as_ref().is_some_and(|owner| owner.worker == *worker);
    if !owns || partition.state == PartitionState::Deleted {
        return false;
    }

    let asked = Partition {
        state: PartitionState::Releasing,
        target: target.cloned(),
        ..(*partition).clone()
    };
    if asked == *partition {
        return false;
    }
    put(draft, key, asked);

    // A new target for a release that was already requested does not restart its timeout.
    let is_first_request = partition.state == PartitionState::Assigned;
    if is_first_request && let Some(id) = key.as_partition() {
        let now_ms = draft.state().time_ms();
        policy::note_motion(draft, &id, &partition);
        draft.remember(&id, |record| record.moving_ms = Some(now_ms));
    }

    if planted(Mutation::MoveWithoutRelease) {
        relinquish(draft, key, Ending::Released);
    }
    true
}

/// Ends a partition's ownership unconditionally.
pub(crate) fn relinquish(draft: &mut Draft<'_>, key: &Key, ending: Ending) {
    let Some(partition) = partition(draft, key) else { return };
    let mut target = partition.target.clone();
    if let Some(id) = key.as_partition() {
        holding::end(draft, &id, &partition);
        status::remove(draft, &id);
        if draft.facts(&id).is_some_and(|facts| facts.must_release) {
            draft.remember(&id, PartitionFacts::end_removal);
            if partition.state != PartitionState::Deleted {
                return start_afresh(draft, &id, &partition, ending);
            }
        }
        let cancels_move = policy::ownership_ended(draft, id, &partition, ending);
        if cancels_move {
            target = None;
        }
    }

    if partition.state == PartitionState::Deleted {
        draft.delete(key);
        return;
    }
    let state = PartitionState::Unassigned;
    put(draft, key, Partition { owner: None, state, target, ..(*partition).clone() });
}

/// Frees a name that has returned during the ownership that ends. Like any partition that is added, it has no epoch yet.
fn start_afresh(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition, ending: Ending) {
    let state = draft.state();
    if ending.is_crash()
        && let Some(owner) = &partition.owner
        && state.policy(&owner.session).is_some_and(|session| session.keeps_state)
    {
        let worker = Some(owner.worker.clone());
        let loss =
            StateLoss { worker, at_ms: state.time_ms(), is_final: true, ..StateLoss::default() };
        draft.remember(id, |facts| facts.state_loss = Some(loss));
    }

    let fresh = Partition {
        owner: None,
        epoch: None,
        state: PartitionState::Unassigned,
        ..partition.clone()
    };
    draft.put(&Key::partition(id), Record::Partition(Arc::new(fresh)));
}

/// Deletes a partition: immediately if it is unowned, otherwise as a tombstone until the ownership ends. Its work may start
/// elsewhere immediately, so a new epoch fences the owner.
pub(crate) fn delete_or_tombstone(draft: &mut Draft<'_>, key: &Key) {
    let Some(partition) = delete_unless_owned(draft, key) else { return };
    let state = PartitionState::Deleted;
    if partition.state != state {
        let epoch = Some(draft.epoch());
        put(draft, key, Partition { state, epoch, target: None, ..(*partition).clone() });
    }
}

/// Like [`delete_or_tombstone`], for work that starts nowhere else. The owner keeps its epoch, so that it can save first.
pub(crate) fn remove(draft: &mut Draft<'_>, id: &PartitionId) {
    let key = Key::partition(id);
    let Some(partition) = delete_unless_owned(draft, &key) else { return };
    let state = PartitionState::Deleted;
    put(draft, &key, Partition { state, target: None, ..(*partition).clone() });
    insist_on_release(draft, id);
}

/// Makes the request to release a partition final, and starts its deadline.
pub(crate) fn insist_on_release(draft: &mut Draft<'_>, id: &PartitionId) {
    let now_ms = draft.state().time_ms();
    draft.remember(id, |facts| {
        facts.must_release = true;
        facts.moving_ms = facts.moving_ms.or(Some(now_ms));
    });
}

/// Deletes what belongs to a partition. Returns the partition if it has an owner, and otherwise deletes it too.
fn delete_unless_owned(draft: &mut Draft<'_>, key: &Key) -> Option<Arc<Partition>> {
    let partition = partition(draft, key)?;
    if let Some(id) = key.as_partition() {
        allocation::partition_gone(draft, &id);
        status::remove(draft, &id);
        draft.delete_if_present(&Key::throughput(&id));
        draft.delete_if_present(&Key::of::<PartitionNeeds>(&id));
        draft.forget(&id);
        draft.delete_if_present(&Key::load(&LoadId::Partition(id)));
    }

    if partition.owner.is_none() {
        draft.delete(key);
        return None;
    }
    Some(partition)
}

/// Writes a change to a partition that is not a grant. Only [`assign`] gives a partition an owner.
pub(crate) fn put(draft: &mut Draft<'_>, key: &Key, partition: Partition) {
    debug_assert_eq!(
        partition.owner.is_none(),
        partition.state == PartitionState::Unassigned,
        "a partition is unassigned exactly when it has no owner"
    );
    if cfg!(debug_assertions)
        && let Some(before) = self::partition(draft, key)
    {
        debug_assert!(before.epoch <= partition.epoch, "an epoch only grows");
        debug_assert!(
            partition.owner.is_none() || partition.owner == before.owner,
            "only a grant gives a partition a new owner"
        );
    }

    draft.put(key, Record::Partition(Arc::new(partition)));
}

pub(crate) fn partition(draft: &Draft<'_>, key: &Key) -> Option<Arc<Partition>> {
    match &draft.get(key)?.value {
        Record::Partition(partition) => Some(partition.clone()),
        _ => None,
    }
}
