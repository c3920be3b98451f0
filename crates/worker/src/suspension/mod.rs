//! Suspends a network, so that its definition or what its processes have stored can be changed.
//!
//! ```text
//!   command                              each worker that owns a partition
//!   lock = "drain"   ----------------->  holds sources, timers and callers, and lets their messages finish
//!                    <-----------------  confirms
//!   lock = "stop"    ----------------->  stops every process
//!                    <-----------------  confirms
//!   writes the journal, then the keys
//!   deletes journal and lock  -------->  starts every process, which loads its state again
//! ```
//!
//! Keys below `networks/NETWORK/`: `suspend/lock` is bound to the command's session, so a command
//! that dies before its first change leaves nothing behind. `suspend/journal` stays until the
//! change is complete. `suspended/WORKER` holds the revision of the lock that the worker has
//! complied with. The leader takes the same lock, without a session, to deploy a definition. While
//! there is no lock, `suspend/pause` orders an indefinite drain.
//!
//! Invariants: no process starts while the journal exists. No write of a stopped process lands after its worker's
//! confirmation, since an exactly-once client never applies an abandoned write after a later one.

mod follow;

use serde::{Deserialize, Serialize};

pub(crate) use self::follow::Suspensions;

/// A change that has begun and is not complete. Stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Journal {
    /// The command line that completes the change.
    pub command: String,
    /// Whether a rename has begun to move keys, so that those under the new name must be kept.
    pub is_moving: bool,
}

impl Journal {
    /// Reads a stored journal. A corrupt one has no command, and still keeps its network suspended.
    #[must_use]
    pub fn decode(value: &[u8]) -> Self {
        serde_json::from_slice(value).unwrap_or_default()
    }
}
