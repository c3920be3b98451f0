//! The retry loop of a call, and how each kind of failure affects the next attempt.
//!
//! ```text
//!   failed attempt            without serial     with serial
//!   certainly not applied     retry              retry
//!   outcome unknown           Err: unknown       retry with the same serial
//!   session ended             -                  new session if no outcome was unknown, else Err
//!   rejected                  Err                Err: the first outcome of the serial
//! ```
//!
//! Rarely used futures are boxed to keep the future of every call small.
//!
//! Invariant: when a call ends, even by being dropped, its ticket says whether the write may still be applied.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_core::{Revision, Serial, store::mutation::InternalMutation};
use quorate_platform::log;
use quorate_proto::{
    ConvertError, Reason,
    convert::{Consistency, Header},
    v1,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Carried, Handling, Options, Safety, exchange::Exchange, leader, probe::Probe};
use crate::{
    call::{
        connection::Connection,
        endpoint_pool::{EndpointIndex, TriedEndpoints, delay},
        sent_mark::{MarkingChannel, SentMark},
    },
    client::Client,
    error::{DedupError, Effect, Error, ErrorKind},
    sessions::{exactly_once::Ticket, session::Opening},
};

/// The minimum time left for a retry, or 2% of the call's timeout if that is less.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);

/// The retry state of one call.
struct Attempts<'a> {
    client: &'a Client,
    options: &'a Options,
    safety: Safety,
    is_long: bool,
    effect: Effect,
    started: Instant,
    deadline: Instant,
    only: Option<EndpointIndex>,
    tried: TriedEndpoints,
    rounds: u32,
    /// Whether the call has used its one immediate retry of an endpoint that reported an upstream
    /// failure.
    retried_same_endpoint: bool,
    /// Whether an attempt may have been applied.
    maybe_applied: bool,
    /// The timeout of a retryable attempt. It doubles when exceeded, so that retries do not add
    /// load to a slow cluster and one of them eventually gets enough time.
    attempt_timeout: Duration,
    /// The sequence number of an at-most-once write.
    ticket: Option<Ticket>,
}

/// The action after a failed attempt.
enum Next {
    /// Retry.
    Retry,
    /// Retry with a sequence number from a new session.
    RetryInNewSession,
    /// Give up.
    Fail(Error),
}

/// Makes attempts until `exchange` has its result, and returns the response's header.
pub(super) fn run<'a>(
    client: &'a Client,
    options: &'a Options,
    exchange: &'a mut dyn Exchange,
) -> BoxFuture<'a, Result<Header, Error>> {
    async move {
        let mut attempts = Attempts::new(client, options, exchange)?;
        attempts.run(exchange).await
    }
    .boxed()
}

impl<'a> Attempts<'a> {
    fn new(
        client: &'a Client,
        options: &'a Options,
        exchange: &dyn Exchange,
    ) -> Result<Self, Error> {
        let pool = client.channels();
        let only = match &options.via {
            None => None,
            Some(endpoint) => Some(pool.find(endpoint).ok_or_else(|| {
                Error::invalid("via", format!("{endpoint} is not one of the client's endpoints"))
            })?),
        };
        let Handling { safety, is_long, .. } = exchange.handling();
        let effect = match safety {
            Safety::Read | Safety::Probe => Effect::None,
            Safety::Write | Safety::Control | Safety::Repeatable => Effect::Write,
        };

        let started = options.started.unwrap_or_else(Instant::now);
        let timeout = options.timeout.unwrap_or(client.config().timeout);
        Ok(Self {
            client,
            options,
            safety: if options.is_idempotent { Safety::Repeatable } else { safety },
            is_long,
            effect,
            started,
            deadline: started + timeout,
            only,
            tried: TriedEndpoints::default(),
            rounds: 0,
            retried_same_endpoint: false,
            maybe_applied: false,
            attempt_timeout: client.config().attempt_timeout,
            ticket: None,
        })
    }

    async fn run(&mut self, exchange: &mut dyn Exchange) -> Result<Header, Error> {
        let mut earlier: Option<Error> = None;
        loop {
            // Retries keep the ticket, so that the cluster recognizes them as the same write.
            if self.is_exactly_once() && self.ticket.is_none() {
                let Self { client, options, .. } = *self;
                let ticket = client.writes().begin(client, options.via.as_ref(), self.deadline);
                self.ticket = Some(ticket.await?);
            }
            let connection = match self.choose().await {
                Ok(connection) => connection,
                Err(error) => return Err(self.in_doubt(error.or_more_informative(earlier))),
            };

            let pool = self.client.channels();
            let endpoint = pool.endpoint(connection.endpoint);
            let sent_at = Instant::now();
            self.set_in_doubt(true);
            let result = self.attempt(&connection, exchange).await;
            if let Some(ticket) = &self.ticket {
                ticket.keep_opened(self.client);
            }
            let error = match result {
                Ok(header) => {
                    self.set_in_doubt(false);
                    pool.served(&connection);
                    if self.effect == Effect::Write && self.only.is_none() {
                        leader::note_write(self.client.link(), connection.endpoint, header.term);
                    }
                    return Ok(header);
                }
                Err(error) => error.at(endpoint),
            };

            self.failed_at(&connection, sent_at, &error);
            log::debug!(%endpoint, %error, "attempt failed");
            let next = self.next(&error);
            self.set_in_doubt(self.maybe_applied);
            match next {
                Next::Retry => {}
                Next::RetryInNewSession => self.ticket = None,
                Next::Fail(error) => return Err(error),
            }

            let has_time_left = self.pause(&error).await;
            let best_error = error.or_more_informative(earlier);
            if !has_time_left {
                return Err(self.in_doubt(best_error));
            }
            earlier = Some(best_error);
        }
    }

    fn set_in_doubt(&mut self, is_in_doubt: bool) {
        if let Some(ticket) = &mut self.ticket {
            ticket.is_in_doubt = is_in_doubt;
        }
    }

    /// Updates the connection's health and the attempt timeout after a failure.
    fn failed_at(&mut self, connection: &Arc<Connection>, sent_at: Instant, error: &Error) {
        let pool = self.client.channels();
        let took = sent_at.elapsed();
        // The endpoint is alive: it reported a failure after waiting for another coordinator, such
        // as a dead leader.
        if !self.retried_same_endpoint && took >= pool.stagger() && error.reason().is_some() {
            self.retried_same_endpoint = true;
            self.tried.remove(connection.endpoint);
            return;
        }

        if took >= self.attempt_timeout {
            self.attempt_timeout = self.attempt_timeout.saturating_mul(2);
        }

        if error.is_retryable() || error.kind() == ErrorKind::OutcomeUnknown {
            pool.failed(connection, sent_at, error);
        } else {
            pool.served(connection);
        }
    }

    fn is_exactly_once(&self) -> bool {
        self.safety == Safety::Write && self.client.config().exactly_once
    }

    /// Returns whether an attempt that may have been applied can be sent again.
    fn can_repeat(&self) -> bool {
        self.ticket.is_some() || self.safety == Safety::Repeatable
    }

    /// Returns whether the next attempt gets the whole remaining timeout. If abandoned, some writes
    /// could not be retried, and a long-running call would start over.
    fn uses_full_timeout(&self) -> bool {
        self.is_long || (self.effect == Effect::Write && !self.can_repeat())
    }

    /// Chooses the connection for the next attempt. An attempt that gets the whole remaining timeout
    /// uses one that is known to be responsive.
    async fn choose(&mut self) -> Result<Arc<Connection>, Error> {
        let pool = self.client.channels();
        if let Some(index) = self.only {
            return Ok(pool.connection(index));
        }
        let index = match self.effect {
            Effect::Write => pool.pick_for_write(&mut self.tried),
            Effect::None => pool.pick_again(&mut self.tried),
        };
        let connection = pool.connection(index);
        if !self.uses_full_timeout() || connection.responded_recently() {
            return Ok(connection);
        }
        self.probe(self.deadline).find(connection).boxed().await
    }

    fn probe(&self, deadline: Instant) -> Probe<'a> {
        let read = self.read_as(self.client.watermark().revision());
        Probe { client: self.client, read, deadline }
    }

    fn next(&mut self, error: &Error) -> Next {
        if self.options.voids.is_some() && error.dedup_error().is_some() {
            return Next::Fail(error.clone());
        }

        let dedup_error = self.ticket.as_ref().and_then(|_| error.dedup_error());
        if let (Some(DedupError::SessionEnded), Some(ticket)) = (dedup_error, &self.ticket) {
            ticket.session_ended();
        }

        match (error.kind(), dedup_error) {
            (_, Some(DedupError::SessionEnded))
                if InternalMutation::ResendInNewSession.is_planted() =>
            {
                Next::RetryInNewSession
            }
            (ErrorKind::OutcomeUnknown, dedup_error) => {
                self.maybe_applied = true;
                // A call that writes in batches can be refused after the first. A retry would hide what it has changed.
                let is_final = matches!(
                    error.reason(),
                    Some(
                        Reason::WrongCluster
                            | Reason::QuotaExceeded
                            | Reason::LimitExceeded
                            | Reason::NotFound
                            | Reason::PreconditionFailed
                            | Reason::PermissionDenied
                    )
                );
                match dedup_error {
                    None if self.can_repeat() && !is_final => Next::Retry,
                    _ => Next::Fail(error.clone()),
                }
            }
            (ErrorKind::Unavailable, _) | (_, Some(DedupError::WindowFull)) => Next::Retry,
            // This attempt was rejected outright, and no earlier one was applied.
            (_, Some(DedupError::SessionEnded)) if !self.maybe_applied => Next::RetryInNewSession,
            // The definitive outcome of this sequence number.
            (_, None) if self.ticket.is_some() && error.is_state_machine_rejection() => {
                Next::Fail(error.clone())
            }
            _ => Next::Fail(self.in_doubt(error.clone())),
        }
    }

    /// Marks the outcome as unknown if an earlier attempt may have been applied, regardless of the
    /// last error.
    fn in_doubt(&self, error: Error) -> Error {
        if self.maybe_applied { error.into_unknown() } else { error }
    }

    /// Backs off before the next attempt. There is no delay while untried endpoints remain, unless
    /// the coordinator requests one. Returns false if no time is left for another attempt.
    async fn pause(&mut self, error: &Error) -> bool {
        let untried = self.only.is_none() && self.tried.len() < self.client.channels().len();
        let mut wait = Duration::ZERO;
        if !untried {
            wait = delay(self.client.config().backoff, self.rounds);
            self.rounds += 1;
        }

        let now = Instant::now();
        let wait = wait.max(error.retry_after().unwrap_or_default());
        // An attempt that is cut short would hide this error behind a timeout.
        let needed = ((self.deadline - self.started) / 50).min(ATTEMPT_MIN);
        if now + wait + needed >= self.deadline {
            return false;
        }

        if wait > Duration::ZERO {
            sleep_until(now + wait).await;
        }
        true
    }

    async fn attempt(
        &self,
        connection: &Arc<Connection>,
        exchange: &mut dyn Exchange,
    ) -> Result<Header, Error> {
        debug_assert_eq!(
            self.ticket.is_some(),
            self.is_exactly_once(),
            "only deduplicated writes have a ticket"
        );

        let end = match self.uses_full_timeout() {
            true => self.deadline,
            false => self.deadline.min(Instant::now() + self.attempt_timeout),
        };
        match self.send(connection, end, exchange).await {
            Err(error) if error.is_unrouted() => {
                self.confirm_unimplemented(connection, end, exchange, error).boxed().await
            }
            result => result,
        }
    }

    /// Finds out who has responded with a bare `UNIMPLEMENTED`: a coordinator that lacks the call, or a proxy without a
    /// route. Only a coordinator serves a probe. The call is then repeated, since the route may have just come back.
    async fn confirm_unimplemented(
        &self,
        connection: &Arc<Connection>,
        end: Instant,
        exchange: &mut dyn Exchange,
        unrouted: Error,
    ) -> Result<Header, Error> {
        let probe = Probe { client: self.client, read: Consistency::Local, deadline: end };
        match timeout_at(end, probe.send(connection)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) if error.reason().is_some() => {}
            _ => return Err(unrouted),
        }

        match self.send(connection, end, exchange).await {
            Err(error) if error.is_unrouted() => Err(Error::unimplemented(
                "the coordinator does not serve this call: upgrade the coordinators",
            )),
            result => result,
        }
    }

    /// Sends the request once.
    async fn send(
        &self,
        connection: &Arc<Connection>,
        end: Instant,
        exchange: &mut dyn Exchange,
    ) -> Result<Header, Error> {
        let client = self.client;
        let floor = client.watermark().revision();
        let opening = self.ticket.as_ref().and_then(Ticket::opening);
        let carried =
            Carried { read: self.read_as(floor), context: self.context(opening.as_deref()) };
        let mark = SentMark::default();
        let channel = MarkingChannel::new(connection.clone(), mark.clone()).until(end);
        let channel = channel.opening(opening.or_else(|| self.options.opening.clone()));
        // A read needs no such guard: its response names the cluster.
        let cluster = client.watermark().cluster_id().filter(|_| self.effect == Effect::Write);
        let channel = channel.meant_for(cluster);
        let sent = exchange.send(carried, channel, client.config().message_bytes_max);
        let result = match self.only.is_some() || self.uses_full_timeout() {
            true => timeout_at(end, sent).await.ok(),
            false => self.probe(end).await_response(connection, sent).await,
        };

        // A request that was never sent had no effect.
        let effect = if mark.is_set() { self.effect } else { Effect::None };
        let header = match result {
            None => return Err(client.channels().timed_out(effect, self.started.elapsed())),
            Some(Err(status)) => return Err(self.refused(Error::from_status(&status, effect))),
            Some(Ok(header)) => header,
        };
        self.accept(header, floor, exchange)
    }

    /// Notes the cluster that has refused a write which was meant for this client's.
    fn refused(&self, error: Error) -> Error {
        match error.cluster().map(|other| self.client.watermark().check(other)) {
            Some(Err(message)) => Error::wrong_cluster(Effect::None, message),
            _ => error,
        }
    }

    /// Returns the deduplication and audit context of a write, if it has any.
    fn context(&self, opening: Option<&Opening>) -> Option<v1::WriteContext> {
        if self.effect != Effect::Write {
            return None;
        }
        if let Some((session, Serial(serial))) = self.options.voids {
            let session = Some(session.into());
            return Some(v1::WriteContext { session, serial, ..v1::WriteContext::default() });
        }

        let audit = self.client.config().audit(self.options.reason.as_deref());
        let Some(ticket) = &self.ticket else { return audit };
        let v1::WriteContext { label, reason, .. } = audit.unwrap_or_default();
        Some(v1::WriteContext { label, reason, ..ticket.context(opening) })
    }

    /// Returns the consistency level that keeps the response at revision `floor` or later.
    fn read_as(&self, floor: Revision) -> Consistency {
        match self.options.consistency {
            Consistency::Linearizable => Consistency::Linearizable,
            Consistency::AtLeast(revision) => Consistency::AtLeast(revision.max(floor)),
            Consistency::Local if floor > Revision(0) => Consistency::AtLeast(floor),
            Consistency::Local => Consistency::Local,
        }
    }

    fn accept(
        &self,
        header: Option<v1::ResponseHeader>,
        floor: Revision,
        exchange: &mut dyn Exchange,
    ) -> Result<Header, Error> {
        let unreadable = |error: ConvertError| Error::unreadable(self.effect, &error);
        let header = Header::of(header).map_err(unreadable)?;
        if self.safety != Safety::Probe {
            let observed = self.client.watermark().observe(&header);
            observed.map_err(|message| Error::wrong_cluster(self.effect, message))?;
        }

        // A lagging coordinator must not take this client back in time.
        if self.safety == Safety::Read && header.revision < floor {
            return Err(Error::stale(header.revision, floor));
        }

        exchange.read().map_err(unreadable)?;
        Ok(header)
    }
}
