//! Checks every event against guarantees 19 to 22, every status against its worker, and every wait against its bound.
//!
//! No healthy partition in a live fleet is unowned for longer than with the policies off, which is the leader's slack
//! and the network's restart grace. A fleet is live unless it has lost more than half of the most workers that were alive
//! at one time, or all its workers have just started. A partition is healthy unless it was unloadable and has not been
//! served since, or was poison and no owner has been seen to survive it since.
//!
//! All this derives from the events, the options and the workers. No policy record is read for it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Epoch, Event, Guard, Key, Name, OwnerState, Partition, PartitionId, PartitionState,
    Reason, RecordValue as _, Replicas, Revision, SessionId, Stamp, State, Transaction, Worker,
    WorkerState, apply,
    dataflow::definition::{OwnershipOptions, Spread},
    fixtures,
    internal::{
        is_evicted, owned_by,
        policy::{PolicyCommand, is_served, of_partitions, serves},
        replicas::{of_partition, standbys_of},
        status,
    },
};
use quorate_plan::internal::describe_holds;

use super::{
    agent::{Agent, LOAD_ERROR, SAVE_ERROR},
    operators::{SLOTS, free_slots},
    world::{TICK_MS, TTL_MS},
};

/// The time that the leader may take to act.
const SLACK_MS: u64 = 1_000 + TICK_MS;
/// The longest wait of a poison partition, and of any after a mass loss.
const HOLD_MS: u64 = 300_000;
/// The longest pause before a failed load is retried.
const RETRY_MS: u64 = 8_000;
/// How long a worker counts as just started.
const RETURN_MS: u64 = 3_000;

/// How long a new owner that reports nothing may need.
const SETTLE_MS: u64 = 5_000;

type Agents = BTreeMap<Name, Agent>;

/// A partition that is not at rest.
#[derive(Debug, Clone, Copy, Default)]
struct Wait {
    /// Since when it is in its state.
    since_ms: u64,
    /// When it last had no possible owner, or only such as had just started.
    blocked_ms: u64,
    /// When it last was unhealthy, or its fleet had lost most workers.
    excused_ms: u64,
    /// When a hold last explained why it is unowned.
    explained_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) options: BTreeMap<Name, OwnershipOptions>,
    /// The names that the test has cordoned.
    pub(super) cordoned: BTreeSet<Name>,
    pub(super) leads_from_ms: u64,
    pub(super) grants: usize,
    /// The number of grants to another worker than the last owner.
    pub(super) changes_of_owner: usize,
    last: BTreeMap<PartitionId, (Epoch, Name)>,
    /// The partitions that were poison, and that no owner has been seen to survive since.
    pub(super) killers: BTreeSet<PartitionId>,
    /// The partitions that were unloadable, and were not served since.
    unloadable: BTreeSet<PartitionId>,
    /// The sessions in which a load or preload of a partition has failed.
    pub(super) failed: BTreeSet<(PartitionId, SessionId)>,
    /// The unowned partitions that were given back, and by whom.
    given_back: BTreeMap<PartitionId, Name>,
    /// The partitions that their present owners have failed to save.
    pub(super) unsaved: BTreeSet<PartitionId>,
    /// The partitions whose saves or loads have failed since the last 30 s without a failure, and when the last one did.
    failing: BTreeSet<PartitionId>,
    failed_ms: u64,
    /// The sessions that have announced a stop.
    stopping: BTreeSet<SessionId>,
    /// By network: the number of its workers just before each recent exit.
    sizes: BTreeMap<Name, Vec<(u64, usize)>>,
    waiting: BTreeMap<PartitionId, Wait>,
    /// The partitions that the leader has taken from their owners or split off, and that were not served since.
    taken: BTreeSet<PartitionId>,
    /// When each partition entered its state.
    changed_ms: BTreeMap<PartitionId, u64>,
    /// The revision and the number of loads at the last check of the statuses.
    checked: (Revision, usize),
    loads: usize,
}

impl Oracle {
    pub(super) fn read(&mut self, state: &State, command: &Command, event: &Event) {
        if let Command::Policy(PolicyCommand::Stop { session, .. }) = command {
            self.stopping.insert(*session);
        }
        for change in &event.changes {
            let [before, after] =
                [&change.previous, &change.current].map(|it| Partition::of(&it.as_ref()?.value));
            let Some((id, after)) = change.key.as_partition().zip(after) else { continue };
            match (before.and_then(|it| it.owner.as_ref()), &after.owner) {
                (None, Some(_)) => self.granted(state, &id, after),
                (Some(owner), None) => {
                    let is_by_owner = match command {
                        Command::ReleasePartition { epoch, .. } => Some(*epoch) == after.epoch,
                        Command::LeaveWorker { session, .. } => *session == Some(owner.session),
                        Command::Policy(PolicyCommand::Report(session, _)) => {
                            *session == owner.session && self.given_back.contains_key(&id)
                        }
                        _ => !state.is_alive(owner.session),
                    };
                    assert!(is_by_owner, "20: {command:?} took {id} from {owner:?}");
                }
                (was, is) => {
                    assert_eq!(was, is.as_ref(), "20, 21: {id} changed hands without a release")
                }
            }
            if matches!(
                command,
                Command::Policy(PolicyCommand::Admit(_) | PolicyCommand::Replicate(_))
            ) {
                let all = state.all_in::<Replicas>(&id.network);
                let splits = matches!(command, Command::Policy(PolicyCommand::Replicate(_)));
                let children = all.filter(|(_, it)| splits && it.parent == Some(id.index()));
                self.taken.extend(children.map(|(id, _)| id).chain([id.clone()]));
            }
            if before.is_none_or(|it| it.state != after.state) {
                self.changed_ms.insert(id.clone(), event.time_ms);
            }
            if after.state == PartitionState::Assigned && after.target.is_none() {
                self.waiting.remove(&id);
            } else if before.is_none_or(|it| it.state != after.state)
                || !self.waiting.contains_key(&id)
            {
                self.waiting.insert(id, Wait { since_ms: event.time_ms, ..Wait::default() });
            }
        }
    }

    fn granted(&mut self, state: &State, id: &PartitionId, partition: &Partition) {
        let (worker, epoch) = (&partition.owner.as_ref().unwrap().worker, partition.epoch.unwrap());
        // A drained worker takes back what it has released, if the room on the others has gone since.
        let is_returned = self.last.get(id).is_some_and(|(_, last)| last == worker)
            && self.spare_slots(state, id, partition) == 0;
        assert!(
            is_returned || !self.cordoned.contains(worker),
            "{id} was granted to the cordoned {worker}"
        );
        // Who else may get one with standbys is checked in `replicas`.
        let has_standbys = self.options.get(&id.network).is_some_and(|it| it.standbys > 0);
        assert!(
            has_standbys || is_returned || self.may_own(state, (id, partition), worker),
            "{id} may not be on {worker}"
        );
        let session = partition.owner.as_ref().unwrap().session;
        assert!(!self.stopping.contains(&session), "{id} was granted to the stopping {worker}");
        self.given_back.remove(id);
        self.unsaved.remove(id);
        self.grants += 1;
        let Some((earlier, last)) = self.last.insert(id.clone(), (epoch, worker.clone())) else {
            return;
        };
        self.changes_of_owner += usize::from(last != *worker);
        assert!(earlier < epoch, "19: {id} has epoch {epoch} after {earlier}");
        let guards = vec![Guard::Partition { id: id.clone(), epoch: earlier }];
        let fenced = Command::Transaction(Transaction { guards, ..Transaction::default() });
        let result = apply(&mut state.clone(), Stamp::at(0), &fenced).outcome.result;
        assert_eq!(result.map_err(|it| it.reason), Err(Reason::StaleEpoch), "22: {id}");
    }

    /// Returns the room on the workers that could take a partition from its owner now.
    fn spare_slots(&self, state: &State, id: &PartitionId, partition: &Partition) -> u64 {
        let owner = partition.owner.as_ref().map(|owner| &owner.worker);
        let takers = state
            .all::<Worker>()
            .filter(|(name, _)| Some(name) != owner && self.may_own(state, (id, partition), name));
        takers.map(|(name, _)| free_slots(state, id, &name)).fold(0, u64::saturating_add)
    }

    fn may_own(
        &self,
        state: &State,
        (id, partition): (&PartitionId, &Partition),
        name: &Name,
    ) -> bool {
        let is_strict =
            self.options.get(&id.network).is_some_and(|it| it.spread == Spread::Required);
        let zone = |name: &Name| state.worker(name).unwrap().labels.get("zone");
        let excludes = |(other, it): (PartitionId, &Partition)| {
            let owner = it
                .owner
                .as_ref()
                .filter(|_| other != *id && !it.apart.is_disjoint(&partition.apart));
            owner.is_some_and(|it| {
                it.worker == *name || (is_strict && zone(&it.worker) == zone(name))
            })
        };
        let worker = state.worker(name).unwrap();
        let capacity = worker.capacity.get(&fixtures::name(SLOTS));
        let others = || owned_by(state, name).filter(|(key, ..)| **key != Key::partition(id));
        worker.state == WorkerState::Active
            && (capacity == 0 || (others().count() as u64) < capacity)
            && serves(state, worker, &id.network)
            && (partition.apart.is_empty() || !state.all_in::<Partition>(&id.network).any(excludes))
    }

    pub(super) fn served(&mut self, id: &PartitionId) {
        self.unloadable.remove(id);
        self.loads += 1;
    }

    pub(super) fn gave_back(
        &mut self,
        id: &PartitionId,
        (worker, session): (&Name, SessionId),
        is_unloadable: bool,
    ) {
        self.unloadable.extend(is_unloadable.then(|| id.clone()));
        self.failed.insert((id.clone(), session));
        self.given_back.insert(id.clone(), worker.clone());
        self.loads += 1;
    }

    /// Records the size of each fleet. Call it before a worker exits.
    pub(super) fn count_workers(&mut self, state: &State, agents: &Agents, now_ms: u64) {
        for network in self.options.keys() {
            let sizes = self.sizes.entry(network.clone()).or_default();
            sizes.retain(|(at_ms, _)| is_recent(*at_ms, now_ms));
            sizes.push((now_ms, running(state, agents, network).count()));
        }
    }

    /// Notes that a save or a load has failed.
    pub(super) fn note_failure(&mut self, id: &PartitionId, now_ms: u64) {
        if now_ms >= self.failed_ms + 30_000 {
            self.failing.clear();
        }
        self.failing.insert(id.clone());
        self.failed_ms = now_ms;
    }

    /// Checks that the registry says what the workers do.
    pub(super) fn check_statuses(&mut self, state: &State, agents: &Agents) {
        let now = (state.revision(), self.loads);
        if std::mem::replace(&mut self.checked, now) == now {
            return;
        }
        for (id, partition) in state.all::<Partition>() {
            let status = status::of_partition(state, &id);
            let found = status.map(|it| (it.state, it.worker.as_ref().unwrap()));
            let Some(owner) = &partition.owner else {
                let failed = self.given_back.get(&id).map(|it| (OwnerState::Failed, it));
                assert_eq!(found, failed, "the status of the unowned {id}");
                assert!(
                    status
                        .is_none_or(|it| it.error == LOAD_ERROR || it.error.ends_with(SAVE_ERROR)),
                    "{id}: {status:?}"
                );
                continue;
            };
            let agent = agents.get(&owner.worker).filter(|it| it.session() == Some(owner.session));
            let (found, worker) = found.unwrap_or((OwnerState::Serving, &owner.worker));
            assert!(found != OwnerState::Failed && *worker == owner.worker, "{id}: {status:?}");
            // A dead owner's last report stands until its session ends.
            if let Some(agent) = agent {
                let is_served = agent.run.as_ref().unwrap().held[&id].is_served;
                assert_eq!(found == OwnerState::Serving, is_served, "{id}: {status:?}");
            }
        }
    }

    pub(super) fn check_bounds(&mut self, state: &State, agents: &Agents, now_ms: u64) {
        let mut described = None;
        // A move may wait for an earlier one, but not at an empty gate.
        // For 30 s after saves or loads of several partitions have failed, it pauses for 8 s after each failed probe.
        let probe_failed_ms = || {
            let handoffs = of_partitions(state).filter_map(|(_, facts)| facts.handoff.as_ref());
            handoffs
                .filter(|it| it.has_failed)
                .filter_map(|it| it.ended_ms)
                .fold(self.failed_ms, u64::max)
        };
        let is_probing = self.failing.len() > 1
            && now_ms < self.failed_ms + 30_000
            && now_ms < probe_failed_ms() + 8_000;
        let is_gate_in_use = !self.taken.is_empty() || is_probing;
        self.taken.retain(|id| !is_served(state, id));
        for (id, wait) in self.waiting.clone() {
            let (partition, options) =
                (state.partition(&id).unwrap(), self.options.get(&id.network));
            let options = options.cloned().unwrap_or_default();
            let since_ms = wait.since_ms.max(self.leads_from_ms);
            match &partition.owner {
                Some(owner) if partition.state == PartitionState::Releasing => {
                    let deadline_ms = options.release_deadline_ms.map(|ms| since_ms + ms);
                    let is_missed = deadline_ms.is_some_and(|ms| now_ms > ms + 2 * SLACK_MS);
                    assert!(
                        !is_missed || is_evicted(state, owner.session),
                        "{id} is past its release deadline"
                    );
                }
                Some(_) if is_gate_in_use || self.must_wait(state, (&id, partition), now_ms) => {
                    self.waiting.insert(id, Wait { blocked_ms: now_ms + SLACK_MS, ..wait });
                }
                None if of_partition(state, &id).is_some_and(|it| it.parent.is_some()) => {
                    self.waiting.insert(id, Wait { since_ms: now_ms, ..wait });
                }
                Some(_) => {
                    // After a failed save, the owner serves for 30 s.
                    let is_unsaved = self.unsaved.contains(&id);
                    let limit_ms =
                        options.warm_up_ms.max(is_unsaved.then_some(30_000)).unwrap_or(0);
                    let is_late = self.is_late(wait, limit_ms, now_ms);
                    assert!(
                        !is_late,
                        "{id} is past its warm-up: {:?}",
                        describe_holds(state, now_ms, |_| true)
                    );
                }
                None => {
                    let grace_ms = options.restart_grace_ms.unwrap_or(0);
                    let mut wait = self.check_unowned((state, agents), &id, grace_ms, now_ms);
                    if !self.is_late(wait, 0, now_ms) {
                        wait.explained_ms = now_ms;
                    } else {
                        let holds = described.get_or_insert_with(|| {
                            describe_holds(state, now_ms - TICK_MS, |_| true)
                        });
                        let mut holds =
                            holds.iter().filter(|it| it.partition == id && it.policy != "affinity");
                        if holds.any(|it| it.until_ms.is_some()) {
                            wait.explained_ms = now_ms;
                        }
                        // A hold may have ended after the assigner's pass.
                        let is_explained = now_ms <= wait.explained_ms + TICK_MS;
                        assert!(is_explained, "nothing explains why {id} is unowned");
                    }
                    self.waiting.insert(id, wait);
                }
            }
        }
    }

    /// Returns whether a move would now take a copy that is needed: no standby is ready for it, a member of its group is
    /// not served or has only just been granted, or no other worker has room.
    fn must_wait(
        &self,
        state: &State,
        (id, partition): (&PartitionId, &Partition),
        now_ms: u64,
    ) -> bool {
        let is_unsettled = |(other, it): (PartitionId, &Partition)| {
            let is_new =
                self.changed_ms.get(&other).is_some_and(|at_ms| now_ms <= at_ms + SETTLE_MS);
            let is_loading = status::of_partition(state, &other)
                .is_some_and(|it| it.state == OwnerState::Loading);
            other != *id
                && !it.apart.is_disjoint(&partition.apart)
                && (it.state != PartitionState::Assigned || is_new || is_loading)
        };
        // Those that are being released for no particular worker have the first claim to the room.
        let all = state.all::<Partition>();
        let untargeted = all
            .filter(|(_, other)| other.state == PartitionState::Releasing && other.target.is_none())
            .count() as u64;
        let is_ready = standbys_of(state, id)
            .iter()
            .any(|it| it.is_ready && Some(&it.worker) == partition.target.as_ref());
        self.options.get(&id.network).is_some_and(|it| it.standbys > 0 && !is_ready)
            || state.all_in::<Partition>(&id.network).any(is_unsettled)
            || self.spare_slots(state, id, partition) <= untargeted
    }

    fn is_late(&self, wait: Wait, bound_ms: u64, now_ms: u64) -> bool {
        now_ms > (wait.since_ms + bound_ms).max(self.leads_from_ms).max(wait.blocked_ms) + SLACK_MS
    }

    fn check_unowned(
        &self,
        (state, agents): (&State, &Agents),
        id: &PartitionId,
        grace_ms: u64,
        now_ms: u64,
    ) -> Wait {
        let (mut wait, partition) = (self.waiting[id], &**state.partition(id).unwrap());
        let is_active = |name: &Name| state.worker(name).unwrap().state == WorkerState::Active;
        let live: Vec<_> =
            running(state, agents, &id.network).filter(|it| is_active(it.0)).collect();
        let is_new = |it: &Agent| now_ms < it.run.as_ref().unwrap().started_ms + RETURN_MS;
        let takers = || live.iter().filter(|(name, _)| self.may_own(state, (id, partition), name));
        if live.iter().all(|(_, it)| is_new(it)) || takers().next().is_none() {
            return Wait { blocked_ms: now_ms, ..wait };
        }
        let sizes = self.sizes.get(&id.network).into_iter().flatten();
        let size = sizes.filter(|it| is_recent(it.0, now_ms)).map(|it| it.1).max().unwrap_or(0);
        let can_load = |it: &Agent| {
            !it.cannot_load && !self.failed.contains(&(id.clone(), it.session().unwrap()))
        };
        let bound_ms = if self.killers.contains(id) || size > 2 * live.len() {
            Some(HOLD_MS)
        } else {
            let fails = self.unloadable.contains(id) || !takers().any(|(_, it)| can_load(it));
            fails.then_some(RETRY_MS)
        };
        let waited_ms = now_ms - wait.since_ms;
        if let Some(bound_ms) = bound_ms {
            wait.excused_ms = now_ms;
            let is_late = self.is_late(wait, bound_ms.max(grace_ms), now_ms);
            assert!(!is_late, "{id} is unowned for {waited_ms} ms");
        }
        assert!(
            !self.is_late(wait, grace_ms, now_ms) || now_ms <= wait.excused_ms + SLACK_MS,
            "the healthy {id} is unowned for {waited_ms} ms, with {} of {size} workers: {:?}",
            live.len(),
            describe_holds(state, now_ms, |it| it == id)
        );
        wait
    }
}

/// Returns the running workers that serve a network.
fn running<'a>(
    state: &'a State,
    agents: &'a Agents,
    network: &'a Name,
) -> impl Iterator<Item = (&'a Name, &'a Agent)> {
    let is_member = move |name: &Name| serves(state, state.worker(name).unwrap(), network);
    agents.iter().filter(move |(name, it)| it.run.is_some() && is_member(name))
}

/// Returns whether an exit is still a loss. The leader notices it within a TTL, which an election restarts.
fn is_recent(at_ms: u64, now_ms: u64) -> bool {
    now_ms <= at_ms + HOLD_MS + 2 * TTL_MS
}
