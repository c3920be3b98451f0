//! Which coordinator answers.
//!
//! ```text
//!   ask the first -- 250 ms, or it fails --> ask the second too -- ... --> who answers first
//!        ^ again after a pause, if it failed
//! ```
//!
//! A call that waits for an endpoint that may be gone asks too ([`gone`]).
//!
//! What is asked is a read of nothing, as fresh as the call wants it: who answers that of a write has a
//! leader and a majority behind it. Changes nothing, so that any number may be asked.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_proto::convert::Consistency;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Carried, Operation as _};
use crate::{
    client::Client,
    endpoint_pool::{EndpointIndex, TriedEndpoints},
    error::{Effect, Error},
    records::Count,
    sent_mark::{MarkingChannel, SentMark},
};

/// Finds an endpoint that answers, `first` if it does. Each may take `stagger` before the next one is
/// asked too.
///
/// # Errors
/// The last failure, when none answers by the deadline.
pub(super) async fn find(
    client: &Client,
    first: EndpointIndex,
    read: Consistency,
    stagger: Duration,
    deadline: Instant,
) -> Result<EndpointIndex, Error> {
    let (pool, started) = (client.pool(), Instant::now());
    let ask = |index, pause| ask(client, index, pause, read, deadline);
    let mut asked = FuturesUnordered::from_iter([ask(first, Duration::ZERO)]);
    let mut tried = TriedEndpoints::default();
    tried.add(first);
    let mut failure = None;
    loop {
        let more = tried.len() < pool.len();
        tokio::select! {
            biased;
            Some((index, answer)) = asked.next() => match answer {
                Ok(()) => {
                    pool.succeeded(index);
                    return Ok(index);
                }
                Err(error) => {
                    let pause = pool.failed(index).max(error.retry_after().unwrap_or_default());
                    tracing::debug!(%error, "endpoint is unreachable");
                    failure = Some(error);
                    asked.push(ask(index, pause));
                }
            },
            () = sleep(stagger), if more => {}
            () = sleep_until(deadline) => {
                let late = || Error::timed_out(Effect::None, started.elapsed());
                return Err(failure.unwrap_or_else(late));
            }
        }
        if let Some(next) = pool.pick(&mut tried) {
            asked.push(ask(next, Duration::ZERO));
        }
    }
}

/// Returns when an endpoint, which was sent a call at `sent_at`, is silent while another one answers.
pub(super) async fn gone(
    client: &Client,
    index: EndpointIndex,
    sent_at: Instant,
    read: Consistency,
    stagger: Duration,
    deadline: Instant,
) {
    let pool = client.pool();
    loop {
        // Of the calls that wait for it, one asks for all.
        let asking = pool.asking(index).await;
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
        drop(asking);
        sleep(stagger).await;
    }
}

/// Asks an endpoint after a pause. One that refuses to say answers too.
async fn ask(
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
    let channel = MarkingChannel::new(client.pool().channel(index), SentMark::default());
    let answer = Count::send(channel, client.config().message_bytes_max, request).await;
    let error = answer.err().map(|status| Error::from_status(&status, Effect::None));
    let error = error.filter(Error::is_retryable);
    (index, error.map_or(Ok(()), |error| Err(error.at(client.pool().endpoint(index)))))
}
