//! Locks and elections, built on sessions, transactions and watches.
//!
//! Both are queues. Each contender writes an entry bound to its session. The entry with the lowest
//! created revision is the holder, and every other contender waits for its predecessor to be
//! deleted. The created revision and the cluster's restore epoch form a fencing token, which is
//! higher for every later holder.
//!
//! A lock alone does not protect against a slow holder, which may act after losing the lock. Check
//! [`Lock::is_held`] before every side effect; pass the epoch to the receiving system and have it
//! reject lower ones; or write through a transaction that requires [`Lock::key`] to exist.
//!
//! This module must know no more about the cluster than any other user of [`crate::Client`].

pub(crate) mod contenders;
mod election;
mod lock;
pub(crate) mod own_session;
mod queue;

use quorate_core::Kind;

pub use self::{
    election::{Leader, LeaderWatch, Leadership},
    lock::Lock,
};
use crate::{error::Error, sessions::session::SessionLoss};

/// Why a lock or a leadership was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockLoss {
    /// The session was lost: its lease ran out, or it ended.
    Session(SessionLoss),
    /// The entry was deleted, by its holder or by someone who broke the lock.
    Removed,
}

fn cause(loss: LockLoss) -> &'static str {
    match loss {
        LockLoss::Session(SessionLoss::Unheard) => "no keep-alive was acknowledged in time",
        LockLoss::Session(SessionLoss::Ended) => "the cluster has ended its session",
        LockLoss::Session(SessionLoss::Closed) => "its session was closed",
        LockLoss::Removed => "its entry was deleted",
    }
}

/// Why a lock or a leadership was not acquired. The request leaves no entry in the queue.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another holder kept it until the timeout.
    #[error("timed out: another client holds it")]
    Timeout,
    /// The session was lost, or the queue entry was deleted.
    #[error("the place in the queue was lost: {}", cause(*.0))]
    Gone(LockLoss),
    /// A call failed.
    #[error(transparent)]
    Call(#[from] Error),
}

impl From<SessionLoss> for LockError {
    fn from(lost: SessionLoss) -> Self {
        Self::Gone(LockLoss::Session(lost))
    }
}

const KIND: Kind = Kind::Entry;
