//! Connects a [`Lifecycle`] to the cluster and the clock.
//!
//! ```text
//!   cluster <-> Ownership, Outbox, Inquiry <-> Lifecycle --directives--> host
//!                                                  ^-------answers--------+
//! ```
//!
//! Invariant: a lost session is closed, and a new one opened, only after the host has stopped or suspended all that it held.
//!
//! The holder also retries and registers again, so a host sees only directives and final errors.

pub(crate) mod denials;
pub(crate) mod recovery;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{
    Name, ShardSetOptions,
    internal::{
        lease::Units,
        status::{Abilities, Report},
    },
};
use quorate_platform::log;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::recovery::{OnRejection, Recovery};
use super::{
    Ownership, OwnershipEvent, Stage,
    calls::{announce_stop, end_crashed},
    incarnation::Change,
    inquiry::Inquiry,
    lifecycle::{Directive, Lifecycle, Notice},
    outbox::{Fact, Loads, Outbox},
    partition::has_ended,
    registration::RETRY_AFTER,
    run_lock::{RunLock, with_run_lock},
};
use crate::{
    call::log_limit::LogLimit, client::Client, connections::peers::Peers, error::Error,
    internal::when_some, sessions::session::Session,
};

/// The timeout for announcing a stop, which never succeeds for the last member of a cluster.
const ANNOUNCE_MAX: Duration = Duration::from_secs(3);

/// How long a stop waits for its last reports.
const FLUSH_MAX: Duration = Duration::from_secs(1);
/// How long a stop waits for standbys that are not ready. It leaves time to save within Kubernetes' default grace of 30 s.
const STANDBY_WAIT_MAX: Duration = Duration::from_secs(15);

/// How a host behaves.
#[derive(Debug, Clone)]
pub struct HolderOptions {
    /// Whether it answers `Step::Load`.
    pub reports_loads: bool,
    /// Whether it can be a standby.
    pub keeps_standbys: bool,
    /// Whether a stop waits for standbys even if none has been placed yet.
    pub expects_standbys: bool,
    /// Whether it keeps its state through a suspension and an overdue save: it handles `Directive::Suspend` and `Step::GiveUp`.
    pub keeps_state: bool,
    /// Whether it keeps a partition whose work in flight outlasts the handoff timeout. `keeps_state` implies that.
    pub awaits_work: bool,
    /// How long its stop waits for work, saves and the cluster, before it discards what then misses the handoff timeout. `None`
    /// waits for as long as a save can succeed.
    pub force_stop_after: Option<Duration>,
    /// Whether a save in progress is never stopped by force, because the caller detects a hung host in another way.
    pub awaits_saves: bool,
    /// How long a load may take.
    pub load_timeout: Option<Duration>,
    /// How long each step of a handoff may take.
    pub handoff_timeout: Duration,
    /// How long its stop waits for its successors to warm up.
    pub stop_warm_up: Option<Duration>,
    /// The set whose policies its stop reads again, since an operator may have changed them. See [`Self::with_policies`].
    pub set: Option<Name>,
    /// Which errors are final for it.
    pub on_rejection: OnRejection,

    /// The lock that proves its death.
    pub lock: Option<Arc<RunLock>>,
    /// Where it puts the loads of its partitions.
    pub loads: Loads,
    /// Where it puts what it observes of the shards that it sends to.
    pub peers: Peers,
    /// Its resources that consist of named units.
    pub units: Units,
}

impl Default for HolderOptions {
    fn default() -> Self {
        Self {
            reports_loads: false,
            keeps_standbys: false,
            expects_standbys: false,
            keeps_state: false,
            awaits_work: false,
            awaits_saves: false,
            force_stop_after: Some(Duration::ZERO),
            load_timeout: None,
            handoff_timeout: Duration::from_secs(10),
            stop_warm_up: None,
            set: None,
            on_rejection: OnRejection::Fail,
            lock: None,
            loads: Loads::default(),
            peers: Peers::default(),
            units: Units::new(),
        }
    }
}

impl HolderOptions {
    /// Lets a stop wait for the warm-ups and standbys that a set's policies ask for.
    #[must_use]
    pub fn with_policies(self, policies: &ShardSetOptions) -> Self {
        // With a restart grace, the shards wait for this worker and not for a successor.
        let warm_up_ms = policies.warm_up_ms.filter(|_| policies.restart_grace_ms.is_none());
        Self {
            stop_warm_up: warm_up_ms.map(Duration::from_millis),
            expects_standbys: policies.standbys.is_some(),
            ..self
        }
    }
}

/// The session under which a worker is registered, with its reports and questions.
struct Registered {
    session: Session,
    outbox: Outbox,
    inquiry: Inquiry,
}

/// A worker that holds partitions for a host. Dropping it frees them, so the host must have stopped them or be dead.
pub struct Holder {
    /// Takes the host's answers.
    pub lifecycle: Lifecycle,
    options: HolderOptions,
    ownership: Ownership,
    registered: Option<Registered>,
    /// A lost session, until the host has stopped its partitions.
    lost: Option<Session>,
    /// The announcement of a stop. If it succeeds, it yields the options with the set's current policies.
    announcing: Option<BoxFuture<'static, Option<HolderOptions>>>,
    recovery: Recovery,
    retry_at: Option<Instant>,
    log: LogLimit,
}

impl Holder {
    /// Takes an ownership loop that has not started.
    #[must_use]
    pub fn new(ownership: Ownership, options: HolderOptions) -> Self {
        let mut ownership =
            with_run_lock(ownership, options.lock.clone()).with_units(options.units.clone());
        ownership.registration.abilities =
            Abilities::new(options.reports_loads, options.keeps_standbys);
        ownership.registration.abilities.keeps_state = options.keeps_state;
        Self {
            lifecycle: Lifecycle::new(&options),
            options,
            ownership,
            registered: None,
            lost: None,
            announcing: None,
            recovery: Recovery::default(),
            retry_at: None,
            log: LogLimit::default(),
        }
    }

    /// Returns the session under which the worker is registered.
    #[must_use]
    pub fn session(&self) -> Option<&Session> {
        self.registered.as_ref().map(|registered| &registered.session)
    }

    /// Returns what the host must do next, if anything.
    pub fn directive(&mut self) -> Option<Directive> {
        self.lifecycle.directives.pop_front()
    }

    /// Returns the client of the cluster that the worker belongs to. It changes after a restore.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.ownership.registration.client
    }

    /// Registers the worker for the first time, for a host that must not wait out an outage at its start.
    ///
    /// # Errors
    /// Fails like [`Ownership::next`], but waits for three TTLs while the name is taken.
    pub async fn register(&mut self) -> Result<(), Error> {
        while self.registered.is_none() {
            self.step(true).await?;
        }
        Ok(())
    }

    /// Talks to the cluster until something has happened. Take the directives before and after. Without
    /// `takes_events`, it only reports and keeps time. Cancel safe.
    ///
    /// # Errors
    /// Fails only with an error that is final according to [`HolderOptions::on_rejection`].
    pub async fn advance(&mut self, takes_events: bool) -> Result<(), Error> {
        self.step(takes_events).await.or_else(|error| self.recover(error))
    }

    async fn step(&mut self, takes_events: bool) -> Result<(), Error> {
        self.notify();
        if let Some(lost) = self.lost.take_if(|_| !self.lifecycle.discards_any()) {
            self.ownership.registration.predecessor = Some(lost);
        }
        // Otherwise what is saved would stay unserved until the whole stop has ended.
        if self.announcing.is_none() && self.lifecycle.needs_announcement() {
            self.announce_stop(RETRY_AFTER);
        }
        // The answer must take the reports into account, so they go first.
        if let Some(Registered { outbox, inquiry, .. }) = &mut self.registered
            && outbox.is_empty()
            && inquiry.may_ask()
            && let Some(question) = self.lifecycle.question()
        {
            inquiry.ask(question);
        }

        let (ownership, retry_at) = (&mut self.ownership, self.retry_at);
        let event = async move {
            if let Some(at) = retry_at {
                sleep_until(at).await;
            }
            ownership.next_change().await
        };
        let (refused, answer) =
            self.registered.as_mut().map(|it| (it.outbox.sent(), it.inquiry.answer())).unzip();
        tokio::select! {
            biased;
            () = when_some(self.lifecycle.wake_at().map(sleep_until)) => self.lifecycle.tick(Instant::now()),
            facts = when_some(refused) => facts.into_iter().for_each(|it| self.do_without(it)),
            answer = when_some(answer) => {
                if let Some((question, answer)) = answer {
                    self.lifecycle.answered(&question, &answer, Instant::now());
                }
            }
            announced = when_some(self.announcing.as_mut()) => {
                self.announcing = None;
                let is_drained = announced.is_some();
                if let Some(options) = announced {
                    self.options = options;
                }
                let has_standbys = self.options.expects_standbys
                    || matches!(&self.ownership.stage, Stage::Registered(it) if it.holdings.has_standbys);
                let wait = self.options.stop_warm_up.map(|it| it + ANNOUNCE_MAX);
                let wait = wait.or(has_standbys.then_some(STANDBY_WAIT_MAX));
                self.lifecycle.announced(is_drained, wait, Instant::now());
            }
            event = event, if takes_events && self.lost.is_none() => {
                self.retry_at = event.is_err().then(|| Instant::now() + RETRY_AFTER);
                match event {
                    Ok(Change::Event(event)) => self.apply(event),
                    Ok(Change::Suspended) => {
                        log::warn!(worker = %self.worker(), "no keep-alive was acknowledged in time; suspended until a coordinator confirms the session");
                        self.lifecycle.suspend();
                    }
                    Ok(Change::Resumed) => {
                        log::warn!(worker = %self.worker(), "the session has survived; resuming");
                        self.lifecycle.resume(Instant::now());
                    }
                    Err(error) => self.excuse(error)?,
                }
            }
        }
        Ok(())
    }

    /// Lets a suspension end only with a lease that lasts beyond this clock reading.
    pub fn require_lease_until(&mut self, until: Duration) {
        if let Stage::Registered(registered) = &mut self.ownership.stage {
            registered.lease_min = until;
        }
    }

    /// Like [`Holder::vacate`], for good. See [`HolderOptions::force_stop_after`].
    pub fn stop(&mut self) {
        self.lifecycle.exit(Instant::now());
        self.vacate();
    }

    /// Like [`Holder::stop`], but discards what is not saved within the handoff timeout.
    pub fn insist(&mut self) {
        self.lifecycle.insist(Instant::now());
        self.stop();
    }

    /// Starts to hand everything off, once the cluster knows that this worker takes nothing more.
    pub fn vacate(&mut self) {
        if !self.lifecycle.begin_stop() {
            return;
        }
        // A worker that has announced its stop would not be granted the partitions whose state it keeps.
        if !self.lifecycle.keeps_any() {
            self.announce_stop(Duration::ZERO);
        }
        if self.announcing.is_none() {
            self.lifecycle.announced(false, None, Instant::now());
        }
    }

    /// Tells the cluster of the stop after a pause, if the worker is registered.
    fn announce_stop(&mut self, pause: Duration) {
        let Some(session) = self.session().map(Session::id) else { return };
        let worker = self.worker().clone();
        let client = self.client().clone();
        let mut options = self.options.clone();
        let announce = async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            // If the set cannot be read, as after its deletion, the known policies stay.
            if let Some(set) = &options.set
                && let Ok(found) = client.get_shard_set(set).without_states().await
            {
                options = options.with_policies(&found.value.options);
            }

            let stop = announce_stop(&client, &worker, session, options.stop_warm_up.is_some());
            let stopped = stop.await;
            stopped
                .inspect_err(|error| log::debug!(%worker, %error, "the stop was not announced"))
                .ok()
                .map(|_| options)
        };
        let announce = timeout(ANNOUNCE_MAX, announce).map(|it| it.ok().flatten());
        self.announcing = Some(announce.boxed());
    }

    /// Frees all partitions and removes the worker. The first poll ends every epoch that the host still holds.
    ///
    /// # Errors
    /// Fails like [`Ownership::leave`].
    pub async fn leave(mut self) -> Result<(), Error> {
        if let Stage::Registered(registered) = &self.ownership.stage {
            registered.holdings.revoke_all();
        }
        let is_clean = self.lifecycle.is_finished();
        let has_lost_state = self.lifecycle.abandon();
        self.notify();
        // The last reports may say that state was lost.
        if let Some(registered) = self.registered.as_mut().filter(|_| is_clean || has_lost_state) {
            drop(timeout(FLUSH_MAX, registered.outbox.flush()).await);
        }
        let left = self.ownership.leave().await;
        if let Some(lost) = self.lost {
            lost.close().await?;
        }
        left
    }

    /// Frees all partitions because the host has died, which counts against them.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable. The session then expires.
    pub async fn crashed(self) -> Result<(), Error> {
        let session = self.session().or(self.lost.as_ref());
        let Some(session) = session.filter(|_| self.lifecycle.holds_any()) else {
            return self.leave().await;
        };
        session.abandon();
        end_crashed(self.client(), session.id()).await?;
        self.options.lock.iter().for_each(|lock| lock.clear());
        Ok(())
    }

    /// Frees the partitions only when the session expires.
    pub fn abandon(self) {
        self.ownership.session().into_iter().for_each(Session::abandon);
    }

    fn worker(&self) -> &Name {
        &self.ownership.registration.worker
    }

    fn apply(&mut self, event: OwnershipEvent) {
        match &event {
            OwnershipEvent::Registered(id) => {
                log::info!(worker = %self.worker(), session = %id, "the worker is registered");
                let outbox = Outbox::new(self.client().clone(), *id, &self.options);
                let inquiry = Inquiry::new(self.client().clone(), self.worker().clone(), *id);
                let session = self.ownership.session().cloned();
                self.registered = session.map(|session| Registered { session, outbox, inquiry });
                if let Some(session) = self.session() {
                    session.lease().allow_suspension(self.options.keeps_state);
                }
                self.recovery = Recovery::default();
                self.ownership.registration.predecessor = None;
            }
            OwnershipEvent::SessionLost(loss) => {
                log::warn!(worker = %self.worker(), ?loss, "the session and its partitions are lost; registering again");
                self.lost = self.registered.take().map(|registered| registered.session);
            }
            // It was given back, or its session is about to be reported lost.
            OwnershipEvent::Assigned(it) | OwnershipEvent::Changed(it) if has_ended(it) => return,
            _ => {}
        }
        let is_deletion = matches!(event, OwnershipEvent::Deleted(_));
        self.lifecycle.apply(event, Instant::now());

        // The host stops them together, since they may send to each other.
        while is_deletion
            && let Stage::Registered(registered) = &mut self.ownership.stage
            && let Some(partition) = registered.take_deleted()
        {
            self.lifecycle.apply(OwnershipEvent::Deleted(partition), Instant::now());
        }
    }

    /// Acts on the host's answers now, as the next [`Holder::advance`] would. What it has stopped may no longer act.
    pub fn notify(&mut self) {
        for notice in std::mem::take(&mut self.lifecycle.notices) {
            let fact = match notice {
                Notice::Ready(id) => {
                    self.ownership.ready(&id);
                    continue;
                }
                Notice::Release(partition) => {
                    self.ownership.release(&partition);
                    continue;
                }
                Notice::Report(id, report) => (id, report, None),
                Notice::GiveBack(partition, error) => {
                    if self.log.is_due() {
                        log::warn!(partition = %partition.id(), error, "giving a partition back");
                    }
                    partition.revoke();
                    let report = Report::Failed(partition.epoch(), error);
                    (partition.id().clone(), report, Some(partition))
                }
            };
            if let Some(registered) = &mut self.registered {
                registered.outbox.push(fact);
            }
        }
    }

    /// Does what comes closest to a report that the cluster does not take.
    fn do_without(&mut self, (id, report, partition): Fact) {
        partition.iter().for_each(|it| self.ownership.release(it));
        if matches!(report, Report::PreloadFailed(_)) {
            self.ownership.ready(&id);
        }
    }
}

impl std::fmt::Debug for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Holder").field(&self.ownership).finish()
    }
}
