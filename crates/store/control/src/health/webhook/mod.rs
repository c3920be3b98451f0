//! Posts alerts that are raised or cleared to a URL, as the leader applies them. Every coordinator also posts its own
//! [`outages`].
//!
//! ```text
//! applied --follow (while it leads)--> queue of at most QUEUE_MAX --send--> POST, again after a while
//! ```
//!
//! Invariants: the webhook blocks nothing. Posts that do not fit in the queue are dropped and
//! counted, each attempt has a timeout, attempts are limited, and shutdown cancels it immediately.
//! The alerts of the cluster are sent in revision order.
//!
//! Delivery is not guaranteed. Queued posts are lost when this coordinator stops, and around a
//! leader change an alert may be posted twice or not at all. The alert's record in the state is
//! authoritative.

mod message;
mod outages;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use quorate_core::State;
use quorate_http::{Endpoint, PostError, RequestOptions};
use quorate_platform::{backoff::Backoff, log};
use quorate_replica::config::Config;
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use self::{
    message::{Cluster, bodies, outage_body},
    outages::{NO_QUORUM, Outage, REPLICATION_STALLED},
};
use super::{check::Pace, new_events::EventCursor};
use crate::{activity::HealthActivity, coordinator::Coordinator};

/// Maximum number of queued posts.
const QUEUE_MAX: usize = 1_000;
/// Maximum number of attempts per post.
const TRIES_MAX: u32 = 8;
/// Initial retry backoff. It doubles after each attempt.
const REST: Duration = Duration::from_millis(250);

/// The configured webhook endpoint.
#[derive(Debug)]
pub(crate) struct Hook {
    endpoint: Endpoint,
    cluster_name: String,
}

impl Hook {
    /// Returns `None` if no webhook is configured or its options are unusable.
    pub(crate) fn of(config: &Config, options: &RequestOptions) -> Option<Self> {
        let url = Some(&config.health.webhook_url).filter(|url| !url.is_empty())?;
        let timeout = Duration::from_millis(config.health.webhook_timeout_ms);
        let endpoint = Endpoint::new(url, options.clone(), timeout)
            .inspect_err(|error| log::error!(%error, "cannot post alerts to the webhook"));
        Some(Self { endpoint: endpoint.ok()?, cluster_name: config.cluster.name.to_string() })
    }
}

/// Runs until `stop`.
pub(super) async fn run(coordinator: Coordinator, hook: Hook, stop: CancellationToken) {
    let (queue, waiting) = mpsc::channel(QUEUE_MAX);
    let activity = coordinator.health_activity().clone();
    let id = coordinator.cluster_id().to_string();
    let cluster = Arc::new(Cluster { name: hook.cluster_name.clone(), id });
    let outbox = Outbox { activity: activity.clone(), cluster, queue };
    let follower = AlertQueuer { outbox: outbox.clone(), cursor: EventCursor::default() };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = report_outages(coordinator.clone(), outbox) => {}
        () = follow(coordinator, follower) => {}
        () = send(hook, waiting, activity) => {}
    }
}

async fn follow(coordinator: Coordinator, mut follower: AlertQueuer) {
    let mut applied = coordinator.applied();
    loop {
        applied.mark_unchanged();
        let leads = coordinator.store().leads().is_some();
        follower.follow(&coordinator.view().state, leads);
        if !(leads || coordinator.store().may_lead().await) || applied.changed().await.is_err() {
            return;
        }
    }
}

async fn report_outages(coordinator: Coordinator, outbox: Outbox) {
    let (store, me) = (coordinator.store(), coordinator.member_id());
    let mut outages = [NO_QUORUM, REPLICATION_STALLED].map(|check| (check, Outage::default()));
    loop {
        let pace = Pace::of(store.view().state.settings());
        sleep(pace.interval).await;

        let has_contact = *store.in_contact().borrow();
        let isolation = (!has_contact)
            .then(|| format!("member {me} knows of no leader with a quorum, and serves no writes"));
        let revision = store.view().state.revision();
        for ((check, outage), cause) in outages.iter_mut().zip([isolation, store.stall()]) {
            if let Some(transition) = outage.observe(cause, pace, coordinator.now_ms()) {
                outbox.push(outage_body(&outbox.cluster, check, me, &transition, revision));
            }
        }
    }
}

/// The queue of posts.
#[derive(Clone)]
struct Outbox {
    activity: HealthActivity,
    cluster: Arc<Cluster>,
    queue: mpsc::Sender<Bytes>,
}

impl Outbox {
    fn push(&self, body: Bytes) {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(body) {
            self.activity.webhook(|webhook| webhook.dropped += 1);
        }
    }
}

/// Turns applied events into queued posts.
struct AlertQueuer {
    outbox: Outbox,
    cursor: EventCursor,
}

impl AlertQueuer {
    fn follow(&mut self, state: &State, leads: bool) {
        let events = self.cursor.of(state, leads);
        for body in events.flat_map(|event| bodies(&self.outbox.cluster, event)) {
            self.outbox.push(body);
        }
    }
}

async fn send(hook: Hook, mut waiting: mpsc::Receiver<Bytes>, activity: HealthActivity) {
    while let Some(body) = waiting.recv().await {
        match post(&hook.endpoint, &body).await {
            Ok(()) => activity.webhook(|webhook| webhook.sent += 1),
            Err(error) => {
                log::warn!(%error, "cannot post an alert; giving up");
                activity.webhook(|webhook| webhook.failed += 1);
            }
        }
    }
}

/// Posts with exponential backoff. Returns the error of the last attempt.
async fn post(endpoint: &Endpoint, body: &Bytes) -> Result<(), PostError> {
    let json = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    let (mut tries, mut rejections, mut backoff) = (0, 0, Backoff::new(REST, Duration::MAX));
    while let Err(error) = endpoint.post(json.clone(), body.clone()).await {
        tries += 1;
        if tries == TRIES_MAX || !error.should_retry(&mut rejections) {
            return Err(error);
        }
        log::warn!(%error, "cannot post an alert; retrying");
        sleep(backoff.next_delay().max(error.retry_after().unwrap_or_default())).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
