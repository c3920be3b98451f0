//! Divides a cluster into scopes, each of which is planned with a view of its own.
//!
//! A set is a scope, because no worker of it can run anything else. All dataflow networks share one scope, since they share their
//! workers. These sets are planned together with the networks:
//!
//! - one that is still stored as a network;
//! - one with an edge to or from another set, because a detour around a dead link considers the workers at both ends;
//! - one with a worker that has registered for more than this set, which no library of Quorate does.
//!
//! Invariant: each partition and each live worker is in exactly one scope, and a partition fits only on workers of its own.
//! Pools and the named units of hosts are not divided: the checks for those read the state, and not a view.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Edge, Key, KeyRange, Kind, Name, Partition, RecordValue, Revision, Set, State, Worker,
    internal::shard_set::{is_dedicated, set_of, sets_of},
};

use super::{
    ClusterView,
    from_state::{record, records},
};

/// Identifies a part of the cluster that is planned by itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The dataflow networks, and the sets that cannot be planned by themselves.
    Shared,
    /// One set. It may have only workers so far, or only the partitions that they have yet to release.
    Set(Name),
}

/// The sets that are scopes, each with the names of its live workers.
type Separate = BTreeMap<Name, Arc<BTreeSet<Name>>>;

/// The scopes of one state. They change only with its workers, sets, networks and edges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scopes {
    separate: Arc<Separate>,
    /// The sets in the shared scope.
    shared: BTreeSet<Name>,
    /// Those of them that have an edge to or from another set.
    connected: BTreeSet<Name>,
}

/// The workers and partitions that a view contains. The default is the whole cluster.
#[derive(Debug, Clone, Default)]
pub struct Selection(Selected);

#[derive(Debug, Clone, Default)]
enum Selected {
    #[default]
    All,
    Set {
        name: Name,
        workers: Arc<BTreeSet<Name>>,
    },
    AllBut(Arc<Separate>),
}

/// Finds the view that contains a set or network, among the views of different scopes.
#[derive(Debug, Default)]
pub(crate) struct ViewIndex {
    of_sets: BTreeMap<Name, usize>,
    others: Vec<(usize, Selection)>,
}

impl Scopes {
    /// Reads all live workers, sets and edges, and no partition.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut scopes = Self::default();
        scopes.read_edges(state);
        let mut names = scopes.connected.clone();
        names.extend(state.all::<Set>().map(|(name, _)| name));
        names.extend(state.live_workers().flat_map(|(_, worker)| sets_of(worker)));
        for name in &names {
            scopes.read_set(state, name);
        }
        scopes
    }

    /// Reads all edges. After one has changed, call this, and then [`Self::read_set`] for both its ends.
    pub fn read_edges(&mut self, state: &State) {
        self.connected.clear();
        for (edge, _) in state.all::<Edge>() {
            if edge.from.set() != edge.to.set() {
                self.connected.extend([edge.from.set().clone(), edge.to.set().clone()]);
            }
        }
    }

    /// Finds the scope of one name again, after the set or network of that name, or a worker with a label for it, has changed.
    /// The end of a network's partition also counts.
    pub fn read_set(&mut self, state: &State, name: &Name) {
        let mut workers = BTreeSet::new();
        let mut is_shared = self.connected.contains(name);
        for (worker_name, worker) in state.live_workers_of(name) {
            is_shared |= !is_dedicated(worker);
            workers.insert(worker_name);
        }
        let has_record = state.get(&Key::set(name)).is_some();
        let is_set = has_record || !workers.is_empty();
        is_shared |= !has_record && is_set && is_network(state, name);

        if is_shared {
            self.shared.insert(name.clone());
        } else {
            self.shared.remove(name);
        }
        if is_set && !is_shared {
            Arc::make_mut(&mut self.separate).insert(name.clone(), Arc::new(workers));
        } else if self.separate.contains_key(name) {
            Arc::make_mut(&mut self.separate).remove(name);
        }
    }

    /// Returns all scopes.
    pub fn all(&self) -> impl Iterator<Item = Scope> {
        let sets = self.separate.keys().cloned().map(Scope::Set);
        std::iter::once(Scope::Shared).chain(sets)
    }

    /// Returns the sets in the shared scope.
    #[must_use]
    pub fn shared_sets(&self) -> &BTreeSet<Name> {
        &self.shared
    }

    /// Returns the scope of a set or network.
    #[must_use]
    pub fn of_network(&self, name: &Name) -> Scope {
        if self.separate.contains_key(name) { Scope::Set(name.clone()) } else { Scope::Shared }
    }

    /// Returns the scope of a worker.
    #[must_use]
    pub fn of_worker(&self, worker: &Worker) -> Scope {
        set_of(worker).map_or(Scope::Shared, |set| self.of_network(&set))
    }

    /// Returns whether a scope is a set without a live worker, in which nothing can be planned.
    #[must_use]
    pub fn lacks_workers(&self, scope: &Scope) -> bool {
        match scope {
            Scope::Shared => false,
            Scope::Set(name) => self.separate.get(name).is_none_or(|workers| workers.is_empty()),
        }
    }

    /// Returns what the view of a scope contains.
    #[must_use]
    pub fn select(&self, scope: &Scope) -> Selection {
        Selection(match scope {
            Scope::Shared => Selected::AllBut(Arc::clone(&self.separate)),
            Scope::Set(name) => {
                let workers = self.separate.get(name).cloned().unwrap_or_default();
                Selected::Set { name: name.clone(), workers }
            }
        })
    }
}

impl Selection {
    /// Returns the selected sets and networks that have partitions. Reads one partition of each.
    #[must_use]
    pub fn networks(&self, state: &State) -> Vec<Name> {
        if let Selected::Set { name, .. } = &self.0 {
            return vec![name.clone()];
        }

        let mut names = Vec::new();
        let mut rest = KeyRange::all(Kind::Partition);
        loop {
            let first = state.range(&rest).find_map(|(key, _)| key.as_partition());
            let Some(id) = first else { return names };
            // The keys of its partitions begin with `NAME/`, and `0` is the character after the slash.
            let start = format!("{}0", id.network).into();
            rest = KeyRange::Bounds { kind: Kind::Partition, start, end: Default::default() };
            if self.contains(&id.network) {
                names.push(id.network);
            }
        }
    }

    /// Returns whether a set or network is selected.
    pub(crate) fn contains(&self, network: &Name) -> bool {
        match &self.0 {
            Selected::All => true,
            Selected::Set { name, .. } => name == network,
            Selected::AllBut(sets) => !sets.contains_key(network),
        }
    }

    pub(super) fn contains_worker(&self, worker: &Worker) -> bool {
        match (&self.0, set_of(worker)) {
            (_, Some(set)) => self.contains(&set),
            (Selected::Set { .. }, None) => false,
            (_, None) => true,
        }
    }

    pub(super) fn is_one_set(&self) -> bool {
        matches!(self.0, Selected::Set { .. })
    }

    /// Returns the selected workers whose labels can change what partitions require. Some of them may be down.
    pub(super) fn distinct_workers<'a>(&self, state: &'a State) -> Vec<&'a Worker> {
        if self.is_one_set() {
            return self.workers(state).into_iter().map(|(_, worker, _)| worker).collect();
        }
        state.distinct_workers().filter(|worker| self.contains_worker(worker)).collect()
    }

    /// Returns the selected live workers, with their modification revisions.
    pub(super) fn workers<'a>(&self, state: &'a State) -> Vec<(Name, &'a Worker, Revision)> {
        let read = |name: &Name| record::<Worker>(state, &Key::worker(name));
        if let Selected::Set { workers, .. } = &self.0 {
            return workers.iter().filter_map(read).collect();
        }
        let selected = state.live_workers().filter(|(_, worker)| self.contains_worker(worker));
        selected.filter_map(|(name, _)| read(&name)).collect()
    }

    /// Returns the selected records of sets, or those of networks, with their modification revisions.
    pub(super) fn definitions<'a, T: RecordValue<Id = Name>>(
        &self,
        state: &'a State,
    ) -> Vec<(Name, &'a T, Revision)> {
        if let Selected::Set { name, .. } = &self.0 {
            return Vec::from_iter(record::<T>(state, &Key::of::<T>(name)));
        }
        records::<T>(state).filter(|(name, ..)| self.contains(name)).collect()
    }
}

impl ViewIndex {
    pub(crate) fn of<'a>(views: impl IntoIterator<Item = &'a ClusterView>) -> Self {
        let mut index = Self::default();
        for (at, view) in views.into_iter().enumerate() {
            match &view.selection.0 {
                Selected::Set { name, .. } => _ = index.of_sets.insert(name.clone(), at),
                _ => index.others.push((at, view.selection.clone())),
            }
        }
        index
    }

    pub(crate) fn position(&self, network: &Name) -> Option<usize> {
        if let Some(at) = self.of_sets.get(network) {
            return Some(*at);
        }
        let found = self.others.iter().find(|(_, selection)| selection.contains(network));
        found.map(|(at, _)| *at)
    }
}

/// Returns whether there is a network of this name, or a partition that the workers of a deleted one have yet to release.
fn is_network(state: &State, name: &Name) -> bool {
    let first = state.all_in::<Partition>(name).next();
    state.get(&Key::network(name)).is_some()
        || first.is_some_and(|(_, partition)| !partition.processes.is_empty())
}
