//! Watches which other copy owns each shard, and records that in the routing table.

use std::sync::Arc;

use quorate_client::{Client, Error};
use quorate_core::{Filter, Key, Kind, Name, Partition, PartitionState, Record, WorkerState};

use super::{
    definition::{Definition, numbers},
    table::Table,
};
use crate::{
    background::LogLimit,
    mirror::{Changed, LiveMirror},
};

/// The shard map, which keeps the table's remote owners current. Dropping it stops the table.
pub(super) struct Map {
    definition: Definition,
    /// This process's worker, whose shards the owner task publishes instead.
    own: Option<Name>,
    partitions: LiveMirror,
    workers: LiveMirror,
    table: Arc<Table>,
}

impl Map {
    /// Loads the shard map and fills the table.
    pub(super) async fn open(
        client: &Client,
        definition: Definition,
        own: Option<Name>,
        table: Arc<Table>,
    ) -> Result<Self, Error> {
        let (partitions, workers) =
            mirrors(client, &definition.name, definition.worker_prefix()).await?;
        let map = Self { definition, own, partitions, workers, table };
        map.publish_all();
        Ok(map)
    }

    /// Keeps the table current.
    pub(super) async fn run(mut self) {
        let mut log = LogLimit::default();
        loop {
            let followed = tokio::select! {
                changed = self.partitions.next() => changed.map(|changed| self.update(&changed)),
                changed = self.workers.next() => changed.map(|changed| {
                    if !changed.is_empty() {
                        self.publish_all();
                    }
                }),
            };
            let problem = followed.err().map(|error| error.to_string());
            if let Some(error) = problem.as_ref().filter(|_| log.is_due()) {
                tracing::warn!(set = %self.definition.name, error, "cannot follow the shard map; retrying");
            }
            self.table.set_problem(problem);
        }
    }

    fn update(&self, changed: &Changed) {
        for (_, previous) in changed {
            let Some(Record::Partition(previous)) = previous else { continue };
            // A deleted partition's shards may be in another one already.
            if previous.state != PartitionState::Deleted {
                numbers(&previous.processes).for_each(|number| self.table.set_remote(number, None));
            }
        }
        let current = changed.iter().filter_map(|(key, _)| self.partitions.get(key));
        current.for_each(|record| self.publish(record));
    }

    fn publish_all(&self) {
        let own = self.own.as_ref().map(Key::worker);
        let mut others = self.workers.keys().filter(|key| Some(*key) != own.as_ref());
        self.table.set_has_successor(others.any(|key| match self.workers.get(key) {
            Some(Record::Worker(it)) => {
                it.state == WorkerState::Active && self.definition.is_served_by(it)
            }
            _ => false,
        }));
        self.partitions.values().for_each(|record| self.publish(record));
    }

    fn publish(&self, record: &Record) {
        let Record::Partition(partition) = record else { return };
        if partition.state != PartitionState::Deleted && self.definition.includes(partition) {
            let address = self.address(partition);
            numbers(&partition.processes).for_each(|it| self.table.set_remote(it, address.clone()));
        }
    }

    /// Returns the remote owner's address. `None` if the partition is local, unowned, or being
    /// handed off.
    fn address(&self, partition: &Partition) -> Option<Arc<str>> {
        let worker = &partition.owner.as_ref()?.worker;
        if partition.state != PartitionState::Assigned || Some(worker) == self.own.as_ref() {
            return None;
        }
        match self.workers.get(&Key::worker(worker))? {
            Record::Worker(worker) => Some(worker.address.as_str().into()),
            _ => None,
        }
    }
}

impl Drop for Map {
    fn drop(&mut self) {
        self.table.stop();
    }
}

/// Loads a network's partitions, and the workers whose names start with `worker_prefix`.
pub(super) async fn mirrors(
    client: &Client,
    network: &Name,
    worker_prefix: String,
) -> Result<(LiveMirror, LiveMirror), Error> {
    let (network, key_prefix) = (Some(network.clone()), worker_prefix.into());
    let partitions = Filter { kinds: vec![Kind::Partition], network, ..Filter::default() };
    let workers = Filter { kinds: vec![Kind::Worker], key_prefix, ..Filter::default() };
    tokio::try_join!(LiveMirror::open(client, partitions), LiveMirror::open(client, workers))
}
