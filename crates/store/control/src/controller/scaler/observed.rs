//! The placement of processes and the measurements that their owners reported.
//!
//! A measurement counts only if it was written after the partition's last change. One taken at
//! another parallelism, or by another owner, is meaningless.

use std::{collections::BTreeMap, sync::Arc};

use quorate_core::{
    Key, KeyRange, Kind, LoadId, Name, NetworkSpec, Partition, PartitionId, PartitionState,
    Process, ProcessThroughput, Record, RecordValue as _, Revision, State, Throughput,
};
use quorate_plan::{FlowCounts, NetworkView, Observation, ObservedProcess};

/// A process's partition, parallelism and latest measurements.
pub(super) struct Place {
    pub(super) id: PartitionId,
    pub(super) partition: Arc<Partition>,
    pub(super) parallelism: u32,
    /// The load of its partition.
    load_ppm: Option<u64>,
    seen: Option<ProcessThroughput>,
}

impl Place {
    pub(super) fn owner(&self) -> Option<&Name> {
        self.partition.owner.as_ref().map(|owner| &owner.worker)
    }

    /// Returns whether the process's throughput was measured.
    pub(super) fn has_rates(&self) -> bool {
        self.seen.is_some()
    }

    /// Returns the utilization of the process's own instances, if measured.
    pub(super) fn process_load_ppm(&self) -> Option<u64> {
        self.seen.as_ref().map(ProcessThroughput::load_ppm)
    }

    /// Converts the measurements to planner input. `number` is the process's index in `view`.
    pub(super) fn observed(
        &self,
        view: &NetworkView<'_>,
        number: u32,
        time_ms: u64,
    ) -> ObservedProcess {
        let parallelism = self.parallelism;
        let observation = match &self.seen {
            Some(seen) => {
                let ids =
                    view.edges_from(number).iter().map(|it| &view.processes()[it.to as usize].id);
                let (parallelism, load_ppm) = (seen.instances, seen.load_ppm());
                Some(Observation { time_ms, parallelism, load_ppm, flow: Some(flow(seen, ids)) })
            }
            None => self.load_ppm.map(|load_ppm| Observation {
                time_ms,
                parallelism,
                load_ppm,
                flow: None,
            }),
        };
        ObservedProcess { parallelism, series: observation.into_iter().collect() }
    }
}

/// Returns a process's flow counts, including the messages sent to each of `receivers`.
fn flow<'a>(seen: &ProcessThroughput, receivers: impl Iterator<Item = &'a Name>) -> FlowCounts {
    let sent = |to: &Name| {
        let at = seen.sent.binary_search_by(|it| it.to.cmp(to));
        at.map_or(0, |at| seen.sent[at].messages)
    };
    FlowCounts {
        interval_ms: seen.interval_ms,
        processed: seen.handled,
        busy_us: seen.busy_us,
        arrived: seen.arrived,
        sent: receivers.map(sent).collect(),
    }
}

/// Returns the placement of each process, in the order of `spec.processes`.
pub(super) fn places(state: &State, name: &Name, spec: &NetworkSpec) -> Result<Vec<Place>, String> {
    let mut places: BTreeMap<Name, Place> = BTreeMap::new();
    let range = KeyRange::in_network(Kind::Partition, name);
    for (key, record) in state.range(&range) {
        let id = key.as_partition();
        let (Some(id), Record::Partition(partition)) = (id, &record.value) else { continue };
        if partition.state == PartitionState::Deleted {
            continue;
        }
        let load_ppm = load(state, &id, partition, record.modified);
        let seen = throughput(state, &id, partition, record.modified);
        for placed in &partition.processes {
            let place = Place {
                id: id.clone(),
                partition: partition.clone(),
                parallelism: placed.parallelism,
                load_ppm,
                seen: seen.and_then(|seen| seen.process(&placed.id)).cloned(),
            };
            places.insert(placed.id.clone(), place);
        }
    }
    let place = |process: &Process| {
        places.remove(&process.id).ok_or_else(|| format!("process {} is nowhere", process.id))
    };
    spec.processes.iter().map(place).collect()
}

/// Returns the partition's load if its owner reported one after revision `changed`.
pub(in crate::controller) fn load(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    changed: Revision,
) -> Option<u64> {
    let key = Key::load(&LoadId::Partition(id.clone()));
    match since(state, &key, partition, changed)? {
        Record::Load(load) => Some(load.load_ppm),
        _ => None,
    }
}

/// Returns the partition's throughput if its owner reported it after revision `changed`.
pub(in crate::controller) fn throughput<'a>(
    state: &'a State,
    id: &PartitionId,
    partition: &Partition,
    changed: Revision,
) -> Option<&'a Throughput> {
    Throughput::of(since(state, &Key::throughput(id), partition, changed)?)
}

/// Returns the record at `key` if the partition is assigned and the record was written after
/// `changed`.
fn since<'a>(
    state: &'a State,
    key: &Key,
    partition: &Partition,
    changed: Revision,
) -> Option<&'a Record> {
    if partition.state != PartitionState::Assigned {
        return None;
    }
    let record = state.get(key)?;
    (record.modified > changed).then_some(&record.value)
}
