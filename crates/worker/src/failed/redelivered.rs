//! Recognizes a redelivered message that is in the dead-letter queue already.
//!
//! If it were handled again and succeeded, its letter would stay, and a later retry would count it twice.

use std::collections::BTreeSet;

use quorate_core::{KeyRange, Kind, Record};

use super::{
    FailedMessage,
    queue::{DeadLetterQueue, WHAT},
};
use crate::{
    flow::{Ticket, Work},
    message::{Message, MessageId},
};

/// A superset of the ids in a queue: an operator may have deleted some.
#[derive(Debug, Default)]
pub(super) struct KnownIds {
    ids: BTreeSet<MessageId>,
    /// Ids added since the last load. Their letters may not be written yet, so they survive the
    /// next load.
    recent: Vec<MessageId>,
    /// The length of `recent` that triggers a reload.
    recent_max: usize,
}

impl KnownIds {
    pub(super) fn add(&mut self, ids: impl Iterator<Item = MessageId>) {
        // A queue that was never loaded belongs to a source, which never queries the ids.
        if self.recent_max > 0 {
            self.recent.extend(ids.filter(|id| self.ids.insert(*id)));
        }
    }
}

impl DeadLetterQueue {
    /// Returns the tickets of the messages in `work` that are already in the queue. Retries are
    /// exempt.
    pub(crate) async fn redelivered(&self, work: &[Work]) -> BTreeSet<Ticket> {
        let (mut known, mut found) = (self.known.lock().await, BTreeSet::new());
        if known.recent.len() >= known.recent_max {
            let mut ids = self.load_ids().await;
            known.recent_max = ids.len() + 10_000;
            ids.extend(known.recent.drain(..));
            known.ids = ids;
        }
        for Work { ticket, message } in work {
            if known.ids.contains(&message.id)
                && !message.origin.is_retry()
                && self.has_letter_of(message).await
            {
                found.insert(*ticket);
            }
        }
        found
    }

    async fn has_letter_of(&self, message: &Message) -> bool {
        if message.id.is_stable() {
            return self.contains(message.id).await;
        }
        // A new message can reuse an id of release 0.1, so the content must match too.
        let key = format!("{}/{}", self.store.key("failed"), message.id);
        let found = self.store.read(WHAT, || self.store.client.get(key.clone())).await.value;
        let Some(Record::Entry(entry)) = found.as_ref().map(|it| &it.value) else { return false };
        serde_json::from_slice(&entry.value)
            .is_ok_and(|it: FailedMessage| it.key == message.key && it.data == message.data)
    }

    async fn load_ids(&self) -> BTreeSet<MessageId> {
        let (prefix, mut ids) = (self.store.key("failed"), BTreeSet::new());
        // '0' follows '/'.
        let (mut start, end) = (format!("{prefix}/").into_bytes(), format!("{prefix}0"));
        loop {
            let range = KeyRange::Bounds {
                kind: Kind::Entry,
                start: start.into(),
                end: end.clone().into(),
            };
            let page = self.store.read(WHAT, || self.store.client.keys(range.clone())).await.value;
            ids.extend(
                page.keys
                    .iter()
                    .filter_map(|(key, _)| MessageId::parse(&key.bytes[prefix.len() + 1..])),
            );
            let Some((last, _)) = page.keys.last().filter(|_| page.more) else { return ids };
            start = [&last.bytes[..], &[0]].concat();
        }
    }
}
