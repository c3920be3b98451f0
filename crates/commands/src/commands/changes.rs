//! Replays the cluster's retained history of changes, in order.

use std::time::Duration;

use anyhow::Result;
use quorate_client::{Client, Error, Reason, Start, WatchEvent, WatchOptions};
use quorate_core::{Filter, Key, KeyRange, Kind, Revision};

use super::Context;

/// The interval of progress events, by which an idle stream shows that it has reached `end`.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A selection of changes to replay.
pub(super) struct Changes {
    /// The first revision. `None` starts at the oldest retained one.
    pub(super) from: Option<Revision>,
    /// The last revision, inclusive. `None` follows indefinitely.
    pub(super) end: Option<Revision>,
    /// The records to include.
    pub(super) filter: Filter,
    /// Whether each change includes the previous record.
    pub(super) with_previous: bool,
}

/// Reads the cluster's current revision.
pub(super) async fn now(client: &Client) -> Result<Revision, Error> {
    // Counting an empty range is allowed for any caller with some read permission.
    let nothing = Key::entry("\0").bytes;
    let nothing = KeyRange::Bounds { kind: Kind::Entry, start: nothing.clone(), end: nothing };
    Ok(client.count(nothing).await?.revision())
}

impl Changes {
    /// Passes every event up to `end` to `show`. Stops at the first error.
    pub(super) async fn each(
        &self,
        context: &Context,
        client: &Client,
        mut show: impl FnMut(WatchEvent) -> Result<()>,
    ) -> Result<()> {
        if self.end == Some(Revision(0)) {
            return Ok(());
        }
        let (mut from, mut shown) = (self.from.unwrap_or(Revision(1)), false);
        let mut stream = client.watch(self.options(context, from));
        loop {
            let event = match stream.next().await {
                Ok(event) => event,
                Err(error) => match error.oldest().filter(|oldest| *oldest > from) {
                    // No start was requested and nothing was shown yet, so skipping to the oldest
                    // retained revision leaves no gap.
                    Some(oldest)
                        if self.from.is_none()
                            && !shown
                            && error.reason() == Some(Reason::Compacted) =>
                    {
                        from = oldest;
                        stream = client.watch(self.options(context, from));
                        continue;
                    }
                    _ => return Err(context.explain(&error)),
                },
            };
            let revision = event.revision();
            if self.end.is_some_and(|end| revision > end) {
                return Ok(());
            }
            show(event)?;
            shown = true;
            if Some(revision) == self.end {
                return Ok(());
            }
        }
    }

    fn options(&self, context: &Context, from: Revision) -> WatchOptions {
        WatchOptions {
            start: Start::From(from),
            filter: self.filter.clone(),
            with_previous: self.with_previous,
            progress_interval: self.end.map_or(Duration::ZERO, |_| PROGRESS_INTERVAL),
            give_up_after: Some(context.global.timeout()),
            ..WatchOptions::default()
        }
    }
}
