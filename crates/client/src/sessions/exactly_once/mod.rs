//! At-most-once writes: the client's deduplication session and its sequence numbers (serials).
//!
//! ```text
//!   write -> begin: the session (opened on first use) -> a serial -> attempts, all with that serial
//!                                                          |
//!          acknowledged advances past it <- finished <- the call ends, with any outcome
//! ```
//!
//! A client's first write opens the session itself, under a provisional id ([`Opening`]). Writes that begin before its response
//! has named the session open it by the same id, and so join it.
//!
//! A write is *abandoned* if its call ends without a known outcome. The next write acknowledges it, unless an earlier write is
//! still in flight. In that case, the next write first *voids* it: it sends an empty transaction with the same sequence number,
//! and the cluster applies only the first of the two that arrives.
//!
//! Invariants: an abandoned write is never applied after one that began later than its call ended. A session that has ended
//! issues no more sequence numbers.

mod serials;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::try_join_all;
use parking_lot::Mutex;
use quorate_core::{Serial, SessionId};
use quorate_platform::log;
use quorate_proto::{rpc::store, v1};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use self::serials::Serials;
use crate::{
    call::{Call, Operation},
    client::Client,
    cluster::level::any_status,
    config::Endpoint,
    error::{DedupError, Error},
    sessions::session::{
        Lease, Link, OpenSession, Opening, SessionLoss, close, close_in_background, has_ended,
    },
};

/// The deduplication state of one client's writes.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    dedup: Mutex<Option<Arc<DedupSession>>>,
    /// Held while opening a session.
    opening: tokio::sync::Mutex<()>,
    /// Whether a session was given up that the cluster may still consider alive.
    has_closed: AtomicBool,
}

/// All sequence numbers that a client had issued at some point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Issued(Option<(SessionId, Serial)>);

/// A deduplication session with its window of sequence numbers.
#[derive(Debug)]
struct DedupSession {
    /// The id by which it was known first, which may be provisional.
    first_id: SessionId,
    /// Set if the first write was to open the session.
    opening: Option<Arc<Opening>>,
    /// Set once the session's id is known.
    lease: OnceLock<Arc<Lease>>,
    serials: Mutex<Serials>,
    window_advanced: Notify,
    /// Held while voiding abandoned writes, so that concurrent writes do not repeat that.
    voiding: tokio::sync::Mutex<()>,
}

/// A sequence number in use. Dropping the ticket marks it finished.
#[derive(Debug)]
pub(crate) struct Ticket {
    dedup: Arc<DedupSession>,
    serial: Serial,
    /// Whether an attempt may have been sent whose outcome is not known.
    pub(crate) is_in_doubt: bool,
}

impl Writes {
    /// Allocates a sequence number for a write that has not been sent, in a session that is not
    /// known to have ended.
    ///
    /// # Errors
    /// Fails if no session can be opened, an abandoned write cannot be voided, or no sequence number is free, by the deadline.
    /// Nothing was applied.
    pub(crate) async fn begin(
        &self,
        client: &Client,
        via: Option<&Endpoint>,
        deadline: Instant,
    ) -> Result<Ticket, Error> {
        let step = Step { client, via, deadline };
        loop {
            let dedup = match self.current() {
                Some(dedup) => dedup,
                None => Box::pin(self.open(step)).await?,
            };
            let has_abandoned = !dedup.serials.lock().abandoned().is_empty();
            if has_abandoned {
                Box::pin(dedup.void_abandoned(step)).await?;
            }
            if let Some(ticket) = DedupSession::begin(&dedup, deadline).await? {
                return Ok(ticket);
            }
        }
    }

    pub(crate) fn issued(&self) -> Issued {
        Issued(self.dedup.lock().as_ref().map(|it| (it.first_id, it.serials.lock().issued())))
    }

    /// Returns whether none of `issued` can be applied after a write that begins now: that write
    /// acknowledges them all, or the cluster has ended their session.
    pub(crate) fn retires(&self, issued: Issued) -> bool {
        let is_open = self.dedup.lock().as_ref().zip(issued.0).is_some_and(|(it, (id, serial))| {
            it.first_id == id && it.serials.lock().acknowledged() < serial
        });
        !is_open && !self.has_closed.load(Ordering::SeqCst)
    }

    fn current(&self) -> Option<Arc<DedupSession>> {
        let is_alive = |lease: &Arc<Lease>| lease.remaining().is_ok();
        self.dedup.lock().clone().filter(|dedup| dedup.lease.get().is_some_and(is_alive))
    }

    /// Returns a session that is open, or one that the caller's write must open.
    async fn open(&self, step: Step<'_>) -> Result<Arc<DedupSession>, Error> {
        let late = |_| Error::deadline_exceeded("timed out opening a session");
        let _opening = timeout_at(step.deadline, self.opening.lock()).await.map_err(late)?;
        // Another write may have opened one while this one waited for the lock.
        if let Some(dedup) = self.current() {
            return Ok(dedup);
        }

        let client = step.client;
        let config = client.config();
        let (ttl, label) = (config.exactly_once_ttl, config.label.clone());
        let earlier = self.dedup.lock().clone();
        if let Some(earlier) = earlier {
            if earlier.find(step).await? {
                return Ok(earlier);
            }
        } else {
            let status = step.limit(any_status(client));
            if let Some(opening) = Opening::prepare(status, ttl, label.clone()).await? {
                let dedup = DedupSession::new(opening.provisional, Some(opening));
                return Ok(self.dedup.lock().insert(dedup).clone());
            }
        }

        let open = OpenSession::new(ttl, label, config.clock.clone()).call(client);
        let opened = step.limit(open).await.map_err(Error::before_write)?.value;
        let dedup = DedupSession::new(opened.id, None);
        dedup.keep(client, opened.id, opened.ttl);
        *self.dedup.lock() = Some(dedup.clone());
        Ok(dedup)
    }

    /// Closes the session, if there is one. One whose id is not known expires.
    pub(crate) async fn close(&self, client: &Client) {
        self.has_closed.store(true, Ordering::SeqCst);
        let Some(lease) = self.take() else { return };
        lease.end(SessionLoss::Closed);
        client.keeper().forget(lease.id());
        if let Err(error) = close(client, lease.id()).await {
            log::debug!(%error, "cannot close the client's session");
        }
    }

    /// Closes the session in the background. Called when the client is dropped.
    pub(crate) fn leave(&self, link: &Arc<Link>) {
        if let Some(lease) = self.take().filter(|lease| lease.remaining().is_ok()) {
            close_in_background(link, lease.id());
        }
    }

    /// Takes the session, if its id is known. Otherwise it stays, so that the next write retires the first one.
    fn take(&self) -> Option<Arc<Lease>> {
        let dedup = self.dedup.lock().take_if(|dedup| dedup.lease.get().is_some())?;
        dedup.lease.get().cloned()
    }
}

/// The limits that a write sets for the calls that prepare it.
#[derive(Clone, Copy)]
struct Step<'a> {
    client: &'a Client,
    via: Option<&'a Endpoint>,
    deadline: Instant,
}

impl Step<'_> {
    fn limit<O: Operation, T: Send + 'static>(self, call: Call<O, T>) -> Call<O, T> {
        let call = call.timeout(self.deadline.saturating_duration_since(Instant::now()));
        match self.via {
            Some(endpoint) => call.via(endpoint),
            None => call,
        }
    }
}

impl DedupSession {
    fn new(first_id: SessionId, opening: Option<Arc<Opening>>) -> Arc<Self> {
        let (lease, serials, window_advanced, voiding) = Default::default();
        Arc::new(Self { first_id, opening, lease, serials, window_advanced, voiding })
    }

    /// Starts renewing the session, unless that has happened already.
    fn keep(&self, client: &Client, id: SessionId, ttl: Duration) {
        self.lease.get_or_init(|| {
            let clock = client.config().clock.clone();
            // No local expiry is needed here: the cluster reports when the session has ended.
            let lease = Arc::new(Lease::new(id, clock.now(), None, clock));
            client.keeper().keep(lease.clone(), ttl, lease.now());
            lease
        });
    }

    /// Learns the id of the session that the first write was to open. Returns false if that session is over, so that the write
    /// can no longer be applied.
    async fn find(&self, step: Step<'_>) -> Result<bool, Error> {
        let Some(opening) = self.opening.as_ref().filter(|_| self.lease.get().is_none()) else {
            return Ok(self.lease.get().is_some_and(|lease| lease.remaining().is_ok()));
        };
        match step.limit(opening.open(step.client)).await {
            Ok(opened) => self.keep(step.client, opened.value.id, opened.value.ttl),
            Err(error) if has_ended(&error) => return Ok(false),
            Err(error) => return Err(error.before_write()),
        }
        Ok(true)
    }

    /// Makes sure that no abandoned write is applied from now on.
    async fn void_abandoned(&self, step: Step<'_>) -> Result<(), Error> {
        let Some(lease) = self.lease.get() else { return Ok(()) };
        let late = |_| Error::deadline_exceeded("timed out voiding an abandoned write");
        let _voiding = timeout_at(step.deadline, self.voiding.lock()).await.map_err(late)?;

        let abandoned = self.serials.lock().abandoned().clone();
        let voids = abandoned.into_iter().map(|serial| self.void(step, lease.id(), serial));
        try_join_all(voids).await.map(drop)
    }

    async fn void(&self, step: Step<'_>, session: SessionId, serial: Serial) -> Result<(), Error> {
        let empty = store::Transaction(v1::TransactionRequest::default());
        let call = Call::repeatable(step.client, empty).pipelined().voiding(session, serial);
        // These two errors say that the number was used or acknowledged before, or that its session is over.
        if let Err(error) = step.limit(call).await
            && !matches!(
                error.dedup_error(),
                Some(DedupError::WrongSerial | DedupError::SessionEnded)
            )
        {
            return Err(error.before_write());
        }
        self.serials.lock().settle(serial);
        Ok(())
    }

    /// Waits for a free sequence number. Returns `None` if the session has ended.
    async fn begin(dedup: &Arc<Self>, deadline: Instant) -> Result<Option<Ticket>, Error> {
        let ticket = || {
            let serial = dedup.serials.lock().begin()?;
            Some(Ticket { dedup: dedup.clone(), serial, is_in_doubt: false })
        };
        let Some(lease) = dedup.lease.get() else { return Ok(ticket()) };
        loop {
            // Register before the checks, so that an advance after them is not missed.
            let mut window_advanced = std::pin::pin!(dedup.window_advanced.notified());
            window_advanced.as_mut().enable();
            if lease.remaining().is_err() {
                return Ok(None);
            }
            if let Some(ticket) = ticket() {
                return Ok(Some(ticket));
            }

            let full = |_| Error::deadline_exceeded("this client has too many writes in flight");
            tokio::select! {
                biased;
                window_advanced = timeout_at(deadline, window_advanced) => window_advanced.map_err(full)?,
                _ = lease.lost() => {}
            }
        }
    }
}

impl Ticket {
    /// Returns the deduplication context to send with an attempt. `opening` is what that attempt carries.
    pub(crate) fn context(&self, opening: Option<&Opening>) -> v1::WriteContext {
        let known = || self.dedup.lease.get().map(|lease| lease.id());
        v1::WriteContext {
            session: opening.map(|it| it.provisional).or_else(known).map(Into::into),
            serial: self.serial.0,
            acknowledged: self.dedup.serials.lock().acknowledged().0,
            ..v1::WriteContext::default()
        }
    }

    /// Returns the session that the next attempt must open, while its id is not known.
    pub(crate) fn opening(&self) -> Option<Arc<Opening>> {
        self.dedup.opening.as_ref().filter(|_| self.dedup.lease.get().is_none()).cloned()
    }

    /// Starts renewing the session, if a response has just named it.
    pub(crate) fn keep_opened(&self, client: &Client) {
        if let Some(opening) = self.opening()
            && let Some(id) = opening.opened()
        {
            self.dedup.keep(client, id, opening.ttl());
        }
    }

    /// Records that the cluster reported the session as ended.
    pub(crate) fn session_ended(&self) {
        if let Some(lease) = self.dedup.lease.get() {
            lease.end(SessionLoss::Ended);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut serials = self.dedup.serials.lock();
        if self.is_in_doubt {
            serials.abandon(self.serial);
        }
        let has_advanced = serials.finish(self.serial);
        drop(serials);
        if has_advanced {
            self.dedup.window_advanced.notify_waiters();
        }
    }
}
