//! Why a node did not start, in a form that a program can act on.

use std::{fmt::Display, io, path::Path};

use quorate_node::{StartError as Cause, internal::OpenError};

use crate::Error;

/// The error of [`NodeBuilder::try_start`](crate::NodeBuilder::try_start). If a socket or the data
/// directory cannot be opened, its source is the [`io::Error`], except for a locked directory.
#[derive(Debug, thiserror::Error)]
#[error("cannot start: {message}")]
pub struct StartError {
    kind: StartErrorKind,
    message: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

/// The category of a [`StartError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StartErrorKind {
    /// The configuration or a certificate is invalid.
    Config,
    /// An address cannot be bound.
    Listen,
    /// Another node uses the data directory.
    Locked,
    /// The data directory is inaccessible, corrupt, or has another cluster's data or an unknown format.
    Storage,
    /// This member cannot found or join the cluster.
    Membership,
    /// The start timeout has passed.
    Timeout,
    /// Any other cause.
    Other,
}

impl StartError {
    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> StartErrorKind {
        self.kind
    }

    pub(super) fn new(kind: StartErrorKind, message: String) -> Self {
        Self { kind, message, source: None }
    }

    pub(super) fn of(
        kind: StartErrorKind,
        source: impl std::error::Error + Send + Sync + 'static,
    ) -> Self {
        Self { kind, message: source.to_string(), source: Some(Box::new(source)) }
    }

    pub(super) fn context(self, context: impl Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }

    pub(super) fn of_socket(error: io::Error) -> Self {
        Self::of(StartErrorKind::Listen, error)
    }

    pub(super) fn other(error: Error) -> Self {
        match error {
            Error::Start(message) => Self::new(StartErrorKind::Other, message),
            error => Self::of(StartErrorKind::Other, error),
        }
    }

    pub(super) fn of_coordinator(cause: Cause, data_dir: &Path) -> Self {
        use StartErrorKind::{Config, Locked, Membership, Other, Storage};
        let message = match &cause {
            Cause::Storage(OpenError::Io(error)) | Cause::Io(error) => {
                format!("cannot open the data directory {}: {error}", data_dir.display())
            }
            _ => cause.to_string(),
        };
        let error = match cause {
            Cause::Storage(OpenError::Io(error)) | Cause::Io(error) => Self::of(Storage, error),
            Cause::Storage(OpenError::Locked { .. }) => Self::of(Locked, cause),
            Cause::Storage(_) => Self::of(Storage, cause),
            Cause::Bootstrap(_) => Self::of(Membership, cause),
            Cause::Config(_) => Self::of(Config, cause),
            _ => Self::of(Other, cause),
        };
        Self { message, ..error }
    }
}

impl From<StartError> for Error {
    fn from(StartError { message, source, .. }: StartError) -> Self {
        source.and_then(|it| it.downcast().ok()).map_or(Self::Start(message), |error| *error)
    }
}
