//! Newtypes for everything that is counted or identified by a number.
//!
//! Owns no logic beyond ordering and display. No bare `u64` crosses a public signature.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl $name {
            /// Returns the raw number.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the next number.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }
    };
}

number! {
    /// A position in the total order of changes. It grows by 1 with each command that changes a record, and
    /// skips ahead at a restore. 0 means that there is no change yet.
    Revision
}
number! {
    /// An index in the Raft log.
    LogIndex
}
number! {
    /// A Raft term.
    Term
}
number! {
    /// A coordinator's id. Never 0, and never reused after removal.
    MemberId
}

impl MemberId {
    /// Parses a member id. Returns `None` if `text` is invalid or not in canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self(text.parse().ok()?);
        (id.0 > 0 && id.to_string() == text).then_some(id)
    }
}

number! {
    /// The version of a network's spec. Starts at 1 and increases with every change.
    Generation
}
number! {
    /// A counter that increases with every restore from a backup.
    RestoreEpoch
}

number! {
    /// A request's sequence number within its session. Starts at 1, in the order that the session's
    /// holder chooses.
    Serial
}

/// A session's id: the restore epoch and the revision at which it was opened. Never reused.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SessionId {
    /// The restore epoch when it was opened.
    pub restore: RestoreEpoch,
    /// The revision that opened it.
    pub revision: Revision,
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.restore, self.revision)
    }
}

impl SessionId {
    /// A lower bound for all session ids.
    pub(crate) const LOWEST: Self = Self { restore: RestoreEpoch(0), revision: Revision(0) };

    /// Parses `restore.revision`. Returns `None` if `text` is invalid or not in canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (restore, revision) = text.split_once('.')?;
        let restore = RestoreEpoch(restore.parse().ok()?);
        let id = Self { restore, revision: Revision(revision.parse().ok()?) };
        (id.to_string() == text).then_some(id)
    }

    /// Encodes the id for keys, so that sessions sort in the order in which they were opened.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.restore.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.revision.0.to_be_bytes());
        bytes
    }

    /// Decodes the session id at the start of a key.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (restore, rest) = bytes.split_first_chunk()?;
        let revision = rest.first_chunk()?;
        Some(Self {
            restore: RestoreEpoch(u64::from_be_bytes(*restore)),
            revision: Revision(u64::from_be_bytes(*revision)),
        })
    }
}

/// A cluster's id, chosen at random when it is created or restored. Never 0. Displayed as 16 hex
/// digits.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Returns the raw number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Hash of a whole state: equal on all replicas at equal log index. Shown as 16 hex digits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash(pub u64);

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// How much a fencing token grows with each unit of the restore epoch, which is a Unix time in seconds.
///
/// Released data has tokens, so it cannot change.
const TOKENS_PER_RESTORE_EPOCH: u64 = 1_000_000;

/// The highest restore epoch, in the year 2128. With the revision that belongs to it, tokens stay below 2^53. JavaScript, Lua
/// and `jq` round larger integers, so two owners would get equal tokens there.
#[doc(hidden)]
pub const RESTORE_EPOCH_MAX: RestoreEpoch = RestoreEpoch(5_000_000_000);

/// An ownership epoch. It increases with every grant and whenever an owned partition gains or loses
/// processes, also across restores, and is never reused. [`Epoch::token`] is the same as one integer.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch {
    /// The restore epoch at the grant.
    pub restore: RestoreEpoch,
    /// The revision of the grant, or at which the owner got or lost processes of the partition.
    pub revision: Revision,
}

impl Epoch {
    /// Parses `restore.revision`. Returns `None` if `text` is invalid or not in canonical form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let SessionId { restore, revision } = SessionId::parse(text)?;
        Some(Self { restore, revision })
    }

    /// Returns the fencing token: an integer that is higher for every later owner. Send it with each write to another
    /// system, and have that system refuse a token lower than one it has seen.
    ///
    /// It is the revision, plus a million times the restore epoch. Every restore, recovery and switch raises both, so it also
    /// grows across them, unless the clock went back. It stays below 2^53.
    ///
    /// ```
    /// use quorate_core::Epoch;
    ///
    /// let token = |epoch| Epoch::parse(epoch).unwrap().token();
    /// assert_eq!([token("0.9"), token("0.12")], [9, 12]);
    /// assert_eq!(token("1799067305.10"), 1_799_067_305_000_010);
    /// ```
    #[must_use]
    pub fn token(self) -> i64 {
        let first = self.restore.0.saturating_mul(TOKENS_PER_RESTORE_EPOCH);
        i64::try_from(first.saturating_add(self.revision.0)).unwrap_or(i64::MAX)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.restore, self.revision)
    }
}
