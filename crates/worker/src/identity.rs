//! Message ids that survive redelivery.
//!
//! There are two schemes. Release 0.1 derives a source's ids from its name and a counter, and every output's id from its
//! data. *Stable* ids add a salt that changes whenever the counter could be reused, and depend on neither the data of an
//! output (which may hold a timestamp) nor on which keyed target produced it.
//!
//! An id names its scheme in its low bits and outputs follow their parent, so a message keeps one scheme wherever it is
//! redelivered. The first scheme remains for stored messages, and for a source whose stored offset has no salt: what it
//! replays must have the ids that its deduplication records name.

use xxhash_rust::xxh3::xxh3_128;

use crate::message::{MessageId, Origin};

const SCHEME_MASK: u128 = 0xffff_ffff;
const STABLE: u128 = 2;
/// The high bits of the origin of a retried dead letter.
const RETRIED: u64 = 0xffff_ffff << 32;

impl MessageId {
    pub(crate) fn is_stable(self) -> bool {
        self.0 & SCHEME_MASK == STABLE
    }

    pub(crate) fn into_stable(self) -> Self {
        Self(self.0 & !SCHEME_MASK | STABLE)
    }

    /// Derives the id of a source's message. `salt` is random, and never reused for another
    /// sequence of messages.
    pub(crate) fn salted(salt: u64, number: u64, position: &[u8]) -> Self {
        let parts = [u128::from(salt) << 64 | u128::from(number), xxh3_128(position)];
        Self(xxh3_128(parts.map(u128::to_le_bytes).as_flattened()))
    }

    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        u128::from_str_radix(std::str::from_utf8(text).ok()?, 16).ok().map(Self)
    }
}

impl Origin {
    /// Returns the origin of a dead letter that a caller retries. It settles nothing: the same id
    /// may be retried again.
    pub(crate) fn of_retry(caller: u64, number: u64) -> Self {
        Self::of_caller(caller | RETRIED, number, 0)
    }

    pub(crate) fn is_retry(&self) -> bool {
        self.source & RETRIED == RETRIED
    }
}
