//! Protected sessions, which another client can evict but not close.
//!
//! Closing a session frees what it holds immediately, which is safe only after its holder has stopped. Clients have no identity
//! beyond their account, so the holder marks both ends: it opens the session as protected, and says that it has stopped when it
//! closes it. This prevents mistakes. It is no access control, which accounts provide.

use crate::{
    allocations::grant::Job,
    base::{id::SessionId, level::WITH_PROTECTED_SESSIONS},
    sessions::{
        apply::{eviction::Eviction, session},
        provisional,
    },
    store::{
        apply::draft::Draft,
        command::{Command, Origin},
        rejection::Rejection,
        reply::Reply,
        state::State,
    },
};

/// Returns the command that opens the same session as `open`, but protected. It is `open` itself if the feature level is too low.
#[must_use]
pub fn protected(state: &State, open: Command) -> Command {
    if state.level() < WITH_PROTECTED_SESSIONS {
        return open;
    }
    match open {
        Command::OpenSession { ttl_ms, label } => {
            Command::OpenProtectedSession { provisional: None, ttl_ms, label, job: None }
        }
        Command::OpenSessionOnce { provisional, ttl_ms, label } => Command::OpenProtectedSession {
            provisional: Some(provisional),
            ttl_ms,
            label,
            job: None,
        },
        other => other,
    }
}

/// Makes a command from [`protected`] record the job that holds the session. Below its feature level, the job is dropped.
#[must_use]
pub fn held_by(mut open: Command, holder: Job) -> Command {
    if let Command::OpenProtectedSession { job, .. } = &mut open {
        *job = Some(Box::new(holder));
    }
    open
}

/// Returns the job that holds a session, if it has described itself.
#[must_use]
pub fn job_of_session(state: &State, id: SessionId) -> Option<&Job> {
    state.policy(&id)?.job.as_deref()
}

/// Returns the command for a client that wants a session closed, and does not say that its holder has stopped.
/// `state` must be recent enough to have the session.
#[must_use]
pub fn close_or_evict(state: &State, id: SessionId) -> Command {
    if state.policy(&id).is_some_and(|facts| facts.is_protected) {
        Command::Evict(Eviction::Closed(id))
    } else {
        Command::CloseSession { id }
    }
}

pub(crate) fn open(
    draft: &mut Draft<'_>,
    provisional: Option<SessionId>,
    ttl_ms: u64,
    label: &str,
    job: Option<&Job>,
    origin: &Origin,
) -> Result<Reply, Rejection> {
    if let Some(job) = job {
        job.validate()?;
    }

    let reply = match provisional {
        Some(provisional) => provisional::open(draft, provisional, ttl_ms, label, origin)?,
        None => session::open(draft, ttl_ms, label, origin)?,
    };
    if let Reply::OpenSession { id, .. } = &reply {
        draft.remember(id, |facts| {
            facts.is_protected = true;
            facts.job = job.cloned().map(Box::new);
        });
    }
    Ok(reply)
}
