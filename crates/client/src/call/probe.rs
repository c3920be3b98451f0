//! Finds a responsive coordinator with staggered (hedged) probes.
//!
//! ```text
//!   probe the first -- 250 ms, or it fails --> probe the second too -- ... --> first response wins
//!        ^ retried after a pause, if it failed
//! ```
//!
//! With fewer than three endpoints, further probes follow at growing intervals. They use new connections, which a load balancer
//! may pass to another coordinator.
//!
//! A call that is waiting on a possibly dead connection also probes ([`Probe::await_response`]).
//!
//! The probe is an empty read at the call's consistency level. For a write, a response shows that
//! the coordinator has a leader and a quorum. Probes have no side effects, so any number may be
//! sent.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use quorate_platform::log;
use quorate_proto::{convert::Consistency, rpc};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Carried, Operation as _};
use crate::{
    call::{
        connection::Connection,
        endpoint_pool::TriedEndpoints,
        sent_mark::{MarkingChannel, SentMark},
    },
    client::Client,
    error::{Effect, Error},
    keys::records::Range,
};

/// What a probe asks for, and until when.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Probe<'a> {
    pub(crate) client: &'a Client,
    pub(crate) read: Consistency,
    pub(crate) deadline: Instant,
}

/// The end of one probe.
struct Outcome {
    connection: Arc<Connection>,
    sent_at: Instant,
    result: Result<(), Error>,
}

impl Probe<'_> {
    /// Finds a responsive connection, preferring `first`.
    ///
    /// # Errors
    /// Returns the most informative failure if none responds by the deadline.
    pub(super) async fn find(self, first: Arc<Connection>) -> Result<Arc<Connection>, Error> {
        let pool = self.client.channels();
        let started = Instant::now();
        let mut tried = TriedEndpoints::default();
        tried.add(first.endpoint);
        // The connections of the probes in flight.
        let mut silent = vec![first.clone()];
        let mut probes = FuturesUnordered::from_iter([self.after(Duration::ZERO, first)]);
        let mut redial_after = self.client.config().round();
        let mut redialed = TriedEndpoints::default();
        let mut failure = None;

        loop {
            let wait = if tried.len() < pool.len() { pool.stagger() } else { redial_after };
            let next = tokio::select! {
                biased;
                Some(Outcome { connection, sent_at, result }) = probes.next() => {
                    let Err(error) = result else {
                        pool.served(&connection);
                        return Ok(connection);
                    };
                    log::debug!(%error, "endpoint is unreachable");
                    let pause = pool.failed(&connection, sent_at, &error);
                    let pause = pause.max(error.retry_after().unwrap_or_default());
                    failure = Some(error.or_more_informative(failure));

                    let again = pool.connection(connection.endpoint);
                    silent.retain(|known| !Arc::ptr_eq(known, &connection));
                    silent.push(again.clone());
                    probes.push(self.after(pause, again));
                    pool.pick(&mut tried)
                }
                () = sleep_until(self.deadline) => {
                    let late = || pool.timed_out(Effect::None, started.elapsed());
                    return Err(failure.unwrap_or_else(late));
                }
                () = sleep(wait) => match pool.pick(&mut tried) {
                    Some(untried) => Some(untried),
                    None => {
                        redial_after = redial_after.saturating_mul(2);
                        Some(pool.pick_again(&mut redialed))
                    }
                },
            };

            if let Some(connection) = next.and_then(|index| pool.connection_except(index, &silent))
            {
                silent.push(connection.clone());
                probes.push(self.after(Duration::ZERO, connection));
            }
        }
    }

    /// Waits for the response to a request on `connection`. Returns `None` at the deadline, or once that connection is
    /// unresponsive while another one responds.
    pub(crate) async fn await_response<T>(
        self,
        connection: &Arc<Connection>,
        mut response: BoxFuture<'_, T>,
    ) -> Option<T> {
        let sent_at = Instant::now();
        let probe_at = self.deadline.min(sent_at + self.client.channels().stagger());
        if let Ok(response) = timeout_at(probe_at, &mut response).await {
            return Some(response);
        }

        tokio::select! {
            biased;
            response = timeout_at(self.deadline, response) => response.ok(),
            () = self.wait_until_unresponsive(connection, sent_at).boxed() => None,
        }
    }

    /// Waits until the connection that was sent a call at `sent_at` is unresponsive while another one
    /// responds.
    async fn wait_until_unresponsive(self, connection: &Arc<Connection>, sent_at: Instant) {
        let pool = self.client.channels();
        loop {
            // One waiting call probes on behalf of all calls on this connection.
            let probe_lock = connection.probe_lock.lock().await;
            if connection.failed_since(sent_at) {
                return;
            }
            if !connection.answered_within(pool.stagger()) {
                match self.find(connection.clone()).await {
                    Ok(responsive) if Arc::ptr_eq(&responsive, connection) => {}
                    Ok(_) => return pool.was_silent(connection),
                    Err(_) => return std::future::pending().await,
                }
            }
            drop(probe_lock);
            sleep(pool.stagger()).await;
        }
    }

    /// Sends one probe.
    pub(super) async fn send(self, connection: &Arc<Connection>) -> Result<(), Error> {
        let message = Range::nothing().message(Carried { read: self.read, context: None });
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.deadline.saturating_duration_since(Instant::now()));
        let channel = MarkingChannel::new(connection.clone(), SentMark::default());
        let client = channel.into_grpc(self.client.config().message_bytes_max);
        match rpc::send::<rpc::store::Range, _>(client, request).await {
            Ok(_) => Ok(()),
            Err(status) => Err(Error::from_status(&status, Effect::None)),
        }
    }

    /// Probes a connection after `pause`. A non-retryable error counts as a response.
    async fn after(self, pause: Duration, connection: Arc<Connection>) -> Outcome {
        sleep(pause).await;
        let sent_at = Instant::now();
        let result = match self.send(&connection).await {
            Err(error) if error.is_retryable() => {
                Err(error.at(self.client.channels().endpoint(connection.endpoint)))
            }
            _ => Ok(()),
        };
        Outcome { connection, sent_at, result }
    }
}
