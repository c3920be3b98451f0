//! The lifecycle of a host's partitions, for shards in Rust and Python and for the sidecar. Pure: the caller passes
//! the time in, and carries out the effects.
//!
//! ```text
//!   granted -> Loading -> Serving -> Quiescing -> Saving -> released
//!                 |          ^                      |
//!                 |          +-- move cancelled ----+ after a failed save
//!                 +--> given back as failed                any phase -> Lost -> released
//! ```
//!
//! Invariants: a partition is released or given back only after its host has answered the last directive. Its phase
//! goes back only while no directive is outstanding, so an answer cannot cross a directive of the same epoch. Any other
//! handoff is therefore completed even if its move is cancelled.

mod incoming;
mod readiness;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use quorate_core::{
    Epoch, PartitionId,
    internal::status::{Report, error_text},
};
use tokio::time::Instant;

use self::readiness::Readiness;
use super::{IncomingPartition, OwnedPartition, OwnershipEvent};

/// The attempts to load or save before the cluster is told.
const ATTEMPTS: u32 = 3;
/// The pause after the first failed attempt. Each further one doubles it.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// What the host must do with a partition. It supersedes the partition's earlier directives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Load it and serve it. Answer `loaded` or `failed`. Repeated if its processes change.
    Load,
    /// Its load is no longer wanted. Answer `stopped`, or let the load finish.
    Interrupt,
    /// Accept no new work. Answer `quiesced` when the work in flight is done.
    Quiesce,
    /// Save it. Answer `stopped` or `failed`.
    Save {
        /// False if the work in flight did not finish in time.
        is_idle: bool,
    },
    /// Serve it again, with the state that could not be saved.
    Resume,
    /// Stop immediately, for this reason. Answer `stopped`.
    Discard(String),
    /// The answer to `Save` or `Discard` is late, for this reason. Stop it by force, then answer `stopped`.
    Overdue(String),
}

/// What the host must do.
#[derive(Debug)]
pub enum Directive {
    /// Warm up, or follow as a standby. Answer `prepared` or `preload_failed`. Repeated if a standby has a new owner.
    Prepare(IncomingPartition),
    /// Discard what was prepared.
    Cancel(IncomingPartition),
    /// A step for an owned partition. Answers name this epoch.
    Own(OwnedPartition, Epoch, Step),
}

/// What the cluster must be told.
#[derive(Debug)]
pub(super) enum Notice {
    Ready(PartitionId),
    Report(PartitionId, Report),
    Release(OwnedPartition),
    /// Release it, with this error.
    GiveBack(OwnedPartition, String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Loading,
    Serving,
    Quiescing,
    Saving,
    Lost,
}

#[derive(Debug)]
struct Entry {
    partition: OwnedPartition,
    /// The epoch of the last directive.
    epoch: Epoch,
    phase: Phase,
    /// Whether the cluster wants it released.
    is_requested: bool,
    /// When the current step of its handoff began. `None` if there is none, or it is overdue.
    since: Option<Instant>,
    /// The failed attempts of the current load or save, and the last error.
    attempts: u32,
    error: Option<String>,
    /// When the next attempt starts. Until then no directive is outstanding.
    retry_at: Option<Instant>,
    /// Why the host has asked to give it back.
    give_back: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// The cluster is being told, so that it grants nothing more.
    Announcing,
    /// The cluster requests each release when the successor is ready, until this time.
    WarmingUp(Instant),
    HandingOff,
}

/// The partitions of one host, across its sessions.
#[derive(Debug)]
pub struct Lifecycle {
    /// Whether the host answers `Load`. Otherwise it serves what it is granted.
    reports_loads: bool,
    handoff_timeout: Duration,
    entries: BTreeMap<PartitionId, Entry>,
    incoming: BTreeMap<PartitionId, IncomingPartition>,
    stop: Option<Stop>,
    /// Whether the cluster knows of the stop. Otherwise it might grant a released partition to this host again.
    is_drained: bool,
    /// When the host last finished a step. It may save one partition at a time, so a save is overdue only if none ends.
    progress: Option<Instant>,
    /// No timer is due before this.
    wake_at: Option<Instant>,
    readiness: Readiness,
    pub(super) directives: VecDeque<Directive>,
    pub(super) notices: Vec<Notice>,
}

impl Lifecycle {
    pub(super) fn new(reports_loads: bool, handoff_timeout: Duration) -> Self {
        Self {
            reports_loads,
            handoff_timeout,
            entries: BTreeMap::new(),
            incoming: BTreeMap::new(),
            stop: None,
            is_drained: false,
            progress: None,
            wake_at: None,
            readiness: Readiness::default(),
            directives: VecDeque::new(),
            notices: Vec::new(),
        }
    }

    /// Returns whether the host may still believe that it owns something.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns the partition, if the host holds it in this epoch.
    #[must_use]
    pub fn held(&self, id: &PartitionId, epoch: Epoch) -> Option<&OwnedPartition> {
        self.entries.get(id).filter(|it| it.epoch == epoch).map(|it| &it.partition)
    }

    /// Returns whether a stop has handed everything off.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.stop.is_some_and(|it| it != Stop::Announcing) && self.entries.is_empty()
    }

    /// Returns whether a deploy may count on this host.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.stop.is_none() && (!self.reports_loads || self.readiness.is_ready())
    }

    /// The host has loaded the partition, and serves it.
    pub fn loaded(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        let Some(entry) = self.answering(id, epoch, Phase::Loading) else { return };
        (entry.phase, entry.attempts, entry.error) = (Phase::Serving, 0, None);
        let is_leaving = entry.since.take().is_some();
        self.progress = Some(now);
        self.readiness.served(id, now);
        self.notices.push(Notice::Report(id.clone(), Report::Serving(epoch)));
        if is_leaving {
            self.hand_off(id, now);
        }
    }

    /// The host's load or save has failed. For a partition that it serves, this says that it has stopped doing so.
    pub fn failed(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        let entry = self.entries.get_mut(id);
        let Some(entry) = entry.filter(|it| it.epoch == epoch && it.retry_at.is_none()) else {
            return;
        };
        let error = entry.error.insert(error_text(error)).clone();
        entry.attempts += 1;
        match entry.phase {
            Phase::Loading if entry.attempts < ATTEMPTS && entry.since.is_none() => {}
            Phase::Saving if self.stop.is_none() && entry.may_stay() => return self.resume(id),
            Phase::Saving if entry.attempts == ATTEMPTS && entry.is_requested => {
                self.notices.push(Notice::Report(id.clone(), Report::SaveFailed(epoch, error)));
            }
            Phase::Saving => {}
            Phase::Lost => return self.end(id),
            phase => {
                entry.give_back = Some(error);
                if phase == Phase::Loading {
                    self.readiness.failed(id, now);
                }
                return self.end(id);
            }
        }
        let pause = RETRY_MIN.saturating_mul(2_u32.saturating_pow(entry.attempts - 1));
        let retry_at = *entry.retry_at.insert(now + pause.min(RETRY_MAX));
        self.wake(retry_at);
    }

    /// The host cannot serve the partition any more. It is handed off as usual, and reported as failed.
    pub fn give_back(&mut self, id: &PartitionId, epoch: Epoch, error: &str, now: Instant) {
        let Some(entry) = self.entries.get_mut(id).filter(|it| it.epoch == epoch) else { return };
        entry.give_back.get_or_insert_with(|| error_text(error));
        self.hand_off(id, now);
    }

    /// The partition's work in flight is done.
    pub fn quiesced(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) {
        if self.answering(id, epoch, Phase::Quiescing).is_some() {
            self.direct(id, Phase::Saving, Step::Save { is_idle: true }, Some(now));
        }
    }

    /// The host has stopped the partition. Returns false if it was not asked to; an outdated answer is ignored.
    pub fn stopped(&mut self, id: &PartitionId, epoch: Epoch, now: Instant) -> bool {
        let Some(entry) = self.entries.get(id).filter(|it| it.epoch == epoch) else { return true };
        if entry.phase <= Phase::Serving && entry.since.is_none() {
            return false;
        }
        // What was stopped by force gives the others no more time.
        self.progress = entry.since.map(|_| now).or(self.progress);
        self.end(id);
        true
    }

    /// The host is working through its directives.
    pub fn progressed(&mut self, now: Instant) {
        self.progress = Some(now);
    }

    /// Hands off everything now, if a stop is waiting for warm-ups.
    pub fn hurry(&mut self, now: Instant) {
        if matches!(self.stop, Some(Stop::WarmingUp(_))) {
            self.hand_off_all(now);
        }
    }

    /// Accepts nothing new. Returns false if it is stopping already.
    pub(super) fn begin_stop(&mut self) -> bool {
        self.cancel_warm_ups();
        let is_first = self.stop.is_none();
        self.stop.get_or_insert(Stop::Announcing);
        is_first
    }

    /// The announcement of the stop has ended. If the cluster has it, the handoffs may wait this long for warm-ups.
    pub(super) fn announced(&mut self, is_drained: bool, wait: Option<Duration>, now: Instant) {
        self.is_drained = is_drained;
        match wait.filter(|_| is_drained) {
            Some(wait) => {
                self.stop = Some(Stop::WarmingUp(now + wait));
                self.wake(now + wait);
            }
            None => self.hand_off_all(now),
        }
    }

    pub(super) fn apply(&mut self, event: OwnershipEvent, now: Instant) {
        let holds = |it: &OwnedPartition| self.entries.contains_key(it.id());
        match event {
            OwnershipEvent::Registered(_) => self.readiness.registered(now),
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it) if holds(&it) => {
                self.changed(it, false, now);
            }
            // A stop frees it by the drain, or by leaving.
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it) if self.stop.is_none() => {
                self.promote(&it);
                let id = it.id().clone();
                self.entries.insert(id.clone(), Entry::new(it));
                self.load(&id);
            }
            OwnershipEvent::ReleaseRequested(it) if holds(&it) => self.changed(it, true, now),
            OwnershipEvent::ReleaseRequested(it) => {
                self.cancel_warm_up(it.id());
                self.notices.push(Notice::Release(it));
            }
            OwnershipEvent::Lost(it) if holds(&it) => self.lose(it, now),
            // Even if it was never loaded: it lists processes that left another partition.
            OwnershipEvent::Deleted(it) => self.lose(it, now),
            OwnershipEvent::SessionLost(_) => {
                let all: Vec<_> = self.entries.values().map(|it| it.partition.clone()).collect();
                all.into_iter().for_each(|it| self.lose(it, now));
                self.cancel_warm_ups();
            }
            OwnershipEvent::WarmUp(it) if self.stop.is_none() => self.prepare(it),
            OwnershipEvent::WarmUpCancelled(id) => self.cancel_warm_up(&id),
            _ => {}
        }
    }

    /// Returns when [`Self::tick`] may have work.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.wake_at.into_iter().chain(self.readiness.wake_at()).min()
    }

    /// Starts the retries that are due, and ends the waits that have timed out.
    pub(super) fn tick(&mut self, now: Instant) {
        self.readiness.tick(now);
        if self.wake_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        match self.stop {
            Some(Stop::WarmingUp(until)) if until <= now => self.hand_off_all(now),
            Some(Stop::WarmingUp(until)) => self.wake(until),
            _ => {}
        }
        let timed = self.entries.iter().filter(|(_, it)| it.since.or(it.retry_at).is_some());
        for id in timed.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let entry = &self.entries[&id];
            let progress = self.progress.filter(|_| entry.phase != Phase::Quiescing);
            let deadline =
                entry.since.map(|at| at.max(progress.unwrap_or(at)) + self.handoff_timeout);
            let retry_at = entry.retry_at;
            if deadline.is_some_and(|at| at <= now) {
                self.time_out(&id, now);
                continue;
            }
            match (retry_at, entry.phase) {
                (Some(at), _) if at > now => self.wake(at),
                (Some(_), Phase::Loading) => self.load(&id),
                (Some(_), phase) => {
                    self.direct(&id, phase, Step::Save { is_idle: true }, entry.since)
                }
                (None, _) => {}
            }
            deadline.into_iter().for_each(|at| self.wake(at));
        }
    }

    fn time_out(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let cause = entry.error.clone().unwrap_or_else(|| "save did not finish in time".to_owned());
        if entry.phase == Phase::Saving && entry.error.is_some() {
            entry.give_back = Some(error_text(&format!("its unsaved state is lost: {cause}")));
        }
        match entry.phase {
            Phase::Quiescing => {
                self.direct(id, Phase::Saving, Step::Save { is_idle: false }, Some(now))
            }
            // The host is not working on it, or has nothing to save.
            phase if phase == Phase::Loading || entry.retry_at.is_some() => {
                self.direct(id, Phase::Lost, Step::Discard(cause), Some(now));
            }
            _ => self.direct(id, Phase::Lost, Step::Overdue(cause), None),
        }
    }

    /// Applies a new record of a held partition.
    fn changed(&mut self, partition: OwnedPartition, is_requested: bool, now: Instant) {
        let id = partition.id().clone();
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let is_other = (entry.epoch, entry.partition.processes())
            != (partition.epoch(), partition.processes());
        (entry.epoch, entry.partition) = (partition.epoch(), partition);
        entry.is_requested = is_requested;
        let (phase, since) = (entry.phase, entry.since);
        match phase {
            Phase::Saving
                if self.stop.is_none() && entry.may_stay() && entry.retry_at.is_some() =>
            {
                self.resume(&id);
            }
            _ if !is_other => {}
            Phase::Loading | Phase::Serving if is_requested || since.is_some() => {
                self.direct(&id, Phase::Quiescing, Step::Quiesce, Some(now));
            }
            Phase::Loading | Phase::Serving => self.load(&id),
            Phase::Quiescing => self.direct(&id, phase, Step::Quiesce, since),
            Phase::Saving => self.direct(&id, phase, Step::Save { is_idle: true }, since),
            Phase::Lost => self.direct(&id, phase, Step::Discard(ENDED.to_owned()), since),
        }
        if is_requested {
            self.hand_off(&id, now);
        }
    }

    fn lose(&mut self, partition: OwnedPartition, now: Instant) {
        let id = partition.id().clone();
        let is_known = self.entries.contains_key(&id);
        let entry = self.entries.entry(id.clone()).or_insert_with(|| Entry::new(partition.clone()));
        // A deletion has a new epoch, but the host knows these processes by the one that it held.
        let known: BTreeSet<_> = entry.partition.processes().iter().map(|it| &it.id).collect();
        let is_covered = is_known && partition.processes().iter().all(|it| known.contains(&it.id));
        entry.epoch = if is_covered { entry.epoch } else { partition.epoch() };
        (entry.partition, entry.is_requested, entry.give_back) = (partition, true, None);
        if !is_covered || entry.phase != Phase::Lost {
            let since = entry.since.or(Some(now));
            self.direct(&id, Phase::Lost, Step::Discard(ENDED.to_owned()), since);
        }
    }

    fn load(&mut self, id: &PartitionId) {
        let phase = if self.reports_loads { Phase::Loading } else { Phase::Serving };
        if self.reports_loads {
            self.readiness.began(id);
        }
        self.direct(id, phase, Step::Load, None);
    }

    fn resume(&mut self, id: &PartitionId) {
        self.direct(id, Phase::Serving, Step::Resume, None);
        if let Some(entry) = self.entries.get_mut(id) {
            (entry.attempts, entry.error) = (0, None);
        }
    }

    /// Starts a partition's handoff, unless it has begun.
    fn hand_off(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        match entry.phase {
            Phase::Loading if entry.retry_at.is_some() => self.end(id),
            Phase::Loading if entry.since.is_none() => {
                self.direct(id, Phase::Loading, Step::Interrupt, Some(now));
            }
            Phase::Serving => self.direct(id, Phase::Quiescing, Step::Quiesce, Some(now)),
            _ => {}
        }
    }

    fn hand_off_all(&mut self, now: Instant) {
        self.stop = Some(Stop::HandingOff);
        for id in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.hand_off(&id, now);
        }
    }

    /// Moves a partition to a phase, and tells the host. The handoff timeout counts from `since`.
    fn direct(&mut self, id: &PartitionId, phase: Phase, step: Step, since: Option<Instant>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        (entry.phase, entry.since, entry.retry_at) = (phase, since, None);
        self.directives.push_back(Directive::Own(entry.partition.clone(), entry.epoch, step));
        if let Some(since) = since {
            self.wake(since + self.handoff_timeout);
        }
    }

    /// Lets go of a partition that the host has stopped.
    fn end(&mut self, id: &PartitionId) {
        let Some(entry) = self.entries.remove(id) else { return };
        self.readiness.ended(id);
        match entry.give_back {
            Some(error) => self.notices.push(Notice::GiveBack(entry.partition, error)),
            None if entry.is_requested || self.stop.is_none() || self.is_drained => {
                self.notices.push(Notice::Release(entry.partition));
            }
            None => {}
        }
    }

    /// Returns the entry, if it waits for the host's answer in this phase.
    fn answering(&mut self, id: &PartitionId, epoch: Epoch, phase: Phase) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(id)?;
        (entry.epoch == epoch && entry.phase == phase && entry.retry_at.is_none()).then_some(entry)
    }

    fn wake(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }
}

const ENDED: &str = "the ownership ended without a handoff";

impl Entry {
    fn new(partition: OwnedPartition) -> Self {
        Self {
            epoch: partition.epoch(),
            partition,
            phase: Phase::Loading,
            is_requested: false,
            since: None,
            attempts: 0,
            error: None,
            retry_at: None,
            give_back: None,
        }
    }

    /// Returns whether neither the cluster nor the host wants it gone.
    fn may_stay(&self) -> bool {
        !self.is_requested && self.give_back.is_none()
    }
}
