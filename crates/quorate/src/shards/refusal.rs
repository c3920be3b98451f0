//! Which errors of a save no retry can change. A stop waits for a save without limit, unless it gets one of these.
//!
//! Nothing is known about the errors of other databases, so they all count as passing.

use std::error::Error as StdError;

use quorate_client::{ErrorKind, Reason};

use crate::Error;

/// An error of a save that no retry can change, for a host whose errors are not those of this crate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// Returns whether a write that the cluster has rejected for this reason would be rejected again, even under a new session.
#[must_use]
pub fn is_lasting_rejection(reason: &str) -> bool {
    let passing = [
        Reason::StaleEpoch,
        Reason::SessionExpired,
        Reason::SerialTooOld,
        Reason::PreconditionFailed,
    ];
    !passing.iter().any(|passing| passing.as_str() == reason)
}

/// Returns whether this error or one of its causes is a refusal.
pub(super) fn is_refusal(error: &(dyn StdError + 'static)) -> bool {
    let call = match error.downcast_ref() {
        Some(Error::Call(call)) => Some(call),
        _ => error.downcast_ref::<quorate_client::Error>(),
    };
    if let Some(call) = call {
        let reason = call.reason().map_or("", |reason| reason.as_str());
        return call.kind() == ErrorKind::Rejected && is_lasting_rejection(reason);
    }
    error.is::<Refusal>() || error.source().is_some_and(is_refusal)
}
