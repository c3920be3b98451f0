//! The index of workers, which keeps those that are down out of the way of the live ones.
//!
//! Workers that take a new name at each start leave thousands of records behind. Whatever runs when a worker joins reads
//! workers through this index, and so does not pay for them. The index also separates the workers of each set, which are
//! [dedicated](is_dedicated) to it, from the shared workers, which run dataflow networks.
//!
//! Invariant: the index is derived from the records, and holds no empty group.

#[cfg(test)]
mod tests;

use std::{borrow::Cow, sync::Arc};

use imbl::{OrdMap, OrdSet};

use super::{
    labels::service_labels,
    set::workers::{is_dedicated, set_of, sets_of},
};
use crate::{
    base::{
        id::Revision,
        key::{Key, Kind},
        name::Name,
    },
    store::{
        key_map::KeyMap,
        record::{Record, Versioned, Worker},
        state::State,
    },
};

type Group = KeyMap<Arc<Worker>>;

/// All workers of a state. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Workers {
    live: Group,
    live_by_set: OrdMap<Name, Group>,
    /// The live workers that are not dedicated to one set.
    shared: Group,
    /// Those of them that have a label for a set.
    shared_by_set: OrdMap<Name, Group>,
    /// Ordered by the revision of their last change, which is normally the end of their session.
    down: OrdSet<(Revision, Key)>,
    down_by_service: OrdMap<Service, Group>,
}

/// What a worker runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Service {
    is_dedicated: bool,
    set: Option<Name>,
    labels: Vec<String>,
}

impl Workers {
    /// Indexes the workers of a state from its records.
    pub(crate) fn of(state: &State) -> Self {
        let mut index = Self::default();
        for (key, record) in state.records_of(Kind::Worker) {
            index.add(key, record);
        }
        index
    }

    pub(crate) fn len(&self) -> usize {
        self.live.len() + self.down.len()
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live.len()
    }

    /// Returns the worker that has been down for the longest time.
    pub(crate) fn longest_down(&self) -> Option<Name> {
        self.down.get_min()?.1.id::<Worker>()
    }

    /// Adds a record, if it is a worker.
    pub(crate) fn add(&mut self, key: &Key, record: &Versioned<Record>) {
        let Record::Worker(worker) = &record.value else { return };
        let add_to = |group: &mut Group| group.insert(Cow::Borrowed(key), Arc::clone(worker));
        if worker.session.is_some() {
            add_to(&mut self.live);
            for set in sets_of(worker) {
                add_to(self.live_by_set.entry(set).or_default());
            }
            if !is_dedicated(worker) {
                add_to(&mut self.shared);
                for set in sets_of(worker) {
                    add_to(self.shared_by_set.entry(set).or_default());
                }
            }
        } else {
            self.down.insert((record.modified, key.clone()));
            add_to(self.down_by_service.entry(Service::of(worker)).or_default());
        }
    }

    /// Removes a record that was added.
    pub(crate) fn remove(&mut self, key: &Key, record: &Versioned<Record>) {
        let Record::Worker(worker) = &record.value else { return };
        if worker.session.is_some() {
            self.live.remove(key);
            for set in sets_of(worker) {
                remove_from(&mut self.live_by_set, &set, key);
            }
            if !is_dedicated(worker) {
                self.shared.remove(key);
                for set in sets_of(worker) {
                    remove_from(&mut self.shared_by_set, &set, key);
                }
            }
        } else {
            self.down.remove(&(record.modified, key.clone()));
            remove_from(&mut self.down_by_service, &Service::of(worker), key);
        }
    }

    /// Returns the groups of the workers that are down and were dedicated to a set.
    fn down_of_set(&self, set: &Name) -> impl Iterator<Item = &Group> + use<'_> {
        let first = Service { is_dedicated: true, set: Some(set.clone()), labels: Vec::new() };
        let later = self.down_by_service.range(first.clone()..);
        later.take_while(move |(service, _)| service.set == first.set).map(|(_, group)| group)
    }

    /// Returns the groups of the shared workers that are down.
    fn down_shared(&self) -> impl Iterator<Item = (&Service, &Group)> {
        self.down_by_service.iter().take_while(|(service, _)| !service.is_dedicated)
    }
}

impl Service {
    fn of(worker: &Worker) -> Self {
        let labels = service_labels(worker).into_iter().map(str::to_owned).collect();
        Self { is_dedicated: is_dedicated(worker), set: set_of(worker), labels }
    }
}

#[doc(hidden)]
impl State {
    /// Returns the workers that have a session, sorted by name.
    pub fn live_workers(&self) -> impl Iterator<Item = (Name, &Worker)> {
        members(&self.workers.live)
    }

    /// Returns the workers that have a session and a label for this set, sorted by name.
    pub fn live_workers_of(&self, set: &Name) -> impl Iterator<Item = (Name, &Worker)> + use<'_> {
        self.workers.live_by_set.get(set).into_iter().flat_map(members)
    }

    /// Returns the workers that are down, grouped by service.
    pub fn down_workers(&self) -> impl Iterator<Item = (Name, &Worker)> {
        self.workers.down_by_service.values().flat_map(members)
    }

    /// Returns the workers that are down and had registered for this set.
    pub fn down_workers_of(&self, set: &Name) -> impl Iterator<Item = (Name, &Worker)> + use<'_> {
        let wanted = Some(set.clone());
        let shared = self.workers.down_shared().filter(move |(service, _)| service.set == wanted);
        shared.map(|(_, group)| group).chain(self.workers.down_of_set(set)).flat_map(members)
    }

    /// Returns the workers that have a session and are not dedicated to one set, sorted by name.
    pub fn shared_workers(&self) -> impl Iterator<Item = (Name, &Worker)> {
        members(&self.workers.shared)
    }

    /// Returns the workers that are down and were not dedicated to one set.
    pub fn down_shared_workers(&self) -> impl Iterator<Item = (Name, &Worker)> {
        self.workers.down_shared().flat_map(|(_, group)| members(group))
    }

    /// Returns the sets for which a live worker has a label, sorted.
    pub fn sets_with_workers(&self) -> impl Iterator<Item = &Name> {
        self.workers.live_by_set.keys()
    }

    /// Returns the sets for which a live shared worker has a label, sorted.
    pub fn sets_with_shared_workers(&self) -> impl Iterator<Item = &Name> {
        self.workers.shared_by_set.keys()
    }

    /// Returns whether a live shared worker has a label for this set.
    #[must_use]
    pub fn has_shared_workers(&self, set: &Name) -> bool {
        self.workers.shared_by_set.contains_key(set)
    }

    /// Returns the live shared workers, and one that is down for each combination of components, networks and sets. That is enough to
    /// find out what any shared worker declares.
    pub fn distinct_shared_workers(&self) -> impl Iterator<Item = &Worker> {
        let down = self.workers.down_shared().map(|(_, group)| group);
        distinct(Some(&self.workers.shared), down)
    }

    /// Like [`Self::distinct_shared_workers`], for the workers of one set.
    pub fn distinct_workers_of(&self, set: &Name) -> impl Iterator<Item = &Worker> + use<'_> {
        distinct(self.workers.live_by_set.get(set), self.workers.down_of_set(set))
    }

    /// Like [`Self::distinct_shared_workers`], for all workers.
    pub fn distinct_workers(&self) -> impl Iterator<Item = &Worker> {
        distinct(Some(&self.workers.live), self.workers.down_by_service.values())
    }
}

/// Returns all workers of `live`, and the first of each group of `down`.
fn distinct<'a>(
    live: Option<&'a Group>,
    down: impl Iterator<Item = &'a Group>,
) -> impl Iterator<Item = &'a Worker> {
    let down = down.filter_map(|group| group.iter().next());
    live.into_iter().flat_map(Group::iter).chain(down).map(|(_, worker)| &**worker)
}

fn members(group: &Group) -> impl Iterator<Item = (Name, &Worker)> {
    group.iter().filter_map(|(key, worker)| Some((key.id::<Worker>()?, &**worker)))
}

fn remove_from<K: Ord + Clone>(groups: &mut OrdMap<K, Group>, name: &K, key: &Key) {
    let Some(group) = groups.get_mut(name) else { return };
    group.remove(key);
    if group.len() == 0 {
        groups.remove(name);
    }
}
