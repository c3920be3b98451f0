//! Messages: what processes send each other, and what comes of it.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use quorate_core::internal::deployment::source_id;
use xxhash_rust::xxh3::Xxh3;

/// What a message takes beside its key and its data, about.
const OVERHEAD_BYTES: u64 = 64;

/// A message on its way through a network. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Tells it from all others. A message that is sent again has the same.
    pub id: MessageId,
    /// Messages with equal keys stay in order, and go to the same instance of a process. May be empty.
    pub key: Bytes,
    /// What it says.
    pub data: Bytes,
    /// Where it came into the network.
    pub origin: Origin,
    /// Over how many edges it and what it came of have gone.
    pub hops: u32,
}

impl Message {
    /// About how much memory it takes.
    #[must_use]
    pub fn size(&self) -> u64 {
        (self.key.len() + self.data.len()) as u64 + OVERHEAD_BYTES
    }
}

/// Identifies a message. It follows from what the message came of, so that a process which handles a
/// message again sends messages with the same ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u128);

impl MessageId {
    /// The id of what a process sends for a message. `repeats`: how many equal messages it has sent for it before.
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

    /// The id of a message that comes from outside.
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

/// Where a message came into the network: what a source or a caller handed in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The source or the caller.
    pub source: u64,
    /// The number of what it handed in, from 1.
    pub number: u64,
    /// Everything up to this number is finished, and never comes again.
    pub settled: u64,
}

/// Set in the numbers of callers, not in those of sources.
const OF_CALLER: u64 = 1 << 63;

impl Origin {
    /// What a source hands in, by the name of its process.
    #[must_use]
    pub fn of_source(network: &str, process: &str, number: u64, settled: u64) -> Self {
        Self { source: source_id(network, process), number, settled }
    }

    /// What a caller hands in, by a number that is of it alone.
    #[must_use]
    pub fn of_caller(caller: u64, number: u64, settled: u64) -> Self {
        Self { source: caller | OF_CALLER, number, settled }
    }

    /// Whether a source is a caller from outside the network.
    pub(crate) fn is_of_caller(source: u64) -> bool {
        source & OF_CALLER != 0
    }
}

/// Why a message failed, for a person.
pub type Cause = Arc<str>;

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
