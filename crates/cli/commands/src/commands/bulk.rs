//! Deletes and moves ranges of keys of any size, in transactions that shrink until the cluster's limits allow them.
//!
//! Invariant: each transaction is complete by itself, so running an interrupted operation again finishes it.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_client::{Client, Error, Reason, TransactionBuilder};
use quorate_core::{Key, KeyRange, Kind, OperationReply, Record, Revision, SessionId};

use crate::failure::{Exit, Failure};

/// Keys per transaction. Other writes wait while one is applied.
const DELETED_KEYS_MAX: u32 = 10_000;
const MOVED_KEYS_MAX: u32 = 1_000;
const MOVED_BYTES_MAX: usize = 1 << 20;

/// Deletes and moves key ranges in batches, and counts the progress.
#[derive(Debug)]
pub(super) struct Bulk {
    client: Client,
    /// The session that fences every write, if any.
    session: Option<SessionId>,
    /// How many keys were deleted or moved.
    pub(super) done: AtomicU64,
}

impl Bulk {
    pub(super) fn new(client: Client, session: Option<SessionId>) -> Self {
        Self { client, session, done: AtomicU64::new(0) }
    }

    pub(super) fn transaction(&self) -> TransactionBuilder {
        self.session.into_iter().fold(self.client.transaction(), TransactionBuilder::guard_session)
    }

    /// Passes over the range once, so it ends even while others write there. Returns the revision at its end.
    ///
    /// Every step begins where the range does, so that the cluster spares the same keys as it would in one step.
    pub(super) async fn delete(&self, range: &KeyRange) -> Result<Revision, Error> {
        let (mut rest, mut size) = (range.clone(), DELETED_KEYS_MAX);
        loop {
            let page = self.client.keys(rest.clone()).without_count().limit(size).await?;
            let keys = &page.value.keys;
            let (step, next) = match (range, keys.last()) {
                (KeyRange::Prefix(_, prefix), Some((last, _))) if page.value.more => {
                    let after = Bytes::from([&last.bytes[..], &[0]].concat());
                    (
                        bounds(prefix.clone(), last.bytes.clone()),
                        Some(bounds(after, prefix_end(prefix))),
                    )
                }
                _ => (range.clone(), None),
            };
            let reply = match self.transaction().delete(step).commit().await {
                Ok(reply) => reply,
                Err(error) => {
                    size = halved(keys.len(), error)?;
                    continue;
                }
            };
            for result in &reply.value.results {
                if let OperationReply::Delete { deleted, .. } = result {
                    self.done.fetch_add(*deleted, Ordering::Relaxed);
                }
            }
            let Some(next) = next else { return Ok(reply.revision()) };
            rest = next;
        }
    }

    /// Moves the keys of a range that nobody else writes, replacing the prefix `from` with `to`.
    pub(super) async fn rename(&self, range: &KeyRange, from: &str, to: &str) -> Result<(), Error> {
        let mut size = MOVED_KEYS_MAX;
        loop {
            let page = self.client.range(range.clone()).without_count().limit(size).await?.value;
            let (mut entries, mut bytes) = (Vec::new(), 0);
            for (key, record) in &page.records {
                let Record::Entry(entry) = &record.value else { continue };
                bytes += key.bytes.len() + entry.value.len();
                if bytes > MOVED_BYTES_MAX && !entries.is_empty() {
                    break;
                }
                entries.push((key, entry.value.clone()));
            }
            let (Some((first, _)), Some((last, _))) = (entries.first(), entries.last()) else {
                return Ok(());
            };
            let mut transaction = delete_between(self.transaction(), first, last);
            for (key, value) in &entries {
                let key = [to.as_bytes(), &key.bytes[from.len()..]].concat();
                transaction = transaction.put(key, value.clone());
            }
            if let Err(error) = transaction.commit().await {
                size = halved(entries.len(), error)?;
                continue;
            }
            self.done.fetch_add(entries.len() as u64, Ordering::Relaxed);
            if !page.more && entries.len() == page.records.len() {
                return Ok(());
            }
            size = u32::try_from(entries.len() * 2).map_or(size, |it| it.min(MOVED_KEYS_MAX));
        }
    }
}

/// Corrects the error of a command that has already changed something, and says how to finish it.
pub(super) fn partly_done(error: anyhow::Error, hint: String) -> anyhow::Error {
    let mut failure = error.downcast().unwrap_or_else(|it| Failure::rejected(format!("{it:#}")));
    if matches!(failure.exit, Exit::Unavailable | Exit::Unknown) {
        failure = Failure::new(Exit::Unknown, failure.message);
    }
    failure.hint(hint).into()
}

pub(super) fn bounds(start: Bytes, end: Bytes) -> KeyRange {
    KeyRange::Bounds { kind: Kind::Entry, start, end }
}

/// Returns the first key after all keys with this prefix, or an empty key if there is none.
pub(super) fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(at) = prefix.iter().rposition(|byte| *byte != u8::MAX) else { return Bytes::new() };
    [&prefix[..at], &[prefix[at] + 1]].concat().into()
}

/// Adds deletes for `first..=last`. `last` is deleted separately, because its successor could
/// exceed the key size limit.
fn delete_between(with: TransactionBuilder, first: &Key, last: &Key) -> TransactionBuilder {
    let with = with.delete(last);
    if first == last { with } else { with.delete(bounds(first.bytes.clone(), last.bytes.clone())) }
}

/// Returns the batch size to retry with after a transaction of `keys` keys exceeded a limit.
/// Returns `error` for other failures, or if the batch cannot shrink.
pub(super) fn halved(keys: usize, error: Error) -> Result<u32, Error> {
    let half = u32::try_from(keys / 2).ok().filter(|half| *half > 0);
    half.filter(|_| error.reason() == Some(Reason::LimitExceeded)).ok_or(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_its_successor() {
        for (prefix, end) in
            [(&b"a/"[..], &b"a0"[..]), (b"a\xff", b"b"), (b"\xff", b""), (b"", b"")]
        {
            assert_eq!(prefix_end(prefix), end);
        }
    }
}
