//! The worker that the sidecar registers for its program, and the program's deadline.
//!
//! ```text
//!   last acknowledged keep-alive           79% of the TTL   89%       101%
//!   |--------------------------------------|----------------|---------|
//!                                          `lost`           SIGKILL   granted to another
//! ```
//!
//! A program that keeps its state gets `suspended` instead of `lost`.
//!
//! Invariant: while the program may act for a partition, its deadline is before the expiry of the session that this was
//! granted to. A program that releases them all, or confirms a suspension, outlives that session.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_client::{
    Client, Error, OwnedPartition, SessionOptions, WorkerProfile,
    internal::{Directive, Holder, HolderOptions, Loads, LogLimit, Peers, Step, release_by},
    sessions::session::{BootClock, Clock as _},
};
use quorate_core::{ConnectionObservation, Epoch, Name, PartitionId, internal::status::error_text};
use quorate_platform::log;
use tokio::time::{Instant, timeout};

use super::{
    former_owners::FormerOwners,
    mode::Mode,
    program::Program,
    protocol::{Event, Subject},
    store::Store,
};

/// The error with which a merged partition is given back.
const MERGED: &str = "it was merged or split, but a partition of a set must be exactly one shard";

/// Returns the deadline of a program without a session: a little less than a new session gives.
pub(super) fn idle_deadline(ttl: Duration) -> Duration {
    BootClock.now() + ttl * 3 / 4
}

/// Returns the Unix time in milliseconds at which a duration from now ends.
fn unix_ms_after(duration: Duration) -> Option<u64> {
    let at = SystemTime::now().duration_since(UNIX_EPOCH).ok()? + duration;
    at.as_millis().try_into().ok()
}

/// A partition whose `released` is overdue.
#[derive(Debug)]
pub(super) struct Unreleased {
    pub(super) id: PartitionId,
    pub(super) epoch: Epoch,
    pub(super) is_revoked: bool,
}

/// Dropping it frees the partitions, so the program must have released them or be dead.
pub(super) struct Worker {
    pub(super) holder: Holder,
    pub(super) name: Name,
    pub(super) mode: Mode,
    ttl: Duration,
    keeps_state: bool,
    /// Whether the program's last such event is `suspended`, and not `resumed`.
    is_suspended: bool,
    /// How many `suspended` it has yet to confirm. A late reply must not confirm the next one.
    unconfirmed: u32,
    /// The latest deadline that was given without a session.
    idle_until: Duration,
    /// Each partition's latest epoch and load. A `load` line has no epoch, and outlasts a change of it.
    latest: BTreeMap<PartitionId, (Epoch, Option<f64>)>,
    /// The partitions that the program is asked to save, with the last error, which is empty before the first.
    unsaved: BTreeMap<PartitionId, String>,
    /// The partitions that the program has released while their transactions were in flight.
    draining: BTreeMap<PartitionId, Epoch>,
    /// The partitions whose `gained` waits until the former owners of their processes have stopped them.
    waiting: BTreeMap<PartitionId, OwnedPartition>,
    /// The first state that was discarded unsaved.
    pub(super) loss: Option<String>,
    loads: Loads,
    peers: Peers,
    log: LogLimit,
}

impl Worker {
    pub(super) fn new(
        client: &Client,
        name: &Name,
        profile: WorkerProfile,
        ttl: Duration,
        mode: Mode,
        options: HolderOptions,
    ) -> Self {
        let session = SessionOptions { margin: Some(ttl / 5), ..SessionOptions::new(ttl) };
        let ownership = client.own_partitions(name, profile, session).with_warm_up();
        Self {
            loads: options.loads.clone(),
            peers: options.peers.clone(),
            keeps_state: options.keeps_state,
            is_suspended: false,
            unconfirmed: 0,
            holder: Holder::new(ownership, options),
            name: name.clone(),
            mode,
            ttl,
            idle_until: idle_deadline(ttl),
            latest: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            draining: BTreeMap::new(),
            waiting: BTreeMap::new(),
            loss: None,
            log: LogLimit::default(),
        }
    }

    /// Sends the program its events, and extends its deadline as far as is safe. Fails with a
    /// partition whose `released` is overdue.
    pub(super) fn reconcile(
        &mut self,
        program: &mut Program,
        former_owners: Option<&FormerOwners>,
    ) -> Result<(), Unreleased> {
        let may_start =
            |partition: &OwnedPartition| former_owners.is_none_or(|it| it.have_stopped(partition));
        while let Some(directive) = self.holder.directive() {
            let event = match directive {
                Directive::Prepare(it) if self.mode.is_merged(it.id(), it.processes()) => {
                    self.holder.lifecycle.preload_failed(it.id(), MERGED);
                    None
                }
                Directive::Prepare(it) => Some(Event::Prepare(Subject::incoming(&self.mode, &it))),
                Directive::Cancel(it) => Some(Event::Cancelled(Subject::incoming(&self.mode, &it))),
                Directive::Own(it, _, Step::Load | Step::Resume) if !may_start(&it) => {
                    self.waiting.insert(it.id().clone(), it);
                    None
                }
                Directive::Own(it, epoch, step) if self.waiting.contains_key(it.id()) => {
                    self.event_while_waiting(&it, epoch, &step)?
                }
                Directive::Continue(it) if self.waiting.contains_key(it.id()) => {
                    self.waiting.insert(it.id().clone(), it);
                    None
                }
                Directive::Own(it, epoch, step) => self.event(&it, epoch, &step)?,
                Directive::Suspend => {
                    self.is_suspended = true;
                    self.unconfirmed += 1;
                    Some(Event::Suspended)
                }
                // One that is being saved gets `leaving` with its new epoch instead.
                Directive::Continue(it) if self.unsaved.contains_key(it.id()) => None,
                Directive::Continue(it) => self.event(&it, it.epoch(), &Step::Resume)?,
                Directive::Resume => {
                    self.is_suspended = false;
                    Some(Event::Resumed)
                }
                // The sidecar exits after a restore.
                Directive::Restored(_) => None,
            };
            event.iter().for_each(|it| program.send(it));
        }
        let is_due = |it: &&OwnedPartition| !self.is_suspended && it.may_act() && may_start(it);
        for partition in self.waiting.values().filter(is_due).cloned().collect::<Vec<_>>() {
            self.waiting.remove(partition.id());
            if let Some(gained) = self.event(&partition, partition.epoch(), &Step::Load)? {
                program.send(&gained);
            }
        }

        let is_empty = !self.holder.lifecycle.holds_any();
        if self.is_suspended && is_empty && !self.holder.lifecycle.is_suspended() {
            // The session has ended, and the next one starts afresh.
            self.is_suspended = false;
            program.send(&Event::Resumed);
        }

        // A new session covers what the program keeps from the last one only once it has confirmed that it does not act.
        let may_still_act = self.unconfirmed > 0 && self.holder.lifecycle.keeps_any();
        if let Some(until) = self.lease_deadline().filter(|_| !may_still_act) {
            program.extend(until);
        } else if self.is_suspended && (is_empty || self.unconfirmed == 0) {
            // Short, because the suspension ends only with a lease that covers it.
            self.idle_until = self.idle_until.max(BootClock.now() + self.ttl / 2);
            self.holder.require_lease_until(self.idle_until.saturating_sub(self.ttl / 10));
            program.extend(self.idle_until);
        } else if is_empty && (!self.keeps_state || self.holder.session().is_none()) {
            self.idle_until = idle_deadline(self.ttl);
            program.extend(self.idle_until);
        }
        Ok(())
    }

    /// Handles a step that supersedes a `gained` which the program has not been sent.
    fn event_while_waiting(
        &mut self,
        partition: &OwnedPartition,
        epoch: Epoch,
        step: &Step,
    ) -> Result<Option<Event>, Unreleased> {
        let id = partition.id();
        let has_earlier_epoch = self.latest.contains_key(id);
        if *step == Step::Interrupt && has_earlier_epoch {
            return Ok(None);
        }
        if has_earlier_epoch || matches!(step, Step::Load | Step::Resume) {
            self.waiting.remove(id);
            return self.event(partition, epoch, step);
        }

        // The program must not save what it has never loaded.
        self.holder.lifecycle.stopped(id, epoch, Instant::now());
        if self.holder.lifecycle.epoch_of(id).is_none() {
            self.waiting.remove(id);
        }
        Ok(None)
    }

    /// Gives a merged partition back. Returns whether the program must be told of the step, to stop the shard that it had.
    fn refuse_merged(&mut self, id: &PartitionId, epoch: Epoch, step: &Step) -> bool {
        let is_known = self.latest.contains_key(id);
        let lifecycle = &mut self.holder.lifecycle;
        let now = Instant::now();
        if matches!(step, Step::Load | Step::Resume) {
            // A handoff saves only what is loaded.
            if is_known && lifecycle.is_loaded(id) {
                lifecycle.loaded(id, epoch, now);
            }
            lifecycle.give_back(id, epoch, MERGED, now);
            return false;
        }
        if !is_known {
            lifecycle.stopped(id, epoch, now);
        }
        is_known
    }

    fn event(
        &mut self,
        partition: &OwnedPartition,
        epoch: Epoch,
        step: &Step,
    ) -> Result<Option<Event>, Unreleased> {
        let id = partition.id();
        if self.mode.is_merged(id, partition.processes()) && !self.refuse_merged(id, epoch, step) {
            return Ok(None);
        }

        // The program has released it, and hears no more of it.
        if let Some(&released) = self.draining.get(id) {
            let is_reminder = matches!(step, Step::Save { .. } | Step::GiveUp) && epoch == released;
            if !is_reminder {
                self.note_loss(id, "its ownership ended before its last transaction had a result");
                self.end_draining(id, epoch);
            }
            return Ok(None);
        }

        let latest = self.latest.entry(id.clone()).or_default();
        latest.0 = epoch;
        latest.1.into_iter().for_each(|load| self.loads.set(partition, load));
        let subject = Subject::owned(&self.mode, partition, epoch);
        let release_by = release_by(partition);
        let event = match step {
            Step::Load | Step::Resume => {
                self.unsaved.remove(id);
                Event::Gained(subject)
            }
            Step::Save { .. } => {
                self.unsaved.entry(id.clone()).or_default();
                let left = release_by.map(|at| at.saturating_duration_since(Instant::now()));
                Event::Leaving { subject, deadline_ms: left.and_then(unix_ms_after) }
            }
            Step::GiveUp => Event::Overdue(subject),
            Step::Discard(cause) => {
                let failed_save = self.unsaved.remove(id).filter(|it| !it.is_empty());
                let had_state = self.keeps_state && self.holder.lifecycle.is_loaded(id);
                if let Some(cause) = failed_save.or(had_state.then(|| cause.clone())) {
                    self.note_loss(id, &cause);
                }
                Event::Lost(subject)
            }
            // `leaving` covers the work in flight, too.
            Step::Quiesce => {
                self.holder.lifecycle.quiesced(id, epoch, Instant::now());
                return Ok(None);
            }
            Step::Interrupt => return Ok(None),
            Step::Overdue(_) => {
                return Err(Unreleased { id: id.clone(), epoch, is_revoked: release_by.is_some() });
            }
        };
        Ok(Some(event))
    }

    /// Returns how much longer the session is valid, if it is.
    fn remaining(&self) -> Option<Duration> {
        Some(self.holder.session()?.remaining()).filter(|it| !it.is_zero())
    }

    /// Returns the middle of a valid session's safety margin. The clock is read first, so a stall
    /// can only make it earlier.
    fn lease_deadline(&self) -> Option<Duration> {
        Some(BootClock.now() + self.remaining()? + self.ttl / 10)
    }

    /// Returns the Unix time in milliseconds until which the session is valid.
    pub(super) fn valid_until_ms(&self) -> Option<u64> {
        unix_ms_after(self.remaining()?)
    }

    /// Talks to the cluster until something has happened. Errors are permanent. Cancel safe.
    pub(super) async fn advance(&mut self) -> Result<(), Error> {
        // Grants wait until the lease covers the program's deadline.
        let takes_events = self.lease_deadline().is_none_or(|until| until >= self.idle_until);
        self.holder.advance(takes_events).await
    }

    /// Handles `suspended`.
    pub(super) fn confirm_suspension(&mut self) -> Result<(), String> {
        self.unconfirmed =
            self.unconfirmed.checked_sub(1).ok_or("`suspended` must follow that event")?;
        Ok(())
    }

    /// Handles `released`. One for another epoch is a duplicate or was overtaken by an event.
    pub(super) fn released(
        &mut self,
        id: &PartitionId,
        epoch: Epoch,
        store: &Store,
    ) -> Result<(), String> {
        // The release would fence out the program's last save.
        let is_current = self.holder.lifecycle.held(id, epoch).is_some();
        if is_current && self.unsaved.contains_key(id) && store.is_writing(id) {
            self.draining.insert(id.clone(), epoch);
            return Ok(());
        }

        if !self.holder.lifecycle.stopped(id, epoch, Instant::now()) {
            return Err(format!("{id} is still yours: `released` must follow `leaving` or `lost`"));
        }
        self.forget_if_ended(id);
        Ok(())
    }

    /// Handles the result of a transaction, for which a `released` may have waited.
    pub(super) fn write_finished(
        &mut self,
        id: &PartitionId,
        error: Option<String>,
        store: &Store,
    ) {
        let Some(&epoch) = self.draining.get(id) else { return };
        // The program has dropped its state, so it cannot save again.
        if let Some(error) = error {
            let cause = format!("a transaction failed after `released`: {error}");
            self.holder.lifecycle.state_lost(id, &cause);
            self.note_loss(id, &cause);
        }
        if !store.is_writing(id) {
            self.end_draining(id, epoch);
        }
    }

    fn end_draining(&mut self, id: &PartitionId, epoch: Epoch) {
        self.draining.remove(id);
        self.holder.lifecycle.stopped(id, epoch, Instant::now());
        self.forget_if_ended(id);
    }

    fn note_loss(&mut self, id: &PartitionId, cause: &str) {
        log::error!(partition = %id, cause, "a partition's unsaved state is lost");
        self.loss.get_or_insert_with(|| format!("the state of {id} is lost: {cause}"));
    }

    /// Handles `ready`. One for an earlier `prepare` of a standby is ignored.
    pub(super) fn ready(&mut self, id: &PartitionId, standby: Option<&str>) {
        let since = self.holder.lifecycle.follows_since(id);
        if standby.zip(since).is_none_or(|(named, since)| named == since.to_string()) {
            self.holder.lifecycle.prepared(id);
        }
    }

    /// Handles `unready`, of a standby or of the owner for one.
    pub(super) fn unready(
        &mut self,
        id: &PartitionId,
        epoch: Option<Epoch>,
        worker: Option<&str>,
    ) -> Result<(), String> {
        match (epoch, worker) {
            (Some(epoch), Some(worker)) => self.holder.lifecycle.standby_lags(id, epoch, worker),
            (None, None) => self.holder.lifecycle.fell_behind(id),
            _ => {
                return Err(
                    "an owner's `unready` needs its `token` and the standby's `worker`".to_owned()
                );
            }
        }
        Ok(())
    }

    /// Handles `failed`, which is about a warm-up if it has no epoch.
    pub(super) fn failed(
        &mut self,
        id: &PartitionId,
        epoch: Option<Epoch>,
        error: &str,
    ) -> Result<(), String> {
        let error = error_text(error);
        match epoch {
            Some(epoch) => {
                let is_current = self.holder.lifecycle.held(id, epoch).is_some();
                if let Some(cause) = self.unsaved.get_mut(id).filter(|_| is_current) {
                    *cause = format!("save failed: {error}");
                }
                self.holder.lifecycle.failed(id, epoch, &error, Instant::now());
            }
            None if self.latest.contains_key(id) => {
                return Err(format!("{id} is yours: `failed` needs its `token`"));
            }
            None => self.holder.lifecycle.preload_failed(id, &error),
        }
        if self.log.is_due() {
            log::warn!(partition = %id, error, "the program has failed with a partition");
        }
        self.forget_if_ended(id);
        Ok(())
    }

    fn forget_if_ended(&mut self, id: &PartitionId) {
        if self.latest.get(id).is_some_and(|it| self.holder.lifecycle.held(id, it.0).is_none()) {
            self.latest.remove(id);
            self.unsaved.remove(id);
        }
    }

    /// Handles `load`. One for a partition that the program no longer has is ignored.
    pub(super) fn set_load(&mut self, id: &PartitionId, load: f64) -> Result<(), String> {
        let load_max = self.mode.load_max();
        if !(0.0..=load_max).contains(&load) {
            return Err(format!("`load` must be from 0 to {load_max}"));
        }
        if let Some((epoch, latest)) = self.latest.get_mut(id)
            && let Some(partition) = self.holder.lifecycle.held(id, *epoch)
        {
            *latest = Some(load);
            self.loads.set(partition, load);
        }
        Ok(())
    }

    /// Handles `peer`.
    pub(super) fn observe_peer(
        &self,
        partition: &str,
        token: i64,
        seen: ConnectionObservation,
    ) -> Result<(), String> {
        if matches!(self.mode, Mode::Network(_)) {
            return Err("`peer` is for shard sets: in a network, report with `link`".to_owned());
        }
        let id = PartitionId::parse(partition)
            .ok_or("`partition` must be that of a map's entry, such as \"totals/3\"")?;
        self.peers.set(&id, token, seen);
        Ok(())
    }

    /// Frees all partitions immediately. A crash counts against them.
    pub(super) async fn leave(self, has_crashed: bool) {
        let left = match has_crashed {
            true => timeout(self.ttl, self.holder.crashed()).await,
            false => timeout(self.ttl, self.holder.leave()).await,
        };
        let error =
            left.map_or(Some("timed out".to_owned()), |it| it.err().map(|it| it.to_string()));
        if let Some(error) = error {
            log::warn!(error, "cannot leave; the partitions move when the session expires");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        fixtures::{chain, name},
        internal::shard_set::ShardSet,
    };
    use quorate_testkit::{
        SimCluster,
        internal::{cancelling, simulated},
    };

    use super::{super::links::Links, *};

    /// Only a cluster of 0.6.0 merges shards, so a partition with two processes stands in for that.
    #[tokio::test(crate = "simulated")]
    async fn a_merged_partition_is_given_back_without_an_event() {
        let cluster = SimCluster::serving(1).await;
        let client = cluster.client();
        let mut spec = chain("n", 2).spec;
        spec.policy.partitions = 1;
        spec.policy.strategy = name("round-robin");
        client.apply_network(&name("n"), spec).await.unwrap();

        let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
        let mode = Mode::Set { set: ShardSet::new("n", 2).unwrap(), is_resizable: false };
        let ttl = Duration::from_secs(10);
        let mut worker =
            Worker::new(&client, &name("w"), profile, ttl, mode, HolderOptions::default());
        while !worker.holder.lifecycle.holds_any() {
            worker.advance().await.unwrap();
        }
        while let Some(directive) = worker.holder.directive() {
            if let Directive::Own(partition, epoch, step) = directive {
                assert!(worker.event(&partition, epoch, &step).unwrap().is_none());
            }
        }
        assert!(!worker.holder.lifecycle.holds_any());
    }

    #[tokio::test(crate = "simulated")]
    async fn grants_and_links_survive_cancellation() {
        let cluster = SimCluster::serving(1).await;
        let client = cluster.client();
        let mut spec = chain("n", 2).spec;
        spec.policy.strategy = name("round-robin");
        client.apply_network(&name("n"), spec).await.unwrap();

        let options = HolderOptions::default();
        let profile = WorkerProfile { address: "w:7400".into(), ..WorkerProfile::default() };
        let ttl = Duration::from_secs(10);
        let mode = Mode::Network(name("n"));
        let mut worker = Worker::new(&client, &name("w"), profile, ttl, mode, options);
        while !worker.holder.lifecycle.holds_any() {
            cancelling("a grant", async || worker.advance().await).await.unwrap();
        }

        let mut links = Links::new(&client, &worker.name);
        assert!(links.events(Some(worker.holder.session().unwrap().id())).is_empty());
        cancelling("a link", async || links.changed().await).await;
    }
}
