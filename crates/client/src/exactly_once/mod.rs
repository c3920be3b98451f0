//! At-most-once writes: the client's deduplication session and its sequence numbers (serials).
//!
//! ```text
//!   write -> begin: the session (opened by the first) -> a serial -> attempts, all with it
//!                                                          |
//!            acknowledged moves past it <- finished <- the call ends, however it ends
//! ```
//!
//! Invariants: a sequence number belongs to one call and is marked finished when that call ends, so
//! an abandoned write is never applied after a later one. A session that has ended issues no more
//! sequence numbers.

mod serials;

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::Serial;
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
    session::{Lease, Link, OpenSession, SessionLoss, close, close_in_background},
};

/// The deduplication state of one client's writes.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    line: Mutex<Option<Arc<Line>>>,
    /// Held while opening a session.
    opening: tokio::sync::Mutex<()>,
}

/// A deduplication session with its window of sequence numbers.
#[derive(Debug)]
struct Line {
    lease: Arc<Lease>,
    serials: Mutex<Serials>,
    room: Notify,
}

/// A sequence number in use. Dropping the ticket marks it finished.
#[derive(Debug)]
pub(crate) struct Ticket {
    line: Arc<Line>,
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
            let line = match self.current() {
                Some(line) => line,
                None => self.open(client, via, deadline).await?,
            };
            if let Some(ticket) = Line::begin(&line, deadline).await? {
                return Ok(ticket);
            }
        }
    }

    fn current(&self) -> Option<Arc<Line>> {
        self.line.lock().clone().filter(|line| line.lease.remaining().is_ok())
    }

    async fn open(
        &self,
        client: &Client,
        via: Option<&Endpoint>,
        deadline: Instant,
    ) -> Result<Arc<Line>, Error> {
        let late = |_| Error::no_time("timed out opening a session");
        let _opening = timeout_at(deadline, self.opening.lock()).await.map_err(late)?;
        if let Some(line) = self.current() {
            return Ok(line);
        }
        let config = client.config();
        let (label, clock) = (config.label.clone(), config.clock.clone());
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
        let line = Line { lease, serials: Mutex::default(), room: Notify::new() };
        let line = Arc::new(line);
        *self.line.lock() = Some(line.clone());
        Ok(line)
    }

    /// Closes the session, if there is one.
    pub(crate) async fn close(&self, client: &Client) {
        let Some(line) = self.line.lock().take() else { return };
        line.lease.end(SessionLoss::Closed);
        client.keeper().forget(line.lease.id());
        if let Err(error) = close(client, line.lease.id()).await {
            tracing::debug!(%error, "cannot close the client's session");
        }
    }

    /// Closes the session in the background. Called when the client is dropped.
    pub(crate) fn leave(&self, link: &Arc<Link>) {
        let Some(line) = self.line.lock().take() else { return };
        if line.lease.remaining().is_ok() {
            close_in_background(link, line.lease.id());
        }
    }
}

impl Line {
    /// Waits for a free sequence number. Returns `None` if the session has ended.
    async fn begin(line: &Arc<Self>, deadline: Instant) -> Result<Option<Ticket>, Error> {
        loop {
            let mut room = std::pin::pin!(line.room.notified());
            room.as_mut().enable();
            if line.lease.remaining().is_err() {
                return Ok(None);
            }
            if let Some(serial) = line.serials.lock().begin() {
                return Ok(Some(Ticket { line: line.clone(), serial }));
            }
            let full = |_| Error::no_time("this client has too many writes in flight");
            tokio::select! {
                biased;
                room = timeout_at(deadline, room) => room.map_err(full)?,
                _ = line.lease.lost() => {}
            }
        }
    }
}

impl Ticket {
    /// Returns the deduplication context to send with an attempt.
    pub(crate) fn context(&self) -> v1::WriteContext {
        v1::WriteContext {
            session: Some(self.line.lease.id().into()),
            serial: self.serial.0,
            acknowledged: self.line.serials.lock().acknowledged().0,
            ..v1::WriteContext::default()
        }
    }

    /// Records that the cluster reported the session as ended.
    pub(crate) fn session_ended(&self) {
        self.line.lease.end(SessionLoss::Ended);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.line.serials.lock().finish(self.serial) {
            self.line.room.notify_waiters();
        }
    }
}
