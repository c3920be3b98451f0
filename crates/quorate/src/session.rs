//! Locks and elections under the names that Python and the `quorate` command use.

use std::{ops::Deref, time::Duration};

use bytes::Bytes;
use quorate_client::{Error, Leader, LeaderWatch, Leadership, Lock, LockError, SessionOptions};
use quorate_core::SessionId;
use quorate_core::internal::{ELECTIONS, LOCKS};

use crate::Client;

fn lock_prefix(name: &str) -> String {
    format!("{LOCKS}{name}")
}

pub(crate) fn election_prefix(name: &str) -> String {
    format!("{ELECTIONS}{name}")
}

/// A session (a lease) that is kept alive until it is closed or its last clone is dropped.
///
/// Its keep-alives do not depend on the host's runtime: a blocked host keeps its locks.
#[derive(Debug, Clone)]
pub struct Session(quorate_client::Session);

impl Client {
    /// Opens a session for locks, elections and keys that are deleted when it ends.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or rejects the request.
    pub async fn open_session(&self, options: SessionOptions) -> Result<Session, Error> {
        self.raw.open_session(options).await.map(Session)
    }

    /// Returns the leader of an election or singleton, or `None` if there is none.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable.
    pub async fn leader(&self, election: &str) -> Result<Option<Leader>, Error> {
        self.raw.leader_at(&election_prefix(election)).await
    }

    /// Watches an election or singleton for leader changes.
    #[must_use]
    pub fn watch_leader(&self, election: &str) -> LeaderWatch {
        self.raw.watch_leader_at(&election_prefix(election))
    }
}

impl Session {
    /// Waits for a lock. It is the same lock as `quorate lock NAME` and Python's `lock(NAME)`: its keys
    /// are under `lock/NAME/`. It is not reentrant: a session that asks twice waits for itself.
    ///
    /// # Errors
    /// Fails if the session is lost or a call fails.
    pub async fn lock(&self, name: &str) -> Result<Lock, LockError> {
        self.0.lock_at(&lock_prefix(name)).await
    }

    /// Like [`Session::lock`], with a timeout.
    ///
    /// # Errors
    /// Fails like `Session::lock`, or with [`LockError::Timeout`].
    pub async fn lock_within(&self, name: &str, timeout: Duration) -> Result<Lock, LockError> {
        self.0.lock_at_within(&lock_prefix(name), timeout).await
    }

    /// Acquires a lock if it is free. Returns `None` if it is held.
    ///
    /// # Errors
    /// Fails like [`Session::lock`].
    pub async fn try_lock(&self, name: &str) -> Result<Option<Lock>, LockError> {
        self.0.try_lock_at(&lock_prefix(name)).await
    }

    /// Waits until this session leads an election. It is the same election as Python's and as that of
    /// [`Client::singleton`]: its keys are under `elections/NAME/`.
    ///
    /// # Errors
    /// Fails like [`Session::lock`].
    pub async fn campaign(
        &self,
        election: &str,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, LockError> {
        self.0.campaign_at(&election_prefix(election), value).await
    }
}

impl Deref for Session {
    type Target = quorate_client::Session;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl From<&Session> for SessionId {
    fn from(session: &Session) -> Self {
        session.id()
    }
}
