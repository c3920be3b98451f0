//! Watches which other copy owns each shard, and records that in the routing table.

use std::sync::Arc;

use quorate_client::{Client, Error, internal::when_some};
use quorate_core::{
    Filter, Key, Kind, Name, Partition, PartitionState, Record, RecordValue as _, Replicas,
    WorkerState,
};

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
    /// Followed once the set has grown, which shows that the cluster knows their kind.
    replicas: Option<LiveMirror>,
    client: Client,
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
        let mut map = Self {
            definition,
            own,
            partitions,
            workers,
            replicas: None,
            client: client.clone(),
            table,
        };
        map.recount();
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
                changed = when_some(self.replicas.as_mut().map(LiveMirror::next)) => changed.map(|it| self.redirect(&it)),
            };
            let problem = followed.err().map(|error| error.to_string());
            if let Some(error) = problem.as_ref().filter(|_| log.is_due()) {
                tracing::warn!(set = %self.definition.name, error, "cannot follow the shard map; retrying");
            }
            self.table.set_problem(problem);
        }
    }

    fn recount(&mut self) {
        let count = self.definition.count_in(&self.partitions);
        if count > self.definition.count {
            self.replicas.get_or_insert_with(|| replicas(&self.client, &self.definition.name));
        }
        self.table.set_count(count);
    }

    /// Routes the keys of new shards to their parents, until those have split.
    fn redirect(&self, changed: &Changed) {
        for (key, _) in changed {
            let parent = self.replicas.as_ref().and_then(|it| Replicas::of(it.get(key)?)?.parent);
            key.id::<Replicas>().into_iter().for_each(|id| self.table.set_parent(id.index, parent));
        }
    }

    fn update(&mut self, changed: &Changed) {
        if changes_count(&self.partitions, changed) {
            self.recount();
        }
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

/// Returns whether partitions were added to a network or removed from it.
pub(super) fn changes_count(partitions: &LiveMirror, changed: &Changed) -> bool {
    let is_live = |record: Option<&Record>| {
        record.and_then(Partition::of).is_some_and(|it| it.state != PartitionState::Deleted)
    };
    changed.iter().any(|(key, previous)| is_live(previous.as_ref()) != is_live(partitions.get(key)))
}

/// Starts to load the replicas of a network's partitions.
pub(super) fn replicas(client: &Client, network: &Name) -> LiveMirror {
    LiveMirror::new(
        client,
        Filter { kinds: vec![Kind::Replicas], network: Some(network.clone()), ..Filter::default() },
    )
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
