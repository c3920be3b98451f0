//! The JSON form of workers.

use std::collections::BTreeMap;

use quorate_core::{
    Name, Worker,
    internal::{lease::Units, shard_set::shown_worker},
    registry::component::COMPONENT_LABEL,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::amounts;

/// A worker with its load and partition count, for JSON output.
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
    pub capacity: BTreeMap<String, u64>,
    /// The names of the units of those resources that have any.
    #[serde(skip_serializing_if = "Units::is_empty")]
    pub units: Units,
    /// The worker's labels, excluding those that name components.
    pub labels: BTreeMap<String, String>,
    /// The components that the worker can run. Empty if it declares none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub components: Vec<String>,
    /// Its load, in parts per million of its fair share.
    pub load_ppm: u64,
    /// Number of partitions that it owns.
    pub partitions: u32,
}

impl WorkerRow {
    /// Builds the row of a worker with its load and partition count, and without named units.
    #[must_use]
    pub fn new(name: &Name, worker: &Worker, load_ppm: u64, partitions: u32) -> Self {
        let worker = shown_worker(worker);
        let (mut labels, mut components) = (BTreeMap::new(), Vec::new());
        for (name, value) in &worker.labels {
            match name.strip_prefix(COMPONENT_LABEL) {
                Some(component) => components.push(component.to_owned()),
                None => drop(labels.insert(name.clone(), value.clone())),
            }
        }
        Self {
            name: name.to_string(),
            address: worker.address.clone(),
            state: worker.state.as_str(),
            session: worker.session.map(|id| id.to_string()),
            capacity: amounts(&worker.capacity),
            units: Units::new(),
            labels,
            components,
            load_ppm,
            partitions,
        }
    }
}

/// Converts a worker's record to JSON.
pub(super) fn value(name: &str, worker: &Worker) -> Value {
    let worker = shown_worker(worker);
    json!({
        "name": name,
        "address": worker.address,
        "state": worker.state.as_str(),
        "capacity": amounts(&worker.capacity),
        "labels": worker.labels,
        "session": worker.session.map(|id| id.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use quorate_core::{Resources, RestoreEpoch, Revision, SessionId, WorkerState};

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
            let row = WorkerRow::new(&Name::new("w1").unwrap(), worker, 500_000, 3);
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
