//! Maps Rust errors to the exceptions of `quorate/errors.py`.

use pyo3::{intern, prelude::*, sync::PyOnceLock};
use quorate_client::{AcquireError, Error, ErrorKind, LockError, WriteOutcome};
use quorate_worker::{CallerError, RequestError, WorkerError};

/// An error that is built without the GIL and converted into a Python exception later.
#[derive(Debug, Clone)]
pub(crate) struct CallError {
    /// The name of the exception class.
    kind: &'static str,
    pub(crate) message: String,
    /// Whether the write was applied. `None` if unknown.
    applied: Option<bool>,
    reason: &'static str,
    field: String,
    rule: String,
}

impl CallError {
    /// Creates a client-side error for an operation that was not applied.
    pub(crate) fn new(kind: &'static str, message: impl ToString) -> Self {
        let (field, rule) = (String::new(), String::new());
        Self { kind, message: message.to_string(), applied: Some(false), reason: "", field, rule }
    }

    /// Appends a cause to the message.
    pub(crate) fn because(mut self, cause: Option<String>) -> Self {
        self.message.extend(cause.map(|cause| format!(": {cause}")));
        self
    }

    /// Converts the error into a Python exception.
    pub(crate) fn into_exception(self, py: Python<'_>) -> PyErr {
        static ERRORS: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
        let Self { kind, message, applied, reason, field, rule } = self;
        let made = ERRORS
            .get_or_try_init(py, || py.import(intern!(py, "quorate.errors")).map(Bound::unbind))
            .and_then(|errors| errors.getattr(py, kind))
            .and_then(|kind| kind.call1(py, (message, applied, reason, field, rule)));
        made.map_or_else(|error| error, |exception| PyErr::from_value(exception.into_bound(py)))
    }
}

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::NotFound => "NotFound",
            ErrorKind::Unavailable => "Unavailable",
            ErrorKind::OutcomeUnknown => "OutcomeUnknown",
            _ => "Rejected",
        };
        Self {
            kind,
            message: error.to_string(),
            applied: (error.outcome() == WriteOutcome::NotApplied).then_some(false),
            reason: error.reason().map_or("", |reason| reason.as_str()),
            field: error.field().to_owned(),
            rule: error.rule().to_owned(),
        }
    }
}

impl From<quorate::Error> for CallError {
    fn from(error: quorate::Error) -> Self {
        match error {
            quorate::Error::Call(error) => error.into(),
            quorate::Error::Invalid(_) | quorate::Error::SetReplaced { .. } => {
                Self::new("Rejected", error)
            }
            quorate::Error::NoSuchShard { .. } => {
                Self { reason: "NOT_FOUND", ..Self::new("NotFound", error) }
            }
            _ => Self::new("Unavailable", error),
        }
    }
}

impl From<LockError> for CallError {
    fn from(error: LockError) -> Self {
        match error {
            LockError::Call(error) => error.into(),
            LockError::Timeout => Self::new("LockTimeout", error),
            other => Self::new("LockLost", other),
        }
    }
}

impl From<AcquireError> for CallError {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::Call(error) => error.into(),
            AcquireError::Timeout(_) => Self::new("GrantTimeout", error),
            other => Self::new("GrantLost", other),
        }
    }
}

impl From<CallerError> for CallError {
    fn from(error: CallerError) -> Self {
        match error {
            CallerError::Cluster(error) => error.into(),
            other => Self::new("NotFound", other),
        }
    }
}

impl From<RequestError> for CallError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TooLarge { .. } => Self::new("Rejected", error),
            RequestError::Denied(_) => {
                Self { applied: None, reason: "PERMISSION_DENIED", ..Self::new("Rejected", error) }
            }
            RequestError::TimedOut(_) | RequestError::OutcomeUnknown => {
                Self { applied: None, ..Self::new("OutcomeUnknown", error) }
            }
            _ => Self { applied: None, ..Self::new("MessageFailed", error) },
        }
    }
}

impl From<WorkerError> for CallError {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Cluster(error) => error.into(),
            other => Self::new("Rejected", other),
        }
    }
}
