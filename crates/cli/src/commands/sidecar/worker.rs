//! The worker that the sidecar registers for its program, and the program's deadline.
//!
//! ```text
//!   last acknowledged keep-alive           79% of the TTL   89%       101%
//!   |--------------------------------------|----------------|---------|
//!                                          `lost`           SIGKILL   granted to another
//! ```
//!
//! Invariant: while the ledger has entries, the program's deadline is before the expiry of the
//! session that they were granted to. A program that releases them all outlives that session.

use std::time::Duration;

use quorate_client::{
    Client, Error, ErrorKind, Ownership, OwnershipEvent, Reason, Session, SessionOptions,
    WorkerProfile,
    session::{BootClock, Clock as _},
};
use quorate_core::{Name, PartitionId};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    ledger::{Effect, Ledger},
    program::Program,
    protocol::Mode,
};

pub(super) const RETRY_AFTER: Duration = Duration::from_millis(500);
const REPORT_EVERY: Duration = Duration::from_secs(1);
const LOADS_PER_REPORT_MAX: usize = 1_000;
/// How many TTLs a previous run's session may hold the name. A new leader restarts its TTL.
const PREVIOUS_RUN_TTLS: u32 = 3;

/// Returns the deadline of a program without a session: a little less than a new session gives.
pub(super) fn idle_deadline(ttl: Duration) -> Duration {
    BootClock.now() + ttl * 3 / 4
}

/// Dropping it frees the partitions, so the program must have released them or be dead.
pub(super) struct Worker {
    pub(super) ledger: Ledger,
    client: Client,
    ttl: Duration,
    ownership: Ownership,
    /// The session under which the worker is registered.
    session: Option<Session>,
    /// A lost session, until the program has released its partitions.
    lost: Option<Session>,
    /// The latest deadline that was given without a session.
    idle_until: Duration,
    name_taken_since: Option<Instant>,
    retry_at: Option<Instant>,
    closing: Option<AbortOnDropHandle<()>>,
    reporting: Option<AbortOnDropHandle<()>>,
}

impl Worker {
    pub(super) fn new(
        client: Client,
        name: &Name,
        profile: WorkerProfile,
        ttl: Duration,
        mode: Mode,
    ) -> Self {
        let options = SessionOptions { margin: Some(ttl / 5), ..SessionOptions::new(ttl) };
        Self {
            ledger: Ledger::new(mode),
            ownership: client.own_partitions(name, profile, options).with_warm_up(),
            client,
            ttl,
            session: None,
            lost: None,
            idle_until: idle_deadline(ttl),
            name_taken_since: None,
            retry_at: None,
            closing: None,
            reporting: None,
        }
    }

    /// Carries out the ledger's effects, and extends the program's deadline as far as is safe.
    pub(super) fn reconcile(&mut self, program: &mut Program) {
        for effect in self.ledger.take_effects() {
            match effect {
                Effect::Send(event) => program.send(&event),
                Effect::Release(partition) => self.ownership.release(&partition),
            }
        }
        if let Some(until) = self.lease_deadline() {
            program.extend(until);
        } else if self.ledger.is_empty() {
            self.idle_until = idle_deadline(self.ttl);
            program.extend(self.idle_until);
            if let Some(lost) = self.lost.take() {
                self.closing = Some(AbortOnDropHandle::new(tokio::spawn(close(lost))));
            }
        }
    }

    /// Returns the middle of a valid session's safety margin. The clock is read first, so a stall
    /// can only make it earlier.
    fn lease_deadline(&self) -> Option<Duration> {
        let (now, remaining) = (BootClock.now(), self.session.as_ref()?.remaining());
        (!remaining.is_zero()).then(|| now + remaining + self.ttl / 10)
    }

    /// Returns whether [`Self::next`] may be called. A new session waits for the release of the
    /// old one's partitions, and grants wait until the lease covers the program's deadline.
    pub(super) fn accepts_events(&self) -> bool {
        self.lost.is_none() && self.lease_deadline().is_none_or(|until| until >= self.idle_until)
    }

    /// Applies the next ownership event to the ledger. Errors are permanent. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(), Error> {
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }
        let event = match self.ownership.next().await {
            Ok(event) => event,
            Err(error) => return self.schedule_retry(error),
        };
        match &event {
            OwnershipEvent::Registered(session) => {
                tracing::info!(%session, "the worker is registered");
                (self.session, self.name_taken_since) = (self.ownership.session().cloned(), None);
            }
            OwnershipEvent::SessionLost(loss) => {
                tracing::warn!(?loss, "the session and its partitions are lost");
                self.lost = self.session.take();
            }
            _ => {}
        }
        self.ledger.apply(event, Instant::now());
        Ok(())
    }

    fn schedule_retry(&mut self, error: Error) -> Result<(), Error> {
        if error.reason() == Some(Reason::AlreadyExists) {
            let limit = self.ttl * PREVIOUS_RUN_TTLS;
            let since = self.name_taken_since.get_or_insert_with(|| {
                tracing::warn!(%error, ?limit, "waiting for the session that holds the name to expire");
                Instant::now()
            });
            if since.elapsed() > limit {
                return Err(error);
            }
        } else if is_transient(&error) {
            tracing::warn!(%error, "cannot take partitions; retrying");
            self.name_taken_since = None;
        } else {
            return Err(error);
        }
        self.retry_at = Some(Instant::now() + RETRY_AFTER);
        Ok(())
    }

    pub(super) fn ready(&mut self, partition: &PartitionId) {
        self.ownership.ready(partition);
    }

    /// Starts to report the latest loads, unless a report is recent or in flight.
    pub(super) fn report_loads(&mut self) {
        let is_due = self.reporting.as_ref().is_none_or(AbortOnDropHandle::is_finished);
        let Some(session) = self.session.as_ref().filter(|_| is_due) else { return };
        let (client, session, loads) = (self.client.clone(), session.id(), self.ledger.loads());
        self.reporting = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            for loads in loads.chunks(LOADS_PER_REPORT_MAX) {
                if let Err(error) = client.report_loads(session, loads.to_vec()).await {
                    tracing::warn!(%error, "cannot report loads");
                }
            }
            sleep(REPORT_EVERY).await;
        })));
    }

    /// Frees all partitions immediately.
    pub(super) async fn leave(self) {
        let left = timeout(self.ttl, self.ownership.leave()).await;
        let error =
            left.map_or(Some("timed out".to_owned()), |it| it.err().map(|it| it.to_string()));
        if let Some(error) = error {
            tracing::warn!(error, "cannot leave; the partitions move when the session expires");
        }
    }

    /// Frees the partitions only when the session expires.
    pub(super) fn abandon(self) {
        self.ownership.session().into_iter().for_each(Session::abandon);
    }
}

/// Closes a lost session, which would hold the name and the partitions for a TTL after an outage.
async fn close(session: Session) {
    while session.close().await.is_err_and(|error| is_transient(&error)) {
        sleep(RETRY_AFTER).await;
    }
}

/// Returns whether an idempotent step may succeed later, possibly with a new session.
pub(super) fn is_transient(error: &Error) -> bool {
    let has_expired = error.reason() == Some(Reason::SessionExpired);
    (error.is_retryable() || has_expired || error.kind() == ErrorKind::OutcomeUnknown)
        && error.reason() != Some(Reason::WrongCluster)
}
