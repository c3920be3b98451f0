//! Waits for a grant.
//!
//! The request belongs to a session that nothing else uses. So whenever the wait is abandoned, closing that session withdraws
//! the request, and releases a grant that has just been made.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_core::{AllocationId, Job};
use quorate_platform::log;
use quorate_proto::v1;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    PoolHandle, Waiting,
    calls::{enqueue, wait_of},
    feed::Follower,
    grant::PoolGrant,
};
use crate::{
    cluster::level::any_status,
    error::{Error, ErrorKind},
    internal::when_some,
    sessions::session::{
        Opening, Retries, Session, SessionLoss, SessionOptions, Unclaimed, has_ended,
    },
};

/// The first and the longest pause before asking why the request waits.
const EXPLAIN_MIN: Duration = Duration::from_secs(1);
const EXPLAIN_MAX: Duration = Duration::from_secs(30);

type Listener = Arc<dyn Fn(&Waiting) + Send + Sync>;

/// A request for a grant. Await it.
#[derive(Clone)]
#[must_use = "nothing is requested until it is awaited"]
pub struct Acquire {
    pool: PoolHandle,
    request: v1::LeaseRequest,
    session: SessionOptions,
    timeout: Option<Duration>,
    listener: Option<Listener>,
}

/// Why no grant was acquired. The request is no longer in the queue.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The timeout has passed. This is why the request waited, if that is known.
    #[error("not granted in time{}", .0.as_ref().map(|it| format!(": {}", it.message)).unwrap_or_default())]
    Timeout(Option<Waiting>),
    /// An operator has withdrawn the request, or ended its session.
    #[error("the request was withdrawn, or its session was ended")]
    Withdrawn,
    /// A call failed. The reason `CAPACITY_EXCEEDED` means that the request can never be granted.
    #[error(transparent)]
    Call(#[from] Error),
}

impl Acquire {
    pub(super) fn new(pool: PoolHandle, amount: BTreeMap<String, u64>) -> Self {
        let mut request = v1::LeaseRequest::default();
        (request.pool, request.amount) = (pool.name.clone(), amount);
        Self { pool, request, session: SessionOptions::default(), timeout: None, listener: None }
    }

    /// Charges the grant to a tenant. A pool without tenants needs none.
    pub fn tenant(mut self, tenant: impl AsRef<str>) -> Self {
        self.request.tenant = tenant.as_ref().to_owned();
        self
    }

    /// Sets the priority among the tenant's requests. Higher ones are served first, and preempted last.
    pub fn priority(mut self, priority: u32) -> Self {
        self.request.priority = priority;
        self
    }

    /// Limits the wait, also for an unavailable cluster. A request that fits is granted even with a limit of zero.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets the options of the grant's session. Its TTL is how long a dead holder keeps the resources.
    pub fn session(self, session: SessionOptions) -> Self {
        Self { session, ..self }
    }

    /// Calls `listener` once the request has waited for a second, and when it is found to wait for another reason.
    pub fn on_wait(self, listener: impl Fn(&Waiting) + Send + Sync + 'static) -> Self {
        Self { listener: Some(Arc::new(listener)), ..self }
    }

    /// A request keeps its place through an outage of the cluster. One whose session has expired queues again.
    async fn run(self) -> Result<PoolGrant, AcquireError> {
        let mut retries = Retries::new(self.timeout);
        loop {
            let (session, id) = match self.enqueue().await {
                Err(AcquireError::Call(error)) => {
                    retries.pause(error).await?;
                    continue;
                }
                queued => queued?,
            };
            retries.has_queued = true;
            match self.wait(&session, id, retries.deadline).await {
                Ok(Some(grant)) => return Ok(grant),
                Ok(None) => log::warn!(
                    pool = self.pool.name,
                    "the request lost its session, and queues again"
                ),
                Err(AcquireError::Withdrawn) if session.predates_switch() => log::warn!(
                    pool = self.pool.name,
                    "the cluster has switched from a rival; the request queues again"
                ),
                Err(error) => return Err(abandon(&session, error).await),
            }
        }
    }

    async fn enqueue(&self) -> Result<(Session, AllocationId), AcquireError> {
        if let Some(queued) = self.enqueue_and_open().await? {
            return Ok(queued);
        }
        let session = self.pool.client.open_session(self.session.clone()).await?;
        match enqueue(&self.pool.client, &self.request, session.id()).await {
            Ok(queued) => Ok((session, queued.value)),
            Err(error) => Err(abandon(&session, error.into()).await),
        }
    }

    /// Opens the session and makes the request in one call. Returns `None` if the cluster has done neither.
    async fn enqueue_and_open(&self) -> Result<Option<(Session, AllocationId)>, Error> {
        let client = &self.pool.client;
        let SessionOptions { ttl, label, margin } = self.session.clone();
        let label = label.unwrap_or_else(|| client.config().label.clone());
        let status = any_status(client);
        let Some(opening) = Opening::prepare(status, ttl, label).await? else { return Ok(None) };

        let sent_at = client.config().clock.now();
        let unclaimed = Unclaimed::new(client, &opening);
        let enqueue = enqueue(client, &self.request, opening.provisional);
        let id = match enqueue.opening(opening.clone()).await {
            Ok(queued) => queued.value,
            Err(error) if has_ended(&error) => return Ok(None),
            Err(error) => {
                if error.kind() == ErrorKind::Rejected {
                    unclaimed.close().await;
                }
                return Err(error.before_write());
            }
        };

        let session = unclaimed.claim().await.map_err(Error::before_write)?;
        Ok(Some((client.keep_session(session, ttl, margin, sent_at), id)))
    }

    /// Returns `None` if the session ran out.
    async fn wait(
        &self,
        session: &Session,
        id: AllocationId,
        deadline: Option<Instant>,
    ) -> Result<Option<PoolGrant>, AcquireError> {
        let mut follower = Follower::new(&self.pool.client, id.clone());
        let granted = session.await_turn(async {
            loop {
                let Some(seen) = follower.next().await? else {
                    // The request is also deleted when the session expires, and a keep-alive may not have said so yet.
                    return if session.is_valid() {
                        Err(AcquireError::Withdrawn)
                    } else {
                        Ok(None)
                    };
                };
                if let Some(epoch) = seen.allocation.grant().map(|it| it.epoch) {
                    return Ok(Some((epoch, seen)));
                }
            }
        });
        let granted = tokio::select! {
            biased;
            granted = granted => granted,
            () = when_some(self.listener.as_ref().map(|it| self.explain(&id, it))) => return Ok(None),
            reason = when_some(deadline.map(|at| self.time_out(&id, at))) => return Err(AcquireError::Timeout(reason)),
        };
        let granted = match granted {
            Ok(granted) => granted?,
            Err(SessionLoss::Unheard) => None,
            Err(_) => return Err(AcquireError::Withdrawn),
        };
        Ok(granted.map(|(epoch, seen)| PoolGrant::new(session.clone(), epoch, &seen, follower)))
    }

    /// Never returns.
    async fn explain(&self, id: &AllocationId, listener: &Listener) {
        let (mut pause, mut last) = (EXPLAIN_MIN, None);
        loop {
            sleep(pause).await;
            pause = (2 * pause).min(EXPLAIN_MAX);
            let found = wait_of(&self.pool.client, id).await;
            if let Some(wait) = found.filter(|it| last.as_ref() != Some(it)) {
                listener(last.insert(wait));
            }
        }
    }

    /// Waits for the deadline, and returns why the request still waits. One that the leader is about to grant gets a little longer.
    async fn time_out(&self, id: &AllocationId, deadline: Instant) -> Option<Waiting> {
        sleep_until(deadline).await;
        let found = tokio::time::timeout(EXPLAIN_MIN, wait_of(&self.pool.client, id)).await.ok()?;
        if found.as_ref().is_none_or(|it| it.reason == "next") {
            sleep(EXPLAIN_MIN).await;
        }
        found
    }
}

/// Describes the job that a request is for.
pub fn for_job(mut acquire: Acquire, job: Job) -> Acquire {
    acquire.request.job = Some(job.into());
    acquire
}

/// Closes the session of a request that has failed.
async fn abandon(session: &Session, error: AcquireError) -> AcquireError {
    if let Err(error) = session.close().await {
        log::debug!(%error, "the request is withdrawn when its session expires");
    }
    error
}

impl IntoFuture for Acquire {
    type Output = Result<PoolGrant, AcquireError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for Acquire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acquire").field("request", &self.request).finish_non_exhaustive()
    }
}
