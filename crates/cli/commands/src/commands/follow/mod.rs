//! `--watch` for list commands: prints the list, then each row that changes.
//!
//! ```text
//! snapshot of the records that rows are made of -> the list, at one revision
//! changes, revision by revision -> which rows they touch -> made again -> shown when they differ
//! ```
//!
//! Invariants: the underlying watch has no gaps, so the output adds up to the list at every
//! revision shown. Only what a list refreshes may be up to a second older. If history was lost in between, the difference to a
//! new snapshot is shown. A list supports `--watch` by implementing [`RecordList`]. This module must not know how rows are
//! formatted.

mod rows;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use quorate_client::{
    Client, Error, WatchEvent,
    internal::{Mirror, Records, watch_from_snapshot},
};
use quorate_core::{Filter, Key, Record, Revision};
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

pub(super) use self::rows::{
    Allocations, Connections, Entries, Networks, Partitions, Pools, Sessions, Settings, Shards,
    Workers,
};
use super::{Context, contact::Contact};
use crate::{
    output::{
        Row,
        followed::{Mark, Shown},
    },
    signals::until_stopped,
};

/// The least time between two calls of [`RecordList::refresh`].
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A list whose rows are derived from records.
pub(super) trait RecordList {
    /// The key of a row. Its order is the order of the list.
    type Id: Ord + Clone;
    type Row: Row + PartialEq;

    /// Returns the filter for the records that the rows depend on.
    fn filter(&self) -> Filter;

    /// Returns the rows that can exist without a record.
    fn always(&self) -> Vec<Self::Id> {
        Vec::new()
    }

    /// Updates any derived state for a changed record, and returns the affected rows.
    fn change(
        &mut self,
        key: &Key,
        before: Option<&Record>,
        after: Option<&Record>,
    ) -> Vec<Self::Id>;

    /// Builds a row. Returns `None` if the row does not exist (any more).
    fn row(&self, id: &Self::Id, records: &Records) -> Option<Self::Row>;

    /// Reads the parts of rows that only a coordinator can derive from the records, and returns the affected rows.
    async fn refresh(&mut self, _client: &Client) -> Result<Vec<Self::Id>, Error> {
        Ok(Vec::new())
    }
}

/// A watched list, with the rows as last printed.
struct ShownList<L: RecordList> {
    list: L,
    mirror: Mirror,
    shown: BTreeMap<L::Id, L::Row>,
    touched: BTreeSet<L::Id>,
}

impl<L: RecordList> ShownList<L> {
    fn new(list: L) -> Self {
        let touched = list.always().into_iter().collect();
        Self { list, mirror: Mirror::default(), shown: BTreeMap::new(), touched }
    }

    /// Applies a watch event. Returns true if it completes an update.
    fn apply(&mut self, event: WatchEvent) -> bool {
        let Self { list, mirror, touched, .. } = self;
        mirror.apply(event, |key, old, new| touched.extend(list.change(key, old, new))).is_some()
    }

    /// Returns the rows that differ from what was printed, and records them as printed.
    fn differing(&mut self) -> Vec<(Mark, L::Row)>
    where
        L::Row: Clone,
    {
        let mut differing = Vec::new();
        for id in std::mem::take(&mut self.touched) {
            let now = self.list.row(&id, self.mirror.records());
            match (self.shown.remove(&id), now) {
                (Some(before), Some(now)) => {
                    if before != now {
                        differing.push((Mark::Changed, now.clone()));
                    }
                    self.shown.insert(id, now);
                }
                (None, Some(now)) => {
                    differing.push((Mark::New, now.clone()));
                    self.shown.insert(id, now);
                }
                (Some(before), None) => differing.push((Mark::Gone, before)),
                (None, None) => {}
            }
        }
        differing
    }
}

/// Prints a list, then its changes until a stop signal arrives.
///
/// # Errors
/// Fails if the cluster is unavailable at the start, or rejects the watch.
pub(super) async fn follow<L: RecordList>(context: &Context, list: L) -> Result<()>
where
    L::Row: Clone + Serialize,
{
    until_stopped(show(context, list)).await
}

async fn show<L: RecordList>(context: &Context, list: L) -> Result<()>
where
    L::Row: Clone + Serialize,
{
    let client = context.client()?;
    let mut watch = watch_from_snapshot(&client, list.filter());
    let mut contact = Contact::default();
    let mut followed = ShownList::new(list);
    let mut output: Option<Shown> = None;
    let mut revision = Revision::default();
    let mut refresh_at = Instant::now();
    let mut is_stale = false;
    loop {
        tokio::select! {
            event = contact.retry(async || watch.next().await) => {
                let event = event.map_err(|error| context.explain(&error))?;
                let at = event.revision();
                if !followed.apply(event) {
                    continue;
                }
                revision = at;
                is_stale = true;
            }
            () = sleep_until(refresh_at), if is_stale => {}
        }
        if Instant::now() >= refresh_at {
            let refreshed = contact.retry(async || followed.list.refresh(&client).await).await;
            followed.touched.extend(refreshed.map_err(|error| context.explain(&error))?);
            refresh_at = Instant::now() + REFRESH_INTERVAL;
            is_stale = false;
        }

        let rows = followed.differing();
        match &mut output {
            Some(output) => output.changes(context.output, revision, &rows)?,
            None => {
                let rows: Vec<L::Row> = rows.into_iter().map(|(_, row)| row).collect();
                output = Some(Shown::list(context.output, revision, &rows)?);
            }
        }
    }
}
