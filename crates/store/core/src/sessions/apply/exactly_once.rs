//! Request deduplication: a session's window of sequence numbers (serials) and its cached replies.
//!
//! ```text
//! serials:  discarded ... acknowledged | cached or unused, in any order | rejected
//!                                      +------ session_window_max ------+
//! ```
//!
//! Invariants: a reply is cached from the first outcome of its serial until the caller acknowledges
//! it or the session ends, except that an eviction replaces a large one by an error;
//! a serial at or below `acknowledged` is never applied. This module
//! changes only internal records, so it creates no revision and no event.

use crate::{
    base::{id::SessionId, level::WITH_SHARES},
    store::{
        command::Call,
        mutation::{Mutation, planted},
        record::KeptReply,
        rejection::{Reason, Rejection},
        reply::Outcome,
        size,
        state::State,
    },
};

/// The largest reply that outlasts the eviction of its session.
const EVICTED_REPLY_BYTES_MAX: u64 = 1 << 10;

/// The result of checking a request for duplicates.
pub(crate) enum Admission {
    /// The request was applied before, with this outcome.
    Duplicate(Outcome),
    /// The request is new.
    New,
}

/// Looks up a cached outcome for the request, and drops the replies that the caller acknowledges.
pub(crate) fn admit(state: &mut State, call: &Call) -> Result<Admission, Rejection> {
    let Call { session, serial, acknowledged, digest } = *call;
    if !state.is_alive(session) {
        return Err(call_expired(session));
    }

    // The reply to an acknowledged serial is gone, so a retry could not be recognized.
    let window = state.requests.window(session);
    let upto = window.acknowledged.max(acknowledged);
    if serial <= upto {
        let message = format!("serial {serial} of session {session}: up to {upto} is acknowledged");
        return Err(Rejection {
            field: "call.serial".into(),
            ..Rejection::new(Reason::SerialTooOld, message)
        });
    }

    let ahead = serial.0 - upto.0;
    let max = state.settings().session_window_max;
    if ahead > max {
        return Err(Rejection::limit("call.serial", "session_window_max", ahead, max));
    }

    if acknowledged > window.acknowledged {
        let at = state.revision;
        state.requests.acknowledge(session, acknowledged, at, size::kept);
    }

    if let Some(kept) = state.requests.reply(session, serial)
        && !planted(Mutation::LostReplies)
    {
        if kept.digest != digest {
            let rule = format!("{serial} was used for another request of this session");
            return Err(Rejection::invalid("call.serial", rule));
        }
        return Ok(Admission::Duplicate(kept.outcome.clone()));
    }

    state.can_keep_serial(session, ahead)?;
    Ok(Admission::New)
}

/// Checks that a session can cache `outcome`.
pub(crate) fn can_keep(
    state: &State,
    session: SessionId,
    outcome: &Outcome,
) -> Result<(), Rejection> {
    let bytes = size::outcome(outcome);
    let max = state.settings().session_reply_bytes_max;
    let used = state.requests.window(session).bytes.min(max).saturating_add(bytes);
    if used > max {
        return Err(Rejection::limit("reply", "session_reply_bytes_max", used, max));
    }
    state.can_keep_reply(session, bytes)
}

/// Caches a request's outcome, unless the request ended its session. A stale-plan rejection is not
/// cached, because it is not the client's result: the coordinator that made the plan replans.
pub(crate) fn cache_outcome(state: &mut State, call: &Call, outcome: &Outcome) {
    let Call { session, serial, digest, .. } = *call;
    if matches!(&outcome.result, Err(rejection) if rejection.reason == Reason::StalePlan) {
        return;
    }
    if !state.is_alive(session) {
        return;
    }

    let mut window = state.requests.window(session);
    debug_assert!(serial > window.acknowledged, "an acknowledged serial is never applied");
    debug_assert!(
        state.requests.reply(session, serial).is_none() || planted(Mutation::LostReplies),
        "a serial is applied at most once"
    );

    let reply = KeptReply { digest, outcome: outcome.clone() };
    window.bytes += size::kept(&reply);
    state.requests.keep(session, serial, reply, window, state.revision);
}

/// Frees the large replies of an evicted session. Their serials stay used, so a retry is not applied: it gets the error
/// that it would get once the session has expired.
pub(crate) fn drop_large_replies(state: &mut State, session: SessionId) {
    if state.level() < WITH_SHARES {
        return;
    }
    for (serial, kept) in state.requests.replies(session) {
        let bytes = size::kept(&kept);
        if bytes <= EVICTED_REPLY_BYTES_MAX {
            continue;
        }

        let outcome = Outcome { revision: state.revision, result: Err(call_expired(session)) };
        let reply = KeptReply { digest: kept.digest, outcome };
        let mut window = state.requests.window(session);
        window.bytes = window.bytes.saturating_sub(bytes) + size::kept(&reply);
        state.requests.keep(session, serial, reply, window, state.revision);
    }
}

/// The field distinguishes the call's session from a guard's session, which may be a different one.
fn call_expired(session: SessionId) -> Rejection {
    Rejection { field: "call.session".into(), ..expired(session) }
}

/// Returns the rejection for a session that does not exist.
pub(crate) fn expired(session: SessionId) -> Rejection {
    Rejection::new(Reason::SessionExpired, format!("session {session} has ended"))
}

impl State {
    /// Returns a request's outcome, if it was applied and its reply is still cached.
    #[must_use]
    pub fn kept_reply(&self, call: &Call) -> Option<&Outcome> {
        let kept = self.requests.reply(self.real_session_id(call.session), call.serial)?;
        if kept.digest != call.digest {
            return None;
        }
        Some(&kept.outcome)
    }
}
