//! The changes of a prefix as a stream of typed events.
//!
//! Invariants: it has only entries, whatever other records share the prefix. Values are decoded on the reader's thread,
//! and an invalid one is an error in the place of its event only.

use std::{
    collections::VecDeque,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::Stream;
use quorate_client::{FoundRecord, Start, Watch, WatchEvent, WatchOptions};
use quorate_core::{Key, Revision};
use serde::de::DeserializeOwned;

use super::{Values, decode_entry, decode_name};
use crate::Error;

/// A [`Stream`] of the changes of typed values, once each and in order. See [`Values::watch`].
pub struct ValuesWatch<T> {
    prefix: Arc<str>,
    watch: Watch,
    /// The rest of the last revision, or of the last part of a snapshot.
    ready: VecDeque<(Key, Revision, Option<FoundRecord>)>,
    value: PhantomData<fn() -> T>,
}

/// An event of a [`ValuesWatch`]. Keys omit the prefix, and the changes of one transaction have the same revision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueEvent<T> {
    /// A value was written, or is part of a snapshot.
    Put {
        /// The key.
        key: String,
        /// The new value.
        value: T,
        /// The revision of the write.
        revision: Revision,
    },
    /// A value was deleted, or has expired.
    Delete {
        /// The key.
        key: String,
        /// The revision of the deletion.
        revision: Revision,
    },
    /// All values of the snapshot have arrived, and changes follow. Only with [`Start::Snapshot`].
    SnapshotEnd {
        /// The revision of the snapshot.
        revision: Revision,
    },
    /// Changes were missed: discard all values, since a new snapshot follows. Only with [`Start::Snapshot`].
    Resync,
}

impl<T> Values<T> {
    /// Watches every change after this call, like the client's [`watch`](crate::store::RawClient::watch).
    ///
    /// ```no_run
    /// # async fn example(client: quorate::Client) -> Result<(), quorate::Error> {
    /// use quorate::ValueEvent;
    ///
    /// let mut changes = client.values::<u64>("stock/").watch();
    /// while let Some(event) = changes.next().await {
    ///     match event? {
    ///         ValueEvent::Put { key, value, .. } => println!("{value} {key} are left"),
    ///         ValueEvent::Delete { key, .. } => println!("{key} are no longer sold"),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn watch(&self) -> ValuesWatch<T> {
        self.watch_from(Start::Now)
    }

    /// Like [`Values::watch`], from a revision on, or with the present values first.
    ///
    /// A watch that falls behind the history fails with the reason `COMPACTED`, unless it started with a snapshot: then
    /// it gets [`ValueEvent::Resync`] and a new one.
    ///
    /// ```no_run
    /// # fn example(stock: quorate::Values<u64>, revision: quorate::store::Revision) {
    /// use quorate::store::Start;
    ///
    /// let everything = stock.watch_from(Start::Snapshot);
    /// let later = stock.watch_from(Start::From(revision.next()));
    /// # }
    /// ```
    #[must_use]
    pub fn watch_from(&self, start: Start) -> ValuesWatch<T> {
        let resync = start == Start::Snapshot;
        let options = WatchOptions { start, filter: self.filter(), resync, ..Default::default() };
        ValuesWatch {
            prefix: self.prefix.clone(),
            watch: self.client.watch(options),
            ready: VecDeque::new(),
            value: PhantomData,
        }
    }
}

impl<T: DeserializeOwned> ValuesWatch<T> {
    /// Waits for the next event, through outages of the cluster. Cancel-safe. The same as `StreamExt::next`.
    ///
    /// After [`Error::Decode`], the watch continues with the next change. After [`Error::Call`], as when the node was
    /// shut down, it returns `None`.
    pub async fn next(&mut self) -> Option<Result<ValueEvent<T>, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    fn decode(
        &self,
        key: &Key,
        revision: Revision,
        record: Option<FoundRecord>,
    ) -> Result<ValueEvent<T>, Error> {
        let Some(record) = record else {
            return Ok(ValueEvent::Delete { key: decode_name(&self.prefix, key)?, revision });
        };
        let (key, value) = decode_entry(&self.prefix, key, &record.value)?;
        Ok(ValueEvent::Put { key, value, revision })
    }
}

impl<T: DeserializeOwned> Stream for ValuesWatch<T> {
    type Item = Result<ValueEvent<T>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some((key, revision, record)) = self.ready.pop_front() {
                return Poll::Ready(Some(self.decode(&key, revision, record)));
            }

            let Some(event) = ready!(Pin::new(&mut self.watch).poll_next(context)) else {
                return Poll::Ready(None);
            };
            match event? {
                WatchEvent::Changes { revision, changes, .. } => {
                    for change in changes {
                        self.ready.push_back((change.key, revision, change.current));
                    }
                }
                WatchEvent::Snapshot { records, .. } => {
                    for (key, record) in records {
                        self.ready.push_back((key, record.modified, Some(record)));
                    }
                }
                WatchEvent::SnapshotEnd { revision } => {
                    return Poll::Ready(Some(Ok(ValueEvent::SnapshotEnd { revision })));
                }
                WatchEvent::Resync { .. } => return Poll::Ready(Some(Ok(ValueEvent::Resync))),
                WatchEvent::Progress { .. } => {}
            }
        }
    }
}

impl<T> std::fmt::Debug for ValuesWatch<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValuesWatch").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}
