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
    Edge, Key, Kind, Level, Link, Load, LoadId, Name, Network, Revision, Set, State, Throughput,
    Worker,
    internal::{
        network_of_key,
        policy::{PolicySnapshot, PolicySubject},
        shard_set::{is_dedicated, set_of, sets_of},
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
            self.note(&id.network, &Key::partition(&id));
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
        let Some((first, last)) = wanted.first().zip(wanted.last()) else { return Vec::new() };
        let views = self.views.range_mut(first..=last).filter(|(scope, _)| wanted.contains(scope));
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
        for change in changes {
            let key = change.key;
            match key.kind {
                Kind::Worker => names.extend(change.workers().flat_map(sets_of)),
                Kind::Set => names.extend(key.id::<Set>()),
                Kind::Network => names.extend(key.id::<Network>()),
                Kind::Partition if change.after.is_none() => {
                    names.extend(key.as_partition().map(|id| id.network));
                }
                Kind::Edge => {
                    let Some(edge) = key.id::<Edge>() else { continue };
                    names.extend(edge.ends().map(|end| end.set().clone()));
                }
                _ => {}
            }
        }

        for (name, before) in self.scopes.read(state, names) {
            let after = self.scopes.find(&name);
            // The shared view follows a network that is created or deleted, by its key.
            let has_moved = before.is_some() && after.is_some();
            for scope in before.iter().chain(after) {
                if has_moved || *scope != Scope::Shared {
                    self.views.remove(scope);
                }
            }
        }
    }

    /// Notes a change in the scopes whose plans it can affect.
    fn route(&mut self, state: &State, change: &Changed<'_>) {
        let key = change.key;
        match key.kind {
            // Roles and accounts determine which networks a worker may run. Tokens do not.
            Kind::Account if change.keeps_roles() => {}
            Kind::Setting if !change.is_placement_setting() => {}
            Kind::Setting | Kind::Role | Kind::Account => {
                for entry in self.views.values_mut() {
                    entry.pending.push(key.clone());
                }
            }
            Kind::Worker => {
                for worker in change.workers() {
                    self.note_worker(worker, key);
                }
            }
            Kind::Link => {
                let ends = key.id::<Link>().into_iter().flat_map(|id| [id.from, id.to]);
                for worker in ends.filter_map(|name| state.worker(&name)) {
                    self.note_worker(worker, key);
                }
            }
            _ => {
                if let Some(name) = network_of(key) {
                    self.note(&name, key);
                }
            }
        }
    }

    fn note_worker(&mut self, worker: &Worker, key: &Key) {
        if let Some(set) = set_of(worker).filter(|_| is_dedicated(worker)) {
            self.note(&set, key);
        } else if let Some(entry) = self.views.get_mut(&Scope::Shared) {
            entry.pending.push(key.clone());
        }
    }

    /// Notes a changed key in the view of a set or network. A name that is gone has no scope, but the shared view may still have it.
    fn note(&mut self, name: &Name, key: &Key) {
        let scope = self.scopes.find(name);
        let Some(entry) = self.views.get_mut(scope.unwrap_or(&Scope::Shared)) else { return };
        if scope.is_some() || entry.view.cluster().selection().contains(name) {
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
    /// Starts at `state`.
    pub(super) fn since(state: &State) -> Self {
        Self { seen: Some(PolicySnapshot::of(state)) }
    }

    /// Returns the scopes with a policy record that has changed since the last call. Without a start, the first call returns all.
    pub(super) fn follow(&mut self, state: &State, scopes: &Scopes) -> BTreeSet<Scope> {
        let all = || scopes.all().map(|(scope, _)| scope.clone()).collect();
        let Some(seen) = self.seen.replace(PolicySnapshot::of(state)) else { return all() };
        let mut changed = BTreeSet::new();
        for subject in seen.changes(state) {
            let scope = match subject {
                PolicySubject::Network(name) => scopes.find(&name),
                PolicySubject::Worker(name) => {
                    state.worker(&name).map(|worker| scopes.of_worker(worker))
                }
                PolicySubject::Cluster => return all(),
            };
            changed.extend(scope.cloned());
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
        Kind::Set => key.id::<Set>(),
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
