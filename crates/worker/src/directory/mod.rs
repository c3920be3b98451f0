//! A worker's cache of the network and worker records that it needs to route messages. Pure.
//!
//! ```text
//!   watch events --> Directory --> Wiring of each process, addresses of peers
//! ```
//!
//! Invariant: a process starts only on the owner of its partition, and only after all former owners
//! have stopped it. Partitions removed from a network stay listed, with their processes, until
//! their owners release them.

mod cycles;
mod follow;
mod placement;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_client::{
    dataflow::definition::{EdgeOptions, EdgeShare, NetworkOptions, options_key},
    internal::Mirror,
};
use quorate_core::{
    Connection, ConnectionId, Epoch, Filter, Key, Kind, Name, Network, Partition, PartitionId,
    PartitionState, ProcessEdge, Record, Resources, Settings, Worker,
    internal::{Shard, logical_id, logical_name, replaced_by},
};
use quorate_proto::convert::WatchEvent;

use self::cycles::cyclic_edges;
pub(crate) use self::{
    follow::{WatchedNews, follow},
    placement::{Placement, Placements, Setup},
};
use crate::flow::{
    InletWiring, OutletWiring, PeerId, ProcessName, Share, WindowLimits, WindowName, Wiring,
};

/// The default output port.
pub(crate) const PORT: &str = "out";

/// The cached records of networks and workers, kept current by watch events.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    networks: BTreeMap<Name, NetworkView>,
    workers: BTreeMap<Name, Arc<Worker>>,
    /// The records that each watch has reported.
    feeds: BTreeMap<Feed, Mirror>,
}

/// A watch that feeds the directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feed {
    /// All workers.
    Workers,
    /// The partitions of a network and their connections.
    Network(Name),

    /// The record of a network and its options, as of one revision. Each snapshot is complete.
    Definition(Name),
}

impl Feed {
    /// Returns the filter of the watch.
    pub(crate) fn filter(&self) -> Filter {
        match self {
            Self::Workers => Filter { kinds: vec![Kind::Worker], ..Filter::default() },
            Self::Network(name) => {
                let kinds = vec![Kind::Partition, Kind::Connection];
                Filter { kinds, network: Some(name.clone()), ..Filter::default() }
            }
            Self::Definition(name) => {
                let key_prefix = options_key(name).into();
                Filter { kinds: vec![Kind::Entry], key_prefix, ..Filter::default() }
            }
        }
    }

    /// Returns the feeds that describe a network.
    pub(crate) fn of_network(name: &Name) -> [Self; 2] {
        [Self::Network(name.clone()), Self::Definition(name.clone())]
    }

    /// Returns whether the feed concerns the network `name`.
    pub(crate) fn is_of(&self, name: &Name) -> bool {
        match self {
            Self::Workers => false,
            Self::Network(network) | Self::Definition(network) => network == name,
        }
    }
}

/// The cached records of one network.
#[derive(Debug, Default)]
struct NetworkView {
    network: Option<Arc<Network>>,
    /// `None` until loaded. No process starts before that.
    options: Option<NetworkOptions>,
    partitions: BTreeMap<u32, Arc<Partition>>,
    connections: BTreeMap<(u32, u32), Arc<Connection>>,
    /// The partition of each process.
    places: BTreeMap<Name, u32>,
    /// Edges that are part of a cycle.
    cyclic: BTreeSet<(Name, Name)>,
    /// The edges, by receiving process.
    inbound: BTreeMap<Name, Vec<ProcessEdge>>,
}

impl Directory {
    /// Applies a watch event. Returns true if it completes an update, that is, a batch of changes
    /// or a whole snapshot.
    pub(crate) fn take_in(&mut self, feed: &Feed, event: WatchEvent) -> bool {
        if let (Feed::Definition(name), WatchEvent::Snapshot { records, .. }) = (feed, &event) {
            let of_kind =
                |kind| records.iter().find(|(key, _)| key.kind == kind).map(|(_, it)| &it.value);
            let view = self.networks.entry(name.clone()).or_default();
            view.record(&Key::network(name), of_kind(Kind::Network));
            view.set_options(of_kind(Kind::Entry));
            return true;
        }
        let mut mirror = self.feeds.remove(feed).unwrap_or_default();
        let is_complete = mirror.apply(event, |key, _, new| self.record(feed, key, new)).is_some();
        self.feeds.insert(feed.clone(), mirror);
        is_complete
    }

    fn record(&mut self, feed: &Feed, key: &Key, current: Option<&Record>) {
        match feed {
            Feed::Network(name) | Feed::Definition(name) => {
                self.networks.entry(name.clone()).or_default().record(key, current);
            }
            Feed::Workers => {
                let Some(name) = key.id::<Worker>() else { return };
                match current {
                    Some(Record::Worker(worker)) => self.workers.insert(name, worker.clone()),
                    _ => self.workers.remove(&name),
                };
            }
        }
    }

    /// Drops the cached records of a network that this worker no longer needs.
    pub(crate) fn forget(&mut self, network: &Name) {
        self.networks.remove(network);
        self.feeds.retain(|feed, _| !feed.is_of(network));
    }

    pub(crate) fn has_partition(&self, id: &PartitionId) -> bool {
        self.networks.get(&id.network).is_some_and(|it| it.partitions.contains_key(&id.index()))
    }

    /// Returns whether any worker is draining a partition of the network.
    pub(crate) fn is_moving(&self, network: &Name) -> bool {
        let mut partitions =
            self.networks.get(network).into_iter().flat_map(|it| it.partitions.values());
        partitions.any(|it| it.state == PartitionState::Releasing)
    }

    /// Returns a partition's pool and demand, if its network has `wait_for_grant`. The outer `None` means that this is not known
    /// yet.
    pub(crate) fn requirement(&self, id: &PartitionId) -> Option<Option<(&Name, &Resources)>> {
        let waits = self.networks.get(&id.network)?.options.as_ref()?.wait_for_grant;
        Some(self.pooled_demand(id)?.filter(|_| waits))
    }

    /// Like [`Self::requirement`], for any network with a pool.
    pub(crate) fn pooled_demand(&self, id: &PartitionId) -> Option<Option<(&Name, &Resources)>> {
        let view = self.networks.get(&id.network)?;
        let demand = &view.partitions.get(&id.index())?.demand;
        let pool = view.network.as_ref()?.spec.policy.pool.as_ref();
        Some(pool.filter(|_| !demand.is_empty()).map(|pool| (pool, demand)))
    }

    /// Returns whether the partition has this process.
    pub(crate) fn is_placed(&self, name: &ProcessName, partition: &PartitionId) -> bool {
        self.networks
            .get(&name.network)
            .is_some_and(|it| it.places.get(&name.process) == Some(&partition.index()))
    }

    /// Returns the processes that a process sends to, with the workers that own them.
    pub(crate) fn receivers(&self, name: &ProcessName) -> impl Iterator<Item = (&Name, PeerId)> {
        let (view, process) = (self.networks.get(&name.network), &name.process);
        view.into_iter().flat_map(move |view| {
            view.leaving(process).iter().filter_map(|edge| {
                Some((&edge.to, owner(view.partitions.get(view.places.get(&edge.to)?)?)?.0))
            })
        })
    }

    /// Returns the setup and wiring of a process, or `None` if it is missing from the definition or
    /// from the partitions.
    pub(crate) fn process(&self, name: &ProcessName, own: &PeerId) -> Option<ProcessView<'_>> {
        let view = self.networks.get(&name.network)?;
        let place = *view.places.get(&name.process)?;
        let partition = view.partitions.get(&place)?;
        let placed = partition.processes.iter().find(|it| it.id == name.process)?;
        Some(ProcessView {
            setup: self.setup(name)?,
            needs: view.needs(&name.process)?,
            instances: placed.parallelism,
            partition: PartitionId::new(name.network.clone(), place),
            is_elsewhere: view.is_elsewhere(&name.process, own),
            wiring: view.wiring(&name.network, &name.process, placed.parallelism, partition),
        })
    }

    /// Returns a worker's address, or `None` if the worker is down or has another session.
    pub(crate) fn address(&self, peer: &PeerId) -> Option<&str> {
        let worker = self.workers.get(&peer.worker)?;
        (worker.session == Some(peer.session)).then_some(worker.address.as_str())
    }

    /// Returns the owner and epoch of the partition that contains a process.
    pub(crate) fn owner(&self, name: &ProcessName) -> Option<(PeerId, Epoch)> {
        let view = self.networks.get(&name.network)?;
        owner(view.partitions.get(view.places.get(&name.process)?)?)
    }

    /// Returns a logical process's number of shards according to the partitions, or `None` if it is
    /// in no partition.
    pub(crate) fn shard_count(&self, name: &ProcessName) -> Option<u32> {
        let places = &self.networks.get(&name.network)?.places;
        let ids = places.range(&name.process..).map(|(id, _)| id);
        let mut ids = ids.take_while(|id| id.as_str().starts_with(name.process.as_str()));
        ids.find(|id| logical_id(id) == name.process.as_str()).map(|id| Shard::of(id).count)
    }
}

/// The desired state of a process on this worker.
#[derive(Debug)]
pub(crate) struct ProcessView<'a> {
    pub(crate) setup: Setup,
    /// The resource needs of one instance.
    pub(crate) needs: &'a Resources,
    /// The desired number of instances.
    pub(crate) instances: u32,
    /// The partition that contains the process.
    pub(crate) partition: PartitionId,
    /// Whether another worker has yet to stop the process.
    pub(crate) is_elsewhere: bool,
    /// The edges of the process.
    pub(crate) wiring: Wiring,
}

impl NetworkView {
    fn record(&mut self, key: &Key, current: Option<&Record>) {
        if let Some(id) = key.as_partition() {
            let before = match current {
                Some(Record::Partition(partition)) => {
                    self.partitions.insert(id.index(), partition.clone())
                }
                _ => self.partitions.remove(&id.index()),
            };
            self.place(id.index(), before.as_deref());
        } else if let Some(ConnectionId { from, to, .. }) = key.id::<Connection>() {
            match current {
                Some(Record::Connection(connection)) => {
                    self.connections.insert((from, to), connection.clone())
                }
                _ => self.connections.remove(&(from, to)),
            };
        } else {
            self.network = match current {
                Some(Record::Network(network)) => Some(network.clone()),
                _ => None,
            };
            let edges = self.network.as_ref().map(|it| it.spec.connections.as_slice());
            let edges = edges.unwrap_or_default();
            self.cyclic = cyclic_edges(edges);
            self.inbound.clear();
            for edge in edges {
                self.inbound.entry(edge.to.clone()).or_default().push(edge.clone());
            }
        }
    }

    /// Sets the network options, which only workers need. An undecodable record leaves them
    /// unchanged.
    fn set_options(&mut self, current: Option<&Record>) {
        let options = match current {
            Some(Record::Entry(entry)) => NetworkOptions::decode(&entry.value),
            _ => Ok(NetworkOptions::default()),
        };
        match options {
            Ok(options) => self.options = Some(options),
            Err(error) => tracing::error!(%error, "the options of a network cannot be read"),
        }
    }

    /// Returns the resource needs of one instance of a process.
    fn needs(&self, process: &Name) -> Option<&Resources> {
        let processes = &self.network.as_ref()?.spec.processes;
        let at = processes.binary_search_by(|it| it.id.cmp(process)).ok()?;
        Some(&processes[at].needs)
    }

    /// Returns the outgoing edges of a process.
    fn leaving(&self, process: &Name) -> &[ProcessEdge] {
        let edges = self.network.as_ref().map(|it| it.spec.connections.as_slice());
        let edges = edges.unwrap_or_default();
        let first = edges.partition_point(|edge| edge.from < *process);
        let end = edges.partition_point(|edge| edge.from <= *process);
        &edges[first..end]
    }

    /// Updates `places` after partition `index` has changed from `before`.
    fn place(&mut self, index: u32, before: Option<&Partition>) {
        for process in before.iter().flat_map(|before| &before.processes) {
            if self.places.get(&process.id) == Some(&index) {
                self.places.remove(&process.id);
            }
        }
        let now = self.partitions.get(&index);
        let now = now.filter(|partition| partition.state != PartitionState::Deleted);
        let processes = now.iter().flat_map(|now| &now.processes);
        self.places.extend(processes.map(|process| (process.id.clone(), index)));
    }

    /// Returns whether another worker still owns a deleted partition that contains `process`, or
    /// shards that `process` replaces.
    fn is_elsewhere(&self, process: &Name, own: &PeerId) -> bool {
        let is_replaced = replaced_by(process);
        self.partitions.values().any(|partition| {
            partition.state == PartitionState::Deleted
                && partition.processes.iter().any(|it| it.id == *process || is_replaced(&it.id))
                && owner(partition).is_some_and(|(peer, _)| peer != *own)
        })
    }

    fn wiring(
        &self,
        network: &Name,
        process: &Name,
        parallelism: u32,
        partition: &Partition,
    ) -> Wiring {
        let place = self.places.get(process).copied();
        let epoch_of = |process: &Name| {
            let partition = self.places.get(process).and_then(|at| self.partitions.get(at));
            partition.and_then(|it| it.epoch).unwrap_or_default()
        };
        let mut wiring = Wiring {
            epoch: partition.epoch.unwrap_or_default(),
            instances: usize::try_from(parallelism).unwrap_or(1),
            ..Wiring::default()
        };
        for edge in self.leaving(process) {
            let to = self.places.get(&edge.to).copied();
            let is_cyclic = self.cyclic.contains(&(edge.from.clone(), edge.to.clone()));
            // The partition of a new receiver may not be known yet. Its edge still needs a window.
            let name = place.zip(to.or(place)).map(|(from, to)| WindowName {
                network: network.clone(),
                from,
                to,
            });
            let owner = to.and_then(|to| owner(self.partitions.get(&to)?));
            let options = self.edge_options(edge);
            wiring.outlets.push(OutletWiring {
                to: edge.to.clone(),
                port: options.port.as_ref().map_or(PORT, Name::as_str).into(),
                share: if options.share == EdgeShare::Key { Share::Key } else { Share::Copy },
                window: name.filter(|_| !is_cyclic).map(|name| {
                    let limits = self.limits(name.from, name.to);
                    (name, limits)
                }),
                owner,
            });
        }
        for edge in self.inbound.get(process).into_iter().flatten() {
            let is_cyclic = self.cyclic.contains(&(edge.from.clone(), edge.to.clone()));
            let from = self.places.get(&edge.from).copied();
            let limits = from.zip(place).map(|(from, to)| self.limits(from, to).messages_max);
            // Each edge gets at least one slot, even if the window is smaller than the number of
            // edges.
            let max = limits.unwrap_or(u64::MAX).max(1);
            wiring.inlets.push(InletWiring {
                from: edge.from.clone(),
                is_cyclic,
                epoch: epoch_of(&edge.from),
                unfinished_max: if is_cyclic { u64::MAX } else { max },
            });
        }
        wiring
    }

    fn edge_options(&self, edge: &ProcessEdge) -> EdgeOptions {
        let (from, to) = (logical_name(&edge.from), logical_name(&edge.to));
        self.options.as_ref().map(|it| it.edge(&from, &to)).unwrap_or_default()
    }

    /// Returns the window limits between two partitions, or within one.
    fn limits(&self, from: u32, to: u32) -> WindowLimits {
        let policy = self.connections.get(&(from, to)).map(|connection| connection.policy);
        let policy = policy.unwrap_or_else(|| {
            let spec = self.network.as_ref().map(|network| &network.spec);
            let given = spec.map(|spec| spec.connection).unwrap_or_default();
            given.resolved(&Settings::default())
        });
        let (messages_max, bytes_max) = (policy.messages_in_flight_max, policy.bytes_in_flight_max);
        WindowLimits { messages_max, bytes_max }
    }
}

/// Returns the owner and epoch of a partition.
fn owner(partition: &Partition) -> Option<(PeerId, Epoch)> {
    let owner = partition.owner.as_ref()?;
    Some((PeerId { worker: owner.worker.clone(), session: owner.session }, partition.epoch?))
}
