//! A job that runs on one copy of a service at a time.
//!
//! ```text
//! open a session -> campaign -> run the job on the host -> cancel it -> close the session -> repeat
//! ```
//!
//! Invariant: [`SingletonContext::is_held`] is false before another copy can lead.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use quorate_client::{
    Leadership, LockError, Session, SessionOptions, TransactionBuilder,
    internal::{RunLock, is_denial, when_some},
};
use quorate_core::Epoch;
use quorate_platform::task::inherit;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use crate::{
    Client, Error,
    background::{Background, LogLimit, OwnerClients},
    host::Host,
    pause,
    session::election_prefix,
    user_value::{UserValue, spawn},
};

/// The pause before this copy campaigns again.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// The error of a singleton's job. It is logged.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

/// This copy's candidacy for a singleton. Cheap to clone. Dropping the last clone cancels the job and resigns in the
/// background.
#[derive(Debug, Clone)]
#[must_use = "dropping a singleton cancels its job"]
pub struct Singleton {
    task: Shared<BoxFuture<'static, ()>>,
    stop: CancellationToken,
    _stop_on_drop: Arc<DropGuard>,
    denial: watch::Receiver<Option<quorate_client::Error>>,
}

/// One run of a singleton's job. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SingletonContext {
    client: quorate_client::Client,
    session: Session,
    leadership: Arc<Leadership>,
    notice: Arc<StopNotice>,
}

/// Tells one run of a job that this copy stops.
#[derive(Debug)]
struct StopNotice {
    stop: CancellationToken,
    /// Whether the job has asked for it, and so gets time to return.
    is_heeded: AtomicBool,
}

impl Client {
    /// Runs `job` on this runtime while this copy leads the election `name`, so on one copy at a time.
    ///
    /// The job's future is dropped when leadership is lost. If the job returns or panics, this copy
    /// resigns and campaigns again a second later, so the job starts again somewhere. A runtime that
    /// stays blocked for the session TTL resigns too.
    /// [`Singleton::denied`] reports a missing permission.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn singleton<F, Job>(&self, name: &str, job: F) -> Singleton
    where
        F: Fn(SingletonContext) -> Job + Send + Sync + 'static,
        Job: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let job = Arc::new(UserValue::new(job));
        let start = move |context| spawn(&job, async move |job| job(context).await);
        self.background.singletons.lock().insert(name.to_owned(), self.session_ttl);
        let stop = self.background.closing.child_token();
        if stop.is_cancelled() {
            tracing::warn!(singleton = name, "the client is closed, so the job never runs");
        }
        let (denials, denial) = watch::channel(None);
        let candidate = Candidate {
            denials,
            name: name.to_owned(),
            clients: OwnerClients::of(self),
            background: self.background.clone(),
            host: self.host(),
            ttl: self.session_ttl,
            start: Box::new(start),
            lock: self.background.run_lock(&format!("singleton-{name}")),
            stop: stop.clone(),
        };
        let task = self
            .background
            .owners
            .spawn_on(inherit(candidate.run(self.clone())), &self.background.runtime);
        // An error means that the node was shut down, which ends the job too.
        let task = task.map(drop).boxed().shared();
        Singleton { task, _stop_on_drop: Arc::new(stop.clone().drop_guard()), stop, denial }
    }
}

impl Singleton {
    /// Waits until the cluster refuses this copy's campaign for its credentials or roles, and returns the error, which
    /// names what is missing. The copy tries again every second, so granting the permission is enough. Cancel-safe.
    pub fn denied(&self) -> impl Future<Output = Error> + Send + use<> {
        let mut denial = self.denial.clone();
        async move {
            let denied = denial.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            when_some(denied.map(std::future::ready)).await.into()
        }
    }

    /// Cancels the job, waits until it has ended, and resigns, also for its clones. A job that heeds [`SingletonContext::stopping`] is asked
    /// to return instead.
    pub async fn stop(self) {
        self.stop.cancel();
        self.task.await;
    }
}

impl SingletonContext {
    /// Returns the epoch of this run: every later run, on any copy, has a higher one.
    /// Its [`token`](Epoch::token) is the fencing token.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.leadership.epoch()
    }

    /// Returns whether this copy is still the leader. Check it before an external side effect. Once
    /// false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.leadership.is_held()
    }

    /// Returns whether this copy is stopping. A job that has called this or [`SingletonContext::stopping`] gets up to the
    /// session TTL to return before it is cancelled, and leads until then.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.notice.is_heeded.store(true, Ordering::Relaxed);
        self.notice.stop.is_cancelled()
    }

    /// Waits until [`SingletonContext::is_stopping`] is true. Cancel-safe.
    pub async fn stopping(&self) {
        if !self.is_stopping() {
            self.notice.stop.cancelled().await;
        }
    }

    /// Starts a fenced transaction. Once another copy can lead, it fails with `SESSION_EXPIRED`. If an
    /// operator deletes the election's key, its precondition fails.
    pub fn transaction(&self) -> TransactionBuilder {
        self.client.transaction().guard_session(&self.session).when_exists(self.leadership.key())
    }
}

type RunningJob = AbortOnDropHandle<Result<(), String>>;

struct Candidate {
    name: String,
    clients: OwnerClients,
    background: Arc<Background>,
    host: Host,
    ttl: Duration,
    start: Box<dyn Fn(SingletonContext) -> RunningJob + Send + Sync>,
    lock: Option<Arc<RunLock>>,
    /// Why the last campaign was denied, until the next one starts.
    denials: watch::Sender<Option<quorate_client::Error>>,
    stop: CancellationToken,
}

impl Candidate {
    async fn run(mut self, client: Client) {
        let mut log = LogLimit::default();
        let Some(mut is_paused) = self.stop.run_until_cancelled(self.follow_pauses(client)).await
        else {
            return;
        };
        let mut unclosed = None;
        while self.stop.run_until_cancelled(is_paused.wait_for(|it| !it)).await.is_some() {
            let stop = self.stop.child_token();
            let stop_if_paused = async {
                if is_paused.wait_for(|it| *it).await.is_ok() {
                    tracing::warn!(
                        singleton = self.name,
                        "a stopping node ends the quorum; stopping until it is back"
                    );
                    stop.cancel();
                }
                std::future::pending().await
            };
            self.denials.send_replace(None);
            let ended = tokio::select! {
                biased;
                never = stop_if_paused => never,
                ended = self.term(&stop, &mut unclosed) => ended,
            };
            if let Err(LockError::Call(error)) = &ended
                && is_denial(error)
            {
                self.denials.send_replace(Some(error.clone()));
            }
            if let Some(clients) = self.clients.after_restore() {
                tracing::warn!(
                    singleton = self.name,
                    "the cluster was restored; campaigning again"
                );
                self.clients = clients;
            } else if let Err(error) = ended
                && log.is_due()
            {
                tracing::warn!(singleton = self.name, %error, "cannot campaign; retrying");
            }
            let pause = async {
                sleep(RESTART_AFTER).await;
                self.host.responds().await;
            };
            self.stop.run_until_cancelled(pause).await;
        }
    }

    /// Only copies with embedded nodes take the quorum along when they stop.
    async fn follow_pauses(&self, client: Client) -> watch::Receiver<bool> {
        let key = pause::singleton_key(&self.name);
        let mut log = LogLimit::default();
        while self.background.node.get().is_some() {
            let followed = async {
                pause::resume(&self.clients.control, &key).await?;
                pause::follow(&client, &key).await
            };
            match followed.await {
                Ok(is_paused) => return is_paused,
                Err(error) if log.is_due() => {
                    tracing::warn!(singleton = self.name, %error, "cannot campaign; retrying")
                }
                Err(_) => {}
            }
            sleep(RESTART_AFTER).await;
        }
        watch::channel(false).1
    }

    /// Campaigns and runs the job under one session. `unclosed` is the last one, if the cluster may still have it.
    async fn term(
        &self,
        stop: &CancellationToken,
        unclosed: &mut Option<Session>,
    ) -> Result<(), LockError> {
        let label = Some(format!("singleton {}", self.name));
        let options = SessionOptions { label, ..SessionOptions::new(self.ttl) };
        let opening = self.clients.control.open_session(options);
        let Some(session) = stop.run_until_cancelled(opening).await else { return Ok(()) };
        let session = session?;
        // After an outage, it would keep its place in the election for another TTL. If this fails too, it expires.
        if let Some(previous) = unclosed.take().filter(|it| it.id().restore == session.id().restore)
        {
            drop(stop.run_until_cancelled(previous.close()).await);
        }
        if let Some(lock) = &self.lock {
            stop.run_until_cancelled(lock.declare(&self.clients.control, session.id())).await;
            stop.run_until_cancelled(lock.end_dead_sessions(&self.clients.control)).await;
        }
        let notice = Arc::new(StopNotice { stop: stop.clone(), is_heeded: false.into() });
        let stopped = async {
            stop.cancelled().await;
            if notice.is_heeded.load(Ordering::Relaxed) {
                self.background.aborting.run_until_cancelled(sleep(self.ttl)).await;
            }
        };
        // Dropping the leadership resigns, so it is kept until the job has ended.
        let (mut leadership, mut job) = (None, None);
        let led = tokio::select! {
            biased;
            () = stopped => Ok(()),
            () = self.host.blocked(self.ttl) => {
                tracing::warn!(singleton = self.name, blocked = ?self.ttl, "the host is blocked; resigning");
                job = None;
                Ok(())
            }
            led = self.lead((&session, notice.clone()), &mut leadership, &mut job) => led,
            never = when_some(self.lock.as_ref().map(|it| it.witness(&self.clients.control))) => match never {},
        };
        if let Some(job) = job {
            job.abort();
            let ended = self.background.aborting.run_until_cancelled(timeout(self.ttl, job)).await;
            if matches!(ended, Some(Err(_))) {
                tracing::warn!(
                    singleton = self.name,
                    "the cancelled job does not yield; resigning"
                );
            }
        }
        match session.close().await {
            Ok(()) => self.lock.iter().for_each(|lock| lock.clear()),
            Err(error) => {
                tracing::debug!(singleton = self.name, %error, "cannot close the session");
                *unclosed = Some(session.clone());
            }
        }
        led
    }

    /// Campaigns and starts the job. Returns when the job has ended or must be cancelled; in the
    /// second case, `job` holds it.
    async fn lead(
        &self,
        (session, notice): (&Session, Arc<StopNotice>),
        leadership: &mut Option<Arc<Leadership>>,
        job: &mut Option<RunningJob>,
    ) -> Result<(), LockError> {
        let (singleton, label) = (self.name.as_str(), self.clients.fenced.config().label.clone());
        let won = session.campaign_at(&election_prefix(singleton), label).await?;
        let leadership = leadership.insert(Arc::new(won));
        tracing::info!(singleton, token = leadership.epoch().token(), "starting the job");
        let (client, session) = (self.clients.fenced.clone(), session.clone());
        let context = SingletonContext { client, session, leadership: leadership.clone(), notice };
        let ended = tokio::select! {
            biased;
            loss = leadership.lost() => {
                tracing::warn!(singleton, ?loss, "leadership is lost; cancelling the job");
                return Ok(());
            }
            ended = job.insert((self.start)(context)) => ended,
        };
        *job = None;
        match ended {
            Ok(Ok(())) => tracing::info!(singleton, "the job returned; resigning"),
            Ok(Err(error)) => tracing::error!(singleton, %error, "the job failed; resigning"),
            Err(error) => tracing::error!(singleton, %error, "the job did not finish; resigning"),
        }
        Ok(())
    }
}
