//! Deduplication records: which messages are counted in the state, and what they sent. Pure.
//!
//! A commit stores one *packed* record for each origin of its messages, `commits/PROCESS/NAME`. Release 0.1 stored
//! *marks* instead, one for each message, `marks/PROCESS/ID`. They are still read.
//!
//! A record lists its messages individually. A high-water mark would not suffice: diamonds and
//! cycles reorder the messages of one origin.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    message::{Message, MessageId, Origin},
    process::output::{Outcome, StoredOutput},
    store::{decode, encode},
};

const FORMAT: u8 = 1;
const FINGERPRINT_BYTES: usize = 10;

/// An 80-bit hash of a message id. With a million ids remembered, a new message collides once in 10^18.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Fingerprint([u8; FINGERPRINT_BYTES]);

impl From<MessageId> for Fingerprint {
    /// Hashed, not truncated: other implementations of the link protocol may number their ids.
    fn from(id: MessageId) -> Self {
        let hash = xxh3_128(&id.0.to_le_bytes()).to_le_bytes();
        Self(std::array::from_fn(|at| hash[at]))
    }
}

/// A decoded record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The origin of the newest member. The record is needed until this is settled.
    pub(super) origin: Origin,
    pub(super) members: Vec<(Fingerprint, Arc<Outcome>)>,
    /// Members whose outputs are not stored, with the value that each saw. They are encoded after
    /// [`Packed`].
    pub(super) seen: Vec<(Fingerprint, Option<Bytes>)>,
    /// For a caller, the numbers of the submissions that the members descend from. Unlike ids, they
    /// survive a change of the network. Encoded after `seen`.
    pub(super) submissions: BTreeSet<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Packed {
    format: u8,
    source: u64,
    number: u64,
    fingerprints: Bytes,
    /// The outcomes of the members that have outputs or a response, with their index.
    outcomes: Vec<(usize, StoredOutcome)>,
}

#[derive(Debug, Deserialize)]
struct Mark {
    source: u64,
    number: u64,
    /// When the mark was saved, in milliseconds since the Unix epoch. Only its place in the encoding matters.
    _at_ms: u64,
    outcome: StoredOutcome,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredOutcome(Vec<StoredOutput>, Option<Bytes>);

impl From<&Outcome> for StoredOutcome {
    fn from(outcome: &Outcome) -> Self {
        Self(outcome.sent.iter().map(Into::into).collect(), outcome.answer.clone())
    }
}

impl From<StoredOutcome> for Arc<Outcome> {
    fn from(StoredOutcome(sent, answer): StoredOutcome) -> Self {
        Self::new(Outcome { sent: sent.into_iter().map(Into::into).collect(), answer })
    }
}

impl Record {
    pub(super) fn new(source: u64) -> Self {
        Self {
            origin: Origin { source, number: 0, settled: 0 },
            members: Vec::new(),
            seen: Vec::new(),
            submissions: BTreeSet::new(),
        }
    }

    fn add_origin(&mut self, Origin { source, number, .. }: Origin) {
        self.origin.number = self.origin.number.max(number);
        self.submissions.extend(Origin::is_of_caller(source).then_some(number));
    }

    pub(super) fn add(&mut self, message: &Message, outcome: Arc<Outcome>) {
        self.add_origin(message.origin);
        self.members.push((message.id.into(), outcome));
    }

    pub(super) fn add_seen(&mut self, message: &Message, value: Option<Bytes>) {
        self.add_origin(message.origin);
        self.seen.push((message.id.into(), value));
    }

    pub(super) fn packed(&self) -> Bytes {
        let outcomes = self.members.iter().map(|(_, outcome)| &**outcome).enumerate();
        let packed = Packed {
            format: FORMAT,
            source: self.origin.source,
            number: self.origin.number,
            fingerprints: self.members.iter().flat_map(|(it, _)| it.0).collect(),
            outcomes: outcomes
                .filter(|(_, it)| **it != Outcome::default())
                .map(|(at, it)| (at, it.into()))
                .collect(),
        };
        encode(&(packed, &self.seen, &self.submissions))
    }

    /// Decodes a packed record. Returns `None` if it is corrupt, or of a later format.
    pub(super) fn from_packed(bytes: &[u8]) -> Option<Self> {
        // The shorter form is that of an earlier release. Release 0.6 appended a list, which is ignored.
        let (packed, (seen, submissions)): (Packed, _) =
            decode(bytes).or_else(|| Some((decode(bytes)?, Default::default())))?;
        if packed.format != FORMAT {
            return None;
        }
        let (fingerprints, []) = packed.fingerprints.as_chunks() else { return None };
        let nothing = Arc::<Outcome>::default();
        let mut members: Vec<_> =
            fingerprints.iter().map(|it| (Fingerprint(*it), nothing.clone())).collect();
        for (at, outcome) in packed.outcomes {
            members.get_mut(at)?.1 = outcome.into();
        }
        let origin = Origin { source: packed.source, number: packed.number, settled: 0 };
        Some(Self { origin, members, seen, submissions })
    }

    /// Decodes a mark. Returns `None` if it is corrupt.
    pub(super) fn from_mark(id: MessageId, bytes: &[u8]) -> Option<Self> {
        let Mark { source, number, outcome, .. } = decode(bytes)?;
        let origin = Origin { source, number, settled: 0 };
        Some(Self { origin, members: vec![(id.into(), outcome.into())], ..Self::new(source) })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::message, *};
    use crate::process::Sent;

    fn outcome() -> Arc<Outcome> {
        let sent = Sent { port: "out".into(), key: "k2".into(), data: "d".into(), id_data: None };
        Arc::new(Outcome { sent: vec![sent], answer: Some("a".into()) })
    }

    #[test]
    fn a_stored_mark_is_read_as_a_record_with_one_member() {
        let mut record = Record::new(1);
        record.add(&message(7, 2, 0), outcome());
        let mark = b"\x01\x02\x03\x01\x03out\x02k2\x01d\x01\x01a";
        assert_eq!(Record::from_mark(MessageId(7), mark), Some(record));
    }

    #[test]
    fn a_packed_record_takes_ten_bytes_for_a_message_without_outputs() {
        let mut record = Record::new(1);
        for id in 0..1_000 {
            let outcome = if id == 300 { outcome() } else { Arc::default() };
            record.add(&message(id.into(), 1_000 - id, 0), outcome);
        }
        assert_eq!(record.origin.number, 1_000);
        record.add_seen(&message(1_000, 1, 0), Some("v".into()));
        assert!(record.packed().len() < 10_060);
        let header = quorate_core::internal::deployment::counted_up_to(&record.packed());
        assert_eq!(header, Some((1, 1_000)));
        assert_eq!(Record::from_packed(&record.packed()), Some(record));
    }

    #[test]
    fn corrupt_records_are_rejected_without_allocating() {
        let absurd = |bytes: &[u8]| [bytes, &[253], &(1_u64 << 60).to_le_bytes()].concat();
        let mark = b"\x01\x01\x01\x01\x03out\x01k\x01d\x01\x01a";
        assert!(Record::from_mark(MessageId(1), mark).is_some());
        for at in [3, 4, 8, 10, 13] {
            assert_eq!(Record::from_mark(MessageId(1), &absurd(&mark[..at])), None, "at {at}");
        }
        let packed = b"\x01\x01\x01\x0a0123456789\x01\x00\x00\x01\x01a";
        assert!(Record::from_packed(packed).is_some());
        for at in [3, 14, 15, 16, 18] {
            assert_eq!(Record::from_packed(&absurd(&packed[..at])), None, "at {at}");
        }
        for (at, byte) in [(0, 2), (15, 1)] {
            let mut changed = *packed;
            changed[at] = byte;
            assert_eq!(Record::from_packed(&changed), None, "at {at}");
        }
    }
}
