//! A watch that feeds a mirror, and gets the rows of a view from a coordinator of any release.
//!
//! ```text
//! the coordinator's rows --"unknown kind"--> rows joined here --a retry succeeds--> the coordinator's rows
//! ```
//!
//! Invariant: each switch is a `Resync` with a new snapshot, which is no older than the changes before it.

use std::{collections::VecDeque, time::Duration};

use quorate_core::{Filter, Kind, Name, Revision, internal::view::View};
use quorate_proto::convert::{Header, Start, WatchEvent};
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::{
    client::Client,
    compat::local_view::LocalView,
    error::Error,
    streams::{
        mirror::Mirror,
        watch::{Watch, WatchOptions},
    },
};

/// How often a cluster without views is asked again, since it may have been upgraded.
const RETRY_EVERY: Duration = Duration::from_secs(30);

/// A watch that starts with a snapshot, and resyncs. Its filter may name one view, with that view's subjects.
#[derive(Debug)]
pub struct ViewWatch {
    client: Client,
    filter: Filter,
    watch: Watch,
    local: Option<Box<LocalView>>,
    retry_at: Instant,
    ready: VecDeque<WatchEvent>,
    /// The revision of the last rows from `local`.
    delivered: Revision,
}

/// Returns the filter for the rows of a view in one network or pool, or in all.
#[must_use]
pub fn view_filter(kind: Kind, parent: Option<&Name>) -> Filter {
    let all = Filter { kinds: vec![kind], ..Filter::default() };
    match parent {
        Some(pool) if kind == Kind::Grant => {
            Filter { key_prefix: format!("{pool}/").into(), ..all }
        }
        network => Filter { network: network.cloned(), ..all },
    }
}

/// Returns a plain watch that starts with a snapshot, resyncs, and gives up after the client's timeout.
pub(crate) fn from_snapshot(client: &Client, filter: Filter) -> Watch {
    client.watch(WatchOptions {
        start: Start::Snapshot,
        filter,
        resync: true,
        give_up_after: Some(client.config().timeout),
        ..WatchOptions::default()
    })
}

impl ViewWatch {
    /// Creates a watch, which connects when the first event is requested.
    #[must_use]
    pub fn new(client: &Client, filter: Filter) -> Self {
        Self {
            client: client.clone(),
            watch: from_snapshot(client, filter.clone()),
            filter,
            local: None,
            retry_at: Instant::now(),
            ready: VecDeque::new(),
            delivered: Revision(0),
        }
    }

    /// Waits for the next event. Cancel-safe.
    ///
    /// # Errors
    /// Fails like [`Watch::next`].
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            if self.local.is_some() {
                Box::pin(self.fill_locally()).await?;
                continue;
            }

            let event = self.watch.next().await;
            let is_unknown = event.as_ref().is_err_and(|it| it.code() == Code::InvalidArgument);
            let Some(view) = View::named_by(&self.filter).find(|_| is_unknown) else {
                return event;
            };
            self.local = Some(Box::new(LocalView::new(&self.client, view, self.filter.clone())));
            self.retry_later();
        }
    }

    /// Reads the first snapshot into a mirror, and returns its revision.
    ///
    /// # Errors
    /// Fails like [`Watch::next`].
    pub async fn load(&mut self, mirror: &mut Mirror) -> Result<Revision, Error> {
        loop {
            let event = self.next().await?;
            let revision = event.revision();
            if mirror.apply(event, |_, _, _| {}).is_some() {
                return Ok(revision);
            }
        }
    }

    /// Returns the header of the message that had the last event.
    pub(super) fn header(&self) -> Option<Header> {
        self.local.as_ref().map_or(self.watch.header(), |it| it.header())
    }

    async fn fill_locally(&mut self) -> Result<(), Error> {
        let Some(local) = &mut self.local else { return Ok(()) };
        tokio::select! {
            biased;
            retried = async {
                sleep_until(self.retry_at).await;
                self.watch.next().await
            } => match retried {
                Ok(event) if event.revision() >= self.delivered => {
                    self.local = None;
                    self.ready.extend([WatchEvent::Resync { revision: event.revision() }, event]);
                }
                _ => self.retry_later(),
            },
            events = local.next() => {
                self.ready.extend(events?);
                let rows = self.ready.back().filter(|it| !matches!(it, WatchEvent::Progress { .. }));
                self.delivered = rows.map_or(self.delivered, WatchEvent::revision);
            }
        }
        Ok(())
    }

    fn retry_later(&mut self) {
        self.watch = from_snapshot(&self.client, self.filter.clone());
        self.retry_at = Instant::now() + RETRY_EVERY;
    }
}
