//! Recognizes a caller's messages that were counted before a drained change, and come back under the ids of a new path. Pure.
//!
//! That happens only if the drain has given up on the caller. The number of a submission survives the change. If
//! the submission led to one counted message, the first message of it with the same key takes that one's place, so
//! that the stored outputs are resent. Otherwise nothing shows which messages correspond.

use std::collections::HashMap;

use super::record::{Fingerprint, KeyHash, Record};
use crate::message::Message;

/// The submissions that were counted on former paths, by source and number. Each has its only counted
/// message, until a redelivered one has taken its place.
#[derive(Debug, Default)]
pub(super) struct FormerPaths(HashMap<(u64, u64), Option<(KeyHash, Fingerprint)>>);

/// What a message was on a former path.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Former {
    /// Its submission was not counted there.
    Nothing,
    /// The counted message with this id.
    Message(Fingerprint),
    /// Its submission was counted, wholly or in part.
    Ambiguous,
}

impl FormerPaths {
    pub(super) fn add(&mut self, record: &Record) {
        let source = record.origin.source;
        // Records of release 0.5 name no member's submission, and no record names those of `seen`.
        if record.descents.is_empty() || !record.seen.is_empty() {
            self.0.extend(record.submissions.iter().map(|number| ((source, *number), None)));
            return;
        }
        for ((number, key), (id, _)) in record.descents.iter().zip(&record.members) {
            let entry = self.0.entry((source, *number));
            entry.and_modify(|only| *only = None).or_insert(Some((*key, *id)));
        }
    }

    pub(super) fn match_nothing(&mut self) {
        for only in self.0.values_mut() {
            *only = None;
        }
    }

    /// Looks a message up. A counted message is returned only once.
    pub(super) fn claim(&mut self, message: &Message) -> Former {
        let Some(only) = self.0.get_mut(&(message.origin.source, message.origin.number)) else {
            return Former::Nothing;
        };
        match only.take_if(|(key, _)| *key == KeyHash::of(&message.key)) {
            Some((_, id)) => Former::Message(id),
            None => Former::Ambiguous,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::message::{MessageId, Origin};

    fn message(id: u128, number: u64, key: &'static str) -> Message {
        let origin = Origin::of_caller(1, number, 0);
        Message { id: MessageId(id), key: key.into(), data: "".into(), origin, hops: 1 }
    }

    fn stored(messages: &[Message]) -> Record {
        let mut record = Record::new(messages[0].origin.source);
        for message in messages {
            record.add(message, Arc::default());
        }
        Record::from_packed(&record.packed()).unwrap()
    }

    #[test]
    fn only_the_single_message_of_a_submission_is_matched_and_only_once() {
        let mut former = FormerPaths::default();
        former.add(&stored(&[message(1, 1, "a"), message(2, 2, "a")]));
        former.add(&stored(&[message(3, 2, "b")]));
        former.add(&Record { descents: Vec::new(), ..stored(&[message(4, 3, "a")]) });

        assert_eq!(former.claim(&message(9, 1, "b")), Former::Ambiguous, "another key");
        assert_eq!(former.claim(&message(9, 1, "a")), Former::Message(MessageId(1).into()));
        assert_eq!(former.claim(&message(8, 1, "a")), Former::Ambiguous, "a second message");
        assert_eq!(former.claim(&message(9, 2, "a")), Former::Ambiguous, "two were counted");
        assert_eq!(former.claim(&message(9, 3, "a")), Former::Ambiguous, "release 0.5");
        assert_eq!(former.claim(&message(9, 4, "a")), Former::Nothing);
    }
}
