//! The messages that processes exchange, with their ids and origins.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use quorate_core::internal::deployment::source_id;
use xxhash_rust::xxh3::Xxh3;

/// The approximate size of a message beyond its key and data.
const OVERHEAD_BYTES: u64 = 64;

/// A message in flight through a network. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The unique id, which a redelivery keeps.
    pub id: MessageId,
    /// Messages with equal keys stay in order, and go to the same instance of a process. May be empty.
    pub key: Bytes,
    /// The payload.
    pub data: Bytes,
    /// Where the message, or its first ancestor, entered the network.
    pub origin: Origin,
    /// The number of edges that the message and its ancestors have traversed.
    pub hops: u32,
}

impl Message {
    /// Returns the approximate size in memory, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        (self.key.len() + self.data.len()) as u64 + OVERHEAD_BYTES
    }
}

/// The id of a message. It is derived from the parent message, so a process that handles a
/// redelivered message emits outputs with the same ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u128);

impl MessageId {
    /// Derives the id of an output of `parent`. `repeats` is the number of identical outputs
    /// already emitted for it.
    #[must_use]
    pub fn of_output(
        parent: Self,
        process: &str,
        port: &str,
        key: &[u8],
        data: &[u8],
        repeats: u32,
    ) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&parent.0.to_le_bytes());
        for part in [process.as_bytes(), port.as_bytes(), key, data] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        hash.update(&repeats.to_le_bytes());
        Self(hash.digest128())
    }

    /// Derives the id of a message submitted by a source or caller.
    #[must_use]
    pub fn of_origin(origin: Origin) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&origin.source.to_le_bytes());
        hash.update(&origin.number.to_le_bytes());
        Self(hash.digest128())
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The submission by a source or caller that a message descends from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The id of the source or caller.
    pub source: u64,
    /// The sequence number of the submission, starting at 1.
    pub number: u64,
    /// Low watermark: all submissions up to this number are finished, and will never be
    /// redelivered.
    pub settled: u64,
}

/// A bit that is set in the ids of callers, and clear in those of sources.
const OF_CALLER: u64 = 1 << 63;

impl Origin {
    /// Returns the origin of a source's submission. The source is identified by its process name.
    #[must_use]
    pub fn of_source(network: &str, process: &str, number: u64, settled: u64) -> Self {
        Self { source: source_id(network, process), number, settled }
    }

    /// Returns the origin of a caller's submission. `caller` must be unique to the caller.
    #[must_use]
    pub fn of_caller(caller: u64, number: u64, settled: u64) -> Self {
        Self { source: caller | OF_CALLER, number, settled }
    }

    /// Returns whether an origin's `source` is a caller outside the network.
    pub(crate) fn is_of_caller(source: u64) -> bool {
        source & OF_CALLER != 0
    }
}

/// The human-readable reason why a message failed.
pub type Cause = Arc<str>;

/// The cause with which a worker refuses a caller's late redelivery. It is part of the link protocol: callers compare with it.
pub(crate) const OUTCOME_UNKNOWN: &str = "outcome unknown: the network changed before the message was \
    acknowledged, so it may have been processed wholly, in part or not at all";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_from_what_a_message_came_of() {
        let id = |parent: u128, data: &[u8], repeats| {
            MessageId::of_output(MessageId(parent), "p", "out", b"k", data, repeats)
        };
        assert_eq!(id(1, b"a", 0), id(1, b"a", 0));
        assert!(
            [id(2, b"a", 0), id(1, b"b", 0), id(1, b"a", 1)].iter().all(|it| *it != id(1, b"a", 0))
        );
        let split =
            |key: &[u8], data: &[u8]| MessageId::of_output(MessageId(1), "p", "out", key, data, 0);
        assert_ne!(split(b"ab", b"c"), split(b"a", b"bc"), "what is key and what is data counts");
    }
}
