//! Tracks the fenced writes of one epoch, so that the owner knows when a local read is linearizable.
//!
//! A write in flight may be committed, and visible to others, before the owner's replica has it. So
//! may a write whose outcome is unknown, at any later time, until the cluster has learned that its
//! sequence number was abandoned. A later successful write carries that information.
//!
//! Invariant: while [`FencedWrites::settled`] returns a revision, every write begun so far was
//! applied at or before that revision, or is never applied.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use quorate_core::Revision;

use crate::{Client, Error, Response, WriteOutcome, sessions::exactly_once::Issued};

/// The writes of one epoch, which must all use one client.
#[derive(Debug, Default)]
pub(crate) struct FencedWrites(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    in_flight: usize,
    /// The highest revision that a write has returned.
    revision: Revision,
    /// Covers the sequence numbers of all writes that may still be applied although their calls have ended.
    in_doubt: Option<Issued>,
}

/// One write in flight. Dropping it without an outcome leaves it in doubt.
struct InFlight<'a> {
    writes: &'a FencedWrites,
    client: &'a Client,
    has_outcome: bool,
}

impl FencedWrites {
    /// Returns the revision of the last write, or `None` while one is in flight or in doubt.
    pub(crate) fn settled(&self) -> Option<Revision> {
        let state = self.state();
        (state.in_flight == 0 && state.in_doubt.is_none()).then_some(state.revision)
    }

    /// Runs a write, which must send nothing before it is polled.
    pub(crate) async fn track<T>(
        self: Arc<Self>,
        client: Client,
        write: BoxFuture<'static, Result<Response<T>, Error>>,
    ) -> Result<Response<T>, Error> {
        let is_retired = |it: &Issued| client.config().exactly_once && client.writes().retires(*it);
        let retired = {
            let mut state = self.state();
            state.in_flight += 1;
            state.in_doubt.filter(is_retired)
        };
        let mut in_flight = InFlight { writes: &self, client: &client, has_outcome: false };
        let result = write.await;
        if let Ok(response) = &result {
            let mut state = self.state();
            state.revision = state.revision.max(response.revision());
            state.in_doubt.take_if(|it| Some(*it) == retired && is_retired(it));
        }
        in_flight.has_outcome =
            !result.as_ref().is_err_and(|error| error.outcome() != WriteOutcome::NotApplied);
        drop(in_flight);
        result
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut state = self.writes.state();
        state.in_flight -= 1;
        if !self.has_outcome {
            state.in_doubt = Some(self.client.writes().issued());
        }
    }
}
