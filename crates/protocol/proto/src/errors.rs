//! Rich error details: the information that an RPC error carries in addition to its status code.
//!
//! Sent as `google.rpc.ErrorInfo` (the reason, with the rest as metadata), plus `RetryInfo` if
//! there is a delay and `BadRequest` if there is a field. Other programs rely on these names.

use std::{collections::HashMap, fmt, time::Duration};

use quorate_core::{ClusterId, Identity, MemberId, Rejection, RestoreEpoch, Revision};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::convert::ConvertError;

/// The `ErrorInfo` domain of Quorate's reasons.
pub const DOMAIN: &str = "quorate";

/// Size limits for the message, field and rule; longer texts are truncated. They travel in HTTP
/// headers, which clients limit to 8 KiB by default: field and rule twice and the message once in
/// base64, and the message once more percent-encoded (three bytes for each non-alphanumeric byte).
const MESSAGE_BYTES_MAX: usize = 1024;
const ESCAPED_MESSAGE_BYTES_MAX: usize = 2048;
const FIELD_BYTES_MAX: usize = 512;

/// Why a call failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// A field of the request has an invalid value.
    InvalidField,
    /// The request would exceed a limit, such as a maximum size or count.
    LimitExceeded,
    /// The request conflicts with the current state of other records. For example, it would remove
    /// a pool's tenant that still has allocations.
    PreconditionFailed,
    /// The cluster has no quorum or no leader, or the coordinator has lost contact with the leader.
    NoQuorum,
    /// The coordinator refused the request because one of its queues is full.
    Overloaded,
    /// The requested changes are too old, and have been removed from the history.
    Compacted,
    /// The requested revision does not exist yet.
    FutureRevision,
    /// The session has ended.
    SessionExpired,
    /// The write's sequence number is too old: the session has already acknowledged the response
    /// for this number or a higher one.
    SerialTooOld,
    /// The request was planned from records that have changed since, so it must be planned again.
    StalePlan,
    /// The request carries a fencing token (epoch) that is not the current one.
    StaleEpoch,
    /// The pool or worker does not have enough of a resource for the request.
    CapacityExceeded,
    /// The call or its token belongs to another cluster, or dates from before this cluster was
    /// restored from a backup.
    WrongCluster,
    /// The requested object does not exist.
    NotFound,
    /// The object to create already exists.
    AlreadyExists,
    /// The request needs a higher feature level than the cluster has, so some member may not
    /// support it.
    LevelTooLow,
    /// The caller is not authenticated.
    Unauthenticated,
    /// The caller lacks a required permission.
    PermissionDenied,
    /// The write would make the store, or the keys below a prefix, exceed a quota.
    QuotaExceeded,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 19] = [
        Self::InvalidField,
        Self::LimitExceeded,
        Self::PreconditionFailed,
        Self::NoQuorum,
        Self::Overloaded,
        Self::Compacted,
        Self::FutureRevision,
        Self::SessionExpired,
        Self::SerialTooOld,
        Self::StalePlan,
        Self::StaleEpoch,
        Self::CapacityExceeded,
        Self::WrongCluster,
        Self::NotFound,
        Self::AlreadyExists,
        Self::LevelTooLow,
        Self::Unauthenticated,
        Self::PermissionDenied,
        Self::QuotaExceeded,
    ];

    /// Returns the name used in error details.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InvalidField => "INVALID_FIELD",
            Self::LimitExceeded => "LIMIT_EXCEEDED",
            Self::PreconditionFailed => "PRECONDITION_FAILED",
            Self::NoQuorum => "NO_QUORUM",
            Self::Overloaded => "OVERLOADED",
            Self::Compacted => "COMPACTED",
            Self::FutureRevision => "FUTURE_REVISION",
            Self::SessionExpired => "SESSION_EXPIRED",
            Self::SerialTooOld => "SERIAL_TOO_OLD",
            Self::StalePlan => "STALE_PLAN",
            Self::StaleEpoch => "STALE_EPOCH",
            Self::CapacityExceeded => "CAPACITY_EXCEEDED",
            Self::WrongCluster => "WRONG_CLUSTER",
            Self::NotFound => "NOT_FOUND",
            Self::AlreadyExists => "ALREADY_EXISTS",
            Self::LevelTooLow => "LEVEL_TOO_LOW",
            Self::Unauthenticated => "UNAUTHENTICATED",
            Self::PermissionDenied => "PERMISSION_DENIED",
            Self::QuotaExceeded => "QUOTA_EXCEEDED",
        }
    }

    /// Parses a name from error details. Returns `None` if it is unknown.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.as_str() == text)
    }

    /// Returns the default gRPC code for this reason. A sender may override it.
    #[must_use]
    pub const fn code(self) -> Code {
        match self {
            Self::InvalidField | Self::LimitExceeded => Code::InvalidArgument,
            Self::PreconditionFailed
            | Self::StalePlan
            | Self::StaleEpoch
            | Self::SessionExpired
            | Self::SerialTooOld
            | Self::WrongCluster
            | Self::LevelTooLow
            // Not RESOURCE_EXHAUSTED, which clients retry if they do not know the reason.
            | Self::QuotaExceeded => Code::FailedPrecondition,
            Self::NoQuorum => Code::Unavailable,
            Self::Overloaded | Self::CapacityExceeded => Code::ResourceExhausted,
            Self::Compacted | Self::FutureRevision => Code::OutOfRange,
            Self::NotFound => Code::NotFound,
            Self::AlreadyExists => Code::AlreadyExists,
            Self::Unauthenticated => Code::Unauthenticated,
            Self::PermissionDenied => Code::PermissionDenied,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<quorate_core::Reason> for Reason {
    fn from(reason: quorate_core::Reason) -> Self {
        // Every rejection reason exists here under the same name; a test checks that.
        Self::from_text(reason.as_str()).unwrap_or(Self::PreconditionFailed)
    }
}

/// Whether a failed write was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WriteOutcome {
    /// The write was not applied and never will be.
    NotApplied,
    /// The write may have been applied, or may still be.
    Unknown,
}

impl WriteOutcome {
    /// Returns the name used in error details.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotApplied => "NOT_APPLIED",
            Self::Unknown => "UNKNOWN",
        }
    }
}

impl fmt::Display for WriteOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The structured details of an RPC error. Build with [`ErrorDetails::new`] and the setters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorDetails {
    /// The gRPC code.
    pub code: Code,
    /// Why the call failed. `None` for a reason that this build does not know.
    pub reason: Option<Reason>,
    /// Whether the write was applied.
    pub outcome: WriteOutcome,
    /// The field that broke a rule, as a path. May be empty.
    pub field: String,
    /// The rule that it broke. May be empty.
    pub rule: String,
    /// The leader, as far as the coordinator knows.
    pub leader: Option<MemberId>,
    /// The oldest revision from which a stream can start.
    pub oldest: Option<Revision>,
    /// The cluster that has refused a write which was meant for another.
    pub cluster: Option<Identity>,
    /// How long to wait before a retry.
    pub retry_after: Option<Duration>,
    /// The full human-readable description.
    pub message: String,
}

impl ErrorDetails {
    /// Creates details with the reason's default code and the outcome `NotApplied`.
    #[must_use]
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            code: reason.code(),
            reason: Some(reason),
            outcome: WriteOutcome::NotApplied,
            field: String::new(),
            rule: String::new(),
            leader: None,
            oldest: None,
            cluster: None,
            retry_after: None,
            message: message.into(),
        }
    }

    /// Overrides the gRPC code.
    #[must_use]
    pub fn with_code(self, code: Code) -> Self {
        Self { code, ..self }
    }

    /// Overrides the write outcome.
    #[must_use]
    pub fn with_outcome(self, outcome: WriteOutcome) -> Self {
        Self { outcome, ..self }
    }

    /// Sets the field and the rule that it broke.
    #[must_use]
    pub fn with_field(self, field: impl Into<String>, rule: impl Into<String>) -> Self {
        Self { field: field.into(), rule: rule.into(), ..self }
    }

    /// Sets the leader, if one is known.
    #[must_use]
    pub fn with_leader(self, leader: Option<MemberId>) -> Self {
        Self { leader, ..self }
    }

    /// Sets the oldest revision from which a stream can start.
    #[must_use]
    pub fn with_oldest(self, oldest: Revision) -> Self {
        Self { oldest: Some(oldest), ..self }
    }

    /// Sets the delay before a retry.
    #[must_use]
    pub fn with_retry_after(self, retry_after: Duration) -> Self {
        Self { retry_after: Some(retry_after), ..self }
    }

    /// Extracts the details from a status. Returns `None` if it has no details of Quorate's domain.
    #[must_use]
    pub fn from_status(status: &Status) -> Option<Self> {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN)?;
        let text = |name: &str| info.metadata.get(name).cloned();
        let number = |name: &str| info.metadata.get(name).and_then(|text| text.parse().ok());
        let outcome = match text("outcome").as_deref() {
            Some("NOT_APPLIED") => WriteOutcome::NotApplied,
            _ => WriteOutcome::Unknown,
        };
        Some(Self {
            code: status.code(),
            reason: Reason::from_text(&info.reason),
            outcome,
            field: text("field").unwrap_or_default(),
            rule: text("rule").unwrap_or_default(),
            leader: number("leader").map(MemberId),
            oldest: number("oldest").map(Revision),
            cluster: number("cluster_id").zip(number("restore_epoch")).map(|(id, epoch)| {
                Identity { cluster_id: ClusterId(id), restore_epoch: RestoreEpoch(epoch) }
            }),
            retry_after: details.retry_info().and_then(|retry| retry.retry_delay),
            message: status.message().to_owned(),
        })
    }

    /// Encodes the details as a gRPC status.
    #[must_use]
    pub fn to_status(&self) -> Status {
        let mut metadata = HashMap::new();
        let mut add = |name: &str, value: Option<String>| {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                metadata.insert(name.to_owned(), value);
            }
        };
        let (field, rule) =
            (truncate(&self.field, FIELD_BYTES_MAX), truncate(&self.rule, FIELD_BYTES_MAX));
        add("outcome", Some(self.outcome.as_str().to_owned()));
        add("field", Some(field.to_owned()));
        add("rule", Some(rule.to_owned()));
        add("leader", self.leader.map(|leader| leader.to_string()));
        add("oldest", self.oldest.map(|oldest| oldest.to_string()));
        add("cluster_id", self.cluster.map(|it| it.cluster_id.get().to_string()));
        add("restore_epoch", self.cluster.map(|it| it.restore_epoch.get().to_string()));

        let mut details = tonic_types::ErrorDetails::new();
        let reason = self.reason.map(Reason::as_str).unwrap_or_default();
        details.set_error_info(reason, DOMAIN, metadata);
        if self.retry_after.is_some() {
            details.set_retry_info(self.retry_after);
        }
        if !field.is_empty() {
            details.add_bad_request_violation(field, rule);
        }
        Status::with_error_details(self.code, truncate_message(&self.message), details)
    }
}

/// Truncates `text` to at most `max` bytes, at a character boundary.
fn truncate(text: &str, max: usize) -> &str {
    if text.len() <= max {
        return text;
    }
    let end = (0..=max).rev().find(|&at| text.is_char_boundary(at)).unwrap_or(0);
    &text[..end]
}

/// Truncates a message so that it also fits its limit when percent-encoded.
fn truncate_message(text: &str) -> &str {
    let text = truncate(text, MESSAGE_BYTES_MAX);
    let mut escaped = 0;
    let fits = text.bytes().take_while(|byte| {
        escaped += if byte.is_ascii_alphanumeric() { 1 } else { 3 };
        escaped <= ESCAPED_MESSAGE_BYTES_MAX
    });
    truncate(text, fits.count())
}

impl From<ErrorDetails> for Status {
    fn from(details: ErrorDetails) -> Self {
        details.to_status()
    }
}

impl From<Rejection> for ErrorDetails {
    fn from(rejection: Rejection) -> Self {
        Self::new(rejection.reason.into(), rejection.message)
            .with_field(rejection.field, rejection.rule)
    }
}

impl From<ConvertError> for ErrorDetails {
    fn from(error: ConvertError) -> Self {
        Rejection::from(error).into()
    }
}

impl From<ConvertError> for Status {
    fn from(error: ConvertError) -> Self {
        ErrorDetails::from(error).into()
    }
}
