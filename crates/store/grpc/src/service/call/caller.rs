//! The identity and deadline of a call.

use std::sync::Arc;

use prost::Message;
use quorate_core::{Command, SessionId, State};
use quorate_proto::ErrorDetails;
use quorate_replica::config::Limits;
use tokio::time::Instant;
use tonic::Status;

use super::opening::Opening;
use crate::{
    identity::Identity,
    rpc::{
        deadline,
        response_memory::Share,
        trace::{Stage, Trace},
    },
};

/// The context of a call: the caller's identity, its deadline and its response memory.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The authenticated identity.
    pub identity: Identity,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// Its share of the memory budget for responses.
    pub share: Share,
    /// What it has done so far, for the log of slow requests.
    pub trace: Trace,
    /// The session that it opens together with its write.
    pub opening: Option<Arc<Opening>>,
}

impl Caller {
    /// Checks that the caller owns `session` and is permitted to run `command`.
    ///
    /// # Errors
    /// Fails with a status that names the missing permission or the session's owner.
    pub(crate) fn may_ask(
        &self,
        state: &State,
        command: &Command,
        session: SessionId,
    ) -> Result<(), Status> {
        let who = self.identity.attribution(state)?;
        let account = who.as_ref().map(|who| &who.account);
        let permitted = state.owns_session(account, session);
        let permitted = permitted.and_then(|()| state.permits(who.as_ref(), command, None));
        Ok(permitted.map_err(ErrorDetails::from)?)
    }

    /// Splits a request into its message and its caller.
    pub(crate) fn open<M>(request: tonic::Request<M>, limits: &Limits) -> (M, Self) {
        let deadline = deadline::of(request.metadata().as_ref(), limits);
        let (_, mut extensions, message) = request.into_parts();
        let identity = extensions.remove().unwrap_or_default();
        let trace: Trace = extensions.remove().unwrap_or_default();
        trace.enter(Stage::Work);
        let share = extensions.remove().unwrap_or_default();
        (message, Self { identity, deadline, trace, share, opening: extensions.remove() })
    }

    /// Builds the response to a read, which may be large. `build` runs again if the response had to wait for memory.
    ///
    /// # Errors
    /// See `Share::fit`.
    pub fn fit<M: Message, F: Future<Output = Result<M, Status>>>(
        &self,
        build: impl FnMut() -> F,
    ) -> impl Future<Output = Result<M, Status>> {
        self.share.fit((&self.identity, self.deadline, &self.trace), build)
    }

    /// Reserves memory for the response to a write, which cannot wait once it is applied.
    ///
    /// # Errors
    /// See [`Share::reserve`].
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<(), Status> {
        self.trace.enter(Stage::Memory);
        self.share.reserve(bytes, &self.identity, self.deadline).await?;
        self.trace.enter(Stage::Work);
        Ok(())
    }
}

/// Checks that a caller has an account, if it needs one, and that the sessions are its own.
///
/// # Errors
/// Fails with a status that names the session that belongs to another account.
pub fn owns_sessions(
    identity: &Identity,
    state: &State,
    sessions: &[SessionId],
) -> Result<(), Status> {
    identity.check(state, &[])?;
    let who = identity.attribution(state)?.map(|who| who.account);
    if who.is_none() && !state.has_accounts() {
        return Ok(());
    }
    let owned = sessions.iter().try_for_each(|id| state.owns_session(who.as_ref(), *id));
    Ok(owned.map_err(ErrorDetails::from)?)
}
