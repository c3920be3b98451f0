//! A fair distributed lock: one session holds it at a time, in request order.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use quorate_core::{Epoch, Key};
use tokio::time::timeout;

use super::{
    LockError, LockLoss,
    queue::{HeldEntry, QueueEntry},
};
use crate::{error::Error, sessions::session::Session};

/// A held lock. Dropping it releases it in the background, if the runtime lives long enough. At the
/// latest, it is released when its session ends.
///
/// See [`crate::sessions::locks`] for what a lock protects, and when fencing is needed.
#[derive(Debug)]
pub struct Lock(pub(super) HeldEntry);

impl Session {
    /// Acquires the lock whose keys are under `prefix`, such as `locks/backup`, and waits for earlier
    /// requesters to release it. Not reentrant: a second request from the same session waits for the
    /// first.
    ///
    /// The lock that `quorate lock NAME`, Python and the `quorate` crate call `NAME` has the prefix
    /// `lock/NAME`.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::SessionOptions;
    ///
    /// let session = client.open_session(SessionOptions::default()).await?;
    /// let lock = session.lock_at("locks/backup").await?;
    /// tokio::select! {
    ///     () = async { println!("working, as number {}", lock.epoch()) } => {}
    ///     gone = lock.lost() => println!("stopped: {gone:?}"),
    /// }
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the session is lost while waiting, or a call fails.
    pub async fn lock_at(&self, prefix: &str) -> Result<Lock, LockError> {
        let entry = QueueEntry::take(self, prefix, Bytes::new(), Duration::MAX).await?;
        let revision = entry.wait_for_head().await?;
        Ok(Lock(entry.hold(revision)))
    }

    /// Acquires a lock, waiting at most `limit`.
    ///
    /// # Errors
    /// Fails with [`LockError::Timeout`] after `limit`, and otherwise like [`Session::lock_at`].
    pub async fn lock_at_within(&self, prefix: &str, limit: Duration) -> Result<Lock, LockError> {
        let entry = QueueEntry::take(self, prefix, Bytes::new(), limit).await?;
        within(entry, limit).await.map(Lock)
    }

    /// Acquires a lock if it is free. Returns `None` if it is held.
    ///
    /// # Errors
    /// Fails like [`Session::lock_at`].
    pub async fn try_lock_at(&self, prefix: &str) -> Result<Option<Lock>, LockError> {
        let entry = QueueEntry::take(self, prefix, Bytes::new(), Duration::ZERO).await?;
        let (revision, ahead) = entry.entries_ahead().await?;
        if ahead.is_empty() {
            return Ok(Some(Lock(entry.hold(revision))));
        }
        entry.leave().await?;
        Ok(None)
    }
}

/// Waits up to `limit` to reach the head of the queue, and leaves the queue on timeout.
async fn within(entry: QueueEntry, limit: Duration) -> Result<HeldEntry, LockError> {
    match timeout(limit, entry.wait_for_head()).await {
        Ok(revision) => Ok(entry.hold(revision?)),
        Err(_) => {
            entry.leave().await?;
            Err(LockError::Timeout)
        }
    }
}

impl Lock {
    /// Returns the epoch, which increases with every new holder. Its [`token`](Epoch::token) is the fencing token.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.0.epoch()
    }

    /// Returns the key of the lock's entry, which exists as long as the lock is held. Pass it to
    /// [`when_exists`](crate::TransactionBuilder::when_exists) to fence a transaction.
    #[must_use]
    pub fn key(&self) -> &Key {
        self.0.key()
    }

    /// Returns whether the holder may still act on the lock. Once false, it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.is_held()
    }

    /// Waits until the lock is lost. Resolves before anyone else can acquire it, unless the lock
    /// was broken on purpose, by deleting its entry in a transaction that is guarded by its session.
    pub fn lost(&self) -> impl Future<Output = LockLoss> + Send + '_ {
        self.0.lost()
    }

    /// Returns the session that holds the lock.
    #[must_use]
    pub fn session(&self) -> &Session {
        self.0.session()
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// Fails if the cluster is unavailable. The release is then retried in the background, until the
    /// session ends.
    pub async fn release(self) -> Result<(), Error> {
        self.0.release().await
    }
}
