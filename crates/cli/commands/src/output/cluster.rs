//! Rows that show the coordinators and the networks' summaries.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use serde::Serialize;

use super::{
    Row, Table,
    quotas::used_percent,
    text::{dash_if_empty, or_dash, percent},
};

/// A coordinator's status as it reports it, or why it is unreachable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct StatusRow {
    /// The member id, if known.
    pub(crate) member_id: Option<u64>,
    /// The endpoint that was probed. Empty for a member without a client address.
    pub(crate) endpoint: String,
    /// One of `leader`, `follower`, `candidate`, `learner`, `forming` and `unreachable`.
    pub(crate) role: &'static str,
    /// Its term.
    pub(crate) term: Option<u64>,
    /// The leader that it knows of.
    pub(crate) leader_id: Option<u64>,
    /// The index of the last applied log entry.
    pub(crate) applied_index: Option<u64>,
    /// Its revision.
    pub(crate) revision: Option<u64>,
    /// Its cluster id, 16 hex digits.
    pub(crate) cluster_id: Option<String>,
    /// How many records it has.
    pub(crate) records: Option<u64>,
    /// The bytes that count against the store quota. Also `None` without permission to read
    /// settings.
    pub(crate) store_used_bytes: Option<u64>,
    /// The store quota.
    pub(crate) store_quota_bytes: Option<u64>,
    /// Hash of its state at `applied_index`, 16 hex digits.
    pub(crate) state_hash: Option<String>,
    /// The version of its software.
    pub(crate) version: Option<String>,
    /// The cluster's feature level, which all members support and may use.
    pub(crate) level: Option<u8>,
    /// The highest feature level that this member supports. The lowest of all members caps the
    /// cluster's.
    pub(crate) level_known: Option<u8>,
    /// How many more voters of the cluster may fail. `None` if there is no quorum.
    pub(crate) failures_tolerated: Option<usize>,
    /// The term of the last entry in its log.
    pub(crate) last_log_term: Option<u64>,
    /// The index of that entry, which may be neither applied nor committed.
    pub(crate) last_log_index: Option<u64>,
    /// What it waits for while the cluster is forming.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waits_for: Option<String>,
    /// Why replication from or to it has stalled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stall: Option<String>,
    /// Why it did not respond. The other fields may have been reported by another coordinator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
}

impl StatusRow {
    /// The role of a coordinator that did not respond.
    pub(crate) const UNREACHABLE: &'static str = "unreachable";
    /// The role of a coordinator that is not part of a cluster yet.
    pub(crate) const FORMING: &'static str = "forming";

    /// Returns whether the coordinator responds, to this command or to another coordinator.
    pub(crate) fn runs(&self) -> bool {
        self.role != Self::UNREACHABLE
    }

    /// Formats the position of its last log entry, as term/index.
    pub(crate) fn last_entry(&self) -> Option<String> {
        let term = self.last_log_term.map_or_else(|| "?".to_owned(), |term| term.to_string());
        Some(format!("{term}/{}", self.last_log_index?))
    }

    /// Creates the row of a coordinator that did not respond.
    pub(crate) fn unreachable(endpoint: &str, error: String) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            role: Self::UNREACHABLE,
            error: Some(error),
            ..Self::default()
        }
    }
}

impl Row for StatusRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.right("COORDINATOR", |row| or_dash(row.member_id));
        table.left("ENDPOINT", |row| dash_if_empty(&row.endpoint));
        table.left("ROLE", |row| row.role);
        table.right("TERM", |row| or_dash(row.term));
        table.right("LEADER", |row| or_dash(row.leader_id));
        table.right("LAST ENTRY", |row| or_dash(row.last_entry()));
        table.right("APPLIED", |row| or_dash(row.applied_index));
        table.right("REVISION", |row| or_dash(row.revision));
        table.right("RECORDS", |row| or_dash(row.records));
        table.left("STATE HASH", |row| or_dash(row.state_hash.as_ref()));
        table.left("VERSION", |row| or_dash(row.version.as_ref()));
        table.right("QUOTA", |row| {
            used_percent(row.store_used_bytes.unwrap_or(0), row.store_quota_bytes)
        });
        table.optional(&["RECORDS", "TERM", "LAST ENTRY"]);
    }
}

/// A coordinator in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct MemberRow {
    /// Its id.
    pub(crate) member_id: u64,
    /// Where clients reach it.
    pub(crate) client_address: String,
    /// Where its peers reach it.
    pub(crate) peer_address: String,
    /// Whether it votes.
    pub(crate) voter: bool,
    /// Whether it is the leader, according to the coordinator that responded.
    pub(crate) leader: bool,
    /// Its state: `voter`, `learner` or `joining`.
    pub(crate) state: &'static str,
}

impl Row for MemberRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.right("COORDINATOR", |row| row.member_id);
        // An embedded coordinator may have no client address.
        table.left("CLIENTS", |row| dash_if_empty(&row.client_address));
        table.left("PEERS", |row| &row.peer_address);
        table.left("STATE", |row| row.state);
        table.left("LEADS", |row| if row.leader { "yes" } else { "no" });
    }
}

/// The summary statistics of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct NetworkRow {
    /// Its name.
    pub(crate) name: String,
    /// A counter that increases with each change of its spec.
    pub(crate) generation: u64,
    /// How many processes it has.
    pub(crate) processes: u64,
    /// How many partitions it has.
    pub(crate) partitions: u64,
    /// How many connections between partitions it has.
    pub(crate) connections: u64,
    /// How many edges between processes it has.
    pub(crate) edges: u64,
    /// The traffic that crosses partitions, bytes per second.
    pub(crate) cut_rate: u64,
    /// All traffic, bytes per second.
    pub(crate) total_rate: u64,
    /// The strategy that partitioned it.
    pub(crate) strategy: String,
}

impl NetworkRow {
    /// Formats the share of the traffic that crosses partitions, in percent.
    pub(super) fn cut_percent(&self) -> String {
        let ppm = u128::from(self.cut_rate) * 1_000_000 / u128::from(self.total_rate.max(1));
        percent(u64::try_from(ppm).unwrap_or(u64::MAX))
    }
}

impl Row for NetworkRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| &row.name);
        table.right("GENERATION", |row| row.generation);
        table.right("PROCESSES", |row| row.processes);
        table.right("PARTITIONS", |row| row.partitions);
        table.right("CONNECTIONS", |row| row.connections);
        table.right("EDGES", |row| row.edges);
        table.right("CUT", Self::cut_percent);
        table.left("STRATEGY", |row| &row.strategy);
        table.optional(&["GENERATION", "EDGES"]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table::cells;

    #[test]
    fn a_status_begins_with_exactly_the_fields_of_the_interface() {
        let row = StatusRow {
            member_id: Some(1),
            endpoint: "127.0.0.1:7101".into(),
            role: "leader",
            term: Some(2),
            leader_id: Some(1),
            applied_index: Some(40),
            revision: Some(30),
            ..StatusRow::default()
        };
        let json = serde_json::to_string(&row).unwrap();
        let fields = r#"{"member_id":1,"endpoint":"127.0.0.1:7101","role":"leader","term":2,"leader_id":1,"applied_index":40,"revision":30,"#;
        assert!(json.starts_with(fields), "{json}");
        assert!(!json.contains("error"), "{json}");
    }

    #[test]
    fn an_unreachable_coordinator_is_a_row_too() {
        let row = StatusRow::unreachable("127.0.0.1:1", "connection refused".into());
        let json = serde_json::to_value(&row).unwrap();
        assert_eq!(json["member_id"], serde_json::Value::Null);
        assert_eq!(json["role"], "unreachable");
        assert_eq!(json["error"], "connection refused");
        assert_eq!(cells(&row)[..3], ["-", "127.0.0.1:1", "unreachable"]);
    }

    #[test]
    fn a_network_shows_its_cut() {
        let row = NetworkRow {
            name: "net".into(),
            generation: 1,
            processes: 4,
            partitions: 2,
            connections: 1,
            edges: 3,
            cut_rate: 1,
            total_rate: 3,
            strategy: "round-robin".into(),
        };
        assert_eq!(cells(&row)[6], "33.3%");
        assert_eq!(cells(&NetworkRow { total_rate: 0, cut_rate: 0, ..row.clone() })[6], "0.0%");
        let json = serde_json::to_string(&row).unwrap();
        assert!(
            json.starts_with(r#"{"name":"net","generation":1,"processes":4,"partitions":2,"#),
            "{json}"
        );
    }
}
