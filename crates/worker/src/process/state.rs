//! State that counts each message once.
//!
//! The store has the value of each key and, for each message that is counted in one, a deduplication mark with its
//! outputs. Both are written in one fenced transaction. A redelivered message is not handled again: the outputs of its
//! mark are resent.
//!
//! Keys: `networks/NETWORK/state/PROCESS/KEY` and `networks/NETWORK/marks/PROCESS/ID`.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::Error;
use quorate_core::mutation::{Mutation, planted};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Failure,
    ledger::Ledger,
    now_ms,
    output::{Outcome, StoredOutput},
};
use crate::{
    message::{Message, MessageId, Origin},
    problems::ProblemKind,
    store::{ProcessStore, decode, encode},
};

/// The largest value and the largest mark: what an entry may have by default.
const BYTES_MAX: usize = 1 << 20;
/// The longest key that a cluster allows by default.
const KEY_BYTES_DEFAULT: usize = 4 << 10;

/// See the module. Shared by the instances of a process; each key belongs to one of them.
#[derive(Debug)]
pub(crate) struct SavedState {
    values_prefix: String,
    marks_prefix: String,
    saved: Mutex<Saved>,
}

#[derive(Debug, Default)]
struct Saved {
    values: BTreeMap<Bytes, Bytes>,
    marks: Ledger<Counted>,
}

/// What is known of a message that is counted already.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Counted {
    With(Outcome),
    /// Its mark is corrupt. It is handled again for its outputs, and what it saves is discarded.
    OutputsUnknown,
}

#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    source: u64,
    number: u64,
    /// When it was saved, in milliseconds since 1970. Workers of release 0.1 expire marks by it.
    at_ms: u64,
    sent: Vec<StoredOutput>,
    answer: Option<Bytes>,
}

/// A change that is made in memory and is still to be committed.
#[derive(Debug)]
pub(super) struct Save {
    id: MessageId,
    key: Bytes,
    value: Bytes,
    previous: Option<Bytes>,
    mark: Bytes,
}

impl Save {
    pub(super) fn size(&self) -> usize {
        self.key.len() + self.value.len() + self.mark.len()
    }
}

impl SavedState {
    /// Reads what a process has saved.
    pub(crate) async fn load(store: &ProcessStore) -> Self {
        let (values, marks) = loop {
            let (values, marks) = (store.list("state").await, store.list("marks").await);
            // The last commit of a predecessor in the same epoch can land between the two reads.
            if marks.entries.iter().all(|mark| mark.modified <= values.revision) {
                break (values.entries, marks.entries);
            }
        };
        let mut state = Self::new(store.key("state") + "/", store.key("marks") + "/");
        let saved = state.saved.get_mut();
        saved.values = values.into_iter().map(|entry| (entry.suffix, entry.value)).collect();
        for entry in marks {
            let (id, mark) = (MessageId::parse(&entry.suffix), read_mark(&entry.value));
            if id.is_none() || mark.is_none() {
                let key = format!("{}{}", state.marks_prefix, entry.suffix.escape_ascii());
                store
                    .problems
                    .note(ProblemKind::Corrupt, format!("the deduplication mark {key} is corrupt"));
            }
            // Its origin is unknown, so it expires like a caller's.
            let (origin, counted) =
                mark.unwrap_or((Origin::of_retry(0, 1), Counted::OutputsUnknown));
            if let Some(id) = id {
                saved.marks.insert(id, origin, counted, Instant::now());
            }
        }
        state
    }

    fn new(values_prefix: String, marks_prefix: String) -> Self {
        Self { values_prefix, marks_prefix, saved: Mutex::default() }
    }

    /// The value of a key.
    pub(super) fn value(&self, key: &Bytes) -> Option<Bytes> {
        self.saved.lock().values.get(key).cloned()
    }

    /// Whether the cluster will refuse this key, unless its limit was raised.
    pub(super) fn is_long(&self, key: &[u8]) -> bool {
        self.values_prefix.len() + key.len() > KEY_BYTES_DEFAULT
    }

    /// None: the message is not counted yet.
    pub(super) fn counted(&self, message: &Message) -> Option<Counted> {
        let mut saved = self.saved.lock();
        saved.marks.settle(message.origin);
        saved.marks.get(message.id).filter(|_| !planted(Mutation::CountedTwice)).cloned()
    }

    /// Counts a message in the value of its key. To be committed before any of its outputs leaves.
    ///
    /// # Errors
    /// When it is too large to be written; nothing has changed then.
    pub(super) fn save(
        &self,
        message: &Message,
        value: Bytes,
        outcome: &Outcome,
    ) -> Result<Save, Failure> {
        let Message { id, key, origin, .. } = message.clone();
        let mark = encode(&Mark {
            source: origin.source,
            number: origin.number,
            at_ms: now_ms(),
            sent: outcome.sent.iter().map(Into::into).collect(),
            answer: outcome.answer.clone(),
        });
        for (what, bytes) in [("its state", value.len()), ("what it sends", mark.len())] {
            if bytes > BYTES_MAX {
                let why = format!("{what} has {bytes} bytes; with state it is at most {BYTES_MAX}");
                return Err(Failure::refuse(why));
            }
        }
        let mut saved = self.saved.lock();
        let previous = saved.values.insert(key.clone(), value.clone());
        saved.marks.insert(id, origin, Counted::With(outcome.clone()), Instant::now());
        Ok(Save { id, key, value, previous, mark })
    }

    /// Writes saves in one transaction, and deletes marks that are no longer needed.
    ///
    /// # Errors
    /// When the cluster refuses them permanently. They are rolled back in memory.
    pub(super) async fn commit(&self, store: &ProcessStore, saves: &[Save]) -> Result<(), Error> {
        // Faster than marks are made, and within the default limit of a transaction.
        let forgotten = self.saved.lock().marks.take_forgotten(saves.len() + 16);
        let values: BTreeMap<_, _> = saves.iter().map(|save| (&save.key, &save.value)).collect();
        let mark_key = |id: MessageId| format!("{}{id}", self.marks_prefix);
        let written = store.write("its state", |mut transaction| {
            for (key, value) in &values {
                let key = [self.values_prefix.as_bytes(), key].concat();
                transaction = transaction.put(key, (*value).clone());
            }
            for save in saves {
                transaction = transaction.put(mark_key(save.id), save.mark.clone());
            }
            forgotten.iter().fold(transaction, |it, (id, _)| it.delete(mark_key(*id)))
        });
        // Forgotten marks then stay in the store until the process next starts.
        written.await.inspect_err(|_| self.roll_back(saves))
    }

    fn roll_back(&self, saves: &[Save]) {
        let mut saved = self.saved.lock();
        for Save { id, key, previous, .. } in saves.iter().rev() {
            saved.marks.remove(*id);
            match previous {
                Some(previous) => saved.values.insert(key.clone(), previous.clone()),
                None => saved.values.remove(key),
            };
        }
    }

    pub(crate) fn expire_callers(&self) {
        self.saved.lock().marks.expire(Instant::now());
    }
}

fn read_mark(bytes: &[u8]) -> Option<(Origin, Counted)> {
    let Mark { source, number, sent, answer, .. } = decode(bytes)?;
    let outcome = Outcome { sent: sent.into_iter().map(Into::into).collect(), answer };
    Some((Origin { source, number, settled: 0 }, Counted::With(outcome)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::Sent;

    fn state() -> SavedState {
        SavedState::new("v/".into(), "m/".into())
    }

    fn message(id: u128, number: u64, settled: u64) -> Message {
        let origin = Origin { source: 1, number, settled };
        Message { id: MessageId(id), key: "k".into(), data: Bytes::new(), origin, hops: 1 }
    }

    #[test]
    fn a_message_is_in_the_value_once_and_its_id_goes_with_the_position() {
        let (state, first) = (state(), message(1, 1, 0));
        assert_eq!((state.counted(&first), state.value(&"k".into())), (None, None));
        let sent =
            vec![Sent { port: "out".into(), key: "k2".into(), data: "d".into(), id_data: None }];
        let outcome = Outcome { sent, answer: Some("a".into()) };
        let save = state.save(&first, "1".into(), &outcome).unwrap();
        let counted = Counted::With(outcome);
        assert!(save.mark.ends_with(b"\x01\x03out\x02k2\x01d\x01\x01a"), "the released format");
        assert_eq!(read_mark(&save.mark), Some((first.origin, counted.clone())));
        let is_known = || state.counted(&first).as_ref() == Some(&counted);
        assert!(is_known());
        #[cfg(feature = "mutations")]
        {
            quorate_core::mutation::plant(Some(Mutation::CountedTwice));
            let is_found = !is_known();
            quorate_core::mutation::plant(None);
            assert!(is_found, "the planted fault is found by the line before it");
        }
        assert_eq!(state.value(&"k".into()), Some("1".into()));
        assert_eq!(state.counted(&message(2, 2, 1)), None);
        assert_eq!(state.counted(&first), None, "it is settled");
    }

    #[test]
    fn what_cannot_be_written_changes_nothing() {
        let state = state();
        let save = |id, value: Bytes| state.save(&message(id, 1, 0), value, &Outcome::default());
        let refused = save(1, vec![0; BYTES_MAX + 1].into()).unwrap_err();
        assert!(refused.to_string().contains("its state has 1048577 bytes"), "{refused}");
        state.roll_back(&[save(2, "1".into()).unwrap(), save(3, "2".into()).unwrap()]);
        assert_eq!((state.value(&"k".into()), state.counted(&message(2, 1, 0))), (None, None));
    }

    #[test]
    fn an_absurd_length_anywhere_in_a_mark_allocates_nothing() {
        let mark = b"\x01\x01\x01\x01\x03out\x01k\x01d\x01\x01a";
        assert!(read_mark(mark).is_some());
        for at in [3, 4, 8, 10, 13] {
            let corrupt = [&mark[..at], &[253], &(1_u64 << 60).to_le_bytes()].concat();
            assert_eq!(read_mark(&corrupt), None, "at {at}");
        }
    }
}
