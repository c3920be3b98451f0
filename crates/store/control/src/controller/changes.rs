//! Iteration over the changes since a given revision. Pure.

use std::collections::BTreeSet;

use quorate_core::{
    Account, Allocation, Holder, Key, Kind, Name, Network, Partition, PartitionId, PartitionNeeds,
    PartitionState, Pool, Record, RecordValue as _, Revision, Set, State, Worker,
    internal::NETWORKS,
};
use quorate_plan::internal::PLACEMENT_SETTINGS;

/// A changed record with its previous and new value.
pub(super) struct Changed<'a> {
    pub(super) key: &'a Key,
    /// `None` if the record was created.
    pub(super) before: Option<&'a Record>,
    /// `None` if the record was deleted.
    pub(super) after: Option<&'a Record>,
    /// Time of the change on the state's clock, in Unix milliseconds.
    pub(super) time_ms: u64,
}

/// Returns all changes after `seen`, in order. Returns `None` if the history does not cover them,
/// in which case the caller must rescan the state.
pub(super) fn since(state: &State, seen: Revision) -> Option<impl Iterator<Item = Changed<'_>>> {
    let from = seen.next();
    let known = from >= state.history().oldest() && state.revision() >= seen;
    known.then(|| {
        state.history().from(from).flat_map(|event| {
            event.changes.iter().map(|change| Changed {
                key: &change.key,
                before: change.previous.as_deref().map(|it| &it.value),
                after: change.current.as_deref().map(|it| &it.value),
                time_ms: event.time_ms,
            })
        })
    })
}

/// Returns whether there are at most `max` changes after `seen`, and the history has them all.
pub(super) fn are_few(state: &State, seen: Revision, max: usize) -> bool {
    let mut count = 0;
    since(state, seen).is_some()
        && state.history().from(seen.next()).all(|event| {
            count += event.changes.len();
            count <= max
        })
}

impl<'a> Changed<'a> {
    /// Returns the partition that holds the allocation that has changed.
    pub(super) fn holder(&self) -> Option<&'a PartitionId> {
        match &Allocation::of(self.after.or(self.before)?)?.holder {
            Holder::Partition(id) => Some(id),
            Holder::Session(_) => None,
        }
    }

    /// Returns the records of a worker before and after the change.
    pub(super) fn workers(&self) -> impl Iterator<Item = &'a Worker> + use<'a> {
        [self.before, self.after].into_iter().flatten().filter_map(Worker::of)
    }

    /// Returns whether a setting has changed on which plans depend.
    pub(super) fn is_placement_setting(&self) -> bool {
        self.key.kind == Kind::Setting
            && PLACEMENT_SETTINGS.iter().any(|name| *name.as_bytes() == *self.key.bytes)
    }

    /// Returns whether an account has the same roles before and after the change.
    pub(super) fn keeps_roles(&self) -> bool {
        let accounts = self.before.and_then(Account::of).zip(self.after.and_then(Account::of));
        accounts.is_some_and(|(before, after)| before.roles == after.roles)
    }

    /// Returns the pool that has gained or lost a kind of resource. That changes which needs are taken from it.
    pub(super) fn reshaped_pool(&self) -> Option<Name> {
        let resources = |record: Option<&'a Record>| {
            let pool = record.and_then(Pool::of);
            pool.into_iter().flat_map(|pool| pool.capacity.iter().map(|(name, _)| name))
        };
        self.key.id::<Pool>().filter(|_| !resources(self.before).eq(resources(self.after)))
    }
}

/// Returns the unowned partitions that may have gained or lost the right to be assigned after `seen`, by a change of another
/// record than their own.
pub(super) fn recleared(state: &State, seen: Revision) -> BTreeSet<PartitionId> {
    let mut ids = BTreeSet::new();
    // The sets and networks of which any partition may be affected.
    let mut whole = BTreeSet::new();
    for change in since(state, seen).into_iter().flatten() {
        match change.key.kind {
            Kind::Allocation | Kind::PartitionNeeds => {
                let id = change.holder().cloned().or_else(|| change.key.id::<PartitionNeeds>());
                let Some(id) = id else { continue };
                if state.get(&Key::set(&id.network)).is_some() {
                    ids.insert(id);
                } else {
                    whole.insert(id.network);
                }
            }
            // A network is cleared as a whole.
            Kind::Partition if state.pools() > 0 => {
                let network = change.key.as_partition().map(|id| id.network);
                whole.extend(network.filter(|name| pool_of_network(state, name).is_some()));
            }
            Kind::Set => whole.extend(change.key.id::<Set>()),
            Kind::Network => whole.extend(change.key.id::<Network>()),
            Kind::Pool => {
                let users = change
                    .reshaped_pool()
                    .map(|pool| state.networks_of(&pool).cloned().collect::<Vec<_>>());
                whole.extend(users.into_iter().flatten());
            }
            Kind::Role | Kind::Account => {
                whole.extend(state.pools_named().flat_map(|pool| state.networks_of(pool)).cloned());
            }
            _ => {}
        }
    }

    let is_unowned = |partition: &Partition| partition.state == PartitionState::Unassigned;
    ids.retain(|id| state.partition(id).is_some_and(|partition| is_unowned(partition)));
    for name in &whole {
        let all = state.all_in::<Partition>(name);
        ids.extend(all.filter(|(_, partition)| is_unowned(partition)).map(|(id, _)| id));
    }
    ids
}

/// Returns the pool that a dataflow network names.
pub(super) fn pool_of_network<'a>(state: &'a State, name: &Name) -> Option<&'a Name> {
    Network::of(&state.get(&Key::network(name))?.value)?.spec.policy.pool.as_ref()
}

/// Returns whether a key may hold the options of a set or network.
pub(super) fn is_options(key: &Key) -> bool {
    key.kind == Kind::Set
        || key.kind == Kind::Entry
            && key.bytes.starts_with(NETWORKS.as_bytes())
            && key.bytes.ends_with(b"/options")
}
