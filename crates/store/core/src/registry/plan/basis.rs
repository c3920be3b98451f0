//! The part of the state that a plan depends on, used to detect stale plans.
//!
//! Contract: while nothing in a basis has changed, each move of its plan is still possible, in the
//! plan's order. A basis contains:
//!
//! - the records of the moved partitions, their sets or networks, and their source and target workers, and
//!   the settings that limit what a worker may own;
//! - each target worker's occupancy: its number of partitions, and the newest revision that changed
//!   one of them. A partition that arrives, leaves or changes its demand alters one of the two.
//!
//! It omits what makes moves worthwhile rather than possible: the loads and traffic of other
//! workers. Its size is therefore bounded by the number of moves and workers, however many
//! partitions those own.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Move;
use crate::{
    base::{
        id::Revision,
        key::{Key, Kind},
        name::Name,
    },
    registry::unsettled::{moving_partitions, owned_by},
    store::{
        record::{Partition, PartitionState},
        state::State,
    },
};

/// The part of the state that a plan depends on. If any of it has changed, the plan is stale.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// Record keys, each with its last-modified revision, or 0 if the record was absent.
    pub records: Vec<(Key, Revision)>,
    /// The occupancy of each target worker, sorted by name.
    pub targets: Vec<Occupancy>,
}

/// A summary of the partitions on a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occupancy {
    /// The worker.
    pub worker: Name,
    /// The number of partitions that count against the worker (see `counts_on`).
    pub partitions: u32,
    /// The newest revision that changed one of them; 0 when there is none.
    pub newest: Revision,
}

impl Basis {
    /// Builds a basis from the current revisions of these keys.
    #[must_use]
    pub fn of(state: &State, keys: impl IntoIterator<Item = Key>) -> Self {
        let mut records: Vec<_> =
            keys.into_iter().map(|key| (key.clone(), modified(state, &key))).collect();
        records.sort();
        records.dedup();
        Self { records, targets: Vec::new() }
    }

    /// Returns the part of this basis that a subset of the plan's moves depends on.
    #[must_use]
    pub fn of_moves<'a>(&self, moves: impl IntoIterator<Item = &'a Move>) -> Self {
        let (mut keys, mut targets) = (BTreeSet::new(), BTreeSet::new());
        for Move { partition, from, to, .. } in moves {
            let network = &partition.network;
            keys.extend([Key::partition(partition), Key::set(network), Key::network(network)]);
            keys.extend(from.iter().chain([to]).map(Key::worker));
            targets.insert(to);
        }
        if targets.is_empty() {
            return Self::default();
        }
        let named = |key: &Key| key.kind == Kind::Setting || keys.contains(key);
        let records = self.records.iter().filter(|(key, _)| named(key)).cloned().collect();
        let targets = self.targets.iter().filter(|it| targets.contains(&it.worker));
        Self { records, targets: targets.cloned().collect() }
    }

    /// Returns the key of the first record that has changed, or the worker's key if an occupancy
    /// has.
    #[must_use]
    pub fn changed(&self, state: &State) -> Option<Key> {
        let changed = |(key, at): &&(Key, Revision)| modified(state, key) != *at;
        let record = self.records.iter().find(changed).map(|(key, _)| key.clone());
        record.or_else(|| {
            let now = occupancies(state, &self.targets);
            let changed = |(then, now): &(&Occupancy, Occupancy)| *then != now;
            let changed = self.targets.iter().zip(now).find(changed);
            changed.map(|(then, _)| Key::worker(&then.worker))
        })
    }
}

/// Returns the worker that a partition counts against: its move target, or else its owner. `None`
/// for an unowned or deleted partition.
#[must_use]
pub fn counts_on(partition: &Partition) -> Option<&Name> {
    let owner = || partition.owner.as_ref().map(|owner| &owner.worker);
    match partition.state {
        PartitionState::Deleted => None,
        PartitionState::Unassigned => None,
        _ => partition.target.as_ref().or_else(owner),
    }
}

fn modified(state: &State, key: &Key) -> Revision {
    state.get(key).map_or(Revision(0), |record| record.modified)
}

/// Returns the current occupancies of these workers, in the same order.
fn occupancies(state: &State, of: &[Occupancy]) -> Vec<Occupancy> {
    let none = |it: &Occupancy| Occupancy { partitions: 0, newest: Revision(0), ..it.clone() };
    let mut now: Vec<Occupancy> = of.iter().map(none).collect();
    if now.is_empty() {
        return now;
    }
    let at: BTreeMap<&Name, usize> = of.iter().zip(0..).map(|(it, at)| (&it.worker, at)).collect();
    let owned = at.keys().flat_map(|worker| owned_by(state, worker));
    let moving = moving_partitions(state).filter(|(.., it)| it.target.is_some());
    for (_, record, partition) in owned.filter(|(.., it)| it.target.is_none()).chain(moving) {
        if let Some(at) = counts_on(partition).and_then(|worker| at.get(worker)) {
            let one = &mut now[*at];
            one.partitions = one.partitions.saturating_add(1);
            one.newest = one.newest.max(record.modified);
        }
    }
    now
}
