//! The JSON form of partitions.

use std::collections::BTreeMap;

use quorate_core::{Epoch, Partition, PartitionId, Resources, internal::shard_set::former};
use serde::Serialize;

/// A partition of a shard set or network, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionRow {
    /// The partition's id, such as `net/0`.
    pub id: String,
    /// The name of the partition's network.
    pub network: String,
    /// The ids of its processes.
    pub processes: Vec<String>,
    /// The total resources that its processes need.
    pub demand: Resources,
    /// Its share of the network's demand, parts per million.
    pub load_ppm: u64,
    /// The worker that owns it.
    pub owner: Option<String>,
    /// The epoch of the newest grant.
    pub epoch: Option<String>,
    /// The partition's state.
    pub state: &'static str,
    /// Number of instances by process.
    pub parallelism: BTreeMap<String, u32>,
    /// The session of its owner.
    pub session: Option<String>,
    /// The worker that will own the partition next.
    pub target: Option<String>,
    /// Labels that its worker must have.
    pub requires: BTreeMap<String, String>,
    /// Anti-affinity groups: partitions that share one are placed on different workers.
    pub apart: Vec<String>,
    /// The fencing token of the newest grant.
    pub token: Option<i64>,
}

impl PartitionRow {
    /// Builds the row of a partition.
    #[must_use]
    pub fn new(id: &PartitionId, partition: &Partition) -> Self {
        let partition = former::shown(id, partition);
        let placed = &partition.processes;
        Self {
            id: id.to_string(),
            network: id.network.to_string(),
            processes: placed.iter().map(|process| process.id.to_string()).collect(),
            demand: partition.demand.clone(),
            load_ppm: partition.load_ppm,
            owner: partition.owner.as_ref().map(|owner| owner.worker.to_string()),
            epoch: partition.epoch.map(|epoch| epoch.to_string()),
            state: partition.state.as_str(),
            parallelism: placed.iter().map(|p| (p.id.to_string(), p.parallelism)).collect(),
            session: partition.owner.as_ref().map(|owner| owner.session.to_string()),
            target: partition.target.as_ref().map(ToString::to_string),
            requires: partition.requires.clone(),
            apart: partition.apart.iter().map(ToString::to_string).collect(),
            token: partition.epoch.map(Epoch::token),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Name, PartitionState, PlacedProcess};

    use super::*;

    #[test]
    fn a_partition_has_exactly_the_fields_of_the_interface() {
        let name = |text: &str| Name::new(text).unwrap();
        let partition = Partition {
            processes: vec![
                PlacedProcess { id: name("p1"), parallelism: 1 },
                PlacedProcess { id: name("p2"), parallelism: 2 },
            ],
            demand: [(name("cpu_millis"), 1500)].into_iter().collect(),
            load_ppm: 333_333,
            owner: None,
            epoch: None,
            state: PartitionState::Unassigned,
            target: None,
            requires: [("zone".to_owned(), "a".to_owned())].into(),
            apart: [name("g"), name("h")].into(),
        };
        let row = PartitionRow::new(&PartitionId::parse("net/0").unwrap(), &partition);
        assert_eq!(
            serde_json::to_string(&row).unwrap(),
            r#"{"id":"net/0","network":"net","processes":["p1","p2"],"demand":{"cpu_millis":1500},"load_ppm":333333,"owner":null,"epoch":null,"state":"unassigned","parallelism":{"p1":1,"p2":2},"session":null,"target":null,"requires":{"zone":"a"},"apart":["g","h"],"token":null}"#
        );
    }
}
