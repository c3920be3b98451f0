//! The gate: how many partitions of a fleet planned operations may leave unserved.
//!
//! A handoff has a place in its fleet's window until its partition is served again. The window is 5% of the fleet's
//! partitions, and at least one. Each handoff that succeeds while an operation waits adds four places for it, up to 25%.
//! One that fails resets the window, and keeps its place. The gate is closed while failed handoffs fill the window.
//!
//! A worker gets only one of the added places until it has had such a success itself.
//!
//! While a network's circuit breaker is open, its operations pass one at a time, with a pause after each that fails. So do those
//! to a worker that has failed with other partitions.
//!
//! Drains count only each other. A shard that has yet to split weighs as much as its children.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, PartitionId, PartitionState, State, WorkerState,
    internal::{
        policy::{
            Handoff, Motion, Purpose, breaker, completed_in, is_served, needs_gate, of_partition,
            suspects,
        },
        replicas::{self, standbys_of},
        room::{Room, is_protected},
        timing::RETRY_MS,
    },
    registry::plan::{EvacuationCause, Move, MoveReason},
    store::mutation::InternalMutation,
};

use crate::cluster::{
    holds::first_loaders,
    placement::{splits, usage::Usage},
    view::{ClusterView, fleets::Fleets, selection::ViewIndex},
};

const WINDOW_PERCENT_MIN: u64 = 5;
const WINDOW_PERCENT_MAX: u64 = 25;
/// One round of successes opens the window fully.
const PLACES_PER_SUCCESS: u64 = 4;

/// The position of a view among those of a gate, and a fleet in that view.
type Fleet = (usize, usize);

/// The gates of all fleets at one time. It derives from the state, so a new leader decides the same.
#[derive(Debug)]
pub struct Gate<'a> {
    views: Vec<(&'a ClusterView, Fleets<'a>)>,
    index: ViewIndex,
    state: &'a State,
    now_ms: u64,
    /// By fleet, and by the purpose of the operations that ask.
    windows: BTreeMap<(Fleet, Purpose), Window>,
    /// The workers whose first loads hang, or that have failed and are not due for a retry.
    failing: BTreeSet<Name>,
    /// The workers that have failed, and are due for a retry.
    on_trial: BTreeSet<Name>,
    /// The networks with a handoff in progress that has not failed.
    moving: BTreeSet<Name>,
    /// The fleets with a resize that can proceed. Balancing waits for it.
    resizing: BTreeSet<Fleet>,
    /// The shards that are ready to split.
    pub(crate) splits: Vec<PartitionId>,
    pub(crate) motion: Motion,
    /// Built on first use.
    room: Option<Room<'a>>,
}

/// Why an operation cannot pass.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Blocked {
    /// The places of the window.
    pub width: u64,
    /// The places in use.
    pub used: u64,
    /// Whether failed handoffs fill the window.
    pub is_closed: bool,
    /// The partition of the oldest handoff, a failed one if the gate is closed.
    pub by: PartitionId,
    /// When that handoff began.
    pub since_ms: u64,
}

#[derive(Debug, Default)]
struct Window {
    /// The number of the fleet's partitions, except those that wait for a pool.
    partitions: u64,
    pending: Places,
    failed: Places,
    /// When the last failed handoff ended.
    reset_ms: u64,
    /// When the successful handoffs ended, in order.
    successes_ms: Vec<u64>,
    /// When each worker last completed one of them.
    proven_ms: BTreeMap<Name, u64>,
    /// The workers that handoffs in progress go to.
    awaited: BTreeSet<Name>,
}

/// Some handoffs in progress.
#[derive(Debug, Default)]
struct Places {
    weight: u64,
    /// With the time at which each began.
    partitions: BTreeSet<(u64, PartitionId)>,
}

impl<'a> Gate<'a> {
    /// Reads the handoffs of the partitions in a view of `state`.
    #[must_use]
    pub fn of(view: &'a ClusterView, state: &'a State, now_ms: u64) -> Self {
        Self::of_views(&[view], state, now_ms)
    }

    /// Like `of`, for the views of several scopes. Their moves then share one account of the room, as on a host with named units.
    #[must_use]
    pub fn of_views(views: &[&'a ClusterView], state: &'a State, now_ms: u64) -> Self {
        let now_ms = now_ms.max(state.time_ms());
        let (paused, due): (Vec<_>, Vec<_>) =
            suspects(state, now_ms).into_iter().partition(|it| now_ms < it.paused_until_ms);
        let loaders = views.iter().flat_map(|view| first_loaders(state, &view.selection));
        let hung = loaders.filter(|(_, at_ms)| *at_ms <= now_ms);
        let hung = hung.map(|(name, _)| name.clone());
        let fleets = |view: &'a ClusterView| Fleets::new(&view.workers, view.requirements.keys());
        let mut gate = Self {
            views: views.iter().map(|&view| (view, fleets(view))).collect(),
            index: ViewIndex::of(views.iter().copied()),
            state,
            now_ms,
            windows: BTreeMap::new(),
            failing: paused.into_iter().map(|suspect| suspect.worker).chain(hung).collect(),
            on_trial: due.into_iter().map(|suspect| suspect.worker).collect(),
            moving: BTreeSet::new(),
            resizing: BTreeSet::new(),
            splits: Vec::new(),
            motion: Motion::of(state),
            room: None,
        };
        gate.count_partitions();
        gate.count_handoffs();
        gate.count_resizes();
        gate
    }

    /// Returns whether a planned move is worth starting now. If so, the other members of its groups must wait.
    pub fn accepts(&mut self, planned: &Move) -> bool {
        let Move { partition: id, to, reason, .. } = planned;
        let is_drain = *reason == MoveReason::Evacuate(EvacuationCause::Draining);
        let is_for_balance = matches!(reason, MoveReason::Balance | MoveReason::Traffic);
        let is_resizing = self.fleet(id).is_some_and(|it| self.resizing.contains(&it));
        // The target would become a standby.
        let kills_target = of_partition(self.state, id)
            .is_some_and(|it| self.now_ms < it.standby_crashes.retry_at_ms())
            && standbys_of(self.state, id).iter().all(|it| it.worker != *to);

        // A plan counts on the room that the moves in progress will free.
        let partition = self.state.partition(id);
        let lacks_room = !is_drain
            && partition.is_some_and(|partition| is_protected(self.state, partition))
            && !self.room().fits(id, to);

        let must_wait = kills_target
            || lacks_room
            || self.is_obsolete(id)
            || is_for_balance && is_resizing
            || !is_drain && needs_gate(self.state, id, Some(to)) && self.is_futile(id, to);
        !must_wait && self.motion.admit(self.state, id, self.now_ms)
    }

    /// Returns the partitions whose failed handoffs close each gate that is closed.
    pub fn closed(&self) -> impl Iterator<Item = Vec<&PartitionId>> {
        let closed =
            self.windows.iter().filter(|(key, it)| key.1 == Purpose::Move && it.is_closed());
        closed.map(|(_, it)| it.failed.partitions.iter().map(|(_, id)| id).collect())
    }

    /// Returns the partitions whose failed handoffs close the gate for a move of `id`. Empty if it is open.
    pub(crate) fn closers(&self, id: &PartitionId) -> Vec<PartitionId> {
        let closed = self.window(id, Purpose::Move).filter(|window| window.is_closed());
        let failed = closed.into_iter().flat_map(|window| &window.failed.partitions);
        failed.map(|(_, closer)| closer.clone()).collect()
    }

    pub(crate) fn room(&mut self) -> &mut Room<'a> {
        self.room.get_or_insert_with(|| Room::of(self.state))
    }

    /// Returns whether a queued move is about to be cancelled, since its target has gone. Plans count it there until then.
    fn is_obsolete(&self, id: &PartitionId) -> bool {
        let is_active =
            |name| self.state.worker(name).is_some_and(|it| it.state == WorkerState::Active);
        self.state.partition(id).is_some_and(|it| {
            it.state == PartitionState::Assigned
                && it.owner.as_ref().is_some_and(|it| is_active(&it.worker))
                && it.target.as_ref().is_some_and(|it| !is_active(it))
        })
    }

    /// Returns whether an optional move should be planned again later, instead of waiting here.
    pub(crate) fn is_futile(&self, id: &PartitionId, target: &Name) -> bool {
        self.failing.contains(target)
            || self.window(id, Purpose::Move).is_some_and(Window::is_closed)
    }

    /// Returns whether an operation must wait for a probe, or for the pause after one that has failed.
    pub(crate) fn awaits_probe(&self, id: &PartitionId, purpose: Purpose) -> bool {
        let Some(window) = self.window(id, purpose) else { return false };
        let is_tried =
            |target: &Name| self.on_trial.contains(target) && window.awaited.contains(target);
        let is_resting =
            self.moving.contains(&id.network) || self.now_ms < window.reset_ms + RETRY_MS;
        self.next_owner(id).is_some_and(is_tried)
            || is_resting && breaker(self.state, &id.network, self.now_ms).is_some()
    }

    /// Gives a place to an operation that has waited since `since_ms`.
    pub(crate) fn admit(
        &mut self,
        id: &PartitionId,
        purpose: Purpose,
        since_ms: u64,
    ) -> Result<(), Blocked> {
        let blocked = self
            .window(id, purpose)
            .and_then(|it| it.blocks(self.weight(id), self.next_owner(id), since_ms));
        if let Some(blocked) = blocked.filter(|_| !InternalMutation::BypassesGate.is_planted()) {
            return Err(blocked);
        }
        let mut handoff = Handoff::default();
        handoff.purpose = purpose;
        handoff.began_ms = self.now_ms;
        self.count(id, &handoff);
        Ok(())
    }

    fn count_partitions(&mut self) {
        for (at, (view, fleets)) in self.views.iter().enumerate() {
            for (labels, members) in &view.requirements {
                let Some(fleet) = fleets.of_partition(labels) else { continue };
                let waiting = view.sums.waiting.get(labels).map_or(0, BTreeSet::len);
                for purpose in [Purpose::Drain, Purpose::Split, Purpose::Move] {
                    let window = self.windows.entry(((at, fleet), purpose)).or_default();
                    window.partitions += (members.len() - waiting) as u64;
                }
            }
        }
    }

    /// Counts the handoffs that are in progress or have failed.
    fn count_handoffs(&mut self) {
        let views: Vec<&ClusterView> = self.views.iter().map(|(view, _)| *view).collect();
        for view in views {
            let mut usage = None;
            for (id, facts) in view.selection.active(self.state) {
                let Some(handoff) = &facts.handoff else { continue };
                let Some(number) = view.partition(id) else { continue };
                let has_succeeded = handoff.ended_ms.is_some() && !handoff.has_failed;
                // A forced drain also empties a worker whose partitions fit nowhere else: the operator has asked for that.
                let mut fits_nowhere = || {
                    let usage = usage.get_or_insert_with(|| Usage::without_traffic(view));
                    view.worker_numbers().all(|it| usage.rule(number, it).is_some())
                };
                let is_stranded = handoff.purpose == Purpose::Drain
                    && view.worker_of[number as usize].is_none()
                    && fits_nowhere();
                if !has_succeeded && !is_stranded {
                    self.count(id, handoff);
                }
            }
        }
    }

    /// Counts the handoffs that have succeeded while some of these operations waited. Each comes with the time since when it waits.
    /// Call it once, before [`Self::admit`].
    pub(crate) fn count_successes<'o>(
        &mut self,
        waiting: impl Iterator<Item = (&'o PartitionId, u64)>,
    ) {
        let mut oldest_ms = BTreeMap::<usize, u64>::new();
        for (id, since_ms) in waiting {
            let Some(at) = self.index.position(&id.network) else { continue };
            let oldest_ms = oldest_ms.entry(at).or_insert(since_ms);
            *oldest_ms = since_ms.min(*oldest_ms);
        }

        let state = self.state;
        for (at, since_ms) in oldest_ms {
            for network in self.views[at].0.network_names() {
                for id in completed_in(state, &network, since_ms) {
                    if let Some(handoff) =
                        of_partition(state, id).and_then(|it| it.handoff.as_ref())
                    {
                        self.count(id, handoff);
                    }
                }
            }
        }
        self.windows.values_mut().for_each(|it| it.successes_ms.sort_unstable());
    }

    fn count_resizes(&mut self) {
        let state = self.state;
        let views = self.views.iter().map(|(view, _)| *view);
        let sets: Vec<&'a Name> =
            views.flat_map(|view| splits::resizing_sets(view, state)).collect();
        for set in sets {
            let ready = splits::ready(state, set, self.now_ms);
            self.resizing.extend(ready.first().and_then(|id| self.fleet(id)));
            self.splits.extend(ready);
        }
    }

    fn count(&mut self, id: &PartitionId, handoff: &Handoff) {
        let Some(fleet) = self.fleet(id) else { return };
        let weight = self.weight(id);
        let next_owner = self.next_owner(id);
        let owner = self.state.partition(id).and_then(|it| it.owner.as_ref());
        if handoff.ended_ms.is_none() && !handoff.has_failed {
            self.moving.insert(id.network.clone());
            if handoff.purpose == Purpose::Split {
                self.resizing.insert(fleet);
            }
        }
        let first = handoff.purpose.min(Purpose::Split);
        for ((_, asking), window) in self.windows.range_mut((fleet, first)..=(fleet, Purpose::Move))
        {
            match handoff.ended_ms {
                Some(at_ms) if handoff.has_failed => window.reset_ms = window.reset_ms.max(at_ms),
                Some(at_ms) if *asking == handoff.purpose => {
                    window.successes_ms.push(at_ms);
                    if let Some(owner) = owner {
                        let proven_ms = window.proven_ms.entry(owner.worker.clone()).or_default();
                        *proven_ms = at_ms.max(*proven_ms);
                    }
                }
                Some(_) => {}
                None => {
                    let places =
                        if handoff.has_failed { &mut window.failed } else { &mut window.pending };
                    window.awaited.extend(next_owner.cloned());
                    places.weight += weight;
                    places.partitions.insert((handoff.began_ms, id.clone()));
                }
            }
        }
    }

    /// `None` if no worker accepts the partition. Then there is nothing to wait for.
    fn fleet(&self, id: &PartitionId) -> Option<Fleet> {
        let at = self.index.position(&id.network)?;
        let (view, fleets) = &self.views[at];
        let requires = &view.partitions[view.partition(id)? as usize].requires;
        Some((at, fleets.of_partition(requires)?))
    }

    fn window(&self, id: &PartitionId, purpose: Purpose) -> Option<&Window> {
        self.windows.get(&(self.fleet(id)?, purpose))
    }

    /// Returns the worker that a partition moves to, or that is loading it.
    fn next_owner(&self, id: &PartitionId) -> Option<&'a Name> {
        let partition = self.state.partition(id)?;
        let is_loading = partition.state == PartitionState::Assigned && !is_served(self.state, id);
        let loader = partition.owner.as_ref().filter(|_| is_loading).map(|it| &it.worker);
        loader.or(partition.target.as_ref())
    }

    fn weight(&self, id: &PartitionId) -> u64 {
        let record = replicas::of_partition(self.state, id);
        record.and_then(|it| Some(it.splits_into? / it.shard_counts.last()?)).map_or(1, u64::from)
    }
}

impl Window {
    fn blocks(&self, weight: u64, target: Option<&Name>, since_ms: u64) -> Option<Blocked> {
        let is_on_trial = target.is_some_and(|it| {
            self.awaited.contains(it)
                && self.proven_ms.get(it).is_none_or(|at_ms| *at_ms <= since_ms)
        });
        let width = if is_on_trial { self.share(WINDOW_PERCENT_MIN) } else { self.width(since_ms) };
        let used = self.pending.weight + self.failed.weight;
        let is_closed = self.is_closed();
        // An open gate always lets one pass, however heavy.
        let places = if is_closed { &self.failed } else { &self.pending };
        let (since_ms, by) = places.partitions.first().filter(|_| used + weight > width)?.clone();
        Some(Blocked { width, used, is_closed, by, since_ms })
    }

    fn width(&self, since_ms: u64) -> u64 {
        let earlier = self.successes_ms.partition_point(|it| *it <= since_ms.max(self.reset_ms));
        let successes = if self.failed.weight > 0 { 0 } else { self.successes_ms.len() - earlier };
        let width = self.share(WINDOW_PERCENT_MIN) + PLACES_PER_SUCCESS * successes as u64;
        width.min(self.share(WINDOW_PERCENT_MAX))
    }

    fn is_closed(&self) -> bool {
        self.failed.weight >= self.share(WINDOW_PERCENT_MIN)
    }

    fn share(&self, percent: u64) -> u64 {
        (self.partitions * percent / 100).max(1)
    }
}
