//! One connection to an endpoint, and what is known about its health.
//!
//! Health belongs to a connection and not to its address. Behind a load balancer, or a name with several addresses, the next
//! connection may lead to another coordinator.
//!
//! Invariant: a connection stays open while a call or a stream uses it, even after the pool has replaced it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::call::{
    authorized::AuthorizedChannel, endpoint_pool::EndpointIndex, pipeline::Pipeline,
};

/// How long a response counts as evidence that a connection works.
const RESPONSIVE_FOR: Duration = Duration::from_secs(1);

/// A connection, which opens on first use.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) endpoint: EndpointIndex,
    pub(crate) channel: AuthorizedChannel,
    pub(crate) pipeline: Pipeline,
    /// Held while probing this connection, so that only one call does.
    pub(crate) probe_lock: tokio::sync::Mutex<()>,
    created_at: Instant,
    health: Mutex<Health>,
    watches: AtomicUsize,
}

#[derive(Debug, Default)]
struct Health {
    answered_at: Option<Instant>,
    /// The last failure since the last response.
    failed_at: Option<Instant>,
    /// When the first request was sent that has timed out since the last response.
    silent_since: Option<Instant>,
    is_broken: bool,
}

/// One watch's use of a connection.
#[derive(Debug)]
pub(crate) struct WatchSlot(Arc<Connection>);

impl Connection {
    pub(super) fn new(
        endpoint: EndpointIndex,
        channel: AuthorizedChannel,
        pipeline: Pipeline,
    ) -> Arc<Self> {
        Arc::new(Self {
            endpoint,
            channel,
            pipeline,
            probe_lock: tokio::sync::Mutex::default(),
            created_at: Instant::now(),
            health: Mutex::default(),
            watches: AtomicUsize::new(0),
        })
    }

    pub(super) fn age(&self) -> Duration {
        self.created_at.elapsed()
    }

    /// Returns whether it responded recently enough to need no probe.
    pub(crate) fn responded_recently(&self) -> bool {
        self.answered_within(RESPONSIVE_FOR)
    }

    /// Returns whether it responded within `age_max` and has not failed since.
    pub(crate) fn answered_within(&self, age_max: Duration) -> bool {
        self.health.lock().answered_at.is_some_and(|at| at.elapsed() < age_max)
    }

    /// Returns whether it failed at or after `since` and has not responded since that failure.
    pub(crate) fn failed_since(&self, since: Instant) -> bool {
        self.health.lock().failed_at.is_some_and(|at| at >= since)
    }

    /// Returns whether it has ever been found silent, lost or without a quorum. A later response does not undo that, since
    /// a proxy may pass each stream to another coordinator.
    pub(super) fn is_broken(&self) -> bool {
        self.health.lock().is_broken
    }

    /// Returns whether it has responded, and not failed since.
    pub(super) fn is_proven(&self) -> bool {
        self.health.lock().answered_at.is_some()
    }

    pub(super) fn note_response(&self) {
        let mut health = self.health.lock();
        let answered_at = Some(Instant::now());
        *health = Health { answered_at, is_broken: health.is_broken, ..Health::default() };
    }

    pub(super) fn note_failure(&self, is_broken: bool) {
        let mut health = self.health.lock();
        health.answered_at = None;
        health.failed_at = Some(Instant::now());
        health.is_broken |= is_broken;
    }

    /// Notes that a request from `sent_at` has timed out. Returns for how long requests have only timed out.
    pub(super) fn note_timeout(&self, sent_at: Instant) -> Duration {
        let mut health = self.health.lock();
        let since = health.silent_since.map_or(sent_at, |earlier| earlier.min(sent_at));
        health.silent_since = Some(since);
        since.elapsed()
    }

    /// Returns the number of watches that use it.
    pub(super) fn watches(&self) -> usize {
        self.watches.load(Ordering::Relaxed)
    }
}

impl WatchSlot {
    pub(super) fn new(connection: Arc<Connection>) -> Self {
        connection.watches.fetch_add(1, Ordering::Relaxed);
        Self(connection)
    }

    pub(crate) fn connection(&self) -> &Arc<Connection> {
        &self.0
    }
}

impl Drop for WatchSlot {
    fn drop(&mut self) {
        self.0.watches.fetch_sub(1, Ordering::Relaxed);
    }
}
