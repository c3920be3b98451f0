//! The wait queue behind locks and elections.
//!
//! ```text
//!   NAME/SESSION/NUMBER   created 7   head of the queue: the holder
//!   NAME/SESSION/NUMBER   created 9   watches the queue, and holds the lock once the one created at 7 is deleted
//!   NAME/SESSION/NUMBER   created 12  reads the queue again once the one created at 7 is deleted
//! ```
//!
//! No read delays a lock. The transaction that joins the queue says whether it was empty. A waiter reads the queue while the
//! entry before it is still there, and no entry can appear ahead of it later. A release wakes two waiters, however many wait.
//!
//! Invariants: each queue entry has a unique key, so enqueueing is idempotent. An entry becomes the
//! holder only when no entry with a lower created revision exists.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::{
    Epoch, Filter, Key, KeyedRecord, OperationReply, Record, RestoreEpoch, Revision, SessionId,
};
use quorate_platform::{backoff::Backoff, log, task::inherit};
use quorate_proto::{
    Reason,
    convert::{Start, WatchEvent},
};

use super::{KIND, LockError, LockLoss};
use crate::{
    call::Response,
    client::Client,
    error::{Error, ErrorKind},
    keys::transaction::entries,
    sessions::{
        exactly_once::Issued,
        session::{Holding, Lease, Session, SessionLoss, has_ended},
    },
    streams::watch::WatchOptions,
};

/// An entry in a wait queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(super) struct QueueEntry {
    session: Session,
    name: String,
    key: Key,
    epoch: Epoch,
    /// Whether the queue was empty when this entry joined it.
    was_first: bool,
    left: bool,
}

/// Whether an entry's session is used again after the entry has left its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionUse {
    /// Joining must be deduplicated: a late attempt would block the queue for as long as the session lives.
    Continues,
    /// The session is closed instead, which makes a late attempt fail.
    Ends,
}

/// The entries of a queue, holder first.
pub(super) struct QueueListing {
    /// All entries were read at this revision or later.
    pub(super) revision: Revision,
    pub(super) restore: RestoreEpoch,
    pub(super) places: Vec<KeyedRecord>,
}

/// Lists the entries of a queue.
pub(super) async fn list(client: &Client, name: &str) -> Result<QueueListing, Error> {
    let prefix = format!("{name}/");
    let Response { header, value: mut places } =
        client.range(entries(prefix.clone())).all().await?;
    places.retain(|(key, _)| is_place(key, &prefix));
    places.sort_by_key(|(_, record)| record.created);
    Ok(QueueListing { revision: header.revision, restore: header.restore_epoch, places })
}

/// Returns whether `key` belongs to this queue, and not to a queue nested under the same prefix.
fn is_place(key: &Key, prefix: &str) -> bool {
    let rest = key.bytes.strip_prefix(prefix.as_bytes());
    let rest = rest.and_then(|rest| std::str::from_utf8(rest).ok());
    rest.and_then(|rest| rest.split_once('/')).is_some_and(|(session, number)| {
        SessionId::parse(session).is_some() && number.parse::<u64>().is_ok()
    })
}

/// Returns an entry's value, or empty bytes for other record kinds.
pub(super) fn value(record: &Record) -> Bytes {
    match record {
        Record::Entry(entry) => entry.value.clone(),
        _ => Bytes::new(),
    }
}

impl QueueEntry {
    /// Appends an entry to the queue. A cluster that was just restored refuses that until the former holders' leases have
    /// expired, so there it retries for up to `limit`, while the session is valid.
    pub(super) async fn take(
        session: &Session,
        name: &str,
        value: Bytes,
        limit: Duration,
    ) -> Result<Self, Error> {
        Self::join(session, SessionUse::Continues, name, value, limit).await
    }

    /// Like `take`, for any use of the session.
    pub(super) async fn join(
        session: &Session,
        session_use: SessionUse,
        name: &str,
        value: Bytes,
        limit: Duration,
    ) -> Result<Self, Error> {
        let key = Key::entry(format!("{name}/{}/{}", session.id(), session.next_place()));
        let epoch = Epoch { restore: RestoreEpoch(0), revision: Revision(0) };
        // Constructed before the call, so that `Drop` removes the entry if the call fails or is
        // cancelled.
        let (session, name) = (session.clone(), name.to_owned());
        let mut entry = Self { session, name, key, epoch, was_first: false, left: false };
        let key = &entry.key;
        let (session, began) = (&entry.session, tokio::time::Instant::now());
        let may_retry = |error: &Error| {
            matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
                && session.id().restore > RestoreEpoch(0)
                && session.is_valid()
                && began.elapsed() < limit
        };
        let taken = loop {
            let queue = entries(format!("{}/", entry.name));
            let if_empty = entry.client().transaction().when_absent(queue);
            // An earlier attempt may have created the entry. Writing it again keeps its place.
            let otherwise = if_empty.put_bound(key, value.clone(), session).or_else().get(key);
            let mut join = otherwise.put_bound(key, value.clone(), session).commit();
            if session_use == SessionUse::Ends {
                join = join.idempotent();
            }
            match join.await {
                Err(error) if may_retry(&error) => tokio::time::sleep(RETRY).await,
                taken => break taken?,
            }
        };
        let created = match taken.value.results.first() {
            Some(OperationReply::Get { records, .. }) => {
                records.first().map(|(_, record)| record.created)
            }
            _ => Some(taken.revision()),
        };
        let revision = created.unwrap_or(taken.revision());
        entry.epoch = Epoch { restore: taken.header.restore_epoch, revision };
        entry.was_first = taken.value.succeeded;
        Ok(entry)
    }

    fn client(&self) -> &Client {
        self.session.client()
    }

    /// Waits until this entry is at the head of the queue.
    pub(super) async fn wait_for_head(&self) -> Result<Revision, LockError> {
        loop {
            let (revision, ahead) = self.entries_ahead().await?;
            let moved_up = async {
                match &ahead[..] {
                    [] => Ok(Some(revision)),
                    [holder] => self.succeed(holder, revision).await,
                    [.., second, _] => {
                        deleted(self.client(), second, revision).await.map(|()| None)
                    }
                }
            };
            let head = tokio::select! {
                biased;
                lost = self.session.lost(), if !ahead.is_empty() => return Err(lost.into()),
                head = moved_up => head?,
            };
            if let Some(revision) = head {
                return self.check_switch().map(|()| revision);
            }
        }
    }

    /// Waits until the only entry ahead is deleted, and returns that revision. `None`: the queue must be read again.
    async fn succeed(&self, holder: &Key, after: Revision) -> Result<Option<Revision>, Error> {
        // The same watch shows whether this entry was deleted first, and so has lost its turn.
        let queue = format!("{}/", self.name).into();
        let deletion = first_deletion(self.client(), queue, [&self.key, holder], after).await?;
        Ok(deletion.filter(|(_, key)| *key == holder).map(|(revision, _)| revision))
    }

    /// Returns a revision, and the entries that were ahead of this one at that revision, holder first.
    pub(super) async fn entries_ahead(&self) -> Result<(Revision, Vec<Key>), LockError> {
        if self.was_first && self.session.is_valid() {
            return self.check_switch().map(|()| (self.epoch.revision, Vec::new()));
        }
        let QueueListing { revision, places, .. } = tokio::select! {
            biased;
            lost = self.session.lost() => return Err(lost.into()),
            listed = list(self.client(), &self.name) => listed?,
        };
        self.check_switch()?;

        let mine = places.iter().position(|(key, _)| *key == self.key);
        let mine = mine.ok_or(LockError::Gone(LockLoss::Removed))?;
        Ok((revision, places.into_iter().take(mine).map(|(key, _)| key).collect()))
    }

    /// Fails if the cluster has switched from a rival, whose holder may still run. The keeper may not know that yet.
    fn check_switch(&self) -> Result<(), LockError> {
        if self.session.predates_switch() {
            self.session.lease().end(SessionLoss::Ended);
            return Err(SessionLoss::Ended.into());
        }
        Ok(())
    }

    /// Deletes this entry from the queue.
    pub(super) async fn leave(mut self) -> Result<(), Error> {
        delete(self.client(), self.session.id(), &self.key).await?;
        self.left = true;
        Ok(())
    }

    /// Converts an entry that was at the head as of `revision` into a holder, and starts watching
    /// for its loss.
    pub(super) fn hold(self, revision: Revision) -> HeldEntry {
        let client = self.client().clone();
        let key = self.key.clone();
        let deleted = async move { removed(&client, &key, revision).await };
        HeldEntry { holding: Holding::new(self.session.clone(), deleted), entry: self }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        // Otherwise the entry is deleted when its session ends.
        if !self.left
            && self.session.is_valid()
            && let Some(runtime) = self.client().link().embedding.runtime()
        {
            let (client, lease) = (self.client().clone(), self.session.lease().clone());
            // An entry without an epoch may still be created, by a write that is in flight.
            let creation = (self.epoch.revision == Revision(0)).then(|| client.writes().issued());
            runtime.spawn(inherit(withdraw(client, lease, self.key.clone(), creation)));
        }
    }
}

/// Deletes an entry. The guard shows the cluster that no other client is breaking the lock by mistake.
async fn delete(client: &Client, session: SessionId, key: &Key) -> Result<(), Error> {
    match client.transaction().guard_session(session).delete(key).commit().await {
        Ok(_) => Ok(()),
        // The entry was deleted with its session.
        Err(error) if has_ended(&error) && error.dedup_error().is_none() => Ok(()),
        Err(error) => Err(error),
    }
}

/// Deletes an entry that nobody uses any more. It would block its queue for as long as its session
/// lives, so this retries for as long.
async fn withdraw(client: Client, lease: Arc<Lease>, key: Key, creation: Option<Issued>) {
    let mut backoff = Backoff::up_to(WITHDRAW_PAUSE_MAX);
    while lease.remaining().is_ok() {
        let is_last_write = creation.is_none_or(|issued| client.writes().retires(issued));
        match delete(&client, lease.id(), &key).await {
            Ok(()) if is_last_write => return,
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Rejected => {
                return log::warn!(%key, %error, "cannot leave a lock's queue until the session ends");
            }
            Err(error) => log::debug!(%key, %error, "cannot leave a lock's queue; retrying"),
        }
        backoff.wait().await;
    }
}

/// The longest pause between attempts to delete an unused entry.
const WITHDRAW_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Waits until `key` is deleted after revision `after`, or the history is compacted. The caller
/// must read again in both cases.
async fn deleted(client: &Client, key: &Key, after: Revision) -> Result<(), Error> {
    first_deletion(client, key.bytes.clone(), [key], after).await.map(drop)
}

/// Watches a prefix after revision `after` until one of `keys` is deleted. Returns the revision and that key, the first one if
/// several are deleted at once. `None`: the history is compacted.
async fn first_deletion<'a, const N: usize>(
    client: &Client,
    key_prefix: Bytes,
    keys: [&'a Key; N],
    after: Revision,
) -> Result<Option<(Revision, &'a Key)>, Error> {
    let filter = Filter { kinds: vec![KIND], key_prefix, ..Filter::default() };
    let start = Start::From(after.next());
    let mut watch = client.watch(WatchOptions { start, filter, ..WatchOptions::default() });
    loop {
        match watch.next().await {
            Ok(WatchEvent::Changes { revision, changes, .. }) => {
                let is_deleted =
                    |key: &&Key| changes.iter().any(|it| it.key == **key && it.current.is_none());
                if let Some(key) = keys.into_iter().find(is_deleted) {
                    return Ok(Some((revision, key)));
                }
            }
            Ok(_) => {}
            Err(error) if error.reason() == Some(Reason::Compacted) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
}

/// Waits until `key` no longer exists, retrying indefinitely.
async fn removed(client: &Client, key: &Key, after: Revision) {
    let mut after = after;
    loop {
        let watched = deleted(client, key, after).await;
        match client.get(key).await {
            Ok(found) if found.value.is_none() => return,
            Ok(found) => after = found.revision(),
            // If another cluster responds, the keeper finds out whether the session has ended.
            Err(error)
                if error.kind() == ErrorKind::Rejected
                    && error.reason() != Some(Reason::WrongCluster) =>
            {
                return;
            }
            Err(error) => {
                log::debug!(%error, ?watched, "cannot check whether the queue position is still held");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// The delay before checking a held entry again when the cluster is unavailable.
const RETRY: Duration = Duration::from_millis(200);

/// The entry at the head of a queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(super) struct HeldEntry {
    holding: Holding,
    entry: QueueEntry,
}

impl HeldEntry {
    pub(super) fn session(&self) -> &Session {
        &self.entry.session
    }

    pub(super) fn key(&self) -> &Key {
        &self.entry.key
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.entry.epoch
    }

    pub(super) fn is_held(&self) -> bool {
        self.holding.is_held()
    }

    pub(super) async fn lost(&self) -> LockLoss {
        self.holding.lost().await
    }

    pub(super) async fn release(self) -> Result<(), Error> {
        drop(self.holding);
        self.entry.leave().await
    }
}
