//! Sends keep-alives for all sessions of a client over one stream.
//!
//! ```text
//!   due sessions -> t0 -> send -> timely response: extend from t0; renew after a third of the TTL
//!                           \-> error, timeout: another coordinator, immediately if one is untried
//! ```
//!
//! While a response is late, the request is also sent over other connections, and the first response counts (hedging).
//! Behind a load balancer, a new connection may lead to the same frozen coordinator, so a TTL must have room for many tries.
//!
//! All holders learn of a restore here, whatever their TTL. When any call or watch of the client meets another cluster, all
//! sessions are renewed immediately. They end unless their own cluster still responds.
//!
//! Invariants: a stream has one request in flight at a time, so each response matches it. A session that
//! its holder considers lost is no longer renewed. The task ends when no sessions remain.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use quorate_core::{SessionId, store::mutation::InternalMutation};
use quorate_platform::{log, task::inherit};
use quorate_proto::{Reason, v1};
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Link,
    lease::{Lease, SessionLoss},
    stream::KeepAliveStream,
};
use crate::{
    call::{
        connection::Connection,
        endpoint_pool::{TriedEndpoints, delay},
    },
    config::Backoff,
    error::{Effect, Error},
};

/// The number of keep-alives per TTL.
const INTERVALS_PER_TTL: u32 = 3;
/// A request is sent over at least this many connections before it times out.
const CONNECTIONS_PER_REQUEST: u32 = 4;
/// The minimum number of coordinators that are asked within the timeout of a request, while they refuse it.
const TRIES_PER_TIMEOUT: u32 = 8;
/// The maximum number of sessions in one request.
const SESSIONS_MAX: usize = 1_000;
/// The longest wait for one coordinator once a restored cluster has responded. That cluster may not know of a long TTL, and
/// then waits only as long as for the default one.
const REPLACED_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// The sessions that a client renews, and the background task that renews them.
#[derive(Debug)]
pub(crate) struct Keeper {
    link: Arc<Link>,
    kept: Arc<KeptSessions>,
}

#[derive(Debug, Default)]
struct KeptSessions {
    table: Mutex<Table>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Table {
    sessions: BTreeMap<SessionId, KeptSession>,
    task: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct KeptSession {
    lease: Arc<Lease>,
    interval: Duration,
    due: Instant,
}

impl Keeper {
    pub(crate) fn new(link: Arc<Link>) -> Self {
        Self { link, kept: Arc::default() }
    }

    /// Starts renewing a session whose lease counts from the clock reading `sent_at`. Must be called within a runtime.
    pub(crate) fn keep(&self, lease: Arc<Lease>, ttl: Duration, sent_at: Duration) {
        let interval = ttl / INTERVALS_PER_TTL;
        // A busy cluster is slow to open sessions, and that time is already gone from the lease.
        let age = lease.now().saturating_sub(sent_at);
        let due = Instant::now() + interval.saturating_sub(age);

        let mut table = self.kept.table.lock();
        table.sessions.insert(lease.id(), KeptSession { lease, interval, due });
        // The task also ends when its runtime shuts down.
        if table.task.as_ref().is_none_or(JoinHandle::is_finished) {
            let task = Task {
                link: self.link.clone(),
                kept: self.kept.clone(),
                stream: None,
                tried: TriedEndpoints::default(),
                responders: Responders::default(),
                rounds: 0,
            };
            table.task =
                self.link.embedding.runtime().map(|runtime| runtime.spawn(inherit(task.run())));
        }
        drop(table);
        self.kept.added.notify_one();
    }

    /// Stops renewing all sessions, ends their leases, and returns their ids.
    pub(crate) fn end_all(&self) -> Vec<SessionId> {
        let sessions = std::mem::take(&mut self.kept.table.lock().sessions);
        self.kept.added.notify_one();
        sessions.values().for_each(|it| it.lease.end(SessionLoss::Closed));
        sessions.into_keys().collect()
    }

    /// Stops renewing a session.
    pub(crate) fn forget(&self, id: SessionId) {
        self.kept.table.lock().sessions.remove(&id);
        self.kept.added.notify_one();
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        if let Some(task) = self.kept.table.lock().task.take() {
            task.abort();
        }
    }
}

struct Task {
    link: Arc<Link>,
    kept: Arc<KeptSessions>,
    stream: Option<KeepAliveStream>,
    tried: TriedEndpoints,
    responders: Responders,
    rounds: u32,
}

/// Who has responded at the endpoints that were tried in vain.
#[derive(Default)]
struct Responders {
    has_other_cluster: bool,
    /// A coordinator that refuses does not name its cluster.
    may_have_own_cluster: bool,
}

/// The task's next action.
enum Action {
    Send { sessions: Vec<Arc<Lease>>, response_timeout: Duration },
    Wait(Instant),
    Exit,
}

impl Task {
    async fn run(mut self) {
        loop {
            match self.next_action() {
                Action::Exit => return,
                Action::Wait(until) => {
                    let added = self.kept.clone();
                    tokio::select! {
                        biased;
                        () = added.added.notified() => {}
                        () = self.link.watermark.sessions_in_doubt() => self.make_all_due(),
                        () = sleep_until(until) => {}
                    }
                }
                Action::Send { sessions, response_timeout } => {
                    // Taken before sending, so that the transit time counts against the lease.
                    let (t0, now) = (sessions[0].now(), Instant::now());
                    match self.exchange(&sessions, response_timeout).await {
                        Ok(ended) => self.answered(&sessions, &ended, t0, now),
                        Err(error) => self.failed(&error, now, response_timeout).await,
                    }
                }
            }
        }
    }

    fn make_all_due(&self) {
        let now = Instant::now();
        for kept in self.kept.table.lock().sessions.values_mut() {
            kept.due = now;
        }
    }

    /// Chooses the next action. When a session is due, sessions that are at least halfway through
    /// their interval are renewed with it, so that they stay batched.
    fn next_action(&self) -> Action {
        let mut table = self.kept.table.lock();
        table.sessions.retain(|_, kept| kept.lease.loss().is_none());
        let Some(first) = table.sessions.values().map(|kept| kept.due).min() else {
            table.task = None;
            return Action::Exit;
        };
        let now = Instant::now();
        if first > now {
            return Action::Wait(first);
        }
        let due = table.sessions.values().filter(|kept| kept.due <= now + kept.interval / 2);
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|kept| kept.due);
        due.truncate(SESSIONS_MAX);
        let shortest = due.iter().map(|kept| kept.interval).min().unwrap_or_default();
        let sessions = due.into_iter().map(|kept| kept.lease.clone()).collect();
        let mut response_timeout = shortest * 2 / 3;
        if self.link.watermark.successor().is_some() {
            response_timeout = response_timeout.min(REPLACED_TIMEOUT_MAX);
        }
        Action::Send { sessions, response_timeout }
    }

    /// Sends one keep-alive request, and returns the sessions that the response reports as ended.
    async fn exchange(
        &mut self,
        sessions: &[Arc<Lease>],
        response_timeout: Duration,
    ) -> Result<Vec<SessionId>, Error> {
        let sessions = sessions.iter().map(|lease| lease.id().into()).collect();
        let request = v1::KeepAliveRequest { sessions };
        let link = self.link.clone();
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => KeepAliveStream::new(self.pick()),
        };
        let stream = self.stream.insert(stream);

        let pause = (response_timeout / CONNECTIONS_PER_REQUEST).max(link.pool.stagger());
        let hedged = hedge(&link, stream.connection().clone(), &request, pause);
        let (faster, ended) = tokio::select! {
            biased;
            ended = stream.renew(&link, request.clone()) => return ended,
            () = sleep(response_timeout) => return Err(Error::timed_out(Effect::None, response_timeout)),
            hedged = hedged => hedged,
        };
        self.stream = Some(faster);
        Ok(ended)
    }

    fn pick(&mut self) -> Arc<Connection> {
        let pool = &self.link.pool;
        if self.tried.len() >= pool.len() {
            self.responders = Responders::default();
        }
        pool.connection(pool.pick_again(&mut self.tried))
    }

    fn answered(&mut self, sent: &[Arc<Lease>], ended: &[SessionId], t0: Duration, now: Instant) {
        if let Some(stream) = &self.stream {
            self.link.pool.served(stream.connection());
        }
        (self.tried, self.rounds) = (TriedEndpoints::default(), 0);
        self.responders = Responders::default();
        let mut table = self.kept.table.lock();
        for lease in sent {
            if ended.contains(&lease.id()) {
                lease.end(SessionLoss::Ended);
                table.sessions.remove(&lease.id());
                continue;
            }
            let counts_from_response = InternalMutation::LeaseFromResponse.is_planted();
            lease.extend(if counts_from_response { lease.now() } else { t0 });
            if let Some(kept) = table.sessions.get_mut(&lease.id()) {
                kept.due = now + kept.interval;
            }
        }
    }

    /// Fails over to another coordinator, backing off only once all have been tried.
    async fn failed(&mut self, error: &Error, sent_at: Instant, response_timeout: Duration) {
        let is_denied =
            matches!(error.reason(), Some(Reason::PermissionDenied | Reason::Unauthenticated));
        if is_denied && self.rounds == 0 {
            log::warn!(%error, "a keep-alive was refused");
        }
        let pool = &self.link.pool;
        if let Some(stream) = self.stream.take() {
            let index = stream.connection().endpoint;
            log::debug!(endpoint = %pool.endpoint(index), %error, "keep-alive failed");
            pool.failed(stream.connection(), sent_at, error);
            self.tried.add(index);
            match error.reason() {
                Some(Reason::WrongCluster) => self.responders.has_other_cluster = true,
                Some(_) => self.responders.may_have_own_cluster = true,
                None => {}
            }
        }
        if self.tried.len() >= pool.len() {
            // A restore ends every session, and so does a cluster that was set up anew. What they held may be granted again.
            let is_replaced =
                self.responders.has_other_cluster && !self.responders.may_have_own_cluster;
            if is_replaced || self.link.watermark.successor().is_some() {
                let sessions = std::mem::take(&mut self.kept.table.lock().sessions);
                sessions.values().for_each(|kept| kept.lease.end(SessionLoss::Ended));
            }
            // A round with few endpoints has met few coordinators, so the next one comes sooner.
            let endpoints = u32::try_from(pool.len()).unwrap_or(u32::MAX).min(TRIES_PER_TIMEOUT);
            let wait_max = response_timeout * endpoints / TRIES_PER_TIMEOUT;
            let wait = delay(self.link.config.backoff, self.rounds).min(wait_max);
            self.rounds = self.rounds.saturating_add(1);
            tokio::time::sleep(wait).await;
        }
    }
}

/// Sends `request` over one more connection after each `pause` at most: those of the other endpoints, and then maybe new ones. Returns the
/// first stream that responds, and the sessions that have ended. It never fails, since `slow` may still respond.
async fn hedge(
    link: &Link,
    slow: Arc<Connection>,
    request: &v1::KeepAliveRequest,
    pause: Duration,
) -> (KeepAliveStream, Vec<SessionId>) {
    let mut tried = TriedEndpoints::default();
    tried.add(slow.endpoint);
    let mut asked = vec![slow];
    let mut renewals = FuturesUnordered::new();
    // Without jitter, the clients of a round-robin balancer would keep their order, and each meet the same coordinator again.
    let jittered = || Instant::now() + delay(Backoff { min: pause, max: pause }, 0);
    let mut next_at = jittered();
    loop {
        tokio::select! {
            biased;
            Some((stream, result)) = renewals.next() => match result {
                Ok(ended) => return (stream, ended),
                Err(error) => log::debug!(%error, "a hedged keep-alive failed"),
            },
            () = sleep_until(next_at) => {
                next_at = jittered();
                let connection = link.pool.connection_except(link.pool.pick_again(&mut tried), &asked);
                asked.push(connection.clone());
                let mut stream = KeepAliveStream::new(connection);
                renewals.push(async move {
                    let result = stream.renew(link, request.clone()).await;
                    (stream, result)
                });
            }
        }
    }
}
