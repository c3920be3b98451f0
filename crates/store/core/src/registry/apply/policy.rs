//! The commands of the ownership policies, and the facts that other commands record for them.
//!
//! Invariant: no policy ends an ownership or grants one. It only delays or requests a release.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    blame, handoff,
    ownership::{self, cancel_move, lacks, partition, request_release},
    set, standbys, status,
    worker::{self, worker},
};
use crate::{
    allocations::needs::never_fits,
    base::{
        id::SessionId,
        key::{Key, PartitionId},
        level::{WITH_BREAKERS, WITH_REPLICAS, WITH_ROOM},
        name::Name,
    },
    registry::{
        labels::serves,
        options::ownership_options,
        plan::{Basis, counts_on},
        policy::{
            Cordon, Motion, MoveStage, PartitionFacts, PolicyCommand, PolicyStep, Purpose,
            StateLoss, WarmUp, claimed_by, cordons, due, is_cordoned, is_served, is_stopping,
            is_warming_up, keeps_serving, needs_gate, needs_room, of_partition, of_partitions,
            of_partitions_in, of_partitions_where, warms_up,
        },
        room::{Room, is_protected},
        standbys::{of_partition as replicas_of, promotable, successor},
        status::{self as reported, OwnerState},
    },
    sessions::apply::{
        eviction::{self, Eviction},
        session,
    },
    store::{
        apply::draft::Draft,
        kind::RecordValue as _,
        record::{Partition, PartitionState, Record, Worker, WorkerState},
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// How an ownership ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Released,
    /// The worker left, or closed its session.
    Stopped,
    Expired,
    /// The worker is known to have died.
    Crashed,
}

impl Ending {
    pub(crate) fn is_crash(self) -> bool {
        matches!(self, Self::Expired | Self::Crashed)
    }
}

pub(crate) fn run(draft: &mut Draft<'_>, command: &PolicyCommand) -> Result<Reply, Rejection> {
    match command {
        PolicyCommand::Cordon(name) => {
            cordon(draft, name, |draft, name| worker::drain(draft, name, true))
        }
        PolicyCommand::CordonServing(name) => cordon(draft, name, worker::drain_serving),
        PolicyCommand::Uncordon(name) => uncordon(draft, name),
        PolicyCommand::DrainServing(name) => super::worker::drain_serving(draft, name),
        PolicyCommand::Pin(ids, target) => pin(draft, ids, target.as_ref()),
        PolicyCommand::PinAlone(id, worker) => pin_alone(draft, id, worker),
        PolicyCommand::DrainAll(names, drain) => worker::drain_all(draft, names, *drain),
        PolicyCommand::Unpin(ids) => unpin(draft, ids),
        PolicyCommand::Resume(ids) => resume(draft, ids),
        PolicyCommand::Ready(id, session) => {
            let has_changed = ready(draft, id, *session);
            Ok(Reply::Changed { changed: has_changed.into() })
        }
        PolicyCommand::Advance(ids) => {
            let mut changed = 0;
            for id in ids {
                changed += u32::from(advance(draft, id));
            }
            Ok(Reply::Changed { changed })
        }
        PolicyCommand::Admit(moves) => {
            let mut changed = 0;
            for (id, standby) in moves {
                changed += u32::from(pass_gate(draft, id, standby.as_ref()));
            }
            Ok(Reply::Changed { changed })
        }
        PolicyCommand::Cancel(ids) => {
            let mut changed = 0;
            for id in ids {
                changed += u32::from(cancel(draft, id));
            }
            Ok(Reply::Changed { changed })
        }
        PolicyCommand::Settle(workers) => {
            let mut changed = 0;
            for (worker, session) in workers {
                changed += u32::from(blame::settle(draft, worker, *session));
            }
            Ok(Reply::Changed { changed })
        }
        PolicyCommand::Declare(session, abilities) => status::declare(draft, *session, abilities),
        PolicyCommand::Replicate(steps) => {
            let mut changed = 0;
            for (id, step) in steps {
                changed += u32::from(standbys::step(draft, id, step));
            }
            Ok(Reply::Changed { changed })
        }
        PolicyCommand::Resize(name, count) => set::resize(draft, name, *count),
        PolicyCommand::Configure(name, change) => set::configure(draft, name, change),
        PolicyCommand::Report(session, reports) => status::report(draft, *session, reports),
        PolicyCommand::Stop { worker, session, warms_up } => {
            worker::stop(draft, worker, *session, *warms_up)
        }
        PolicyCommand::Crashed(session) => session::crashed(draft, *session),
        PolicyCommand::Died(session, lock) => session::died(draft, *session, lock),
        PolicyCommand::Enforce(id) => enforce(draft, id),
    }
}

/// Evicts the owner of a partition if its release is overdue. The ownership lasts until the session
/// has expired, because the owner may act until then.
fn enforce(draft: &mut Draft<'_>, id: &PartitionId) -> Result<Reply, Rejection> {
    if let Some(partition) = draft.state().partition(id)
        && let Some(owner) = &partition.owner
        && let Some(PolicyStep::Evict(_)) = step(draft, id)
    {
        eviction::evict(draft, &Eviction::Session(owner.session))?;
        return Ok(Reply::Changed { changed: 1 });
    }
    Ok(Reply::Changed { changed: 0 })
}

fn unpin(draft: &mut Draft<'_>, ids: &[PartitionId]) -> Result<Reply, Rejection> {
    let mut changed = 0;
    for id in ids {
        require_partition(draft, id)?;
        let was_pinned = draft.remember(id, |facts| facts.pin(None));
        changed += u32::from(was_pinned);
    }
    Ok(Reply::Changed { changed })
}

/// Forgets what holds partitions back, and ends their warm-ups.
fn resume(draft: &mut Draft<'_>, ids: &[PartitionId]) -> Result<Reply, Rejection> {
    let mut changed = 0;
    for id in ids {
        let partition = require_partition(draft, id)?;

        let forgot = draft.remember(id, |facts| {
            facts.overrule();
            facts.handoff = None;
            facts.state_loss = None;
        });
        status::forget_error(draft, id);
        let was_warming_up = end_warm_up(draft, id, &partition);
        changed += u32::from(forgot || was_warming_up);
    }
    Ok(Reply::Changed { changed })
}

/// Returns a partition that must exist and must not be deleted.
fn require_partition(draft: &Draft<'_>, id: &PartitionId) -> Result<Arc<Partition>, Rejection> {
    match partition(draft, &Key::partition(id)) {
        Some(found) if found.state != PartitionState::Deleted => Ok(found),
        _ => Err(Rejection::new(Reason::NotFound, format!("no partition {id}"))),
    }
}

fn cordon(
    draft: &mut Draft<'_>,
    name: &Name,
    drain: fn(&mut Draft<'_>, &Name) -> Result<Reply, Rejection>,
) -> Result<Reply, Rejection> {
    let is_new = draft.remember(&Cordon(name), |is_cordoned| *is_cordoned = true);
    if is_new {
        let count = cordons(draft.state()).count() as u64 + 1;
        let max = draft.settings().workers_max;
        if count > max {
            return Err(Rejection::limit("name", "workers_max", count, max));
        }
    }

    // A worker that is down or unknown starts as draining when it registers.
    let is_alive = worker(draft, name).is_some_and(|worker| worker.session.is_some());
    if !is_alive {
        return Ok(Reply::Changed { changed: 0 });
    }
    drain(draft, name)
}

fn uncordon(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    if !is_cordoned(draft.state(), name) {
        return Err(Rejection::new(Reason::NotFound, format!("worker {name} is not cordoned")));
    }
    draft.forget(&Cordon(name));

    // An evicted worker stays drained until its session has expired.
    if let Some(session) = worker(draft, name).and_then(|worker| worker.session)
        && !eviction::is_evicted(draft.state(), session)
    {
        return worker::drain(draft, name, false);
    }
    Ok(Reply::Changed { changed: 0 })
}

fn pin(
    draft: &mut Draft<'_>,
    ids: &[PartitionId],
    target: Option<&Name>,
) -> Result<Reply, Rejection> {
    let mut moves = Vec::new();
    for id in ids {
        let found = draft.state().partition(id);
        let to = target.or_else(|| counts_on(found?));
        if found.is_some() && to.is_none() {
            let message = format!("partition {id} has no owner: name the worker to pin it to");
            return Err(Rejection::new(Reason::PreconditionFailed, message));
        }
        moves.push((id.clone(), to.cloned()));
    }
    ownership::move_partitions(draft, &moves, &Basis::default())?;

    let mut changed = 0;
    for (id, to) in moves {
        let is_new = draft.remember(&id, |facts| facts.pin(to));
        changed += u32::from(is_new);
    }
    Ok(Reply::Changed { changed })
}

/// Pins a partition to a worker and reserves that. If the worker is full, the leader moves the partition once the others have left.
fn pin_alone(draft: &mut Draft<'_>, id: &PartitionId, name: &Name) -> Result<Reply, Rejection> {
    let state = draft.state();
    let partition = require_partition(draft, id)?;
    ownership::takes_partition(draft, name, id, &partition)?;

    let refuse = |why: String| {
        let rejection = Rejection::new(Reason::PreconditionFailed, format!("worker {name} {why}"));
        Err(Rejection { field: "target".into(), ..rejection })
    };
    let mut pinned = of_partitions_where(state, |facts| facts.pinned.as_ref() == Some(name));
    if let Some((other, _)) = pinned.find(|(other, _)| other != id) {
        return refuse(format!("cannot be reserved while {other} is pinned to it"));
    }
    let target = worker(draft, name).ok_or_else(|| worker::unknown(name))?;
    if let Some(resource) = never_fits(&partition, &target) {
        return refuse(format!(
            "has too little {resource} for {id}, even without other partitions"
        ));
    }

    let is_owner = partition.owner.as_ref().is_some_and(|owner| owner.worker == *name);
    if is_owner || Room::of(state).with_queued().fits(id, name) {
        ownership::move_partitions(draft, &[(id.clone(), Some(name.clone()))], &Basis::default())?;
    } else {
        overrule(draft, id, Some(name));
    }
    let is_new = draft.remember(id, |facts| {
        facts.pinned = Some(name.clone());
        facts.is_alone = true;
    });
    Ok(Reply::Changed { changed: is_new.into() })
}

/// Lets each pin follow its partition, if the network's new `partitions` have it unchanged under another number.
pub(crate) fn renumber_pins(
    draft: &mut Draft<'_>,
    network: &Name,
    partitions: &BTreeMap<Key, Record>,
) {
    let state = draft.state();
    let process_ids = |partition: &Partition| -> Vec<Name> {
        partition.processes.iter().map(|process| process.id.clone()).collect()
    };

    let mut pinned = BTreeMap::new();
    for (id, facts) in of_partitions(state) {
        if id.network == *network
            && let Some(worker) = &facts.pinned
            && let Some(partition) = state.partition(&id)
        {
            pinned.insert(process_ids(partition), (id, worker.clone()));
        }
    }
    if pinned.is_empty() {
        return;
    }

    let mut moved = Vec::new();
    for (key, record) in partitions {
        if let Some(partition) = Partition::of(record)
            && let Some((from, worker)) = pinned.get(&process_ids(partition))
            && let Some(to) = key.as_partition()
            && to != *from
        {
            moved.push((from, to, worker));
        }
    }

    // Clear all old pins first, because two partitions may have swapped their numbers.
    for (from, ..) in &moved {
        draft.remember(*from, |facts| facts.pinned = None);
    }
    for (_, to, worker) in moved {
        draft.remember(&to, |facts| facts.pinned = Some(worker.clone()));
    }
}

/// Records an operator's move. One to another worker ends a pin.
pub(crate) fn overrule(draft: &mut Draft<'_>, id: &PartitionId, target: Option<&Name>) {
    draft.remember(id, |record| {
        record.overrule();
        if record.pinned.as_ref() != target {
            record.pin(None);
        }
    });
    status::forget_error(draft, id);
}

/// Drops a name's claims. Returns whether a partition with a restart grace was waiting for it.
pub(crate) fn forget_worker(draft: &mut Draft<'_>, name: &Name) -> bool {
    let mut was_awaited = false;
    let state = draft.state();
    let has_claim = |facts: &PartitionFacts| facts.former.iter().any(|it| it.worker == *name);
    let claimed = claimed_by(state, name).flat_map(|set| of_partitions_in(state, set, has_claim));
    for (id, record) in claimed {
        let Some(at) = record.former.iter().position(|former| former.worker == *name) else {
            continue;
        };
        if !was_awaited && record.may_wait {
            was_awaited = ownership_options(draft.state(), &id.network).restart_grace_ms.is_some();
        }

        draft.remember(&id, |record| {
            record.former.remove(at);
            record.may_wait &= at < record.former.len();
        });
    }
    was_awaited
}

/// Records why `partition`, as it was, has lost its owner. Returns whether its restart grace cancels its move: the
/// balancer also finds targets for the partitions of a worker that stops.
pub(crate) fn ownership_ended(
    draft: &mut Draft<'_>,
    id: PartitionId,
    partition: &Partition,
    ending: Ending,
) -> bool {
    let state = draft.state();
    let Some(owner) = &partition.owner else { return false };
    if partition.state == PartitionState::Deleted {
        return false;
    }
    note_motion(draft, &id, partition);

    let worker = state.worker(&owner.worker);
    let drains = worker.is_some_and(|worker| worker.state == WorkerState::Draining);
    let is_moving = partition.state == PartitionState::Releasing || partition.target.is_some();
    let stays = worker.is_some_and(|worker| is_stopping(state, worker))
        && draft.options(&id.network).restart_grace_ms.is_some();
    let now_ms = state.time_ms();
    let ttl_ms = state.session(owner.session).map_or(0, |session| session.ttl_ms);
    // A worker that leaves has saved its state, or says otherwise. One that was evicted just closes its session.
    let is_abrupt = ending.is_crash()
        || (ending == Ending::Stopped && eviction::is_evicted(state, owner.session));
    let was_loading =
        reported::of_partition(state, &id).is_some_and(|it| it.state == OwnerState::Loading);
    let had_state = state.policy(&owner.session).is_some_and(|session| session.keeps_state);
    let is_unsplit = replicas_of(state, &id).is_some_and(|it| it.splits_into.is_some());

    let may_return = ending == Ending::Released
        && is_protected(state, partition)
        && worker.is_some_and(|worker| keeps_serving(state, worker));

    draft.remember(&id, |record| {
        record.previous_epoch = None;
        record.fallback = may_return.then(|| owner.worker.clone());
        if had_state && is_abrupt {
            let is_final = record.state_loss.as_ref().is_some_and(|earlier| !earlier.was_loading);
            record.state_loss = Some(StateLoss {
                worker: Some(owner.worker.clone()),
                cause: String::new(),
                at_ms: now_ms,
                is_final,
                was_loading: was_loading && !is_final,
            });
            // The owner may return with the state of all the shard's keys, so the split must begin again.
            if is_unsplit && let Some(handoff) = &mut record.handoff {
                handoff.purpose = Purpose::Move;
            }
        }
        if record.has_survived(ttl_ms, now_ms) {
            record.forget_crashes();
        }
        record.moving_ms = None;
        if ending.is_crash()
            && let Some(handoff) = &mut record.handoff
            && handoff.ended_ms.is_none()
        {
            handoff.has_failed = true;
        }
        if drains || ending != Ending::Released {
            record.add_former(&owner.worker, now_ms);
            record.may_wait = stays || (!drains && !is_moving);
        }
    });
    stays
}

/// Records that a member of an anti-affinity group has begun a stage of a move.
pub(crate) fn note_motion(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) {
    if !partition.apart.is_empty() {
        let now_ms = draft.state().time_ms();
        draft.remember_since(WITH_REPLICAS, id, |facts| facts.moved_ms = Some(now_ms));
    }
}

/// Takes the budget of a partition's groups for its release. Returns false if another member has it.
pub(crate) fn admit(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let state = draft.state();
    if partition.apart.is_empty() || state.level() < WITH_REPLICAS {
        return true;
    }

    let motion = draft.motion.get_or_insert_with(|| Motion::of(state));
    motion.admit(state, id, state.time_ms())
}

fn is_postponed(draft: &Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let state = draft.state();
    partition.state == PartitionState::Assigned
        && draft.policy(id).is_postponed(state, state.time_ms())
}

/// Returns whether a move must wait for its target, or after a failed save.
pub(crate) fn needs_warm_up(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    target: &Name,
) -> bool {
    let target_warms_up = partition.state == PartitionState::Assigned
        && worker(draft, target).is_some_and(|worker| warms_up(&worker))
        && draft.options(&id.network).warm_up_ms.is_some();
    target_warms_up
        || standbys::waits_for_standby(draft, id, partition)
        || is_postponed(draft, id, partition)
}

/// Starts a warm-up, or changes its target. Returns whether the partition has changed.
pub(crate) fn begin_warm_up(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    target: Option<&Name>,
) -> bool {
    let changes = partition.target.as_ref() != target;
    let continues = is_warming_up(draft.state(), partition);
    let now_ms = draft.state().time_ms();

    draft.remember(id, |record| {
        // One timeout covers all targets of a move.
        if !continues || record.moving_ms.is_none() {
            record.moving_ms = Some(now_ms);
        }
        if !continues || changes {
            record.is_warm = false;
        }
    });

    if changes {
        let warming = Partition { target: target.cloned(), ..partition.clone() };
        ownership::put(draft, &Key::partition(id), warming);
    }
    changes
}

/// Requests the release of a partition that is warming up. Returns whether it was.
fn end_warm_up(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    release_to(draft, id, partition, successor(draft.state(), id, partition))
}

/// Like [`end_warm_up`], with the worker that takes over instead of the target. Does nothing if that has no room.
fn release_to(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    standby: Option<&Name>,
) -> bool {
    let Some(owner) = &partition.owner else { return false };
    let MoveStage::Queued { warm_up, .. } =
        MoveStage::of(draft.state(), id, partition, &draft.policy(id))
    else {
        return false;
    };

    let mut target = standby.or(partition.target.as_ref()).cloned();
    if warm_up == WarmUp::Skipped {
        // It leaves even if no other worker has room, and may return to its owner with its new needs.
        target = target.filter(|next| draft.room().fits(id, next));
    } else if is_protected(draft.state(), partition) {
        // Only an operator's `resume` ends the wait of a drain without naming a worker.
        target = target.or_else(|| draft.room().first_fit(id));
        if !target.as_ref().is_some_and(|next| draft.room().fits(id, next)) {
            return false;
        }
    }
    if let Some(next) = target.as_ref().filter(|_| draft.state().level() >= WITH_ROOM) {
        draft.room().reserve(id, next);
    }
    request_release(draft, &Key::partition(id), &owner.worker, target.as_ref())
}

/// Ends the wait for a target. The release may still wait for a standby, the partition's group or the gate.
pub(crate) fn warmed_up(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let waits = standbys::waits_for_standby(draft, id, partition)
        || is_postponed(draft, id, partition)
        || draft.policy(id).is_gated;

    // `admit` takes the budget of the partition's groups, so it comes last.
    if !waits && admit(draft, id, partition) {
        end_warm_up(draft, id, partition)
    } else {
        draft.remember(id, |facts| facts.is_warm = true)
    }
}

fn ready(draft: &mut Draft<'_>, id: &PartitionId, session: SessionId) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    let Some(name) = &partition.target else { return false };
    let Some(target) = state.worker(name) else { return false };
    if target.session != Some(session) || target.state != WorkerState::Active {
        return false;
    }
    warmed_up(draft, id, partition)
}

fn step(draft: &mut Draft<'_>, id: &PartitionId) -> Option<PolicyStep> {
    let state = draft.state();
    let partition: &Partition = state.partition(id)?;
    let facts = of_partition(state, id)?;
    due(state, (id, partition, facts), || draft.options(&id.network), state.time_ms())
}

/// Requests a release that is due.
fn pass_gate(draft: &mut Draft<'_>, id: &PartitionId, standby: Option<&Name>) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    let is_due = step(draft, id) == Some(PolicyStep::Release);
    if !is_due || !admit(draft, id, partition) {
        return false;
    }

    // The standby that the leader chose may not be ready any more.
    let standby = match standby {
        _ if needs_room(state, id, partition) => {
            let is_active = |name: &&Name| {
                state.worker(name).is_some_and(|worker| worker.state == WorkerState::Active)
            };
            let Some(target) = standby.filter(is_active) else { return false };
            Some(target)
        }
        Some(chosen) if promotable(state, id).contains(&chosen) => Some(chosen),
        _ => successor(state, id, partition),
    };
    let is_requested = release_to(draft, id, partition, standby);

    if is_requested && draft.policy(id).is_gated {
        let purpose = if is_drained(draft, partition) { Purpose::Drain } else { Purpose::Move };
        handoff::begin(draft, id, purpose);
    }
    is_requested
}

fn cancel(draft: &mut Draft<'_>, id: &PartitionId) -> bool {
    let Some(partition) = draft.state().partition(id) else { return false };
    let waits_for_gate = partition.state == PartitionState::Assigned && draft.policy(id).is_gated;
    let may_cancel = waits_for_gate || draft.room().blocks_move(id);
    if !may_cancel || is_drained(draft, partition) {
        return false;
    }
    cancel_move(draft, &Key::partition(id), partition)
}

fn is_drained(draft: &Draft<'_>, partition: &Partition) -> bool {
    let owner = partition.owner.as_ref().and_then(|owner| draft.state().worker(&owner.worker));
    owner.is_some_and(|worker| worker.state == WorkerState::Draining)
}

fn advance(draft: &mut Draft<'_>, id: &PartitionId) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    match step(draft, id) {
        Some(PolicyStep::CancelMove) => cancel_move(draft, &Key::partition(id), partition),
        Some(PolicyStep::Release) => {
            // A gated move, and a drain that needs room, are released by `pass_gate`.
            let is_scheduled = draft.policy(id).is_gated
                || (is_protected(state, partition) && needs_room(state, id, partition));
            if is_scheduled || !admit(draft, id, partition) {
                return false;
            }
            end_warm_up(draft, id, partition)
        }
        Some(PolicyStep::Forget) => {
            let forgot = draft.remember(id, |record| {
                *record = record.pruned(state, (id, partition), state.time_ms());
            });
            status::forget_error(draft, id);
            forgot
        }
        Some(PolicyStep::Evict(_)) | None => false,
    }
}

/// What the partitions of a draining worker may wait for. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Patience {
    None,
    Standbys,
    /// Also warm-ups, and the other members of their groups.
    WarmUps,
    Gate,
}

/// For one drain: whether another worker could take the partitions of each network, and whether one could warm up.
#[derive(Default)]
pub(crate) struct Successors(BTreeMap<(Name, bool), bool>);

impl Successors {
    /// Leaves a partition with its draining owner until its release is [`due`]. Returns false if it must be released now.
    pub(crate) fn defer_release(
        &mut self,
        draft: &mut Draft<'_>,
        key: &Key,
        owner: &Name,
        patience: Patience,
    ) -> bool {
        let state = draft.state();
        let Some(id) = key.as_partition() else { return false };
        let Some(partition) = partition(draft, key) else { return false };
        let is_own = partition.owner.as_ref().is_some_and(|current| current.worker == *owner);
        if !is_own || partition.state != PartitionState::Assigned || patience == Patience::None {
            return false;
        }

        let mut may_wait_for_successor = |must_warm_up: bool| {
            if patience < Patience::WarmUps {
                return false;
            }
            let could_follow = |(name, worker): (Name, &Worker)| {
                name != *owner
                    && worker.state == WorkerState::Active
                    && (warms_up(worker) || !must_warm_up)
                    && lacks(worker, &partition).is_none()
                    && serves(state, worker, &id.network)
                    && state.counts_for(worker, &id.network)
            };
            let known = self.0.entry((id.network.clone(), must_warm_up));
            *known.or_insert_with(|| state.all().any(could_follow))
        };

        let needs_gate = patience == Patience::Gate && needs_gate(state, &id, None);
        let is_gated = needs_gate && may_wait_for_successor(false);
        let waits = (is_gated && is_served(state, &id))
            || standbys::waits_for_standby(draft, &id, &partition)
            || (draft.options(&id.network).warm_up_ms.is_some() && may_wait_for_successor(true));
        if !waits {
            // `admit` takes the budget of the partition's groups, so it comes last.
            let is_admitted = admit(draft, &id, &partition);
            if is_admitted || !may_wait_for_successor(false) {
                return false;
            }
        }

        // A partition that waits for a standby has a successor by the time that it leaves.
        let is_gated = is_gated || (needs_gate && state.level() >= WITH_BREAKERS);
        draft.remember(&id, |facts| facts.is_gated = is_gated);
        begin_warm_up(draft, &id, &partition, partition.target.as_ref());
        true
    }
}
