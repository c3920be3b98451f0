//! Divides a cluster into scopes, each of which is planned with a view of its own.
//!
//! A set is a scope, because no worker of it can run anything else. Sets that are joined by edges form one scope, because a detour
//! around a dead link considers the workers at both ends. All dataflow networks share one scope, since they share their workers.
//! These sets are planned together with the networks, and so are the sets that are joined to them:
//!
//! - one that is still stored as a network;
//! - one with a worker that has registered for more than this set, which no library of Quorate does.
//!
//! Invariant: each partition and each live worker is in exactly one scope, and a partition fits only on workers of its own.
//! Pools and the named units of hosts are not divided: the checks for those read the state, and not a view.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Name, Network, Partition, Set, State, Worker,
    internal::{
        link::neighbor_sets,
        shard_set::{is_dedicated, set_of},
    },
};

use super::selection::{Selection, with_partitions};

/// Identifies a part of the cluster that is planned by itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The dataflow networks, and the sets that cannot be planned apart from them.
    Shared,
    /// This set, and the sets with later names that are joined to it. A set may have only workers so far, or only the partitions
    /// that they have yet to release.
    Sets(Name),
}

/// The scopes of one state. They change only with its workers, sets, networks and edges, and when the last partition of a name ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scopes {
    /// The scope of each set and network.
    of_names: BTreeMap<Name, Scope>,
    /// Invariant: the reverse of `of_names`. It always has the shared scope.
    selections: BTreeMap<Scope, Selection>,
}

impl Default for Scopes {
    fn default() -> Self {
        let shared = Selection::of_names(BTreeSet::new(), true);
        Self { of_names: BTreeMap::new(), selections: [(Scope::Shared, shared)].into() }
    }
}

impl Scopes {
    /// Reads a few records of each set and network.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut names: BTreeSet<Name> = with_partitions(state).into_iter().collect();
        names.extend(state.all::<Set>().map(|(name, _)| name));
        names.extend(state.all::<Network>().map(|(name, _)| name));
        names.extend(state.sets_with_workers().cloned());

        let mut scopes = Self::default();
        scopes.read(state, names);
        scopes
    }

    /// Finds the scopes of these names again, after a change of the set or network, of a worker with a label for it, or of an edge.
    /// Returns the names whose scope has changed, each with its former scope.
    pub fn read(&mut self, state: &State, mut names: BTreeSet<Name>) -> Vec<(Name, Option<Scope>)> {
        let mut changed = Vec::new();
        while let Some(name) = names.pop_first() {
            let group = joined_sets(state, name);
            let scope = scope_of_group(state, &group);
            for member in group {
                names.remove(&member);
                let before = self.of_names.get(&member).cloned();
                if before != scope {
                    self.reassign(&member, scope.clone());
                    changed.push((member, before));
                }
            }
        }
        changed
    }

    /// Returns all scopes.
    pub fn all(&self) -> impl Iterator<Item = (&Scope, &Selection)> {
        self.selections.iter()
    }

    /// Returns the scope of a name that has a record, a partition or a live worker.
    #[must_use]
    pub fn find(&self, name: &Name) -> Option<&Scope> {
        self.of_names.get(name)
    }

    /// Returns the scope of a set or network. That of an unknown name is the shared one.
    #[must_use]
    pub fn of_network(&self, name: &Name) -> &Scope {
        self.find(name).unwrap_or(&Scope::Shared)
    }

    /// Returns the scope of a worker.
    #[must_use]
    pub fn of_worker(&self, worker: &Worker) -> &Scope {
        let set = set_of(worker).filter(|_| is_dedicated(worker));
        set.map_or(&Scope::Shared, |set| self.of_network(&set))
    }

    /// Returns what a scope contains.
    #[must_use]
    pub fn select(&self, scope: &Scope) -> Selection {
        let known = self.selections.get(scope).cloned();
        known.unwrap_or_else(|| Selection::of_names(BTreeSet::new(), false))
    }

    fn reassign(&mut self, name: &Name, scope: Option<Scope>) {
        if let Some(before) = self.of_names.remove(name)
            && let Some(selection) = self.selections.get_mut(&before)
        {
            let is_empty = selection.remove(name);
            if is_empty && before != Scope::Shared {
                self.selections.remove(&before);
            }
        }
        if let Some(scope) = scope {
            let none = || Selection::of_names(BTreeSet::new(), false);
            self.selections.entry(scope.clone()).or_insert_with(none).insert(name.clone());
            self.of_names.insert(name.clone(), scope);
        }
    }
}

impl Selection {
    /// Selects the scopes of some sets and networks. It reads nothing of other scopes.
    #[must_use]
    pub fn around<'a>(state: &State, networks: impl IntoIterator<Item = &'a Name>) -> Self {
        Self::of_scopes(state, networks.into_iter().cloned(), false)
    }

    /// Like [`Self::around`], and also selects the scopes of these workers. Unknown workers are skipped.
    #[must_use]
    pub fn around_workers<'a>(
        state: &State,
        networks: impl IntoIterator<Item = &'a Name>,
        workers: impl IntoIterator<Item = &'a Name>,
    ) -> Self {
        let mut names: Vec<Name> = networks.into_iter().cloned().collect();
        let mut is_shared = false;
        for worker in workers.into_iter().filter_map(|name| state.worker(name)) {
            names.extend(set_of(worker));
            is_shared |= !is_dedicated(worker);
        }
        Self::of_scopes(state, names, is_shared)
    }

    fn of_scopes(state: &State, wanted: impl IntoIterator<Item = Name>, is_shared: bool) -> Self {
        let mut names = BTreeSet::new();
        let add = |names: &mut BTreeSet<Name>, name: Name| {
            if !names.contains(&name) {
                names.extend(joined_sets(state, name));
            }
        };
        for name in wanted {
            add(&mut names, name);
        }

        let is_shared = is_shared || names.iter().any(|name| is_in_shared_scope(state, name));
        if is_shared {
            names.extend(state.all::<Network>().map(|(name, _)| name));
            for set in state.sets_with_shared_workers() {
                add(&mut names, set.clone());
            }
        }
        Self::of_names(names, is_shared)
    }
}

/// Returns a set, and all that a path of edges joins to it.
fn joined_sets(state: &State, name: Name) -> BTreeSet<Name> {
    let mut group = BTreeSet::from([name.clone()]);
    let mut unvisited = vec![name];
    while let Some(set) = unvisited.pop() {
        for neighbor in neighbor_sets(state, &set) {
            if group.insert(neighbor.clone()) {
                unvisited.push(neighbor.clone());
            }
        }
    }
    group
}

/// Returns `None` for a name that has no record, partition or live worker.
fn scope_of_group(state: &State, group: &BTreeSet<Name>) -> Option<Scope> {
    if group.iter().any(|name| is_in_shared_scope(state, name)) {
        return Some(Scope::Shared);
    }
    let first = group.first()?;
    let exists = state.get(&Key::set(first)).is_some() || has_workers(state, first);
    exists.then(|| Scope::Sets(first.clone()))
}

/// Returns whether a name is in the shared scope, whatever it is joined to.
fn is_in_shared_scope(state: &State, name: &Name) -> bool {
    if state.has_shared_workers(name) {
        return true;
    }
    if state.get(&Key::set(name)).is_some() {
        return false;
    }

    // A deleted set or network has partitions until its workers have released them.
    let is_shared = |(_, partition): (_, &Partition)| {
        !partition.processes.is_empty() || !has_workers(state, name)
    };
    state.get(&Key::network(name)).is_some()
        || state.all_in::<Partition>(name).next().is_some_and(is_shared)
}

fn has_workers(state: &State, set: &Name) -> bool {
    state.live_workers_of(set).next().is_some()
}
