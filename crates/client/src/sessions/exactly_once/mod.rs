//! At-most-once writes: the client's deduplication session and its sequence numbers (serials).
//!
//! ```text
//!   write -> begin: the session (opened on first use) -> a serial -> attempts, all with that serial
//!                                                          |
//!          acknowledged advances past it <- finished <- the call ends, with any outcome
//! ```
//!
//! Invariants: a sequence number belongs to one call and is marked finished when that call ends, so
//! an abandoned write is never applied after a later one. A session that has ended issues no more
//! sequence numbers.

mod serials;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use quorate_core::{Serial, SessionId};
use quorate_platform::log;
use quorate_proto::v1;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use self::serials::Serials;
use crate::{
    call::Call,
    client::Client,
    config::Endpoint,
    error::Error,
    sessions::session::{Lease, Link, OpenSession, SessionLoss, close, close_in_background},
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
    lease: Arc<Lease>,
    serials: Mutex<Serials>,
    window_advanced: Notify,
}

/// A sequence number in use. Dropping the ticket marks it finished.
#[derive(Debug)]
pub(crate) struct Ticket {
    dedup: Arc<DedupSession>,
    serial: Serial,
}

impl Writes {
    /// Allocates a sequence number for a write that has not been sent, in a session that is not
    /// known to have ended.
    ///
    /// # Errors
    /// Fails if no session can be opened, or no sequence number is free, by the deadline. Nothing
    /// was applied.
    pub(crate) async fn begin(
        &self,
        client: &Client,
        via: Option<&Endpoint>,
        deadline: Instant,
    ) -> Result<Ticket, Error> {
        loop {
            let dedup = match self.current() {
                Some(dedup) => dedup,
                None => self.open(client, via, deadline).await?,
            };
            if let Some(ticket) = DedupSession::begin(&dedup, deadline).await? {
                return Ok(ticket);
            }
        }
    }

    pub(crate) fn issued(&self) -> Issued {
        Issued(self.dedup.lock().as_ref().map(|it| (it.lease.id(), it.serials.lock().issued())))
    }

    /// Returns whether none of `issued` can be applied after a write that begins now: that write
    /// acknowledges them all, or the cluster has ended their session.
    pub(crate) fn retires(&self, issued: Issued) -> bool {
        let is_open = self.dedup.lock().as_ref().zip(issued.0).is_some_and(|(it, (id, serial))| {
            it.lease.id() == id && it.serials.lock().acknowledged() < serial
        });
        !is_open && !self.has_closed.load(Ordering::SeqCst)
    }

    fn current(&self) -> Option<Arc<DedupSession>> {
        self.dedup.lock().clone().filter(|dedup| dedup.lease.remaining().is_ok())
    }

    async fn open(
        &self,
        client: &Client,
        via: Option<&Endpoint>,
        deadline: Instant,
    ) -> Result<Arc<DedupSession>, Error> {
        let late = |_| Error::deadline_exceeded("timed out opening a session");
        let _opening = timeout_at(deadline, self.opening.lock()).await.map_err(late)?;
        // Another write may have opened one while this one waited for the lock.
        if let Some(dedup) = self.current() {
            return Ok(dedup);
        }

        let config = client.config();
        let label = config.label.clone();
        let clock = config.clock.clone();
        let operation = OpenSession::new(config.exactly_once_ttl, label, clock.clone());
        let mut call = Call::new(client, operation);
        call = call.timeout(deadline.saturating_duration_since(Instant::now()));
        if let Some(endpoint) = via {
            call = call.via(endpoint);
        }
        let opened = call.await.map_err(Error::before_write)?.value;

        // No local expiry is needed here: the cluster reports when the session has ended.
        let lease = Arc::new(Lease::new(opened.id, clock.now(), None, clock));
        client.keeper().keep(lease.clone(), opened.ttl);

        let dedup =
            DedupSession { lease, serials: Mutex::default(), window_advanced: Notify::new() };
        let dedup = Arc::new(dedup);
        *self.dedup.lock() = Some(dedup.clone());
        Ok(dedup)
    }

    /// Closes the session, if there is one.
    pub(crate) async fn close(&self, client: &Client) {
        self.has_closed.store(true, Ordering::SeqCst);
        let Some(dedup) = self.dedup.lock().take() else { return };
        dedup.lease.end(SessionLoss::Closed);
        client.keeper().forget(dedup.lease.id());
        if let Err(error) = close(client, dedup.lease.id()).await {
            log::debug!(%error, "cannot close the client's session");
        }
    }

    /// Closes the session in the background. Called when the client is dropped.
    pub(crate) fn leave(&self, link: &Arc<Link>) {
        let Some(dedup) = self.dedup.lock().take() else { return };
        if dedup.lease.remaining().is_ok() {
            close_in_background(link, dedup.lease.id());
        }
    }
}

impl DedupSession {
    /// Waits for a free sequence number. Returns `None` if the session has ended.
    async fn begin(dedup: &Arc<Self>, deadline: Instant) -> Result<Option<Ticket>, Error> {
        loop {
            // Register before the checks, so that an advance after them is not missed.
            let mut window_advanced = std::pin::pin!(dedup.window_advanced.notified());
            window_advanced.as_mut().enable();
            if dedup.lease.remaining().is_err() {
                return Ok(None);
            }
            if let Some(serial) = dedup.serials.lock().begin() {
                return Ok(Some(Ticket { dedup: dedup.clone(), serial }));
            }

            let full = |_| Error::deadline_exceeded("this client has too many writes in flight");
            tokio::select! {
                biased;
                window_advanced = timeout_at(deadline, window_advanced) => window_advanced.map_err(full)?,
                _ = dedup.lease.lost() => {}
            }
        }
    }
}

impl Ticket {
    /// Returns the deduplication context to send with an attempt.
    pub(crate) fn context(&self) -> v1::WriteContext {
        v1::WriteContext {
            session: Some(self.dedup.lease.id().into()),
            serial: self.serial.0,
            acknowledged: self.dedup.serials.lock().acknowledged().0,
            ..v1::WriteContext::default()
        }
    }

    /// Records that the cluster reported the session as ended.
    pub(crate) fn session_ended(&self) {
        self.dedup.lease.end(SessionLoss::Ended);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.dedup.serials.lock().finish(self.serial) {
            self.dedup.window_advanced.notify_waiters();
        }
    }
}
