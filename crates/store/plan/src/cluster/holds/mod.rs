//! Which unowned partitions the ownership policies hold back, why, and until when.
//!
//! Everything derives from the policy records and the time, so a new leader decides the same. The cost is linear in the
//! number of selected partitions that are unowned, moving or in trouble. No decision depends on another scope's partitions.

mod census;
mod losses;
mod probation;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Name, OwnerState, Partition, PartitionId, State, Worker,
    internal::{
        policy::{
            PROBATION_CRASHES, PartitionFacts, is_cordoned, is_enabled, is_stopping, of_partition,
            ownership_options, serves_any, suspects,
        },
        replicas::promotable,
        status,
        timing::{PATIENCE_MS, RETRY_MS, TICK_MS, backoff_ms},
    },
};

use super::{
    placement::links::AvoidedLinks,
    view::{scopes::Scopes, selection::Selection},
};

/// Why a partition stays unowned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It waits for its last owner.
    RestartGrace,
    /// Its owners keep dying, and no worker can be spared for it.
    CrashLoop,
    /// It is granted only to a worker that is below its cap.
    MassLoss,
    /// All its possible owners have just returned, and its former owner may follow.
    Outage,
    /// It is not granted to a worker that has failed with it.
    Failed,
}

/// The hold on one unowned partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Held {
    /// The policy.
    pub cause: Cause,
    /// When the hold ends at the latest, on the state's clock.
    pub until_ms: u64,
}

/// A fleet that has lost most of its workers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MassLoss {
    /// The fleet's first network, which names it.
    pub network: Name,
    /// The number of workers that were lost and not replaced.
    pub lost: usize,
    /// The number of workers before.
    pub workers: usize,
    /// The most partitions that a survivor is granted.
    pub cap: u64,
}

/// The decisions of the policies at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holds {
    /// The unowned partitions that are held back.
    pub held: BTreeMap<PartitionId, Held>,
    /// The partitions in a crash loop, with the number of owners lost. They may be owned just now.
    pub crash_loops: BTreeMap<PartitionId, u32>,
    /// The networks whose workers keep dying whichever partitions they own.
    pub crashing: BTreeSet<Name>,
    /// The fleets that have lost most of their workers.
    pub mass_losses: Vec<MassLoss>,
    /// The most partitions that each survivor of a mass loss is granted.
    pub(super) caps: BTreeMap<Name, u64>,
    /// The workers that have just returned from an outage.
    pub(super) returners: BTreeSet<Name>,
    /// The unowned partitions that avoid those workers.
    pub(super) orphans: BTreeSet<PartitionId>,
    /// The partitions on probation, with the worker that each has to itself or is to move to.
    pub probation: BTreeMap<PartitionId, Name>,
    /// The workers that get other partitions only if no other worker can: those kept for probation, and those whose loads or tasks fail or hang.
    pub closed: BTreeSet<Name>,
    /// Those of them whose loads or tasks fail.
    pub(super) failing: BTreeSet<Name>,
    /// The links that connections are kept off.
    pub(super) links: AvoidedLinks,
    /// The partitions whose standbys keep dying, and when each may get another.
    pub(super) without_standbys: BTreeMap<PartitionId, u64>,
    /// When the decisions may next change although the state does not.
    pub next_ms: Option<u64>,
}

pub(super) type Remembered<'a> = (PartitionId, &'a Partition, &'a PartitionFacts);

/// Some scopes of a state, at one time.
#[derive(Clone, Copy)]
struct Part<'a> {
    state: &'a State,
    selection: &'a Selection,
    now_ms: u64,
}

impl Holds {
    /// Decides for the whole cluster at `now_ms`, or at the state's clock if that is later.
    #[must_use]
    pub fn of(state: &State, now_ms: u64) -> Self {
        let scopes = Scopes::of(state);
        Self::among(state, scopes.all().map(|(_, selection)| selection), now_ms)
    }

    /// Like `of`, for a part of the cluster. It reads no partition or worker of the rest.
    #[must_use]
    pub fn within(state: &State, selection: &Selection, now_ms: u64) -> Self {
        Self::among(state, [selection], now_ms)
    }

    fn among<'a>(
        state: &State,
        selections: impl IntoIterator<Item = &'a Selection>,
        now_ms: u64,
    ) -> Self {
        let now_ms = now_ms.max(state.time_ms());
        let mut holds = Self { links: AvoidedLinks::of(state, now_ms), ..Self::default() };
        for selection in selections {
            holds.decide(Part { state, selection, now_ms });
        }

        // These wait for a worker with the partition's state, or spare others its load.
        let is_cold = |id: &PartitionId| promotable(state, id).is_empty();
        holds
            .held
            .retain(|id, it| matches!(it.cause, Cause::CrashLoop | Cause::Failed) || is_cold(id));
        holds.orphans.retain(is_cold);
        holds
    }

    fn decide(&mut self, part: Part<'_>) {
        let Part { state, now_ms, .. } = part;
        let unowned = part.unowned();
        for network in unowned.chunk_by(|a, b| a.0.network == b.0.network) {
            self.find_restarts(state, network, now_ms);
        }
        self.find_failures(part);
        self.find_crash_loops(part);
        if is_enabled(state, state.settings().partition_mass_loss_limit) {
            self.find_mass_losses(part, &unowned);
            self.find_outages(part, &unowned);
        }
    }

    /// Holds a partition, unless the time is over or it is held already.
    pub(super) fn hold(&mut self, id: &PartitionId, cause: Cause, until_ms: u64, now_ms: u64) {
        if now_ms < until_ms {
            self.held.entry(id.clone()).or_insert(Held { cause, until_ms });
            self.expect(until_ms);
        }
    }

    pub(super) fn expect(&mut self, at_ms: u64) {
        self.next_ms = Some(self.next_ms.map_or(at_ms, |next_ms| next_ms.min(at_ms)));
    }

    fn find_restarts(&mut self, state: &State, network: &[Remembered<'_>], now_ms: u64) {
        let may_wait = |(.., it): &&Remembered<'_>| it.may_wait && it.crashes < PROBATION_CRASHES;
        let Some((first, ..)) = network.iter().find(may_wait) else { return };
        let Some(grace_ms) = ownership_options(state, &first.network).restart_grace_ms else {
            return;
        };
        for (id, _, record) in network.iter().filter(may_wait) {
            let Some(last) = record.former.last() else { continue };
            let is_back = |name: &Name| {
                state.worker(name).is_some_and(|it| it.session.is_some() && !is_stopping(state, it))
            };
            let mut claimants = record.former.iter().map(|it| &it.worker).chain(&record.pinned);
            if !claimants.any(is_back) && !is_cordoned(state, &last.worker) {
                self.hold(id, Cause::RestartGrace, last.left_ms.saturating_add(grace_ms), now_ms);
            }
        }
    }

    /// Spaces out the grants of partitions that their owners give back.
    fn find_failures(&mut self, part: Part<'_>) {
        let Part { state, selection, now_ms } = part;
        for (id, partition, record) in part.troubled(|it| it.failures.count > 0) {
            let pause_ms = backoff_ms(TICK_MS, record.failures.count - 1, RETRY_MS);
            if partition.owner.is_none() {
                self.hold(&id, Cause::Failed, record.failures.last_ms + pause_ms, now_ms);
            }
        }
        for (id, facts) in
            selection.active(state).filter(|(_, it)| now_ms < it.standby_crashes.retry_at_ms())
        {
            self.without_standbys.insert(id.clone(), facts.standby_crashes.retry_at_ms());
            self.expect(facts.standby_crashes.retry_at_ms());
        }
        for suspect in suspects(state, now_ms) {
            let is_selected = |worker: &Arc<Worker>| selection.contains_worker(worker);
            if now_ms < suspect.paused_until_ms
                && state.worker(&suspect.worker).is_some_and(is_selected)
            {
                self.closed.insert(suspect.worker.clone());
                self.failing.insert(suspect.worker);
                self.expect(suspect.paused_until_ms);
            }
        }
        for (name, hangs_ms) in first_loaders(state, selection) {
            if now_ms < hangs_ms {
                self.expect(hangs_ms);
            } else {
                self.closed.insert(name.clone());
            }
        }
    }
}

/// Returns the workers that serve nothing and are loading what a move has brought them, with the time from which each is
/// taken to hang. Its loads continue.
pub(super) fn first_loaders<'a>(
    state: &'a State,
    selection: &Selection,
) -> BTreeMap<&'a Name, u64> {
    let mut loaders = BTreeMap::<&Name, u64>::new();
    for (id, facts) in selection.active(state) {
        if let Some(handoff) = facts.handoff_in_progress()
            && let Some(status) = status::of_partition(state, id)
            && let Some(worker) =
                status.worker.as_ref().filter(|_| status.state == OwnerState::Loading)
        {
            let hangs_ms = loaders.entry(worker).or_insert(u64::MAX);
            *hangs_ms = (handoff.began_ms + PATIENCE_MS).min(*hangs_ms);
        }
    }
    loaders.retain(|worker, _| !serves_any(state, worker));
    loaders
}

impl<'a> Part<'a> {
    /// Returns the unowned partitions that have had an owner.
    fn unowned(self) -> Vec<Remembered<'a>> {
        let unsettled = self.selection.started_unsettled(self.state);
        let unowned = unsettled.filter(|(_, partition)| partition.owner.is_none());
        let remembered = unowned.filter_map(|(key, partition)| {
            let id = key.as_partition()?;
            let record = of_partition(self.state, &id).filter(|it| !it.former.is_empty())?;
            Some((id, partition, record))
        });
        remembered.collect()
    }

    /// Returns the partitions that are in an operation or in trouble, and whose records pass `test`.
    fn troubled(self, test: impl Fn(&PartitionFacts) -> bool) -> Vec<Remembered<'a>> {
        let state = self.state;
        let records = self.selection.active(state).filter(|(_, it)| test(it));
        records.filter_map(|(id, it)| Some((id.clone(), &**state.partition(id)?, it))).collect()
    }
}
