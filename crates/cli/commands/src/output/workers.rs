//! Rows that show workers, and the events that `worker register` prints.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use quorate_client::{FoundWorker, internal::Observations};
use quorate_json::values::{WorkerRow, WorkerSummaryRow};
use serde::Serialize;

use super::{
    Row, Table,
    text::{amounts, dash_if_empty, or_dash, pairs, percent},
};

/// Builds the row of a worker. It has the usage of its partitions if any worker has reported loads.
pub(crate) fn worker_row(found: FoundWorker, loads: &Observations) -> WorkerSummaryRow {
    let worker = WorkerRow::new(found.name.as_str(), &found.worker.value);
    let mut row = WorkerSummaryRow::new(worker, found.units, found.load_ppm, found.partitions);
    if !loads.is_empty() {
        let (_, usage) = loads.get(found.name.as_str()).cloned().unwrap_or_default();
        row.observed_usage = Some(usage);
    }
    row
}

/// Formats a worker's capacity. A resource with named units lists them.
fn capacity(row: &WorkerSummaryRow) -> String {
    let capacity = row.worker.capacity.iter();
    let mut amounts: BTreeMap<_, _> =
        capacity.map(|(name, amount)| (name, amount.to_string())).collect();
    for (resource, names) in &row.units {
        amounts.insert(resource, format!("[{}]", names.join(",")));
    }
    dash_if_empty(&pairs(amounts))
}

impl Row for WorkerSummaryRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| &row.worker.name);
        table.left("STATE", |row| row.worker.state);
        table.left("SESSION", |row| or_dash(row.worker.session.as_ref()));
        table.right("PARTITIONS", |row| row.partitions);
        table.right("LOAD", |row| percent(row.load_ppm));
        if table.rows.iter().flat_map(|row| &row.observed_usage).any(|usage| !usage.is_empty()) {
            table.left("USAGE", |row| or_dash(row.observed_usage.as_ref().map(amounts)));
        }
        table.left("ADDRESS", |row| &row.worker.address);
        table.left("CAPACITY", capacity);
        table.left("LABELS", |row| dash_if_empty(&pairs(&row.worker.labels)));
        table.optional(&["CAPACITY", "LABELS", "SESSION", "USAGE"]);
    }
}

/// An event of `worker register`. Times are milliseconds on the machine's boot clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum WorkerEvent {
    /// The worker is registered.
    Registered {
        /// Its name.
        worker: String,
        /// Its session.
        session: String,
        /// The session's TTL, counted from its last keep-alive.
        ttl_ms: u64,
        /// The id of the OS process that holds the session.
        pid: u32,
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker may act for a partition from now on.
    Assigned {
        /// The partition.
        partition: String,
        /// The epoch of the grant.
        epoch: String,
        /// Its fencing token.
        token: i64,
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker was asked to release a partition, has stopped acting for it, and is releasing it.
    Releasing {
        /// The partition.
        partition: String,
        /// The epoch of the grant.
        epoch: String,
        /// Its fencing token.
        token: i64,
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker no longer owns a partition.
    Released {
        /// The partition.
        partition: String,
        /// The epoch of the grant.
        epoch: String,
        /// Its fencing token.
        token: i64,
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker may act for its assigned partitions until a deadline, which later events extend.
    Valid {
        /// The number of assigned partitions.
        partitions: usize,
        /// The lease deadline.
        until_boot_ms: u64,
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker was asked to stop. It acts for no partition from now on, and is leaving the
    /// cluster.
    Leaving {
        /// The time of the event.
        boot_ms: u64,
    },
    /// The worker has left and owns nothing.
    Left {
        /// The time of the event.
        boot_ms: u64,
    },
}

impl WorkerEvent {
    /// Formats the event as a human-readable line. Returns `None` for events that only the JSON
    /// output has.
    pub(crate) fn line(&self) -> Option<String> {
        Some(match self {
            Self::Registered { worker, session, ttl_ms, pid, .. } => {
                let session = format!("session {session}, TTL {ttl_ms} ms");
                format!("worker {worker} registered with {session}, pid {pid}")
            }
            Self::Assigned { partition, token, .. } => {
                format!("assigned {partition} token {token}")
            }
            Self::Releasing { partition, token, .. } => {
                format!("releasing {partition} token {token}")
            }
            Self::Released { partition, token, .. } => {
                format!("released {partition} token {token}")
            }
            Self::Valid { .. } => return None,
            Self::Leaving { .. } => "leaving".to_owned(),
            Self::Left { .. } => "left".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;
    use crate::output::table::cells;

    #[test]
    fn a_worker_is_a_row() {
        let worker = WorkerRow {
            name: "w1".into(),
            address: "127.0.0.1:7400".into(),
            state: "active",
            session: Some("1.7".into()),
            capacity: [(name("cpu_millis"), 4_000), (name("gpu"), 2)].into_iter().collect(),
            labels: [("zone".to_owned(), "a".to_owned())].into(),
        };
        let units = [(name("gpu"), vec!["0".into(), "1".into()])].into();
        let row = WorkerSummaryRow::new(worker, units, 500_000, 3);
        assert_eq!(
            cells(&row),
            [
                "w1",
                "active",
                "1.7",
                "3",
                "50.0%",
                "127.0.0.1:7400",
                "cpu_millis=4000 gpu=[0,1]",
                "zone=a"
            ]
        );
    }

    #[test]
    fn events_are_tagged() {
        let event = WorkerEvent::Assigned {
            partition: "net/0".to_owned(),
            epoch: "1.9".to_owned(),
            token: 1_000_009,
            boot_ms: 12,
        };
        let json =
            r#"{"type":"assigned","partition":"net/0","epoch":"1.9","token":1000009,"boot_ms":12}"#;
        assert_eq!(serde_json::to_string(&event).unwrap(), json);
        assert_eq!(event.line().as_deref(), Some("assigned net/0 token 1000009"));
    }
}
