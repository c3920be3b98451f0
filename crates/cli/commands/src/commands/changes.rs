//! Replays the cluster's retained history of changes, in order.

use std::time::Duration;

use anyhow::Result;
use quorate_client::{
    Client, Error, Reason, Start, Watch, WatchEvent, WatchOptions, internal::watch_partitions_of,
};
use quorate_core::{Filter, Key, KeyRange, Kind, Name, Revision};

use super::{Context, contact::Contact};
use crate::output::note;

/// The interval of progress events, by which an idle stream shows that it has reached `end`.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A selection of changes to replay.
pub(super) struct Changes {
    /// The first revision. `None` starts at the oldest retained one.
    pub(super) from: Option<Revision>,
    /// The last revision, inclusive. `None` follows indefinitely, also through outages.
    pub(super) end: Option<Revision>,
    /// The records to include.
    pub(super) filter: Filter,
    /// Whether each change includes the previous record.
    pub(super) with_previous: bool,
    /// The only set or network whose partitions are of interest. Changes of others may still arrive.
    pub(super) partitions_of: Option<Name>,
}

/// Reads the cluster's current revision.
pub(super) async fn now(client: &Client) -> Result<Revision, Error> {
    // Counting an empty range is allowed for any caller with some read permission.
    let nothing = Key::entry("\0").bytes;
    let nothing = KeyRange::Bounds { kind: Kind::Entry, start: nothing.clone(), end: nothing };
    Ok(client.count(nothing).await?.revision())
}

/// Says on standard error that the history of `what` is cut.
pub(super) fn note_cut(what: &str, oldest: Revision) {
    note(&format!(
        "note: the history of {what} begins at revision {oldest}; earlier changes were compacted \
         (settings history_age_ms_max and history_bytes_max)"
    ));
}

/// Adds an exit code and hints to the error of a replay.
pub(super) fn explain(context: &Context, error: anyhow::Error) -> anyhow::Error {
    error.downcast::<Error>().map_or_else(|it| it, |it| context.explain(&it))
}

impl Changes {
    /// Passes every event up to `end` to `show`. If earlier changes may have been compacted, first passes
    /// the start to `on_cut`. Stops at the first error, which the caller must [`explain`].
    pub(super) async fn each(
        self,
        context: &Context,
        client: &Client,
        mut on_cut: impl FnMut(Revision),
        mut show: impl FnMut(WatchEvent) -> Result<()>,
    ) -> Result<()> {
        if self.end == Some(Revision(0)) {
            return Ok(());
        }
        let mut from = self.from.unwrap_or(Revision(1));
        let mut may_skip = self.from.is_none();
        let mut stream = self.watch(context, client, from);
        let mut contact = Contact::default();
        loop {
            let next = match self.end {
                Some(_) => stream.next().await,
                None => contact.retry(async || stream.next().await).await,
            };
            let event = match next {
                Ok(event) => event,
                Err(error) => {
                    let is_compacted = error.reason() == Some(Reason::Compacted);

                    match error.oldest() {
                        Some(oldest) if is_compacted && may_skip && oldest > from => from = oldest,

                        _ => return Err(error.into()),
                    }
                    stream = self.watch(context, client, from);
                    continue;
                }
            };
            if may_skip && from > Revision(1) {
                on_cut(from);
            }
            may_skip = false;

            let revision = event.revision();
            if self.end.is_some_and(|end| revision > end) {
                return Ok(());
            }
            show(event)?;
            // A message also says how far the coordinator has searched, which saves the wait for a progress event.
            let searched = stream.token().map_or(revision, |token| token.revision);
            if self.end.is_some_and(|end| searched >= end) {
                return Ok(());
            }
            from = revision.next();
        }
    }

    fn watch(&self, context: &Context, client: &Client, from: Revision) -> Watch {
        let options = WatchOptions {
            start: Start::From(from),
            filter: self.filter.clone(),
            with_previous: self.with_previous,
            progress_interval: self.end.map_or(Duration::ZERO, |_| PROGRESS_INTERVAL),
            give_up_after: Some(context.global.timeout()),
            ..WatchOptions::default()
        };
        watch_partitions_of(client, options, self.partitions_of.clone())
    }
}
