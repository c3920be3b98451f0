//! The lifecycle of a host's partitions, for shards in Rust and Python, the sidecar and dataflow workers. Pure: the
//! caller passes the time in, and carries out the effects.
//!
//! ```text
//!   granted -> Loading -> Serving -> Quiescing -> Saving -> released
//!                 |          ^                      |
//!                 |          +-- move cancelled ----+ after a failed or overdue save
//!                 +--> given back as failed                any phase -> Lost -> released
//! ```
//!
//! Invariants:
//! - A partition is released or given back only after its host has answered the last directive.
//! - State that cannot be saved is discarded only if the ownership has ended, the host insists on leaving, or the grace period of a
//!   revocation is over. A stop insists only after [`HolderOptions::force_stop_after`], or if a save can never succeed.
//! - A partition returns from `Saving` only after the host's answer, so that cannot cross a directive of the same epoch.
//!   A save that succeeds therefore completes its handoff even if the move was cancelled.
//! - A partition that was removed is handed off as in a stop: it is never served again, and its save is awaited and retried.
//! - A partition whose resources are revoked is never served again, and is let go by the end of the grace period. Otherwise the
//!   cluster would evict the session, and all other partitions would lose their state too.
//! - A suspended host is told to start nothing, and its failures do not count.

mod answers;
mod held_up;
mod incoming;
mod kept;
mod readiness;
#[cfg(test)]
mod tests;
mod timers;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use quorate_core::{Epoch, PartitionId, internal::status::Report};
use tokio::time::Instant;

pub(super) use self::kept::{Answer, Question};
use self::{answers::FailingTasks, kept::Kept, readiness::Readiness, timers::Progress};
use super::{IncomingPartition, OwnedPartition, OwnershipEvent, holder::HolderOptions};
use crate::internal::Successor;

/// Longer timeouts mean never, and could overflow the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// What the host must do with a partition. It supersedes the partition's earlier directives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Load it and serve it. Answer `loaded` or `failed`. Repeated if its processes change.
    Load,
    /// Its load is no longer wanted. Answer `stopped`, or let the load finish.
    Interrupt,
    /// Accept no new work. Answer `quiesced` when the work in flight is done. Repeated if its resources are revoked meanwhile.
    Quiesce,
    /// Save it. Answer `stopped` or `failed`.
    Save {
        /// Whether to save even if work is still in flight. Otherwise that is a failure.
        is_forced: bool,
    },
    /// Its save is overdue. Keep the state and answer `failed`, or `stopped` if it is saved after all.
    GiveUp,
    /// Its move is cancelled: serve it again.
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
    /// The lease has run out. Stop acting, and keep everything. `Resume` follows, or `Step::Discard` for each partition.
    Suspend,
    /// The session has ended during the suspension, but nobody else was granted this partition. Keep its state under this new
    /// epoch, and abandon any step in progress.
    Continue(OwnedPartition),
    /// The host has a valid lease again.
    Resume,
    /// The cluster was restored, and the worker registers with the new one. Write to that one from now on.
    Restored(Successor),
}

/// What the cluster must be told.
#[derive(Debug)]
pub enum Notice {
    /// The host has warmed up for it.
    Ready(PartitionId),
    /// A fact about it.
    Report(PartitionId, Report),
    /// The host has stopped it.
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
    /// When it must have been released, because it may no longer use its resources.
    release_by: Option<Instant>,
    /// When the current step of its handoff began. `None` if there is none, or it is overdue.
    since: Option<Instant>,
    /// The failed attempts of the current load or save, and the last error.
    attempts: u32,
    error: Option<String>,
    /// When the next attempt starts. Until then no directive is outstanding.
    retry_at: Option<Instant>,
    /// When the outstanding load began, and whether it has been reported as slow.
    loading: Option<(Instant, bool)>,
    /// Whether the last directive was `Step::GiveUp`.
    is_given_up: bool,
    /// How many of its saves have succeeded after they were given up.
    late_saves: u32,
    departure: Option<Departure>,
    /// Whether a handoff has failed to save it.
    is_unsaved: bool,
    /// Whether the save of a stop or a removal can never succeed.
    is_refused: bool,
    /// Set while work that a handoff could not wait for is still in flight: when the cluster was last told.
    held_up_at: Option<Instant>,
    /// The directive that waits for the end of a suspension.
    deferred: Option<Step>,
    /// The warm-up or standby that a deferred load will consume. The host still has it, so a discard must cancel it.
    prepared: Option<IncomingPartition>,
    /// Set if its epoch belongs to a session that has ended.
    kept: Option<Kept>,
}

/// Why the host wants a partition gone.
#[derive(Debug)]
enum Departure {
    /// It insists, because of this error.
    GiveBack(String),
    /// It should be loaded again. It stays unless it can be saved.
    Reload,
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
    keeps_state: bool,
    awaits_work: bool,
    awaits_saves: bool,
    force_stop_after: Option<Duration>,
    load_timeout: Option<Duration>,
    handoff_timeout: Duration,
    entries: BTreeMap<PartitionId, Entry>,
    /// Includes every entry that has a timer, so that a tick costs nothing for those that are just served.
    busy: BTreeSet<PartitionId>,
    incoming: BTreeMap<PartitionId, IncomingPartition>,
    stop: Option<Stop>,
    /// Whether the cluster knows of the stop. Otherwise it might grant a released partition to this host again.
    is_drained: bool,
    /// What a stop has handed off before the cluster knew of it.
    unreleased: Vec<OwnedPartition>,
    /// Whether the stop is for good, and not a pause.
    is_exiting: bool,
    /// Whether the host leaves even at the cost of its state.
    insists: bool,
    /// When a stop begins to insist.
    insists_at: Option<Instant>,
    /// Whether its session has ended, and it has not registered again.
    has_lost_session: bool,
    /// Whether the host was told to suspend. That outlasts `has_no_lease` while it waits for the partitions that it keeps.
    is_suspended: bool,
    has_no_lease: bool,
    /// When that wait ends.
    regrant_until: Option<Instant>,
    failing_tasks: FailingTasks,
    progress: Progress,
    /// No timer is due before this.
    wake_at: Option<Instant>,
    readiness: Readiness,
    pub(super) directives: VecDeque<Directive>,
    pub(super) notices: Vec<Notice>,
}

impl Lifecycle {
    pub(super) fn new(options: &HolderOptions) -> Self {
        Self {
            reports_loads: options.reports_loads,
            keeps_state: options.keeps_state,
            awaits_work: options.awaits_work || options.keeps_state,
            awaits_saves: options.awaits_saves,
            force_stop_after: options.force_stop_after.map(|after| after.min(TIMEOUT_MAX)),
            load_timeout: options.load_timeout.map(|it| it.min(TIMEOUT_MAX)),
            handoff_timeout: options.handoff_timeout.min(TIMEOUT_MAX),
            entries: BTreeMap::new(),
            busy: BTreeSet::new(),
            incoming: BTreeMap::new(),
            stop: None,
            is_drained: false,
            unreleased: Vec::new(),
            is_exiting: false,
            insists: false,
            insists_at: None,
            has_lost_session: false,
            is_suspended: false,
            has_no_lease: false,
            regrant_until: None,
            failing_tasks: FailingTasks::default(),
            progress: Progress::default(),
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

    /// Returns the epoch in which the host holds a partition.
    #[must_use]
    pub fn epoch_of(&self, id: &PartitionId) -> Option<Epoch> {
        self.entries.get(id).map(|entry| entry.epoch)
    }

    /// Returns whether the host has loaded a partition that it holds.
    #[must_use]
    pub fn is_loaded(&self, id: &PartitionId) -> bool {
        !self.reports_loads || self.readiness.serving.contains(id)
    }

    /// Returns whether a stop has handed everything off.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.stop.is_some_and(|it| it != Stop::Announcing) && self.entries.is_empty()
    }

    /// Returns whether the host is handing everything off.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Returns whether the host stops for good.
    pub(super) fn is_exiting(&self) -> bool {
        self.is_exiting
    }

    /// Returns whether the host leaves even at the cost of its state.
    #[must_use]
    pub fn insists(&self) -> bool {
        self.insists
    }

    /// Returns whether this host can serve, and a deploy may count on it.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.stop.is_none()
            && !self.is_suspended
            && !self.has_lost_session
            && !self.readiness.is_blamed()
            && (!self.reports_loads || self.readiness.is_ready())
    }

    /// Returns whether the host waits for the cluster to confirm its session.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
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

    /// The host stops for good. It insists after the time that it has chosen, if any.
    pub(super) fn exit(&mut self, now: Instant) {
        self.is_exiting = true;
        match self.force_stop_after {
            Some(Duration::ZERO) => self.insist(now),
            Some(after) => {
                let at = *self.insists_at.get_or_insert(now + after);
                self.wake(at);
            }
            None => {}
        }
    }

    /// Returns whether a stop goes on that the cluster does not know of, and could be told now. A worker that has announced its
    /// stop would not be granted the partitions whose state it keeps.
    pub(super) fn needs_announcement(&self) -> bool {
        self.stop == Some(Stop::HandingOff)
            && !self.is_drained
            && !self.is_suspended
            && !self.keeps_any()
    }

    /// From now on, what cannot be saved in time is discarded.
    pub(super) fn insist(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.insists, true) {
            self.ids().iter().for_each(|id| self.restart_handoff(id, now));
        }
    }

    /// The host leaves without a handoff. Returns whether that costs any state.
    pub(super) fn abandon(&mut self) -> bool {
        let with_state =
            self.entries.iter().filter(|(_, entry)| self.keeps_state && entry.has_state());
        let lost: Vec<_> = with_state.map(|(id, _)| id.clone()).collect();
        for id in &lost {
            self.state_lost(id, "its worker left without a handoff");
        }
        !lost.is_empty()
    }

    /// The lease has run out.
    pub(super) fn suspend(&mut self) {
        self.has_no_lease = true;
        self.regrant_until = None;
        if !std::mem::replace(&mut self.is_suspended, true) {
            self.directives.push_back(Directive::Suspend);
        }
    }

    /// The host has a valid lease again.
    pub(super) fn resume(&mut self, now: Instant) {
        self.has_no_lease = false;
        self.try_resume(now);
    }

    /// The announcement of the stop has ended. If the cluster has it, the handoffs may wait this long for warm-ups.
    pub(super) fn announced(&mut self, is_drained: bool, wait: Option<Duration>, now: Instant) {
        self.is_drained = is_drained;
        if is_drained {
            self.notices.extend(self.unreleased.drain(..).map(Notice::Release));
        }
        if self.stop == Some(Stop::HandingOff) {
            return;
        }

        match wait.filter(|_| is_drained) {
            Some(wait) => {
                self.stop = Some(Stop::WarmingUp(now + wait));
                self.wake(now + wait);
                // The cluster postpones the move of what could not be saved, and a stop has no time for that.
                for id in self.ids() {
                    if self.entries[&id].is_unsaved {
                        self.hand_off(&id, now);
                    }
                }
            }
            None => self.hand_off_all(now),
        }
    }

    pub(super) fn apply(&mut self, event: OwnershipEvent, now: Instant) {
        match self.postpone(event) {
            Some(event) => self.apply_now(event, now),
            None => self.try_resume(now),
        }
    }

    fn apply_now(&mut self, event: OwnershipEvent, now: Instant) {
        let holds = |it: &OwnedPartition| self.entries.contains_key(it.id());
        match event {
            OwnershipEvent::Registered(_) => {
                self.has_lost_session = false;
                self.readiness.registered(now);
                self.resume(now);
            }
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it) if holds(&it) => {
                self.changed(it, false, now);
            }
            // A stop frees it by the drain, or by leaving.
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it) if self.stop.is_none() => {
                let prepared = self.promote(&it).filter(|_| self.is_suspended);
                let id = it.id().clone();
                self.entries.insert(id.clone(), Entry { prepared, ..Entry::new(it) });
                self.load(&id, now);
            }
            OwnershipEvent::ReleaseRequested(it) if holds(&it) => self.changed(it, true, now),
            OwnershipEvent::ReleaseRequested(it) => {
                self.cancel_warm_up(it.id());
                self.notices.push(Notice::Release(it));
            }
            OwnershipEvent::Lost(it) if holds(&it) => self.lose(it, ENDED, now),
            // Even if it was never loaded: it lists processes that left another partition.
            OwnershipEvent::Deleted(it) => self.lose(it, "it was deleted from the registry", now),
            OwnershipEvent::SessionLost(loss) => self.session_lost(loss, now),
            OwnershipEvent::WarmUp(it) if self.stop.is_none() => self.prepare(it),
            OwnershipEvent::WarmUpCancelled(id) => self.cancel_warm_up(&id),
            _ => {}
        }
    }

    /// Applies a new record of a held partition.
    fn changed(&mut self, partition: OwnedPartition, is_requested: bool, now: Instant) {
        let id = partition.id().clone();
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let is_other = (entry.epoch, entry.partition.processes())
            != (partition.epoch(), partition.processes());
        let is_newly_revoked = entry.release_by.is_none() && partition.release_by.is_some();
        entry.epoch = partition.epoch();
        entry.release_by = partition.release_by.or(entry.release_by);
        entry.partition = partition;
        entry.is_requested = is_requested;

        let phase = entry.phase;
        let since = entry.since;
        let stays = self.stop.is_none() && entry.may_stay();
        match phase {
            Phase::Quiescing if stays && is_other => self.load(&id, now),
            Phase::Quiescing if stays => self.serve_again(&id),
            Phase::Saving if stays && entry.retry_at.is_some() => self.serve_again(&id),
            Phase::Quiescing if is_newly_revoked => {
                self.direct(&id, phase, Step::Quiesce, Some(now))
            }
            _ if !is_other => {}
            Phase::Loading | Phase::Serving if is_requested || since.is_some() => {
                self.direct(&id, Phase::Quiescing, Step::Quiesce, Some(now));
            }
            Phase::Loading | Phase::Serving => self.load(&id, now),
            Phase::Quiescing => self.direct(&id, phase, Step::Quiesce, since),
            Phase::Saving => self.save(&id, since.unwrap_or(now)),
            Phase::Lost => self.direct(&id, phase, Step::Discard(ENDED.to_owned()), since),
        }

        if is_requested {
            self.hand_off(&id, now);
        }
        self.time_revocation(&id);
    }

    fn lose(&mut self, partition: OwnedPartition, cause: &str, now: Instant) {
        let id = partition.id().clone();
        let is_known = self.entries.contains_key(&id);
        let entry = self.entries.entry(id.clone()).or_insert_with(|| Entry::new(partition.clone()));

        // A deletion has a new epoch, but the host knows these processes by the one that it held.
        let known: BTreeSet<_> = entry.partition.processes().iter().map(|it| &it.id).collect();
        let is_covered = is_known && partition.processes().iter().all(|it| known.contains(&it.id));
        entry.epoch = if is_covered { entry.epoch } else { partition.epoch() };
        entry.partition = partition;
        entry.is_requested = true;
        entry.departure = None;

        if !is_covered || entry.phase != Phase::Lost {
            // A handoff's clock has stood still during a suspension.
            let since = entry.since.filter(|_| !self.keeps_state).or(Some(now));
            self.direct(&id, Phase::Lost, Step::Discard(cause.to_owned()), since);
        }
    }

    fn load(&mut self, id: &PartitionId, now: Instant) {
        let phase = if self.reports_loads { Phase::Loading } else { Phase::Serving };
        self.direct(id, phase, Step::Load, None);
        if let Some(entry) = self.entries.get_mut(id).filter(|_| self.reports_loads) {
            entry.loading = Some((now, false));
            self.readiness.began(id);
            self.time_load(now);
        }
    }

    fn save(&mut self, id: &PartitionId, since: Instant) {
        let is_forced = self.must_leave(&self.entries[id]) || !self.awaits_work;
        self.direct(id, Phase::Saving, Step::Save { is_forced }, Some(since));
    }

    fn must_leave(&self, entry: &Entry) -> bool {
        self.gives_up(entry) || entry.release_by.is_some()
    }

    /// Returns whether the host itself lets a partition go that it cannot save within the handoff timeout.
    fn gives_up(&self, entry: &Entry) -> bool {
        self.insists || entry.is_refused || matches!(entry.departure, Some(Departure::GiveBack(_)))
    }

    /// Gives a handoff in progress its whole time again, since the state now depends on it.
    fn restart_handoff(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if entry.phase == Phase::Saving && entry.retry_at.is_some() {
            self.direct(id, Phase::Quiescing, Step::Quiesce, Some(now));
        } else {
            entry.since = entry.since.map(|_| now);
            self.wake(now + self.handoff_timeout);
        }
    }

    fn serve_again(&mut self, id: &PartitionId) {
        self.direct(id, Phase::Serving, Step::Resume, None);
        if let Some(entry) = self.entries.get_mut(id) {
            entry.attempts = 0;
            entry.error = None;
        }
    }

    /// Starts a partition's handoff, unless it has begun.
    fn hand_off(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.get(id) else { return };
        match entry.phase {
            Phase::Loading if entry.retry_at.is_some() => self.end(id, now),
            // The host has not been told of it yet.
            Phase::Loading if entry.deferred == Some(Step::Load) => {
                self.discard(id, ENDED.to_owned(), now)
            }
            Phase::Loading if entry.since.is_none() => {
                self.direct(id, Phase::Loading, Step::Interrupt, Some(now));
            }
            Phase::Serving if self.is_held_up(entry) => self.decline_move(id, now),
            Phase::Serving => self.direct(id, Phase::Quiescing, Step::Quiesce, Some(now)),
            _ => {}
        }
    }

    fn hand_off_all(&mut self, now: Instant) {
        self.stop = Some(Stop::HandingOff);
        self.ids().iter().for_each(|id| self.hand_off(id, now));
    }

    fn discard(&mut self, id: &PartitionId, cause: String, now: Instant) {
        self.direct(id, Phase::Lost, Step::Discard(cause), Some(now));
    }

    fn ids(&self) -> Vec<PartitionId> {
        self.entries.keys().cloned().collect()
    }

    /// Moves a partition to a phase, and tells the host. The handoff timeout counts from `since`.
    fn direct(&mut self, id: &PartitionId, phase: Phase, step: Step, since: Option<Instant>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        entry.phase = phase;
        entry.since = since;
        entry.retry_at = None;
        entry.loading = None;
        entry.is_given_up = step == Step::GiveUp;
        entry.deferred = None;
        if phase != Phase::Serving {
            self.busy.insert(id.clone());
        }

        // A discard cannot wait for the end of a suspension: another host may own the partition.
        if self.is_suspended && phase != Phase::Lost {
            entry.deferred = Some(step);
        } else {
            self.directives.extend(entry.prepared.take().map(Directive::Cancel));
            self.directives.push_back(entry.directive(step));
        }

        if let Some(since) = since {
            self.wake(since + self.handoff_timeout);
        }
        self.time_revocation(id);
    }

    /// Lets go of a partition that the host has stopped.
    fn end(&mut self, id: &PartitionId, now: Instant) {
        let Some(entry) = self.entries.remove(id) else { return };
        self.busy.remove(id);
        self.readiness.released(id);
        if let Some(kept) = entry.kept {
            for event in kept.events {
                self.apply_now(event, now);
            }
            return self.try_resume(now);
        }

        match entry.departure {
            Some(Departure::GiveBack(error)) => {
                self.notices.push(Notice::GiveBack(entry.partition, error))
            }
            _ if entry.is_requested || self.stop.is_none() || self.is_drained => {
                self.notices.push(Notice::Release(entry.partition));
            }
            _ => self.unreleased.push(entry.partition),
        }
    }
}

const ENDED: &str = "the ownership ended without a handoff";

impl Entry {
    fn new(partition: OwnedPartition) -> Self {
        Self {
            epoch: partition.epoch(),
            release_by: partition.release_by,
            partition,
            phase: Phase::Loading,
            is_requested: false,
            since: None,
            attempts: 0,
            error: None,
            retry_at: None,
            loading: None,
            is_given_up: false,
            late_saves: 0,
            departure: None,
            is_unsaved: false,
            is_refused: false,
            held_up_at: None,
            deferred: None,
            prepared: None,
            kept: None,
        }
    }

    fn directive(&self, step: Step) -> Directive {
        Directive::Own(self.partition.clone(), self.epoch, step)
    }

    /// Returns whether neither the cluster nor the host wants it gone.
    fn may_stay(&self) -> bool {
        !self.is_requested && self.departure.is_none() && self.release_by.is_none()
    }
}
