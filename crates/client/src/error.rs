//! Call errors, and whether a failed write was applied.
//!
//! Invariant: a write's error reports `NOT_APPLIED` only if no attempt can have been applied.

use std::{error::Error as _, fmt, sync::Arc, time::Duration};

use http::StatusCode;
use quorate_core::{MemberId, Revision};
pub use quorate_proto::ConvertError;
use quorate_proto::{ErrorDetails, Reason, WriteOutcome, level};
use tonic::{Code, ConnectError, Status};

use crate::config::Endpoint;

/// The category of an error, which determines how a caller can react.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request is invalid or violates a rule. A retry gives the same result.
    Rejected,
    /// The requested item does not exist.
    NotFound,
    /// The cluster did not serve the request, and nothing was applied. Safe to retry.
    Unavailable,
    /// No result was received. The write may have been applied, or may still be.
    OutcomeUnknown,
}

/// A failed call. Cheap to move.
#[derive(Debug, Clone)]
pub struct Error(Box<Inner>);

#[derive(Debug, Clone)]
struct Inner {
    kind: ErrorKind,
    details: ErrorDetails,
    endpoint: Option<Endpoint>,
    connected: bool,
    /// Whether the response was an `UNIMPLEMENTED` that a proxy may have made up.
    is_unrouted: bool,
}

/// The status of an HTTP response that is not gRPC. A coordinator's client address never sends one.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a proxy or another HTTP server responded with status {0}")]
pub(crate) struct HttpStatus(pub(crate) StatusCode);

impl From<HttpStatus> for Status {
    fn from(http: HttpStatus) -> Self {
        let code = match http.0 {
            StatusCode::UNAUTHORIZED => Code::Unauthenticated,
            StatusCode::FORBIDDEN => Code::PermissionDenied,
            StatusCode::PAYLOAD_TOO_LARGE => Code::ResourceExhausted,
            _ => Code::Unavailable,
        };
        let mut status = Self::new(code, http.to_string());
        status.set_source(Arc::new(http));
        status
    }
}

/// Whether a call has side effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    Write,
}

/// A problem with a write's session or sequence number, as opposed to its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DedupError {
    /// The sequence number's session has ended.
    SessionEnded,
    /// The session has too many writes in flight.
    WindowFull,
    /// The sequence number is invalid or too old.
    WrongSerial,
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns whether the write was applied. Reads always count as not applied.
    #[must_use]
    pub fn outcome(&self) -> WriteOutcome {
        self.0.details.outcome
    }

    /// Returns the API's machine-readable reason, or `None` if no response carried one.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        self.0.details.reason
    }

    /// Returns the gRPC status code.
    #[must_use]
    pub fn code(&self) -> Code {
        self.0.details.code
    }

    /// Returns whether the same call may succeed later, without risk of being applied twice.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.0.kind == ErrorKind::Unavailable
    }

    /// Returns the path of the field that violated a rule. May be empty.
    #[must_use]
    pub fn field(&self) -> &str {
        &self.0.details.field
    }

    /// Returns the violated rule. May be empty.
    #[must_use]
    pub fn rule(&self) -> &str {
        &self.0.details.rule
    }

    /// Returns the leader known to the coordinator.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        self.0.details.leader
    }

    /// Returns the oldest revision from which a stream can start (with reason `COMPACTED`).
    #[must_use]
    pub fn oldest(&self) -> Option<Revision> {
        self.0.details.oldest
    }

    /// Returns the cluster that has refused a write which was meant for another.
    pub(crate) fn cluster(&self) -> Option<quorate_core::Identity> {
        self.0.details.cluster
    }

    /// Returns the retry delay that the coordinator requested.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.details.retry_after
    }

    /// Returns the human-readable message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.details.message
    }

    /// Returns the endpoint of the last attempt.
    #[must_use]
    pub fn endpoint(&self) -> Option<&Endpoint> {
        self.0.endpoint.as_ref()
    }

    /// Returns the problem with the write's session or sequence number, if that caused the error.
    pub(crate) fn dedup_error(&self) -> Option<DedupError> {
        let of_call = self.field().starts_with("call.") || self.field().starts_with("context.");
        match self.reason()? {
            Reason::SessionExpired if of_call => Some(DedupError::SessionEnded),
            Reason::LimitExceeded if of_call => Some(DedupError::WindowFull),
            Reason::SerialTooOld => Some(DedupError::WrongSerial),
            _ if of_call => Some(DedupError::WrongSerial),
            _ => None,
        }
    }

    /// Returns whether the state machine's apply step rejected the write, which makes this the
    /// recorded outcome of its sequence number.
    pub(crate) fn is_state_machine_rejection(&self) -> bool {
        let rejected = matches!(self.kind(), ErrorKind::Rejected | ErrorKind::NotFound);
        rejected
            && self.reason().is_some_and(|reason| {
                !matches!(
                    reason,
                    Reason::WrongCluster
                        | Reason::StalePlan
                        | Reason::SerialTooOld
                        | Reason::Unauthenticated
                )
            })
    }

    /// An invalid argument, detected before anything was sent.
    pub(crate) fn invalid(field: impl Into<String>, rule: impl Into<String>) -> Self {
        Self::of(ErrorKind::Rejected, ConvertError::new(field, rule).into())
    }

    /// The lock or leadership that the change requires is no longer held.
    pub(crate) fn not_held() -> Self {
        Self::of(ErrorKind::Rejected, ErrorDetails::new(Reason::PreconditionFailed, "not held"))
    }

    /// The deadline passed before anything was sent, or between attempts.
    pub(crate) fn deadline_exceeded(message: impl Into<String>) -> Self {
        Self::without_reason(ErrorKind::Unavailable, Code::DeadlineExceeded, message)
    }

    /// The deadline passed while an attempt was in flight.
    pub(crate) fn timed_out(effect: Effect, after: Duration) -> Self {
        let message = format!("no response within {after:.1?}");
        let error = Self::deadline_exceeded(message);
        if effect == Effect::Write { error.into_unknown() } else { error }
    }

    /// Returns this error, unless an earlier one of the same call is more informative. A
    /// coordinator's error response ranks above a connection failure, which ranks above a timeout.
    pub(crate) fn or_more_informative(self, earlier: Option<Self>) -> Self {
        let rank = |error: &Self| match error {
            _ if error.is_cut_short() => 0,
            _ if !error.0.connected => 1,
            _ if error.reason().is_none() => 2,
            _ => 3,
        };
        earlier.filter(|earlier| rank(&self) < rank(earlier)).unwrap_or(self)
    }

    /// Returns whether this is a bare timeout of a request that was certainly not applied.
    fn is_cut_short(&self) -> bool {
        self.kind() == ErrorKind::Unavailable && self.is_timeout()
    }

    /// Returns whether an attempt's deadline passed without a response from a coordinator.
    pub(crate) fn is_timeout(&self) -> bool {
        // The server's transport reports the deadline as a cancellation.
        self.reason().is_none() && matches!(self.code(), Code::DeadlineExceeded | Code::Cancelled)
    }

    /// Returns whether the response was `UNIMPLEMENTED`, but may be from a proxy. Such an error is retryable.
    pub(crate) fn is_unrouted(&self) -> bool {
        self.0.is_unrouted
    }

    /// A coordinator is known not to serve the call.
    pub(crate) fn unimplemented(message: &str) -> Self {
        Self::without_reason(ErrorKind::Rejected, Code::Unimplemented, message)
    }

    /// The cluster is too old for this library. Nothing was sent.
    pub(crate) fn level_too_low(message: String) -> Self {
        Self::of(ErrorKind::Rejected, ErrorDetails::new(Reason::LevelTooLow, message))
    }

    /// A response that cannot be decoded.
    pub(crate) fn unreadable(effect: Effect, error: &ConvertError) -> Self {
        let message = format!("invalid response: {error}");
        let error = Self::without_reason(ErrorKind::Unavailable, Code::Internal, message);
        if effect == Effect::Write { error.into_unknown() } else { error }
    }

    /// A response older than the highest revision that this client has seen.
    pub(crate) fn stale(answered: Revision, seen: Revision) -> Self {
        let message = format!(
            "the coordinator is behind: it responded at revision {answered}, but this client has \
             seen {seen}"
        );
        Self::of(ErrorKind::Unavailable, ErrorDetails::new(Reason::NoQuorum, message))
    }

    /// A read that needs a revision for longer than the cluster keeps it.
    pub(crate) fn compacted(message: &str) -> Self {
        Self::of(ErrorKind::Rejected, ErrorDetails::new(Reason::Compacted, message))
    }

    /// A response from a different cluster than earlier responses.
    pub(crate) fn wrong_cluster(effect: Effect, message: String) -> Self {
        let details = ErrorDetails::new(Reason::WrongCluster, message);
        let error = Self::of(ErrorKind::Rejected, details);
        if effect == Effect::Write { error.into_unknown() } else { error }
    }

    /// Classifies a gRPC status.
    pub(crate) fn from_status(status: &Status, effect: Effect) -> Self {
        let Some(mut details) = ErrorDetails::from_status(status) else {
            return Self::from_bare_status(status, effect);
        };
        if effect == Effect::None {
            details.outcome = WriteOutcome::NotApplied;
        }
        let kind = match (details.outcome, details.reason) {
            (WriteOutcome::Unknown, _) => ErrorKind::OutcomeUnknown,
            (_, Some(Reason::NotFound)) => ErrorKind::NotFound,
            (_, Some(Reason::NoQuorum | Reason::Overloaded)) => ErrorKind::Unavailable,
            // The wait for a revision timed out.
            (_, Some(Reason::FutureRevision)) if details.code == Code::DeadlineExceeded => {
                ErrorKind::Unavailable
            }
            // A per-coordinator limit: another coordinator may have capacity.
            (_, Some(Reason::LimitExceeded)) if details.code == Code::ResourceExhausted => {
                ErrorKind::Unavailable
            }
            (_, None) if is_transient(details.code) => ErrorKind::Unavailable,
            _ => ErrorKind::Rejected,
        };
        Self::of(kind, details)
    }

    /// Classifies a status without details, which comes from the local transport or a proxy.
    fn from_bare_status(status: &Status, effect: Effect) -> Self {
        // Envoy and others respond like this while they have no route. A coordinator's other ports identify themselves.
        if status.code() == Code::Unimplemented && !status.metadata().contains_key(level::HEADER) {
            let message = "the response is UNIMPLEMENTED, but not from a coordinator's client address: \
                           a proxy may have no route";
            let mut error =
                Self::without_reason(ErrorKind::Unavailable, Code::Unavailable, message);
            error.0.is_unrouted = true;
            return error;
        }

        let connected = !never_connected(status);
        let message = match status.source().and_then(innermost) {
            Some(cause) if !status.message().contains(&cause) => {
                format!("{}: {cause}", status.message())
            }
            _ => status.message().to_owned(),
        };
        let kind = match status.code() {
            Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => {
                ErrorKind::Rejected
            }
            _ if is_too_large_for_proxy(status) => ErrorKind::Rejected,
            _ => ErrorKind::Unavailable,
        };
        let mut error = Self::without_reason(kind, status.code(), message);
        error.0.connected = connected;
        if kind == ErrorKind::Unavailable && connected && effect == Effect::Write {
            return error.into_unknown();
        }
        error
    }

    pub(crate) fn at(mut self, endpoint: &Endpoint) -> Self {
        self.0.endpoint = Some(endpoint.clone());
        self
    }

    /// Marks the outcome as unknown, because an attempt may have been applied.
    pub(crate) fn into_unknown(mut self) -> Self {
        self.0.kind = ErrorKind::OutcomeUnknown;
        self.0.details.outcome = WriteOutcome::Unknown;
        self
    }

    /// Marks the error as coming from a preparatory step: the write itself was never sent.
    pub(crate) fn before_write(mut self) -> Self {
        if self.0.kind == ErrorKind::OutcomeUnknown {
            self.0.kind = ErrorKind::Unavailable;
            // The message may say that "the write" can still be committed, which is true only of the step.
            self.0
                .details
                .message
                .insert_str(0, "the call had no effect, because a step before it failed: ");
        }
        self.0.details.outcome = WriteOutcome::NotApplied;
        self
    }

    fn of(kind: ErrorKind, details: ErrorDetails) -> Self {
        Self(Box::new(Inner { kind, details, endpoint: None, connected: true, is_unrouted: false }))
    }

    fn without_reason(kind: ErrorKind, code: Code, message: impl Into<String>) -> Self {
        let details = ErrorDetails { reason: None, ..ErrorDetails::new(Reason::NoQuorum, message) };
        Self::of(kind, details.with_code(code))
    }
}

/// Returns whether a call failed authentication or authorization.
#[must_use]
pub fn is_denial(error: &Error) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated)
}

/// Returns whether `code` indicates a transient condition.
fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            | Code::Aborted
            | Code::Cancelled
            | Code::Internal
            | Code::Unknown
    )
}

/// Returns whether a proxy has refused the body of a request, and so has not passed all of it on.
pub(crate) fn is_too_large_for_proxy(status: &Status) -> bool {
    let http = status.source().and_then(|source| source.downcast_ref::<HttpStatus>());
    http.is_some_and(|http| http.0 == StatusCode::PAYLOAD_TOO_LARGE)
}

/// Returns whether connecting failed, so that the request was never sent.
fn never_connected(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    Some(error.to_string())
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { kind, details, endpoint, connected, .. } = &*self.0;
        if let Some(endpoint) = endpoint {
            write!(f, "{endpoint}: ")?;
        }
        if !connected {
            f.write_str("cannot connect: ")?;
        }
        f.write_str(&details.message)?;
        if *kind == ErrorKind::OutcomeUnknown {
            f.write_str(" (the write may have been applied)")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}
