//! The metadata of a write: session, sequence number (`serial`), label and guards.

use quorate_core::{
    Call, Epoch, Guard, Origin, PartitionId, RestoreEpoch, Revision, Serial, SessionId,
};

use super::{ConvertError, required};
use crate::v1;

impl From<SessionId> for v1::SessionId {
    fn from(id: SessionId) -> Self {
        Self { restore: id.restore.get(), revision: id.revision.get() }
    }
}

impl From<v1::SessionId> for SessionId {
    fn from(id: v1::SessionId) -> Self {
        Self { restore: RestoreEpoch(id.restore), revision: Revision(id.revision) }
    }
}

impl From<Epoch> for v1::Epoch {
    fn from(epoch: Epoch) -> Self {
        Self { restore: epoch.restore.get(), revision: epoch.revision.get() }
    }
}

impl From<v1::Epoch> for Epoch {
    fn from(epoch: v1::Epoch) -> Self {
        Self { restore: RestoreEpoch(epoch.restore), revision: Revision(epoch.revision) }
    }
}

/// Decodes a write's context. `digest` computes the hash of the client's request
/// ([`quorate_core::digest`]).
///
/// # Errors
/// [`ConvertError`] if only one of session and serial is set, or if `acknowledged` is not below the
/// serial.
pub fn write_context(
    context: Option<v1::WriteContext>,
    digest: impl FnOnce() -> u64,
) -> Result<(Option<Call>, Origin), ConvertError> {
    let Some(context) = context else { return Ok((None, Origin::default())) };
    let v1::WriteContext { session, serial, acknowledged, label, reason } = context;
    let rule = |field: &str, rule: &str| Err(ConvertError::new(format!("context.{field}"), rule));
    let call = match session {
        None if serial != 0 => return rule("session", "required with a serial"),
        None => None,
        Some(_) if serial == 0 => {
            return rule("serial", "must be at least 1 when a session is given");
        }
        Some(_) if acknowledged >= serial => return rule("acknowledged", "must be below serial"),
        Some(session) => Some(Call {
            session: session.into(),
            serial: Serial(serial),
            acknowledged: Serial(acknowledged),
            digest: digest(),
        }),
    };
    Ok((call, Origin::new(&label, &reason)))
}

/// Decodes the label and reason of an idempotent call, which takes no session or serial.
///
/// # Errors
/// [`ConvertError`] if a session or a serial is set.
pub fn origin(context: Option<v1::WriteContext>) -> Result<Origin, ConvertError> {
    match context {
        Some(v1::WriteContext { session: Some(_), .. }) => {
            Err(ConvertError::new("context.session", "must not be set: this call is idempotent"))
        }
        context => write_context(context, || 0).map(|(_, origin)| origin),
    }
}

/// Encodes a label and reason as a write context. Returns `None` if both are empty.
#[must_use]
pub fn from_origin(origin: &Origin) -> Option<v1::WriteContext> {
    let Origin { label, reason } = origin;
    let (label, reason) = (label.to_string(), reason.to_string());
    (*origin != Origin::default()).then(|| v1::WriteContext {
        label,
        reason,
        ..v1::WriteContext::default()
    })
}

/// Decodes a required session id.
///
/// # Errors
/// [`ConvertError`] if the id is absent.
pub fn required_session(
    session: Option<v1::SessionId>,
    field: &str,
) -> Result<SessionId, ConvertError> {
    required(session, field).map(Into::into)
}

/// Decodes a required epoch.
///
/// # Errors
/// [`ConvertError`] if the epoch is absent.
pub fn required_epoch(epoch: Option<v1::Epoch>, field: &str) -> Result<Epoch, ConvertError> {
    required(epoch, field).map(Into::into)
}

/// Parses a partition id.
///
/// # Errors
/// [`ConvertError`] if `text` is not a valid partition id.
pub fn partition_id(text: &str, field: &str) -> Result<PartitionId, ConvertError> {
    PartitionId::parse(text).ok_or_else(|| {
        ConvertError::new(field, "must be a partition id such as carts/7 or ingest/acme")
    })
}

impl From<Guard> for v1::Guard {
    fn from(guard: Guard) -> Self {
        use v1::guard::Guard as G;
        let guard = match guard {
            Guard::Session(id) => G::Session(id.into()),
            Guard::Partition { id, epoch } => G::Partition(v1::PartitionGuard {
                partition: id.to_string(),
                epoch: Some(epoch.into()),
            }),
            Guard::Token { id, token } => {
                G::Token(v1::TokenGuard { partition: id.to_string(), token })
            }
        };
        Self { guard: Some(guard) }
    }
}

impl TryFrom<v1::Guard> for Guard {
    type Error = ConvertError;

    fn try_from(guard: v1::Guard) -> Result<Self, ConvertError> {
        use v1::guard::Guard as G;
        match guard.guard {
            None => Err(ConvertError::new("", "one of session, partition and token must be set")),
            Some(G::Session(id)) => Ok(Self::Session(id.into())),
            Some(G::Partition(guard)) => Ok(Self::Partition {
                id: partition_id(&guard.partition, "partition.partition")?,
                epoch: required_epoch(guard.epoch, "partition.epoch")?,
            }),
            Some(G::Token(guard)) if guard.token == 0 => {
                Err(ConvertError::new("token.token", "required"))
            }
            Some(G::Token(guard)) => Ok(Self::Token {
                id: partition_id(&guard.partition, "token.partition")?,
                token: guard.token,
            }),
        }
    }
}
