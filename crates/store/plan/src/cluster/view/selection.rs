//! Some [scopes](super::scopes) of a cluster, and the ways to read only their records.
//!
//! Invariant: no method visits a worker, partition or policy record that is not selected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Key, KeyRange, Kind, Name, Partition, PartitionId, RecordValue, Revision, State, Worker,
    internal::{
        policy::{PartitionFacts, active, active_in},
        shard_set::{is_dedicated, set_of},
        started_unsettled, started_unsettled_in,
    },
};

use super::{
    ClusterView,
    from_state::{record, records},
};

/// The workers and partitions of some scopes. The default is the whole cluster. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection(Option<Selected>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Selected {
    /// The sets and networks.
    names: Arc<BTreeSet<Name>>,
    /// Whether the workers that are dedicated to no set are included.
    is_shared: bool,
}

/// Finds the view that contains a set or network, among the views of different scopes.
#[derive(Debug, Default)]
pub(crate) struct ViewIndex {
    of_sets: BTreeMap<Name, usize>,
    others: Vec<(usize, Selection)>,
}

impl Selection {
    pub(super) fn of_names(names: BTreeSet<Name>, is_shared: bool) -> Self {
        Self(Some(Selected { names: Arc::new(names), is_shared }))
    }

    pub(super) fn insert(&mut self, name: Name) {
        if let Some(selected) = &mut self.0 {
            Arc::make_mut(&mut selected.names).insert(name);
        }
    }

    /// Returns whether no name is left.
    pub(super) fn remove(&mut self, name: &Name) -> bool {
        let Some(selected) = &mut self.0 else { return false };
        Arc::make_mut(&mut selected.names).remove(name);
        selected.names.is_empty()
    }

    /// Returns the selected sets and networks. Of the whole cluster, it returns those that have partitions.
    #[must_use]
    pub fn networks(&self, state: &State) -> Vec<Name> {
        match &self.0 {
            Some(selected) => selected.names.iter().cloned().collect(),
            None => with_partitions(state),
        }
    }

    /// Returns the selected workers that have a session, sorted by name.
    #[must_use]
    pub fn live_workers<'a>(&self, state: &'a State) -> Vec<(Name, &'a Worker)> {
        let Some(Selected { names, is_shared }) = &self.0 else {
            return state.live_workers().collect();
        };
        let mut workers: Vec<_> = names.iter().flat_map(|set| state.live_workers_of(set)).collect();
        if *is_shared {
            workers.extend(state.shared_workers());
        }
        workers.sort_by(|a, b| a.0.cmp(&b.0));
        workers.dedup_by(|a, b| a.0 == b.0);
        workers
    }

    /// Returns whether only sets are selected, and none has a live worker. Nothing can be planned for those.
    #[must_use]
    pub fn lacks_workers(&self, state: &State) -> bool {
        let is_empty = |set: &Name| state.live_workers_of(set).next().is_none();
        self.only_sets().is_some_and(|sets| sets.iter().all(is_empty))
    }

    /// Returns whether a set or network is selected.
    #[must_use]
    pub fn contains(&self, network: &Name) -> bool {
        self.0.as_ref().is_none_or(|selected| selected.names.contains(network))
    }

    /// Returns whether a worker is selected.
    #[must_use]
    pub fn contains_worker(&self, worker: &Worker) -> bool {
        let Some(selected) = &self.0 else { return true };
        match set_of(worker).filter(|_| is_dedicated(worker)) {
            Some(set) => selected.names.contains(&set),
            None => selected.is_shared,
        }
    }

    /// Returns the selected partitions that are in an operation or in trouble, sorted.
    pub fn active<'a>(
        &self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a PartitionId, &'a PartitionFacts)> {
        let all = self.0.is_none().then(|| active(state));
        all.into_iter().flatten().chain(self.names().flat_map(|name| active_in(state, name)))
    }

    /// Returns the selected partitions that are unowned or moving, and have had an owner or have a target. They are grouped by
    /// their sets and networks.
    pub fn started_unsettled<'a>(
        &self,
        state: &'a State,
    ) -> impl Iterator<Item = (&'a Key, &'a Partition)> {
        let all = self.0.is_none().then(|| started_unsettled(state));
        let some = self.names().flat_map(|name| started_unsettled_in(state, name));
        all.into_iter().flatten().chain(some).map(|(key, _, partition)| (key, partition))
    }

    /// Returns the sets, unless the shared scope is selected too.
    pub(super) fn only_sets(&self) -> Option<&BTreeSet<Name>> {
        self.0.as_ref().filter(|selected| !selected.is_shared).map(|selected| &*selected.names)
    }

    /// Returns the selected workers whose labels can change what partitions require. Some of them may be down.
    pub(super) fn distinct_workers<'a>(&self, state: &'a State) -> Vec<&'a Worker> {
        let Some(Selected { names, is_shared }) = &self.0 else {
            return state.distinct_workers().collect();
        };
        let mut workers: Vec<_> =
            names.iter().flat_map(|set| state.distinct_workers_of(set)).collect();
        if *is_shared {
            workers.extend(state.distinct_shared_workers());
        }
        workers
    }

    /// Returns the selected records of sets, or those of networks, with their modification revisions.
    pub(super) fn definitions<'a, T: RecordValue<Id = Name>>(
        &self,
        state: &'a State,
    ) -> Vec<(Name, &'a T, Revision)> {
        if self.0.is_none() {
            return records::<T>(state).collect();
        }
        self.names().filter_map(|name| record::<T>(state, &Key::of::<T>(name))).collect()
    }

    /// Returns nothing for the whole cluster.
    fn names(&self) -> impl Iterator<Item = &Name> {
        self.0.iter().flat_map(|selected| selected.names.iter())
    }
}

impl ViewIndex {
    pub(crate) fn of<'a>(views: impl IntoIterator<Item = &'a ClusterView>) -> Self {
        let mut index = Self::default();
        for (at, view) in views.into_iter().enumerate() {
            match view.selection.only_sets() {
                Some(sets) => index.of_sets.extend(sets.iter().map(|set| (set.clone(), at))),
                None => index.others.push((at, view.selection.clone())),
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

/// Returns the sets and networks that have partitions. Reads one partition of each.
pub(super) fn with_partitions(state: &State) -> Vec<Name> {
    let mut names = Vec::new();
    let mut rest = KeyRange::all(Kind::Partition);
    loop {
        let first = state.range(&rest).find_map(|(key, _)| key.as_partition());
        let Some(id) = first else { return names };
        // The keys of its partitions begin with `NAME/`, and `0` is the character after the slash.
        let start = format!("{}0", id.network).into();
        rest = KeyRange::Bounds { kind: Kind::Partition, start, end: Default::default() };
        names.push(id.network);
    }
}
