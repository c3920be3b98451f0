//! The commands of the ownership policies, and the facts that other commands record for them.
//!
//! Invariant: no policy ends an ownership or grants one. It only delays or requests a release.

use std::collections::BTreeMap;

use super::{
    draft::Draft,
    eviction::{self, Eviction},
    handoff,
    ownership::{self, cancel_move, lacks, partition, request_release},
    replicas, resize, session, status,
    worker::{self, worker},
};
use crate::{
    definition::ownership::ownership_options,
    id::SessionId,
    key::{Key, PartitionId},
    kind::RecordValue as _,
    level::WITH_REPLICAS,
    name::Name,
    plan::{Basis, counts_on},
    policy::{
        Cordon, Motion, PolicyCommand, PolicyStep, Purpose, cordons, due, is_cordoned, is_served,
        is_stopping, is_warming_up, needs_gate, of_partition, of_partitions, warms_up,
    },
    record::{Partition, PartitionState, Record, Worker, WorkerState},
    rejection::{Reason, Rejection},
    replicas::{promotable, successor},
    reply::Reply,
    served::serves,
};

/// How an ownership ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Released,
    /// The worker left, or closed its session.
    Stopped,
    Expired,
    /// The worker is known to have died.
    Crashed,
}

impl Ending {
    pub(super) fn is_crash(self) -> bool {
        matches!(self, Self::Expired | Self::Crashed)
    }
}

pub(super) fn run(draft: &mut Draft<'_>, command: &PolicyCommand) -> Result<Reply, Rejection> {
    match command {
        PolicyCommand::Cordon(name) => cordon(draft, name),
        PolicyCommand::Uncordon(name) => uncordon(draft, name),
        PolicyCommand::Pin(ids, target) => pin(draft, ids, target.as_ref()),
        PolicyCommand::Unpin(ids) => {
            for_each(draft, ids, |draft, id, _| draft.remember(id, |record| record.pinned = None))
        }
        PolicyCommand::Resume(ids) => for_each(draft, ids, |draft, id, partition| {
            let forgot = draft.remember(id, |it| {
                it.overrule();
                it.handoff = None;
            });
            status::forget_error(draft, id);
            end_warm_up(draft, id, partition) || forgot
        }),
        PolicyCommand::Ready(id, session) => Ok(count([ready(draft, id, *session)])),
        PolicyCommand::Advance(ids) => Ok(count(ids.iter().map(|id| advance(draft, id)))),
        PolicyCommand::Admit(moves) => {
            Ok(count(moves.iter().map(|(id, standby)| pass_gate(draft, id, standby.as_ref()))))
        }
        PolicyCommand::Cancel(ids) => Ok(count(ids.iter().map(|id| cancel(draft, id)))),
        PolicyCommand::Declare(session, abilities) => status::declare(draft, *session, abilities),
        PolicyCommand::Replicate(steps) => {
            Ok(count(steps.iter().map(|(id, it)| replicas::step(draft, id, it))))
        }
        PolicyCommand::Resize(set, count) => resize::resize(draft, set, *count),
        PolicyCommand::Report(session, reports) => status::report(draft, *session, reports),
        PolicyCommand::Stop { worker, session, warms_up } => {
            worker::stop(draft, (worker, *session), *warms_up)
        }
        PolicyCommand::Crashed(session) => session::crashed(draft, *session),
        PolicyCommand::Enforce(id) => {
            let owner = draft.state().partition(id).and_then(|it| it.owner.as_ref());
            match owner.zip(step(draft, id)) {
                Some((owner, PolicyStep::Evict(_))) => {
                    eviction::evict(draft, &Eviction::Session(owner.session))?;
                    Ok(count([true]))
                }
                _ => Ok(count([])),
            }
        }
    }
}

fn count(changes: impl IntoIterator<Item = bool>) -> Reply {
    Reply::Changed { changed: changes.into_iter().map(u32::from).sum() }
}

/// Applies `change` to partitions that must exist, and counts those that it has changed.
fn for_each(
    draft: &mut Draft<'_>,
    ids: &[PartitionId],
    mut change: impl FnMut(&mut Draft<'_>, &PartitionId, &Partition) -> bool,
) -> Result<Reply, Rejection> {
    let mut changes = Vec::new();
    for id in ids {
        let found = partition(draft, &Key::partition(id));
        let Some(found) = found.filter(|it| it.state != PartitionState::Deleted) else {
            return Err(Rejection::new(Reason::NotFound, format!("no partition {id}")));
        };
        changes.push(change(draft, id, &found));
    }
    Ok(count(changes))
}

fn cordon(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    if draft.remember(&Cordon(name), |is_cordoned| *is_cordoned = true) {
        let (count, max) =
            (cordons(draft.state()).count() as u64 + 1, draft.settings().workers_max);
        if count > max {
            return Err(Rejection::limit("name", "workers_max", count, max));
        }
    }
    match worker(draft, name).is_some_and(|it| it.session.is_some()) {
        true => worker::drain(draft, name, true),
        false => Ok(count([])),
    }
}

fn uncordon(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    if !is_cordoned(draft.state(), name) {
        return Err(Rejection::new(Reason::NotFound, format!("worker {name} is not cordoned")));
    }
    draft.forget(&Cordon(name));
    let session = worker(draft, name).and_then(|it| it.session);
    // An evicted worker stays drained until its session has expired.
    match session.is_some_and(|id| !eviction::is_evicted(draft.state(), id)) {
        true => worker::drain(draft, name, false),
        false => Ok(count([])),
    }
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
    let pins = moves.into_iter();
    Ok(count(pins.map(|(id, to)| draft.remember(&id, |it| it.pinned = to))))
}

/// Lets each pin follow its partition, if the network's new `partitions` have it unchanged under another number.
pub(super) fn renumber_pins(
    draft: &mut Draft<'_>,
    network: &Name,
    partitions: &BTreeMap<Key, Record>,
) {
    let state = draft.state();
    let processes =
        |it: &Partition| it.processes.iter().map(|it| it.id.clone()).collect::<Vec<_>>();
    let of_network = of_partitions(state).filter(|(id, _)| id.network == *network);
    let pinned: BTreeMap<_, _> = of_network
        .filter_map(|(id, record)| {
            let worker = record.pinned.clone()?;
            Some((processes(state.partition(&id)?), (id, worker)))
        })
        .collect();
    let renumbered = |(key, record): (&Key, &Record)| {
        let (from, worker) = pinned.get(&processes(Partition::of(record)?))?;
        key.as_partition().filter(|to| to != from).map(|to| (from, to, worker))
    };
    let moved: Vec<_> =
        partitions.iter().take_while(|_| !pinned.is_empty()).filter_map(renumbered).collect();
    for (from, ..) in &moved {
        draft.remember(*from, |it| it.pinned = None);
    }
    for (_, to, worker) in moved {
        draft.remember(&to, |it| it.pinned = Some(worker.clone()));
    }
}

/// Records an operator's move. One to another worker ends a pin.
pub(super) fn overrule(draft: &mut Draft<'_>, id: &PartitionId, target: Option<&Name>) {
    draft.remember(id, |record| {
        record.overrule();
        record.pinned.take_if(|pinned| Some(&*pinned) != target);
    });
    status::forget_error(draft, id);
}

/// Drops a name's claims. Returns whether a partition with a restart grace was waiting for it.
pub(super) fn forget_worker(draft: &mut Draft<'_>, name: &Name) -> bool {
    let mut was_awaited = false;
    for (id, record) in of_partitions(draft.state()) {
        let Some(at) = record.former.iter().position(|it| it.worker == *name) else { continue };
        was_awaited = was_awaited
            || record.may_wait
                && ownership_options(draft.state(), &id.network).restart_grace_ms.is_some();
        draft.remember(&id, |record| {
            record.former.remove(at);
            record.may_wait &= at < record.former.len();
        });
    }
    was_awaited
}

/// Records why `partition`, as it was, has lost its owner. Returns whether its restart grace cancels its move: the
/// balancer also finds targets for the partitions of a worker that stops.
pub(super) fn ownership_ended(
    draft: &mut Draft<'_>,
    id: PartitionId,
    partition: &Partition,
    ending: Ending,
) -> bool {
    let state = draft.state();
    let owner = partition.owner.as_ref().filter(|_| partition.state != PartitionState::Deleted);
    let Some(owner) = owner else { return false };
    note_motion(draft, &id, partition);
    let worker = state.worker(&owner.worker);
    let drains = worker.is_some_and(|it| it.state == WorkerState::Draining);
    let is_moving = partition.state == PartitionState::Releasing || partition.target.is_some();
    let stays = worker.is_some_and(|it| is_stopping(state, it))
        && draft.options(&id.network).restart_grace_ms.is_some();
    let (now_ms, ttl_ms) =
        (state.time_ms(), state.session(owner.session).map_or(0, |it| it.ttl_ms));
    draft.remember(&id, |record| {
        if record.has_survived(ttl_ms, now_ms) {
            record.forget_crashes();
        }
        record.moving_ms = None;
        if let Some(handoff) = record.handoff.as_mut().filter(|it| it.ended_ms.is_none()) {
            handoff.has_failed |= ending.is_crash();
        }
        if drains || ending != Ending::Released {
            record.add_former(&owner.worker, now_ms);
            record.may_wait = stays || !drains && !is_moving;
        }
    });
    stays
}

/// Records that a member of an anti-affinity group has begun a stage of a move.
pub(super) fn note_motion(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) {
    if !partition.apart.is_empty() {
        let now_ms = draft.state().time_ms();
        draft.remember_since(WITH_REPLICAS, id, |it| it.moved_ms = Some(now_ms));
    }
}

/// Takes the budget of a partition's groups for its release. Returns false if another member has it.
pub(super) fn admit(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let state = draft.state();
    partition.apart.is_empty()
        || state.level() < WITH_REPLICAS
        || draft.motion.get_or_insert_with(|| Motion::of(state)).admit(state, id, state.time_ms())
}

fn is_postponed(draft: &Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let state = draft.state();
    partition.state == PartitionState::Assigned
        && draft.policy(id).is_postponed(state, state.time_ms())
}

/// Returns whether a move must wait for its target, or after a failed save.
pub(super) fn needs_warm_up(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    target: &Name,
) -> bool {
    partition.state == PartitionState::Assigned
        && worker(draft, target).is_some_and(|it| warms_up(&it))
        && draft.options(&id.network).warm_up_ms.is_some()
        || replicas::waits_for_standby(draft, id, partition)
        || is_postponed(draft, id, partition)
}

/// Starts a warm-up, or changes its target. Returns whether the partition has changed.
pub(super) fn begin_warm_up(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    target: Option<&Name>,
) -> bool {
    let changes = partition.target.as_ref() != target;
    // One timeout covers all targets of a move.
    let (continues, now_ms) = (is_warming_up(draft.state(), partition), draft.state().time_ms());
    draft.remember(id, |record| {
        record.moving_ms = record.moving_ms.filter(|_| continues).or(Some(now_ms));
        record.is_warm &= continues && !changes;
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

/// Like [`end_warm_up`], with the standby that takes over instead of the target.
fn release_to(
    draft: &mut Draft<'_>,
    id: &PartitionId,
    partition: &Partition,
    standby: Option<&Name>,
) -> bool {
    let owner = partition.owner.as_ref().filter(|_| is_warming_up(draft.state(), partition));
    let target = standby.or(partition.target.as_ref());
    owner.is_some_and(|owner| request_release(draft, &Key::partition(id), &owner.worker, target))
}

/// Ends the wait for a target. The release may still wait for a standby, the partition's group or the gate.
pub(super) fn warmed_up(draft: &mut Draft<'_>, id: &PartitionId, partition: &Partition) -> bool {
    let waits = replicas::waits_for_standby(draft, id, partition)
        || is_postponed(draft, id, partition)
        || draft.policy(id).is_gated;
    match !waits && admit(draft, id, partition) {
        true => end_warm_up(draft, id, partition),
        false => draft.remember(id, |it| it.is_warm = true),
    }
}

fn ready(draft: &mut Draft<'_>, id: &PartitionId, session: SessionId) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    let target = partition.target.as_ref().and_then(|name| state.worker(name));
    target.is_some_and(|it| it.session == Some(session) && it.state == WorkerState::Active)
        && warmed_up(draft, id, partition)
}

fn step(draft: &mut Draft<'_>, id: &PartitionId) -> Option<PolicyStep> {
    let state = draft.state();
    let found = (id, &**state.partition(id)?, of_partition(state, id)?);
    due(state, found, || draft.options(&id.network), state.time_ms())
}

/// Requests a release that is due.
fn pass_gate(draft: &mut Draft<'_>, id: &PartitionId, standby: Option<&Name>) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    let standby = standby.filter(|it| promotable(state, id).contains(it));
    let is_requested = step(draft, id) == Some(PolicyStep::Release)
        && admit(draft, id, partition)
        && release_to(draft, id, partition, standby.or_else(|| successor(state, id, partition)));
    if is_requested && draft.policy(id).is_gated {
        let purpose = if is_drained(draft, partition) { Purpose::Drain } else { Purpose::Move };
        handoff::begin(draft, id, purpose);
    }
    is_requested
}

fn cancel(draft: &mut Draft<'_>, id: &PartitionId) -> bool {
    let Some(partition) = draft.state().partition(id) else { return false };
    partition.state == PartitionState::Assigned
        && draft.policy(id).is_gated
        && !is_drained(draft, partition)
        && cancel_move(draft, &Key::partition(id), partition)
}

fn is_drained(draft: &Draft<'_>, partition: &Partition) -> bool {
    let owner = partition.owner.as_ref().and_then(|it| draft.state().worker(&it.worker));
    owner.is_some_and(|it| it.state == WorkerState::Draining)
}

fn advance(draft: &mut Draft<'_>, id: &PartitionId) -> bool {
    let state = draft.state();
    let Some(partition) = state.partition(id) else { return false };
    match step(draft, id) {
        Some(PolicyStep::CancelMove) => cancel_move(draft, &Key::partition(id), partition),
        Some(PolicyStep::Release) => {
            !draft.policy(id).is_gated
                && admit(draft, id, partition)
                && end_warm_up(draft, id, partition)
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
pub(super) enum Patience {
    None,
    Standbys,
    /// Also warm-ups, and the other members of their groups.
    WarmUps,
    Gate,
}

/// For one drain: whether another worker could take the partitions of each network, and whether one could warm up.
#[derive(Default)]
pub(super) struct Successors(BTreeMap<(Name, bool), bool>);

impl Successors {
    /// Leaves a partition with its draining owner until its release is [`due`]. Returns false if it must be released now.
    pub(super) fn defer_release(
        &mut self,
        draft: &mut Draft<'_>,
        (key, owner): (&Key, &Name),
        patience: Patience,
    ) -> bool {
        let state = draft.state();
        let Some((id, partition)) = key.as_partition().zip(partition(draft, key)) else {
            return false;
        };
        let is_own = partition.owner.as_ref().is_some_and(|it| it.worker == *owner);
        if !is_own || partition.state != PartitionState::Assigned || patience == Patience::None {
            return false;
        }
        let mut exists = |must_warm_up: bool| {
            let could_follow = |(name, worker): (Name, &Worker)| {
                name != *owner
                    && worker.state == WorkerState::Active
                    && (warms_up(worker) || !must_warm_up)
                    && lacks(worker, &partition).is_none()
                    && serves(state, worker, &id.network)
                    && state.counts_for(worker, &id.network)
            };
            let known = self.0.entry((id.network.clone(), must_warm_up));
            patience >= Patience::WarmUps && *known.or_insert_with(|| state.all().any(could_follow))
        };
        let is_gated = patience == Patience::Gate && needs_gate(state, &id, None) && exists(false);
        let is_deferred = is_gated && is_served(state, &id)
            || replicas::waits_for_standby(draft, &id, &partition)
            || draft.options(&id.network).warm_up_ms.is_some() && exists(true)
            || !admit(draft, &id, &partition) && exists(false);
        if is_deferred {
            draft.remember(&id, |it| it.is_gated = is_gated);
            begin_warm_up(draft, &id, &partition, partition.target.as_ref());
        }
        is_deferred
    }
}
