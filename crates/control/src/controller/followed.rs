//! A planner's views, one for each scope, kept up to date from the history. Pure.
//!
//! ```text
//! history --read--> the changed keys of each view --follow (if cheap), or current--> view
//! ```
//!
//! A view is built when a plan first needs it, and gets only the keys of its scope. Cheap changes are applied in every reconcile pass.
//! A changed set or network, very many changes, and a rebuild wait for the next plan, which runs on another thread than consensus.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Edge, Key, Kind, Level, Link, Load, LoadId, Name, Network, Partition, Revision, Set, State,
    Throughput,
    internal::{
        network_of_key,
        policy::{PolicySnapshot, PolicySubject},
        shard_set::sets_of,
    },
};
use quorate_plan::{
    cluster::{ClusterError, ClusterView},
    internal::{FleetViews, Scope, Scopes, Selection},
};
use quorate_platform::log;

use super::changes::{self, Changed};

/// More changes than this are not cheap.
const CHEAP_CHANGES_MAX: usize = 50_000;

/// Input for planning one scope, which can be updated incrementally.
pub(super) trait View: Sized {
    fn build(state: &State, selection: Selection) -> Result<Self, ClusterError>;

    /// Returns false if the view must be rebuilt.
    fn update(&mut self, state: &State, selection: Selection, changed: &[&Key]) -> bool;

    fn cluster(&self) -> &ClusterView;
}

/// The views of the scopes that have been planned.
#[derive(Debug)]
pub(super) struct Followed<V> {
    /// The revision and the feature level of the state that was last read.
    seen: Option<(Revision, Level)>,
    scopes: Scopes,
    views: BTreeMap<Scope, Entry<V>>,
}

#[derive(Debug)]
struct Entry<V> {
    view: V,
    /// The changed keys that the view lacks, oldest first.
    pending: Vec<Key>,
    /// Whether they wait for the next plan.
    is_deferred: bool,
}

/// Finds the scopes whose policy records have changed.
#[derive(Debug, Default)]
pub(super) struct PolicyChanges {
    seen: Option<PolicySnapshot>,
}

impl<V> Default for Followed<V> {
    fn default() -> Self {
        Self { seen: None, scopes: Scopes::default(), views: BTreeMap::new() }
    }
}

impl<V: View> Followed<V> {
    /// Starts at `state`, without any view.
    pub(super) fn of(state: &State) -> Self {
        let seen = Some((state.revision(), state.level()));
        Self { seen, scopes: Scopes::of(state), views: BTreeMap::new() }
    }

    /// Returns the scopes of the state that was last read.
    pub(super) fn scopes(&self) -> &Scopes {
        &self.scopes
    }

    /// Reads the new changes, and applies those that are cheap.
    pub(super) fn follow(&mut self, state: &State) {
        self.read(state);
        let is_structure =
            |key: &Key| matches!(key.kind, Kind::Set | Kind::Network | Kind::Connection);
        let mut budget = CHEAP_CHANGES_MAX;
        self.views.retain(|scope, entry| {
            let count = entry.pending.len();
            if entry.is_deferred || count == 0 {
                // No plan may ever come, and a rebuild costs no more than so many changes.
                return count <= CHEAP_CHANGES_MAX;
            }
            entry.is_deferred = count > budget || entry.pending.iter().any(is_structure);
            if entry.is_deferred {
                return true;
            }
            budget -= count;
            entry.update(state, self.scopes.select(scope))
        });
    }

    /// Gives each view the keys that have changed in its scope. Drops all views if the history does not have them.
    pub(super) fn read(&mut self, state: &State) {
        let seen = self.seen.filter(|(_, level)| *level == state.level()).map(|(seen, _)| seen);
        let Some(seen) = seen.filter(|seen| changes::since(state, *seen).is_some()) else {
            *self = Self::of(state);
            return;
        };
        self.seen = Some((state.revision(), state.level()));
        let changes = || changes::since(state, seen).into_iter().flatten();

        self.divide(state, changes());
        if self.views.is_empty() {
            return;
        }
        for change in changes() {
            self.route(state, &change);
        }
        for id in changes::recleared(state, seen) {
            self.note(&self.scopes.of_network(&id.network), &Key::partition(&id));
        }
    }

    /// Returns the views of the `wanted` scopes of `state`. Logs an error, and omits a view, if the state violates its invariants.
    pub(super) fn current(
        &mut self,
        state: &State,
        wanted: &BTreeSet<Scope>,
    ) -> Vec<(&Scope, &mut V)> {
        self.read(state);
        for scope in wanted {
            let selection = self.scopes.select(scope);
            let known = self.views.get_mut(scope);
            if known.is_some_and(|entry| entry.update(state, selection.clone())) {
                continue;
            }
            self.views.remove(scope);
            match V::build(state, selection) {
                Ok(view) => {
                    let entry = Entry { view, pending: Vec::new(), is_deferred: false };
                    self.views.insert(scope.clone(), entry);
                }
                Err(error) => log::error!(%error, "the state is inconsistent"),
            }
        }
        let views = self.views.iter_mut().filter(|(scope, _)| wanted.contains(scope));
        views.map(|(scope, entry)| (scope, &mut entry.view)).collect()
    }

    /// Returns the view of a scope, if there is one and it lacks none of the changes that were read.
    pub(super) fn unchanged(&self, scope: &Scope) -> Option<&V> {
        let entry = self.views.get(scope)?;
        entry.pending.is_empty().then_some(&entry.view)
    }

    /// Drops the views for which `is_needed` is false.
    pub(super) fn retain(&mut self, is_needed: impl Fn(&Scope) -> bool) {
        self.views.retain(|scope, _| is_needed(scope));
    }

    /// Updates the scopes, and drops the views that have gained or lost a set.
    fn divide<'a>(&mut self, state: &State, changes: impl Iterator<Item = Changed<'a>>) {
        let mut names = BTreeSet::new();
        let mut has_new_edges = false;
        for change in changes {
            let key = change.key;
            match key.kind {
                Kind::Worker => names.extend(change.workers().flat_map(sets_of)),
                Kind::Set => names.extend(key.id::<Set>()),
                Kind::Network => names.extend(key.id::<Network>()),
                Kind::Partition if change.ends_partition_of_network() => {
                    names.extend(key.as_partition().map(|id| id.network));
                }
                Kind::Edge => {
                    let Some(edge) = key.id::<Edge>() else { continue };
                    names.extend([edge.from.set().clone(), edge.to.set().clone()]);
                    has_new_edges = true;
                }
                _ => {}
            }
        }

        if has_new_edges {
            self.scopes.read_edges(state);
        }
        for name in &names {
            self.read_set(state, name);
        }
    }

    fn read_set(&mut self, state: &State, name: &Name) {
        let before = self.scopes.of_network(name);
        let was_shared_set = self.scopes.shared_sets().contains(name);
        self.scopes.read_set(state, name);
        if self.scopes.of_network(name) == before {
            return;
        }
        self.views.remove(&Scope::Set(name.clone()));

        // Most are sets that were just created or deleted, and those were never in the shared scope.
        let has_partitions_there = match before {
            Scope::Shared => self.is_in_shared_view(name),
            Scope::Set(_) => state.all_in::<Partition>(name).next().is_some(),
        };
        if was_shared_set || self.scopes.shared_sets().contains(name) || has_partitions_there {
            self.views.remove(&Scope::Shared);
        }
    }

    fn is_in_shared_view(&self, network: &Name) -> bool {
        let shared = self.views.get(&Scope::Shared);
        shared.is_some_and(|entry| entry.view.cluster().count_in(network) > 0)
    }

    /// Notes a change in the scopes whose plans it can affect.
    fn route(&mut self, state: &State, change: &Changed<'_>) {
        let key = change.key;
        match key.kind {
            // Roles and accounts determine which networks a worker may run. Tokens do not.
            Kind::Account if change.keeps_roles() => {}
            Kind::Setting | Kind::Role | Kind::Account => {
                for entry in self.views.values_mut() {
                    entry.pending.push(key.clone());
                }
            }
            Kind::Worker => {
                for worker in change.workers() {
                    self.note(&self.scopes.of_worker(worker), key);
                }
            }
            Kind::Link => {
                let ends = key.id::<Link>().into_iter().flat_map(|id| [id.from, id.to]);
                for worker in ends.filter_map(|name| state.worker(&name)) {
                    self.note(&self.scopes.of_worker(worker), key);
                }
            }
            Kind::Set => {
                let Some(name) = key.id::<Set>() else { return };
                let scope = self.scopes.of_network(&name);
                // A set that is gone has no scope, and would make the shared view index all its partitions again.
                if scope != Scope::Shared
                    || state.get(key).is_some()
                    || self.is_in_shared_view(&name)
                {
                    self.note(&scope, key);
                }
            }
            _ => {
                if let Some(name) = network_of(key) {
                    self.note(&self.scopes.of_network(&name), key);
                }
            }
        }
    }

    fn note(&mut self, scope: &Scope, key: &Key) {
        if let Some(entry) = self.views.get_mut(scope) {
            entry.pending.push(key.clone());
        }
    }
}

impl<V: View> Entry<V> {
    /// Applies the pending changes. Returns false if the view must be rebuilt.
    fn update(&mut self, state: &State, selection: Selection) -> bool {
        self.is_deferred = false;
        let pending = std::mem::take(&mut self.pending);
        self.view.update(state, selection, &pending.iter().collect::<Vec<_>>())
    }
}

impl PolicyChanges {
    /// Returns the scopes with a policy record that has changed since the last call. The first call returns all.
    pub(super) fn follow(&mut self, state: &State, scopes: &Scopes) -> BTreeSet<Scope> {
        let Some(seen) = self.seen.replace(PolicySnapshot::of(state)) else {
            return scopes.all().collect();
        };
        let mut changed = BTreeSet::new();
        for subject in seen.changes(state) {
            match subject {
                PolicySubject::Network(name) => _ = changed.insert(scopes.of_network(&name)),
                PolicySubject::Worker(name) => {
                    changed.extend(state.worker(&name).map(|worker| scopes.of_worker(worker)));
                }
                PolicySubject::Cluster => return scopes.all().collect(),
            }
        }
        changed
    }
}

/// Returns the set or network whose plans depend on a record. The sets at both ends of an edge are in one scope.
fn network_of(key: &Key) -> Option<Name> {
    match key.kind {
        Kind::Partition => Some(key.as_partition()?.network),
        Kind::Load => match key.id::<Load>()? {
            LoadId::Partition(id) => Some(id.network),
            _ => None,
        },
        Kind::Throughput => Some(key.id::<Throughput>()?.network),
        Kind::Connection => Some(key.as_connection()?.network),
        Kind::Network => key.id::<Network>(),
        Kind::Edge => Some(key.id::<Edge>()?.from.set().clone()),
        Kind::Entry if changes::is_options(key) => network_of_key(&key.bytes),
        _ => None,
    }
}

/// The view for grants.
impl View for ClusterView {
    fn build(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Self::of_selected_owners(state, selection)
    }

    fn update(&mut self, state: &State, selection: Selection, changed: &[&Key]) -> bool {
        self.follow_selection(state, selection, changed)
    }

    fn cluster(&self) -> &ClusterView {
        self
    }
}

impl View for FleetViews {
    fn build(state: &State, selection: Selection) -> Result<Self, ClusterError> {
        Self::of_selection(state, selection)
    }

    fn update(&mut self, state: &State, selection: Selection, changed: &[&Key]) -> bool {
        self.follow_selection(state, selection, changed)
    }

    fn cluster(&self) -> &ClusterView {
        FleetViews::cluster(self)
    }
}
