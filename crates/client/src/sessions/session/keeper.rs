//! Sends keep-alives for all sessions of a client over one stream.
//!
//! ```text
//!   due sessions -> t0 -> send -> response: extend from t0; renew after a third of the TTL
//!                           |---> error: another coordinator, immediately if one is untried
//!                           \---> silence: keep waiting, and ask another coordinator too
//! ```
//!
//! A coordinator that is short of CPU looks just like a frozen one. So a request waits for as long as its response could extend a
//! lease, and the first response counts (hedging). Otherwise the clients of an overloaded cluster would discard every response,
//! and their retries would keep it overloaded. Behind a load balancer, a new connection may lead to the same frozen coordinator,
//! so a TTL must have room for many tries.
//!
//! All holders learn of a restore here, whatever their TTL. When any call or watch of the client meets another cluster, all
//! sessions are renewed immediately. They end unless their own cluster still responds.
//!
//! Invariants: a stream has one request in flight at a time, so each response matches it. A session that
//! its holder considers lost is no longer renewed. The task ends when no sessions remain.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{SessionId, store::mutation::InternalMutation};
use quorate_platform::{log, task::inherit};
use quorate_proto::Reason;
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use super::{
    Link,
    in_flight::{InFlight, Request},
    lease::{Lease, SessionLoss},
    stream::KeepAliveStream,
};
use crate::{
    call::endpoint_pool::{TriedEndpoints, delay},
    config::Backoff,
    error::{Effect, Error},
};

/// The number of keep-alives per TTL.
const INTERVALS_PER_TTL: u32 = 3;
/// Behind a load balancer, this many further connections are tried before a request is late.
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
                in_flight: InFlight::default(),
                tries: Tries::default(),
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
    /// The stream that responded last, while it has no request.
    stream: Option<KeepAliveStream>,
    in_flight: InFlight,
    tries: Tries,
}

/// What has happened since the last response.
#[derive(Default)]
struct Tries {
    /// No request is sent before this time.
    next_at: Option<Instant>,
    asked: TriedEndpoints,
    failures: Failures,
    /// How often the task has backed off.
    rounds: u32,
}

/// The endpoints that have failed or are late, until all have, and who has responded there.
#[derive(Default)]
struct Failures {
    endpoints: TriedEndpoints,
    has_other_cluster: bool,
    /// A coordinator that refuses does not name its cluster.
    may_have_own_cluster: bool,
}

/// The times that follow from the kept sessions.
struct Schedule {
    /// When the first session is due.
    due: Instant,
    /// How long a response may take before its connection counts as silent.
    timeout: Duration,
}

impl Task {
    async fn run(mut self) {
        while let Some(Schedule { due, timeout }) = self.schedule() {
            // The last pause may be too long for a short TTL, also for that of a session that is newer than the pause.
            self.tries.next_at = self.tries.next_at.map(|at| at.min(Instant::now() + timeout));
            let send_at = self.tries.next_at.map_or(due, |at| at.max(due));
            if send_at <= Instant::now() {
                self.send(timeout);
                continue;
            }

            let is_idle = self.in_flight.is_empty();
            let wake_at =
                self.in_flight.next_deadline(timeout).map_or(send_at, |at| at.min(send_at));
            tokio::select! {
                biased;
                (request, response) = self.in_flight.next_response() => match response {
                    Ok((stream, ended)) => self.answered(&request, stream, &ended),
                    Err(error) => {
                        self.failed(&request, &error);
                        self.fail_over(timeout);
                    }
                },
                () = self.kept.added.notified() => {}
                () = self.link.watermark.sessions_in_doubt(), if is_idle => self.make_all_due(),
                () = sleep_until(wake_at) => {
                    for request in self.in_flight.check_deadlines(timeout) {
                        self.failed(&request, &Error::timed_out(Effect::None, timeout));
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

    /// Returns `None`, and marks the task as ended, if no session is left.
    fn schedule(&self) -> Option<Schedule> {
        let mut table = self.kept.table.lock();
        table.sessions.retain(|_, kept| kept.lease.loss().is_none());
        let due = table.sessions.values().map(|kept| kept.due).min();
        let interval = table.sessions.values().map(|kept| kept.interval).min();
        let Some((due, interval)) = due.zip(interval) else {
            table.task = None;
            return None;
        };

        let mut timeout = interval * 2 / 3;
        if self.link.watermark.successor().is_some() {
            timeout = timeout.min(REPLACED_TIMEOUT_MAX);
        }
        Some(Schedule { due, timeout })
    }

    /// Renews the due sessions. Those that are at least halfway through their interval go with them, so that they stay batched.
    fn send(&mut self, timeout: Duration) {
        let now = Instant::now();
        // Asking sooner than necessary would add to the load of a cluster that is merely slow.
        let others = self.link.pool.alternatives().unwrap_or(CONNECTIONS_PER_REQUEST);
        let pause = (timeout / others).max(self.link.pool.stagger());
        // Without jitter, the clients of a round-robin balancer would keep their order, and each meet the same coordinator again.
        self.tries.next_at = Some(now + delay(Backoff { min: pause, max: pause }, 0));
        let Some(stream) = self.stream.take().or_else(|| self.another_stream()) else { return };
        self.tries.asked.add(stream.connection().endpoint);

        let table = self.kept.table.lock();
        let due = table.sessions.values().filter(|kept| kept.due <= now + kept.interval / 2);
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|kept| kept.due);
        due.truncate(SESSIONS_MAX);
        if let Some(interval) = due.iter().map(|kept| kept.interval).max() {
            let leases = due.into_iter().map(|kept| kept.lease.clone()).collect();
            self.in_flight.send(&self.link, stream, leases, interval * INTERVALS_PER_TTL);
        }
    }

    /// Returns a stream to the next endpoint that is worth a try.
    fn another_stream(&mut self) -> Option<KeepAliveStream> {
        let (pool, asked) = (&self.link.pool, &mut self.tries.asked);
        let silent = self.in_flight.connections();
        let mut connections =
            (0..pool.len()).map(|_| pool.connection_except(pool.pick_again(asked), &silent));
        connections.find_map(|connection| connection.map(KeepAliveStream::new))
    }

    fn answered(&mut self, request: &Request, stream: KeepAliveStream, ended: &[SessionId]) {
        self.link.pool.served(&request.connection);
        self.stream = Some(stream);
        self.in_flight = InFlight::default();
        self.tries = Tries::default();

        let mut table = self.kept.table.lock();
        for lease in &request.leases {
            if ended.contains(&lease.id()) {
                lease.end(SessionLoss::Ended);
                table.sessions.remove(&lease.id());
                continue;
            }
            let counts_from_response = InternalMutation::LeaseFromResponse.is_planted();
            lease.extend(if counts_from_response { lease.now() } else { request.t0 });
            if let Some(kept) = table.sessions.get_mut(&lease.id()) {
                kept.due = request.sent_at + kept.interval;
            }
        }
    }

    /// Records that a request has failed or is late.
    fn failed(&mut self, request: &Request, error: &Error) {
        let is_denied =
            matches!(error.reason(), Some(Reason::PermissionDenied | Reason::Unauthenticated));
        if is_denied && self.tries.rounds == 0 {
            log::warn!(%error, "a keep-alive was refused");
        }
        let (pool, connection) = (&self.link.pool, &request.connection);
        log::debug!(endpoint = %pool.endpoint(connection.endpoint), %error, "keep-alive failed");
        pool.failed(connection, request.sent_at, error);
        self.end_if_replaced(request, error);
    }

    /// Plans the try after an error. It backs off only once all endpoints have been asked.
    fn fail_over(&mut self, timeout: Duration) {
        let (endpoints, tries) = (self.link.pool.len(), &mut self.tries);
        tries.next_at = None;
        if tries.asked.len() >= endpoints {
            // A round with few endpoints has met few coordinators, so the next one comes sooner.
            let endpoints = u32::try_from(endpoints).unwrap_or(u32::MAX).min(TRIES_PER_TIMEOUT);
            let wait_max = timeout * endpoints / TRIES_PER_TIMEOUT;
            let wait = delay(self.link.config.backoff, tries.rounds).min(wait_max);
            tries.next_at = Some(Instant::now() + wait);
            tries.rounds = tries.rounds.saturating_add(1);
        }
    }

    /// Ends all sessions once every endpoint has failed, if another cluster has taken the place of theirs.
    fn end_if_replaced(&mut self, request: &Request, error: &Error) {
        let failures = &mut self.tries.failures;
        match error.reason() {
            Some(Reason::WrongCluster) => failures.has_other_cluster = true,
            Some(_) => failures.may_have_own_cluster = true,
            None => {}
        }
        for failed in self.in_flight.late().chain([request]) {
            failures.endpoints.add(failed.connection.endpoint);
        }
        if failures.endpoints.len() < self.link.pool.len() {
            return;
        }

        // A restore ends every session, and so does a cluster that was set up anew. What they held may be granted again.
        let Failures { has_other_cluster, may_have_own_cluster, .. } = std::mem::take(failures);
        if has_other_cluster && !may_have_own_cluster || self.link.watermark.successor().is_some() {
            let sessions = std::mem::take(&mut self.kept.table.lock().sessions);
            sessions.values().for_each(|kept| kept.lease.end(SessionLoss::Ended));
        }
    }
}
