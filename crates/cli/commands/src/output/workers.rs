//! Rows that show workers, and the events that `worker register` prints.
//!
//! The names of the JSON fields are an interface: fields are added, never renamed.

use std::collections::BTreeMap;

use quorate_client::FoundWorker;
use quorate_json::values::WorkerRow;
use serde::Serialize;

use super::{
    Column::{self, Left, Right},
    Row,
    records::{pairs, percent},
    text,
};

pub(crate) fn worker_row(found: &FoundWorker) -> WorkerRow {
    let row = WorkerRow::new(&found.name, &found.worker.value, found.load_ppm, found.partitions);
    WorkerRow { units: found.units.clone(), ..row }
}

/// Formats a worker's capacity. A resource with named units lists them.
fn capacity(row: &WorkerRow) -> String {
    let mut amounts: BTreeMap<&str, String> =
        row.capacity.iter().map(|(name, amount)| (name.as_str(), amount.to_string())).collect();
    for (resource, names) in &row.units {
        amounts.insert(resource.as_str(), format!("[{}]", names.join(",")));
    }
    if amounts.is_empty() { "-".to_owned() } else { pairs(&amounts) }
}

impl Row for WorkerRow {
    const COLUMNS: &'static [Column] = &[
        Left("NAME"),
        Left("STATE"),
        Left("SESSION"),
        Right("PARTITIONS"),
        Right("LOAD"),
        Left("ADDRESS"),
        Left("CAPACITY"),
        Left("LABELS"),
    ];
    const SPARE: &'static [&'static str] = &["CAPACITY", "LABELS", "SESSION"];

    fn cells(&self) -> Vec<String> {
        let labels = self.labels.iter().map(|(name, value)| format!("{name}={value}"));
        let labels = labels.collect::<Vec<_>>().join(" ");
        vec![
            self.name.clone(),
            self.state.to_owned(),
            text::or_dash(self.session.as_deref()),
            self.partitions.to_string(),
            percent(self.load_ppm),
            self.address.clone(),
            capacity(self),
            text::or_dash(Some(labels.as_str()).filter(|labels| !labels.is_empty())),
        ]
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
    use super::*;

    #[test]
    fn a_worker_is_a_row() {
        let row = WorkerRow {
            name: "w1".into(),
            address: "127.0.0.1:7400".into(),
            state: "active",
            session: Some("1.7".into()),
            capacity: [("cpu_millis".to_owned(), 4_000), ("gpu".to_owned(), 2)].into(),
            units: [(quorate_core::Name::new("gpu").unwrap(), vec!["0".into(), "1".into()])].into(),
            labels: [("zone".to_owned(), "a".to_owned())].into(),
            components: Vec::new(),
            load_ppm: 500_000,
            partitions: 3,
        };
        assert_eq!(
            row.cells(),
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
