//! Authorizes a stream's subscriber, and rechecks while the stream runs.

use std::time::Duration;

use quorate_core::{Revision, State, internal::watch::Selection};
use quorate_proto::ErrorDetails;
use quorate_replica::clock::{Clock as _, SystemClock};
use tokio::time::Instant;
use tonic::Status;

use crate::identity::Identity;

/// The identity of a stream's subscriber, and when its authorization must be rechecked.
#[derive(Debug, Clone)]
pub(super) struct Watcher {
    pub(super) identity: Identity,
    /// Narrowed to what the subscriber's account may see.
    pub(super) selection: Selection,
    /// The revision of the last change to roles or accounts, as of the last check.
    checked_at: Revision,
    /// When the subscriber's token expires.
    ends_at: Option<Instant>,
}

impl Watcher {
    /// Authorizes `identity` to watch `selection`.
    ///
    /// # Errors
    /// Fails if access is denied. `state` may be older than the change that grants it.
    pub(super) fn new(
        identity: Identity,
        selection: Selection,
        state: &State,
    ) -> Result<Self, Status> {
        let account = identity.limited_account(state)?;
        let selection = selection.authorized(state, account).map_err(ErrorDetails::from)?;
        let left_ms = identity.ends_ms(state).map(|at| at.saturating_sub(SystemClock.unix_ms()));
        let ends_at = left_ms.map(|left| Instant::now() + Duration::from_millis(left));
        Ok(Self { identity, selection, checked_at: state.access_changed(), ends_at })
    }

    /// Rechecks the authorization if roles or accounts have changed, or the token has expired.
    ///
    /// # Errors
    /// Fails if access is now denied, or the account that narrows the watch has changed.
    pub(super) fn reauthorize(&mut self, state: &State) -> Result<(), Status> {
        let has_ended = self.ends_at.is_some_and(|at| at <= Instant::now());
        if state.access_changed() == self.checked_at && !has_ended {
            return Ok(());
        }
        let renewed = Self::new(self.identity.clone(), self.selection.clone(), state)?;
        if renewed.selection != self.selection {
            return Err(Status::unavailable("the caller's account has changed: resume the watch"));
        }
        *self = renewed;
        Ok(())
    }

    /// Waits until the subscriber's token expires.
    pub(super) async fn ended(&self) {
        match self.ends_at {
            Some(at) => tokio::time::sleep_until(at).await,
            None => std::future::pending().await,
        }
    }
}
