//! A watch that never ends: after a failure it logs the cause, pauses, and starts again with a snapshot.
//!
//! A [`Watch`] reconnects by itself, but ends if the cluster rejects it. Background tasks must outlast that too, because access
//! may be granted again.
//!
//! Invariant: the events of each underlying watch begin with [`WatchEvent::Resync`], so no reader mixes the records of two
//! snapshots. It must not know what the records are for.

use std::{mem::take, time::Duration};

use quorate_core::{Filter, Revision};
use quorate_platform::log;
use quorate_proto::convert::{Start, WatchEvent};
use tokio::time::{Instant, sleep_until};

use super::watch::{Watch, WatchOptions};
use crate::{call::log_limit::LogLimit, client::Client, error::Error, internal::Successor};

/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The events of the records that match a filter, for as long as it is read.
#[derive(Debug)]
pub struct LiveWatch {
    client: Client,
    options: WatchOptions,
    scope: Scope,
    pub(super) watch: Watch,
    /// Whether `watch` has yet to deliver an event.
    is_new: bool,
    /// The first event of `watch`, while the reader handles the `Resync` before it.
    postponed: Option<WatchEvent>,
    retry_at: Option<Instant>,
    log: LogLimit,
}

/// Which clusters a watch reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Only that of its client. What belongs to a session must not see the records of a restored cluster.
    OneCluster,
    /// Also each cluster that is restored in its place.
    AcrossRestores,
}

impl LiveWatch {
    /// Creates a watch of the client's cluster that begins with a snapshot. It waits out an outage without an error.
    #[must_use]
    pub fn new(client: &Client, filter: Filter) -> Self {
        Self::starting_at(client, filter, Start::Snapshot)
    }

    /// Like [`LiveWatch::new`], but takes a snapshot only after a failure.
    pub(crate) fn starting_at(client: &Client, filter: Filter, start: Start) -> Self {
        Self::of(client, WatchOptions { start, filter, ..Default::default() }, Scope::OneCluster)
    }

    /// Creates a watch that continues in a restored cluster, and reports an outage after the client's timeout.
    pub(super) fn across_restores(client: &Client, filter: Filter) -> Self {
        let give_up_after = Some(client.config().timeout);
        let options =
            WatchOptions { start: Start::Snapshot, filter, give_up_after, ..Default::default() };
        Self::of(client, options, Scope::AcrossRestores)
    }

    fn of(client: &Client, options: WatchOptions, scope: Scope) -> Self {
        let options = WatchOptions { resync: true, ..options };
        Self {
            watch: client.watch(options.clone()),
            client: client.clone(),
            options,
            scope,
            is_new: true,
            postponed: None,
            retry_at: None,
            log: LogLimit::default(),
        }
    }

    /// Waits for the next event, through any failures. Cancel safe.
    pub async fn next(&mut self) -> WatchEvent {
        loop {
            if let Ok(event) = self.try_next().await {
                return event;
            }
        }
    }

    /// Waits for the next snapshot or change, and returns only its revision. Cancel safe.
    pub async fn next_revision(&mut self) -> Revision {
        loop {
            if let WatchEvent::Changes { revision, .. } | WatchEvent::SnapshotEnd { revision } =
                self.next().await
            {
                return revision;
            }
        }
    }

    /// Waits for the next event or failure. The call after a failure retries. Cancel safe.
    pub(crate) async fn try_next(&mut self) -> Result<WatchEvent, Error> {
        if let Some(event) = self.postponed.take() {
            return Ok(event);
        }
        if let Some(at) = self.retry_at {
            sleep_until(at).await;
            self.retry_at = None;
        }

        match self.watch.next().await {
            Ok(event) if take(&mut self.is_new) => {
                let revision = event.revision();
                self.postponed = Some(event);
                Ok(WatchEvent::Resync { revision })
            }
            Ok(event) => Ok(event),
            // The watch resumes after an outage, which is cheaper than a snapshot.
            Err(error) if error.is_retryable() => {
                self.pause(&error);
                Err(error)
            }
            Err(error) => {
                self.restart(&error);
                Err(error)
            }
        }
    }

    /// Starts again with a snapshot, after a pause. A reader calls this if it has failed to act on an event.
    pub fn restart(&mut self, cause: &Error) {
        self.pause(cause);
        if self.scope == Scope::AcrossRestores
            && let Some(successor) = Successor::seen_by(&self.client)
        {
            self.client = successor.client(&self.client);
        }

        self.options.start = Start::Snapshot;
        self.watch = self.client.watch(self.options.clone());
        self.is_new = true;
        self.postponed = None;
    }

    fn pause(&mut self, error: &Error) {
        self.retry_at = Some(Instant::now() + RETRY_AFTER);

        // An outage hits all watches of a client, so they log it once.
        let is_due = match error.is_retryable() {
            true => self.client.link().watch_log.lock().is_due(),
            false => self.log.is_due(),
        };
        if is_due {
            let Filter { kinds, network, key_prefix, .. } = &self.options.filter;
            let network = network.as_ref().map(|network| network.as_str());
            log::warn!(?kinds, network, ?key_prefix, %error, "cannot follow records; retrying");
        }
    }
}
