//! Conversions of connections, their policies, their status and workers' reports.
//!
//! The service returns a connection and its status in one message ([`with_status`]); in the store
//! they are two records.

use quorate_core::{
    Connection, ConnectionEnd, ConnectionId, ConnectionObservation, ConnectionPolicy,
    ConnectionReport, ConnectionState, ConnectionStatus, Key, Record, Versioned,
    streams::view::PathId,
};

use super::{
    ConvertError, Within, decode_enum, each, record, required,
    write::{required_epoch, required_session},
};
use crate::v1;

impl From<ConnectionPolicy> for v1::ConnectionPolicy {
    fn from(policy: ConnectionPolicy) -> Self {
        Self {
            attempts_max: policy.attempts_max,
            backoff_factor_percent: policy.backoff_factor_percent,
            backoff_ms: policy.backoff_ms,
            backoff_ms_max: policy.backoff_ms_max,
            bytes_in_flight_max: policy.bytes_in_flight_max,
            connect_timeout_ms: policy.connect_timeout_ms,
            messages_in_flight_max: policy.messages_in_flight_max,
            request_timeout_ms: policy.request_timeout_ms,
        }
    }
}

impl From<v1::ConnectionPolicy> for ConnectionPolicy {
    fn from(policy: v1::ConnectionPolicy) -> Self {
        Self {
            attempts_max: policy.attempts_max,
            backoff_factor_percent: policy.backoff_factor_percent,
            backoff_ms: policy.backoff_ms,
            backoff_ms_max: policy.backoff_ms_max,
            bytes_in_flight_max: policy.bytes_in_flight_max,
            connect_timeout_ms: policy.connect_timeout_ms,
            messages_in_flight_max: policy.messages_in_flight_max,
            request_timeout_ms: policy.request_timeout_ms,
        }
    }
}

/// Offset of the wire numbers: there, `Pending` precedes the states that a status can have.
const STATE_WIRE_OFFSET: i32 = v1::ConnectionState::Pending as i32;

impl From<ConnectionState> for v1::ConnectionState {
    fn from(state: ConnectionState) -> Self {
        Self::try_from(STATE_WIRE_OFFSET + state.number()).unwrap_or_default()
    }
}

/// Decodes a connection state. `None` means pending: the connection has no status.
///
/// # Errors
/// [`ConvertError`] if the number is unknown or unset.
pub fn state(number: i32) -> Result<Option<ConnectionState>, ConvertError> {
    if number == STATE_WIRE_OFFSET {
        return Ok(None);
    }
    decode_enum(number, |number| {
        ConnectionState::from_number(number.checked_sub(STATE_WIRE_OFFSET)?)
    })
    .map(Some)
}

/// Parses a connection id.
///
/// # Errors
/// [`ConvertError`] if `text` is not a valid connection id.
pub fn connection_id(text: &str, field: &str) -> Result<ConnectionId, ConvertError> {
    ConnectionId::parse(text).ok_or_else(|| {
        let hint = match PathId::parse(text) {
            Some(_) => "; for a connection between shards, call ListPaths",
            None => "",
        };
        ConvertError::new(field, format!("must be a connection id such as net/0->net/1{hint}"))
    })
}

/// Parses the id of a connection in a network or between shards.
///
/// # Errors
/// [`ConvertError`] if `text` is not such an id.
pub fn path_id(text: &str, field: &str) -> Result<PathId, ConvertError> {
    PathId::parse(text).ok_or_else(|| {
        ConvertError::new(field, "must be a connection id such as ingest/acme->totals/3")
    })
}

/// Encodes a connection's record as the service returns it, including its state and status.
#[must_use]
pub fn with_status(
    key: &Key,
    connection: &Versioned<Record>,
    status: Option<&ConnectionStatus>,
) -> v1::Record {
    let mut message = record::record(key, connection);
    if let Some(v1::record::Value::Connection(connection)) = &mut message.value {
        let state = status.map_or(v1::ConnectionState::Pending, |status| status.state.into());
        connection.state = state.into();
        let id = key.as_connection();
        connection.status = id.zip(status).map(|(id, status)| status_message(&id, status));
    }
    message
}

/// Decodes the output of [`with_status`] into the record and its status.
///
/// # Errors
/// [`ConvertError`] if a field is missing or invalid.
pub fn read_with_status(
    message: v1::Record,
) -> Result<(quorate_core::KeyedRecord, Option<ConnectionStatus>), ConvertError> {
    let status = match &message.value {
        Some(v1::record::Value::Connection(connection)) => connection.status.clone(),
        _ => None,
    };
    let (key, record) = record::keyed_record(message)?;
    let status = status.map(|status| read_status(&key, status)).transpose();
    Ok(((key, record), status.within("connection.status")?))
}

pub(super) fn message(id: &ConnectionId, connection: &Connection) -> v1::Connection {
    v1::Connection {
        network: id.network.as_str().to_owned(),
        from: id.from,
        to: id.to,
        edges: connection.edges.iter().map(v1::ProcessEdge::from).collect(),
        state: v1::ConnectionState::Unspecified.into(),
        policy: Some(connection.policy.into()),
        status: None,
    }
}

pub(super) fn read(key: &Key, message: &v1::Connection) -> Result<Connection, ConvertError> {
    check_matches_key(key, (&message.network, message.from, message.to))?;
    let policy = required(message.policy, "policy")?.into();
    Ok(Connection { edges: each(message.edges.clone(), "edges", TryInto::try_into)?, policy })
}

pub(super) fn status_message(id: &ConnectionId, status: &ConnectionStatus) -> v1::ConnectionStatus {
    v1::ConnectionStatus {
        network: id.network.as_str().to_owned(),
        from: id.from,
        to: id.to,
        from_epoch: Some(status.from.epoch.into()),
        from_session: Some(status.from.session.into()),
        to_epoch: Some(status.to.epoch.into()),
        to_session: Some(status.to.session.into()),
        state: v1::ConnectionState::from(status.state).into(),
        attempts: status.attempts,
        since_ms: status.since_ms,
        retry_at_ms: status.retry_at_ms,
        error: status.error.as_ref().to_owned(),
    }
}

pub(super) fn read_status(
    key: &Key,
    message: v1::ConnectionStatus,
) -> Result<ConnectionStatus, ConvertError> {
    check_matches_key(key, (&message.network, message.from, message.to))?;
    let from = ConnectionEnd {
        epoch: required_epoch(message.from_epoch, "from_epoch")?,
        session: required_session(message.from_session, "from_session")?,
    };
    let to = ConnectionEnd {
        epoch: required_epoch(message.to_epoch, "to_epoch")?,
        session: required_session(message.to_session, "to_session")?,
    };
    let state = state(message.state).within("state")?;
    Ok(ConnectionStatus {
        from,
        to,
        state: state.ok_or_else(|| ConvertError::new("state", "must not be pending"))?,
        attempts: message.attempts,
        since_ms: message.since_ms,
        retry_at_ms: message.retry_at_ms,
        error: message.error.into(),
    })
}

fn check_matches_key(key: &Key, (network, from, to): (&str, u32, u32)) -> Result<(), ConvertError> {
    let id = key.as_connection().ok_or_else(|| {
        ConvertError::new("", "the key is not a connection id such as net/0->net/1")
    })?;
    if (network, from, to) == (id.network.as_str(), id.from, id.to) {
        return Ok(());
    }
    Err(ConvertError::new("network", format!("does not match the key {id}")))
}

impl From<&ConnectionReport> for v1::ConnectionReport {
    fn from(report: &ConnectionReport) -> Self {
        use v1::connection_report::Seen as S;
        let seen = match &report.seen {
            ConnectionObservation::Up => S::Up(true),
            ConnectionObservation::Broken(error) => S::Broken(error.clone()),
        };
        Self {
            connection: report.id.to_string(),
            from_epoch: Some(report.from_epoch.into()),
            to_epoch: Some(report.to_epoch.into()),
            seen: Some(seen),
        }
    }
}

impl TryFrom<v1::ConnectionReport> for ConnectionReport {
    type Error = ConvertError;

    fn try_from(report: v1::ConnectionReport) -> Result<Self, ConvertError> {
        use v1::connection_report::Seen as S;
        let seen = match report.seen {
            Some(S::Up(true)) => ConnectionObservation::Up,
            Some(S::Up(false)) => {
                return Err(ConvertError::new("up", "must be true; use broken for the opposite"));
            }
            Some(S::Broken(error)) => ConnectionObservation::Broken(error),
            None => return Err(ConvertError::new("", "one of up and broken must be set")),
        };
        Ok(Self {
            id: connection_id(&report.connection, "connection")?,
            from_epoch: required_epoch(report.from_epoch, "from_epoch")?,
            to_epoch: required_epoch(report.to_epoch, "to_epoch")?,
            seen,
        })
    }
}

/// Decodes connection reports. An error names `reports` and the index of the report.
///
/// # Errors
/// [`ConvertError`] if a field is missing or invalid.
pub fn reports(messages: Vec<v1::ConnectionReport>) -> Result<Vec<ConnectionReport>, ConvertError> {
    each(messages, "reports", TryInto::try_into)
}
