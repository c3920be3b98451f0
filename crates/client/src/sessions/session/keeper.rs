//! Sends keep-alives for all sessions of a client over one stream.
//!
//! ```text
//!   due sessions -> t0 -> send -> timely response: extend from t0; renew after a third of the TTL
//!                           \-> error, timeout: another coordinator, immediately if one is untried
//! ```
//!
//! All holders learn of a restore here, whatever their TTL. When any call or watch of the client meets another cluster, all
//! sessions are renewed immediately. They end unless their own cluster still responds.
//!
//! Invariants: only one request is in flight at a time, so each response matches it. A session that
//! its holder considers lost is no longer renewed. The task ends when no sessions remain.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::channel::mpsc;
use parking_lot::Mutex;
use quorate_core::{SessionId, mutation::InternalMutation};
use quorate_platform::{log, task::inherit};
use quorate_proto::{
    ConvertError, Reason,
    convert::Header,
    v1::{self, session_service_client::SessionServiceClient},
};
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};
use tonic::Streaming;

use super::{
    Link,
    lease::{Lease, SessionLoss},
};
use crate::{
    call::{
        endpoint_pool::{EndpointIndex, TriedEndpoints, delay},
        watermark::Identity,
    },
    error::{Effect, Error},
};

/// The number of keep-alives per TTL.
const INTERVALS_PER_TTL: u32 = 3;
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

    /// Starts renewing a session. Must be called within a runtime.
    pub(crate) fn keep(&self, lease: Arc<Lease>, ttl: Duration) {
        let interval = ttl / INTERVALS_PER_TTL;
        let mut table = self.kept.table.lock();
        let due = Instant::now() + interval;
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
    stream: Option<Stream>,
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

struct Stream {
    index: EndpointIndex,
    requests: mpsc::UnboundedSender<v1::KeepAliveRequest>,
    /// `None` until the stream is open.
    answers: Option<Streaming<v1::KeepAliveResponse>>,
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
                        Err(error) => self.failed(&error, response_timeout).await,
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
        let answer = timeout(response_timeout, self.answer(request)).await;
        let answer = answer.map_err(|_| Error::timed_out(Effect::None, response_timeout))??;
        let unreadable = |error: ConvertError| Error::unreadable(Effect::None, &error);
        let header = Header::of(answer.header).map_err(unreadable)?;
        let Header { cluster_id, restore_epoch, .. } = header;
        // Check only the cluster identity. This is not a read, so its revision does not raise the
        // watermark.
        let same = self.link.watermark.check(Identity { cluster_id, restore_epoch });
        same.map_err(|message| Error::wrong_cluster(Effect::None, message))?;
        Ok(answer.ended.into_iter().map(Into::into).collect())
    }

    async fn answer(
        &mut self,
        request: v1::KeepAliveRequest,
    ) -> Result<v1::KeepAliveResponse, Error> {
        let status = |status| Error::from_status(&status, Effect::None);
        let (requests, receiver) = mpsc::unbounded();
        let (stream, receiver) = match self.stream.take() {
            Some(stream) => (self.stream.insert(stream), None),
            None => {
                let index = self.pick();
                let stream = Stream { index, requests, answers: None };
                (self.stream.insert(stream), Some(receiver))
            }
        };
        // The queue holds at most one request, since the next is sent after the response. A send
        // error can be ignored: reading a closed stream reports the cause.
        let _ = stream.requests.unbounded_send(request);
        if let Some(receiver) = receiver {
            let channel = self.link.pool.channel(stream.index);
            let opened = SessionServiceClient::new(channel).keep_alive(receiver).await;
            stream.answers = Some(opened.map_err(status)?.into_inner());
        }
        let ended = || Error::deadline_exceeded("the coordinator ended the stream");
        let answers = stream.answers.as_mut().ok_or_else(ended)?;
        answers.message().await.map_err(status)?.ok_or_else(ended)
    }

    fn pick(&mut self) -> EndpointIndex {
        let pool = &self.link.pool;
        pool.pick(&mut self.tried).unwrap_or_else(|| {
            self.tried = TriedEndpoints::default();
            self.responders = Responders::default();
            pool.pick(&mut self.tried).expect("a pool is never empty")
        })
    }

    fn answered(&mut self, sent: &[Arc<Lease>], ended: &[SessionId], t0: Duration, now: Instant) {
        if let Some(stream) = &self.stream {
            self.link.pool.succeeded(stream.index);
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
    async fn failed(&mut self, error: &Error, response_timeout: Duration) {
        let is_denied =
            matches!(error.reason(), Some(Reason::PermissionDenied | Reason::Unauthenticated));
        if is_denied && self.rounds == 0 {
            log::warn!(%error, "a keep-alive was refused");
        }
        let pool = &self.link.pool;
        if let Some(stream) = self.stream.take() {
            log::debug!(endpoint = %pool.endpoint(stream.index), %error, "keep-alive failed");
            pool.failed(stream.index);
            self.tried.add(stream.index);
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
            let wait = delay(self.link.config.backoff, self.rounds).min(response_timeout);
            self.rounds = self.rounds.saturating_add(1);
            tokio::time::sleep(wait).await;
        }
    }
}
