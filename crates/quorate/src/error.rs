//! The crate's error type.

use std::time::Duration;

use quorate_client::{
    AcquireError, ErrorKind, LockError, access::security::TlsError,
    dataflow::network_file::FileError,
};
use quorate_core::{
    access::{InvalidAccountName, InvalidPermission},
    base::{key::UnknownKind, name::InvalidName},
};

/// Why a node, shard set, router, lock or typed value failed.
///
/// The errors of calls, locks, pools and names convert into it. So one conversion lets a handler use `?` on all of them:
///
/// ```
/// struct AppError(quorate::Error);
///
/// impl<E: Into<quorate::Error>> From<E> for AppError {
///     fn from(error: E) -> Self {
///         Self(error.into())
///     }
/// }
///
/// async fn pay(client: quorate::Client) -> Result<(), AppError> {
///     client.put("orders/17", "paid").await?;
///     client.values::<u64>("stock/").update("pears", |count| count?.checked_sub(1)).await?;
///     Ok(())
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A call to the cluster failed. The inner error says whether a write was applied.
    #[error(transparent)]
    Call(#[from] quorate_client::Error),
    /// An argument is invalid, or conflicts with the cluster's state.
    #[error("{0}")]
    Invalid(String),
    /// The node or the client's threads did not start.
    #[error("cannot start: {0}")]
    Start(String),
    /// The coordinator stopped serving: its disk failed, or it was removed from the cluster.
    #[error("the embedded coordinator failed: {0}")]
    Failed(String),
    /// The node was shut down, or the client was closed.
    #[error("the node was shut down or the client was closed")]
    Stopped,
    /// A shard had no owner for the router's whole timeout.
    #[error("shard {} of {set} has had no owner for {waited:.1?}: {cause}", number_or_name(.shard, .name))]
    #[non_exhaustive]
    NoOwner {
        /// The shard set.
        set: String,
        /// The shard's number, or `u32::MAX` in a named set.
        shard: u32,
        /// The shard's name, in a named set.
        name: Option<String>,
        /// How long the router waited.
        waited: Duration,
        /// The cause, as far as this process knows it.
        cause: String,
    },
    /// A router was asked for a name that its named set does not have.
    #[error("shard set {set} has no shard {name:?}: {cause}")]
    #[non_exhaustive]
    NoSuchShard {
        /// The shard set.
        set: String,
        /// The name.
        name: String,
        /// Why: it was not added, it is invalid, or the set does not exist.
        cause: String,
    },
    /// A worker's set was deleted and created again, with a count or kind that the worker cannot serve. The worker is unready
    /// until the set fits again.
    #[error(
        "shard set {set} was deleted and created again, and this worker cannot serve it: {cause}"
    )]
    #[non_exhaustive]
    SetReplaced {
        /// The shard set.
        set: String,
        /// How it differs.
        cause: String,
    },
    /// A key does not hold the expected JSON.
    #[error("cannot decode the key {key:?}: {cause}")]
    #[non_exhaustive]
    Decode {
        /// The key.
        key: String,
        /// What is wrong with its value.
        cause: String,
    },
    /// A value cannot be stored as JSON. Nothing was written.
    #[error("cannot encode a value for the key {key:?}: {cause}")]
    #[non_exhaustive]
    Encode {
        /// The key.
        key: String,
        /// What is wrong with the value.
        cause: String,
    },
    /// Other writers came first at every attempt of an update. Nothing was written.
    #[error("cannot update the key {key:?}: other writers keep changing it")]
    #[non_exhaustive]
    Contended {
        /// The key.
        key: String,
    },
    /// A lock or a leadership was not acquired. A failed call is [`Error::Call`] instead.
    #[error(transparent)]
    Lock(LockError),
    /// Shards ended without a complete save, so changes since they were loaded may be lost.
    #[error("the state of shards {} of {set} is lost: {cause}", numbers_or_names(.shards, .names))]
    #[non_exhaustive]
    StateLost {
        /// The shard set.
        set: String,
        /// The shards' numbers, sorted. Empty in a named set.
        shards: Vec<u32>,
        /// The shards' names, sorted. Empty in a hashed set.
        names: Vec<String>,
        /// The cause for the first of them. The log has all.
        cause: String,
    },
    /// A pool granted nothing. A failed call is [`Error::Call`] instead.
    #[error(transparent)]
    Acquire(AcquireError),
}

impl Error {
    /// Returns the category of a call that has failed, such as a rejection or an unknown outcome. `None` for other errors.
    #[must_use]
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Call(error) => Some(error.kind()),
            _ => None,
        }
    }

    /// Returns whether the same call may succeed later, without risk of being applied twice: the cluster was unavailable
    /// or overloaded, a shard had no owner, other writers came first, or a lock or pool stayed busy.
    ///
    /// It is false for a write whose [outcome](crate::store::CallError::outcome) is unknown.
    ///
    /// ```
    /// fn http_status(error: &quorate::Error) -> u16 {
    ///     if error.is_retryable() { 503 } else { 500 }
    /// }
    /// ```
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Call(error) => error.is_retryable(),
            Self::NoOwner { .. } | Self::Contended { .. } => true,
            Self::Lock(error) => matches!(error, LockError::Timeout),
            Self::Acquire(error) => matches!(error, AcquireError::Timeout(_)),
            Self::Invalid(_)
            | Self::Start(_)
            | Self::Failed(_)
            | Self::Stopped
            | Self::NoSuchShard { .. }
            | Self::SetReplaced { .. }
            | Self::Decode { .. }
            | Self::Encode { .. }
            | Self::StateLost { .. } => false,
        }
    }
}

fn number_or_name(number: &u32, name: &Option<String>) -> String {
    name.as_ref().map_or_else(|| number.to_string(), |name| format!("{name:?}"))
}

fn numbers_or_names(numbers: &[u32], names: &[String]) -> String {
    if names.is_empty() { format!("{numbers:?}") } else { format!("{names:?}") }
}

impl From<AcquireError> for Error {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::Call(error) => Self::Call(error),
            error => Self::Acquire(error),
        }
    }
}

impl From<LockError> for Error {
    fn from(error: LockError) -> Self {
        match error {
            LockError::Call(error) => Self::Call(error),
            error => Self::Lock(error),
        }
    }
}

macro_rules! invalid_argument {
    ($($type:ty),*) => {$(
        impl From<$type> for Error {
            fn from(error: $type) -> Self {
                Self::Invalid(error.to_string())
            }
        }
    )*};
}
invalid_argument!(
    FileError,
    InvalidAccountName,
    InvalidName,
    InvalidPermission,
    TlsError,
    UnknownKind
);
