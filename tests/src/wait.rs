//! Waiting within [`DEADLINE`], for a poll that can fail or that reports what it last saw.
//!
//! A timeout is an error here, so that the caller can add logs to it. A poll that is only true or
//! false uses the testkit's `until`, which panics.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use quorate_testkit::internal::DEADLINE;

/// The pause between two polls, or two retries of a call.
pub const POLL: Duration = Duration::from_millis(25);

/// The error with which a poll asks to be repeated. It says what the poll saw.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotYet(pub String);

/// Polls while the error is [`NotYet`].
///
/// # Errors
/// Any other error immediately, or the last `NotYet` after [`DEADLINE`].
pub async fn try_until<T>(poll: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    try_within(DEADLINE, poll).await
}

/// Like [`try_until`], with another bound. The caller says why it needs one.
///
/// # Errors
/// Any error but [`NotYet`] immediately, or the last `NotYet` after `bound`.
pub async fn try_within<T>(bound: Duration, mut poll: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(result) = conclude(poll().await, began, bound) {
            return result;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Like [`try_until`], without a runtime.
///
/// # Errors
/// As [`try_until`].
pub fn try_until_blocking<T>(poll: impl FnMut() -> Result<T>) -> Result<T> {
    try_within_blocking(DEADLINE, poll)
}

/// Like [`try_within`], without a runtime.
pub(crate) fn try_within_blocking<T>(
    bound: Duration,
    mut poll: impl FnMut() -> Result<T>,
) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(result) = conclude(poll(), began, bound) {
            return result;
        }
        thread::sleep(POLL);
    }
}

/// Retries `attempt` after any error.
///
/// # Errors
/// The last attempt's error, after [`DEADLINE`].
pub fn until_ok<T>(attempt: impl FnMut() -> Result<T>) -> Result<T> {
    ok_within(DEADLINE, attempt)
}

/// Like [`until_ok`], with another bound.
pub(crate) fn ok_within<T>(bound: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    try_within_blocking(bound, || {
        attempt().map_err(|error| {
            // Most attempts start commands, which take processor time from what is awaited.
            thread::sleep(3 * POLL);
            NotYet(format!("{error:#}")).into()
        })
    })
}

/// The result of the wait, or `None` to poll again.
fn conclude<T>(polled: Result<T>, began: Instant, bound: Duration) -> Option<Result<T>> {
    match polled {
        // A timeout is no `NotYet`, so that an enclosing wait ends too.
        Err(error) if error.is::<NotYet>() => {
            (began.elapsed() > bound).then(|| Err(anyhow!("timed out after {bound:?}: {error}")))
        }
        result => Some(result),
    }
}
