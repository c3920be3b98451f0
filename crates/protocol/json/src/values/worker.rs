//! The JSON form of workers.

use std::collections::BTreeMap;

use quorate_core::{
    Resources, Worker,
    internal::{lease::Units, shard_set::shown_worker},
    registry::component::COMPONENT_LABEL,
};
use serde::Serialize;

/// A worker's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WorkerRow {
    /// The worker's name.
    pub name: String,
    /// The address at which other workers reach this one.
    pub address: String,
    /// The worker's state.
    pub state: &'static str,
    /// The id of the worker's session.
    pub session: Option<String>,
    /// The worker's capacity, by resource.
    pub capacity: Resources,
    /// The worker's labels.
    pub labels: BTreeMap<String, String>,
}

/// A worker in a list: its record, and what the coordinator derives from other records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WorkerSummaryRow {
    /// The record, without the labels that name components.
    #[serde(flatten)]
    pub worker: WorkerRow,
    /// The names of the units of those resources that have any.
    #[serde(skip_serializing_if = "Units::is_empty")]
    pub units: Units,
    /// The components that the worker can run. Empty if it declares none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<String>,
    /// Its load, in parts per million of its fair share.
    pub load_ppm: u64,
    /// Number of partitions that it owns.
    pub partitions: u32,
    /// The usage that was reported for its partitions. `None` if reports were not read, or there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_usage: Option<Resources>,
}

impl WorkerRow {
    /// Builds the row of a worker.
    #[must_use]
    pub fn new(name: &str, worker: &Worker) -> Self {
        let worker = shown_worker(worker);
        Self {
            name: name.to_owned(),
            address: worker.address.clone(),
            state: worker.state.as_str(),
            session: worker.session.map(|id| id.to_string()),
            capacity: worker.capacity.clone(),
            labels: worker.labels.clone(),
        }
    }
}

impl WorkerSummaryRow {
    /// Adds a worker's named units, load and number of partitions to its row.
    #[must_use]
    pub fn new(mut worker: WorkerRow, units: Units, load_ppm: u64, partitions: u32) -> Self {
        let named = worker.labels.keys().filter_map(|label| label.strip_prefix(COMPONENT_LABEL));
        let components = named.map(str::to_owned).collect();
        worker.labels.retain(|label, _| !label.starts_with(COMPONENT_LABEL));
        Self { worker, units, components, load_ppm, partitions, observed_usage: None }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Name, RestoreEpoch, Revision, SessionId, WorkerState};

    use super::*;

    #[test]
    fn a_worker_has_exactly_the_fields_of_the_interface() {
        let label = format!("{COMPONENT_LABEL}count");
        let worker = Worker {
            address: "127.0.0.1:7400".into(),
            capacity: Resources::from_iter([(Name::new("cpu_millis").unwrap(), 4_000)]),
            labels: [("zone".to_owned(), "a".to_owned())].into(),
            state: WorkerState::Active,
            session: Some(SessionId { restore: RestoreEpoch(1), revision: Revision(7) }),
        };
        let json = |worker: &Worker| {
            let row = WorkerSummaryRow::new(WorkerRow::new("w1", worker), Units::new(), 500_000, 3);
            serde_json::to_string(&row).unwrap()
        };
        assert_eq!(
            json(&worker),
            r#"{"name":"w1","address":"127.0.0.1:7400","state":"active","session":"1.7","capacity":{"cpu_millis":4000},"labels":{"zone":"a"},"load_ppm":500000,"partitions":3}"#
        );
        let worker = Worker { labels: [(label, String::new())].into(), ..worker };
        assert!(json(&worker).contains(r#""labels":{},"components":["count"]"#));
    }
}
