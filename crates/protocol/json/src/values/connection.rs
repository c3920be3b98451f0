//! Connections between partitions, and their status.

use std::collections::BTreeMap;

use quorate_core::{
    Connection, ConnectionId, ConnectionPolicy, ConnectionStatus, ProcessEdge,
    streams::view::PathId,
};
use serde::Serialize;

/// A connection between two partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConnectionRow {
    /// The connection's id, such as `net/0->net/1`.
    pub id: String,
    /// The network or set of the sending partition.
    pub network: String,
    /// The sending partition.
    pub from: String,
    /// The receiving partition.
    pub to: String,
    /// Number of process edges that the connection carries.
    pub edges: usize,
    /// The connection's state, or `None` if the row was built without its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<&'static str>,
    /// The process edges that the connection carries.
    pub process_edges: Vec<ProcessEdge>,
    /// The status details, or `None` if the row was built without them.
    #[serde(flatten)]
    pub status: Option<StatusRow>,
    /// The connection's limits and timeouts, omitting those that are 0.
    pub policy: BTreeMap<&'static str, u64>,
}

/// The status of a connection, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StatusRow {
    /// The connection's id. Set only if the status is not embedded in a connection's row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The connection's state. Set only if the status is not embedded in a connection's row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<&'static str>,
    /// The epoch of the sending partition.
    pub from_epoch: Option<String>,
    /// The epoch of the receiving partition.
    pub to_epoch: Option<String>,
    /// Number of retries.
    pub attempts: u32,
    /// When the connection entered its state, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// The time of the next retry, in milliseconds since the Unix epoch.
    pub retry_at_ms: Option<u64>,
    /// The last error.
    pub error: Option<String>,
}

impl StatusRow {
    /// Builds a standalone status row, with the connection's id and state.
    #[must_use]
    pub fn with_id(id: &ConnectionId, status: &ConnectionStatus) -> Self {
        let state = Some(status.state.as_str());
        Self { id: Some(id.to_string()), state, ..Self::new(Some(status)) }
    }

    fn new(status: Option<&ConnectionStatus>) -> Self {
        Self {
            id: None,
            state: None,
            from_epoch: status.map(|status| status.from.epoch.to_string()),
            to_epoch: status.map(|status| status.to.epoch.to_string()),
            attempts: status.map_or(0, |status| status.attempts),
            since_ms: status.map(|status| status.since_ms),
            retry_at_ms: status.map(|status| status.retry_at_ms).filter(|at| *at > 0),
            error: status.map(|it| it.error.to_string()).filter(|error| !error.is_empty()),
        }
    }
}

impl ConnectionRow {
    /// Builds the row of a connection whose status is unknown.
    #[must_use]
    pub fn new(id: &ConnectionId, connection: &Connection) -> Self {
        Self {
            edges: connection.edges.len(),
            process_edges: connection.edges.clone(),
            policy: policy(&connection.policy),
            ..Self::between(&id.clone().into())
        }
    }

    /// Builds the row of a connection that has no record, as between shards, without its status.
    #[must_use]
    pub fn between(id: &PathId) -> Self {
        Self {
            id: id.to_string(),
            network: id.from.network.to_string(),
            from: id.from.to_string(),
            to: id.to.to_string(),
            edges: 0,
            state: None,
            process_edges: Vec::new(),
            status: None,
            policy: BTreeMap::new(),
        }
    }

    /// Builds the row of a connection with its status. A `status` of `None` means pending.
    #[must_use]
    pub fn with(
        id: &ConnectionId,
        connection: &Connection,
        status: Option<&ConnectionStatus>,
    ) -> Self {
        Self {
            state: Some(status.map_or("pending", |status| status.state.as_str())),
            status: Some(StatusRow::new(status)),
            ..Self::new(id, connection)
        }
    }
}

/// Returns the nonzero fields of a policy, by name.
pub(super) fn policy(policy: &ConnectionPolicy) -> BTreeMap<&'static str, u64> {
    policy.fields().into_iter().filter(|(_, value)| *value > 0).collect()
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        ConnectionEnd, ConnectionState, Epoch, Name, RestoreEpoch, Revision, SessionId,
    };

    use super::*;

    fn connection() -> Connection {
        let name = |text| Name::new(text).unwrap();
        Connection {
            edges: vec![ProcessEdge { from: name("p1"), to: name("p2"), rate: 10 }],
            policy: ConnectionPolicy { attempts_max: 5, ..ConnectionPolicy::default() },
        }
    }

    fn status() -> ConnectionStatus {
        let end = |revision| ConnectionEnd {
            epoch: Epoch { restore: RestoreEpoch(0), revision: Revision(revision) },
            session: SessionId { restore: RestoreEpoch(0), revision: Revision(2) },
        };
        ConnectionStatus {
            from: end(6),
            to: end(7),
            state: ConnectionState::Broken,
            attempts: 2,
            since_ms: 1_000,
            retry_at_ms: 3_000,
            error: "reset".into(),
        }
    }

    #[test]
    fn a_connection_has_exactly_the_fields_of_the_interface() {
        let id = ConnectionId::parse("net/0->net/1").unwrap();
        let json = |row: &ConnectionRow| serde_json::to_string(row).unwrap();
        assert_eq!(
            json(&ConnectionRow::with(&id, &connection(), None)),
            r#"{"id":"net/0->net/1","network":"net","from":"net/0","to":"net/1","edges":1,"state":"pending","process_edges":[{"from":"p1","to":"p2","rate":10}],"from_epoch":null,"to_epoch":null,"attempts":0,"since_ms":null,"retry_at_ms":null,"error":null,"policy":{"attempts_max":5}}"#
        );
        let json = json(&ConnectionRow::with(&id, &connection(), Some(&status())));
        let (_, fields) = json.split_once(r#""rate":10}],"#).unwrap();
        assert_eq!(
            fields,
            r#""from_epoch":"0.6","to_epoch":"0.7","attempts":2,"since_ms":1000,"retry_at_ms":3000,"error":"reset","policy":{"attempts_max":5}}"#
        );
    }

    #[test]
    fn a_status_on_its_own_says_of_which_connection_it_is() {
        let row = StatusRow::with_id(&ConnectionId::parse("net/0->net/1").unwrap(), &status());
        assert_eq!(
            serde_json::to_string(&row).unwrap(),
            r#"{"id":"net/0->net/1","state":"broken","from_epoch":"0.6","to_epoch":"0.7","attempts":2,"since_ms":1000,"retry_at_ms":3000,"error":"reset"}"#
        );
    }
}
