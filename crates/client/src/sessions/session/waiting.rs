//! How a waiter for a lock or a grant outlasts an outage of the cluster.
//!
//! A waiter holds nothing yet, so its lease may be suspended: it keeps its session and its place until the cluster ends them.

use std::time::Duration;

use quorate_platform::log;
use tokio::time::{Instant, sleep};

use super::{Lease, Session, SessionLoss};
use crate::{
    call::log_limit::LogLimit,
    error::{Error, ErrorKind},
};

/// The pause before a call is retried during an outage.
const RETRY: Duration = Duration::from_millis(500);

/// Decides whether a waiter retries a call that has failed.
#[derive(Debug)]
pub(crate) struct Retries {
    pub(crate) deadline: Option<Instant>,
    /// Without a deadline, only a waiter that has reached the cluster retries: its endpoints may be wrong.
    pub(crate) has_queued: bool,
    log: LogLimit,
}

/// Allows the suspension of a lease until it is dropped.
struct Suspendable<'a>(&'a Lease);

impl Retries {
    pub(crate) fn new(limit: Option<Duration>) -> Self {
        let deadline = limit.and_then(|it| Instant::now().checked_add(it));
        Self { deadline, has_queued: false, log: LogLimit::default() }
    }

    /// Pauses before the next attempt, or returns the error if there is none.
    pub(crate) async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let has_time = self.deadline.map_or(self.has_queued, |it| Instant::now() < it);
        let is_outage = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown);
        if !(has_time && is_outage) {
            return Err(error);
        }
        if self.log.is_due() {
            log::warn!(%error, "waiting for the cluster");
        }
        sleep(RETRY).await;
        Ok(())
    }
}

impl Session {
    /// Whether the cluster has switched from a rival since this session was opened. That has ended it through no fault of
    /// its waiter, who may queue again.
    pub(crate) fn predates_switch(&self) -> bool {
        self.id().restore < self.client().watermark().restore_epoch()
    }

    /// Awaits a turn in a queue, through outages. The session is valid when that succeeds. No user may have the session,
    /// since its validity can return.
    ///
    /// # Errors
    /// Fails if the session is lost. With [`SessionLoss::Unheard`], it has expired, and the waiter may queue again.
    pub(crate) async fn await_turn<T, E>(
        &self,
        turn: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, SessionLoss> {
        let lease = self.lease();
        let suspendable = Suspendable::new(lease);
        let resume = async {
            loop {
                lease.within(Duration::ZERO).await;
                log::warn!(session = %self.id(), "no keep-alive was acknowledged; the request keeps its place in the queue");
                lease.confirmed(Duration::ZERO).await;
                lease.resume();
            }
        };
        let turn = async {
            let turn = turn.await?;
            lease.valid().await;
            Ok(turn)
        };
        let result = tokio::select! {
            biased;
            lost = lease.lost() => return Err(lost),
            never = resume => never,
            result = turn => result,
        };

        drop(suspendable);
        match lease.loss() {
            Some(lost) if result.is_ok() => Err(lost),
            _ => Ok(result),
        }
    }
}

impl<'a> Suspendable<'a> {
    fn new(lease: &'a Lease) -> Self {
        lease.allow_suspension(true);
        Self(lease)
    }
}

impl Drop for Suspendable<'_> {
    fn drop(&mut self) {
        self.0.allow_suspension(false);
    }
}
