//! Locks whose session nothing else uses. Their waiters keep their place through an outage of the cluster.

use std::time::Duration;

use bytes::Bytes;
use quorate_platform::log;
use tokio::time::{Instant, sleep_until};

use super::{
    Lock, LockError, LockLoss,
    queue::{QueueEntry, SessionUse},
};
use crate::{
    client::Client,
    error::Error,
    internal::when_some,
    sessions::session::{Retries, Session, SessionLoss, SessionOptions},
};

/// Opens a session and acquires a lock with it. Queues again if the session expires. `limit` also covers the wait for the
/// cluster. Release the lock by closing its session.
///
/// # Errors
/// Fails like [`Session::lock_at_within`].
pub async fn lock_in_new_session(
    client: &Client,
    options: SessionOptions,
    name: &str,
    limit: Option<Duration>,
) -> Result<Lock, LockError> {
    let mut retries = Retries::new(limit);
    loop {
        let session = match client.open_session(options.clone()).await {
            Ok(session) => session,
            Err(error) => {
                retries.pause(error).await?;
                continue;
            }
        };
        let left = retries.deadline.map(|it| it.saturating_duration_since(Instant::now()));
        let error = match acquire(&session, SessionUse::Ends, name, left).await {
            Ok(lock) => return Ok(lock),
            Err(error) => error,
        };

        // If that fails, the queue entry is deleted when the session expires.
        let closed = session.close().await;
        match error {
            // Nothing shows that the lock is still held.
            LockError::Timeout => return Err(closed.err().map_or(error, LockError::Call)),
            LockError::Gone(LockLoss::Session(SessionLoss::Unheard)) => {
                log::warn!(name, "the waiter lost its session, and queues again");
                retries.has_queued = true;
            }
            _ if session.predates_switch() => {
                log::warn!(name, "the cluster has switched from a rival; the waiter queues again");
                retries.has_queued = true;
            }
            LockError::Call(error) => retries.pause(error).await?,
            error => return Err(error),
        }
    }
}

/// Acquires a lock with a session that no user has seen yet. Close the session if that fails.
///
/// # Errors
/// Fails like [`Session::lock_at_within`].
pub async fn lock_in_own_session(
    session: &Session,
    name: &str,
    limit: Option<Duration>,
) -> Result<Lock, LockError> {
    acquire(session, SessionUse::Continues, name, limit).await
}

async fn acquire(
    session: &Session,
    session_use: SessionUse,
    name: &str,
    limit: Option<Duration>,
) -> Result<Lock, LockError> {
    if limit == Some(Duration::ZERO) {
        return session.try_lock_at(name).await?.ok_or(LockError::Timeout);
    }
    let mut retries = Retries::new(limit);
    let patience = limit.unwrap_or(Duration::MAX);
    let joined = QueueEntry::join(session, session_use, name, Bytes::new(), patience).await;
    // An entry that may have been written is deleted with the session, so the lock is certainly not taken.
    let entry = joined.map_err(Error::before_write)?;
    retries.has_queued = true;

    let timeout = when_some(retries.deadline.map(sleep_until));
    let head = session.await_turn(async {
        loop {
            match entry.wait_for_head().await {
                Err(LockError::Call(error)) => retries.pause(error).await?,
                // The entry is also deleted when the session expires, and a keep-alive may not have said so yet.
                Err(LockError::Gone(LockLoss::Removed)) if !session.is_valid() => {
                    return Err(SessionLoss::Unheard.into());
                }
                head => return head,
            }
        }
    });
    let head = tokio::select! {
        biased;
        head = head => head?,
        () = timeout => Err(LockError::Timeout),
    };
    Ok(Lock(entry.hold(head?)))
}
