//! Finds a responsive coordinator with staggered (hedged) probes.
//!
//! ```text
//!   probe the first -- 250 ms, or it fails --> probe the second too -- ... --> first response wins
//!        ^ retried after a pause, if it failed
//! ```
//!
//! A call that is waiting on a possibly dead endpoint also probes ([`wait_until_unresponsive`]).
//!
//! The probe is an empty read at the call's consistency level. For a write, a response shows that
//! the coordinator has a leader and a quorum. Probes have no side effects, so any number may be
//! sent.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_platform::log;
use quorate_proto::convert::Consistency;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Carried, Operation as _};
use crate::{
    call::{
        endpoint_pool::{EndpointIndex, TriedEndpoints},
        sent_mark::{MarkingChannel, SentMark},
    },
    client::Client,
    error::{Effect, Error},
    keys::records::Count,
};

/// Finds a responsive endpoint, preferring `first`. Each endpoint gets `stagger` before the next
/// one is probed as well.
///
/// # Errors
/// Returns the most informative failure if no endpoint responds by the deadline.
pub(super) async fn find(
    client: &Client,
    first: EndpointIndex,
    read: Consistency,
    stagger: Duration,
    deadline: Instant,
) -> Result<EndpointIndex, Error> {
    let (pool, started) = (client.channels(), Instant::now());
    let probe = |index, pause| probe(client, index, pause, read, deadline);
    let mut probes = FuturesUnordered::from_iter([probe(first, Duration::ZERO)]);
    let mut tried = TriedEndpoints::default();
    tried.add(first);
    let mut failure = None;
    loop {
        let more = tried.len() < pool.len();
        tokio::select! {
            biased;
            Some((index, answer)) = probes.next() => match answer {
                Ok(()) => {
                    pool.succeeded(index);
                    return Ok(index);
                }
                Err(error) => {
                    let pause = pool.failed(index).max(error.retry_after().unwrap_or_default());
                    log::debug!(%error, "endpoint is unreachable");
                    failure = Some(error.or_more_informative(failure));
                    probes.push(probe(index, pause));
                }
            },
            () = sleep(stagger), if more => {}
            () = sleep_until(deadline) => {
                let late = || pool.timed_out(Effect::None, started.elapsed());
                return Err(failure.unwrap_or_else(late));
            }
        }
        if let Some(next) = pool.pick(&mut tried) {
            probes.push(probe(next, Duration::ZERO));
        }
    }
}

/// Waits until the endpoint that was sent a call at `sent_at` is unresponsive while another one
/// responds.
pub(super) async fn wait_until_unresponsive(
    client: &Client,
    index: EndpointIndex,
    sent_at: Instant,
    read: Consistency,
    stagger: Duration,
    deadline: Instant,
) {
    let pool = client.channels();
    loop {
        // One waiting call probes on behalf of all calls to this endpoint.
        let probe_lock = pool.probe_lock(index).await;
        if pool.failed_since(index, sent_at) {
            return;
        }
        if !pool.answered_within(index, stagger) {
            match find(client, index, read, stagger, deadline).await {
                Ok(answers) if answers == index => {}
                Ok(_) => {
                    pool.failed(index);
                    return;
                }
                Err(_) => return std::future::pending().await,
            }
        }
        drop(probe_lock);
        sleep(stagger).await;
    }
}

/// Probes an endpoint after `pause`. A non-retryable error counts as a response.
async fn probe(
    client: &Client,
    index: EndpointIndex,
    pause: Duration,
    read: Consistency,
    deadline: Instant,
) -> (EndpointIndex, Result<(), Error>) {
    sleep(pause).await;
    let mut request =
        tonic::Request::new(Count::nothing().request(Carried { read, context: None }));
    request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    let channel = MarkingChannel::new(client.channels().channel(index), SentMark::default());
    let answer = Count::send(channel, client.config().message_bytes_max, request).await;
    let error = answer.err().map(|status| Error::from_status(&status, Effect::None));
    let error = error.filter(Error::is_retryable);
    (index, error.map_or(Ok(()), |error| Err(error.at(client.channels().endpoint(index)))))
}
