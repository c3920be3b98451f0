//! Which networks lose or regain a pool when roles change.
//!
//! A network's *team* is the accounts that may write it. Operators, who may write all networks and all pools, are in no team.
//! A network loses a pool when a member does, unless another member with at least the same right on the network still has it.
//! It regains the pool when a member does.
//!
//! Only a change decides, because an operator may give a network a pool that its team never had. Deleting an account takes no
//! pool away: a person who leaves must not stop a network.

use std::collections::{BTreeMap, BTreeSet};

use super::{AccessChange, Account, Area, Need, Permission, Right, Role};
use crate::{
    allocations::pool::Allocation,
    base::{key::Key, name::Name},
    registry::{policy::LostPools, set},
    store::state::State,
};

/// A network that loses or regains a pool.
pub(crate) struct PoolChange {
    pub(crate) network: Name,
    pub(crate) pool: Name,
    pub(crate) is_lost: bool,
}

/// The permissions of an account.
#[derive(PartialEq)]
struct Rights<'a>(Vec<&'a BTreeSet<Permission>>);

/// An account before and after a change.
struct Transition<'a> {
    before: Rights<'a>,
    after: Rights<'a>,
}

/// Returns whether a network gets nothing from a pool, because its team has lost it.
#[must_use]
pub fn has_lost_pool(state: &State, network: &Name, pool: &Name) -> bool {
    state.policy(&LostPools(network)).is_some_and(|pools| pools.contains(pool))
}

/// Returns what follows from a change that `state` does not have yet.
pub(crate) fn after(state: &State, change: &AccessChange) -> Vec<PoolChange> {
    let accounts = transitions(state, change);
    let changed: Vec<_> = accounts.iter().filter(|it| it.before != it.after).collect();
    if changed.is_empty() {
        return Vec::new();
    }

    let mut changes = Vec::new();
    for (network, pool) in uses(state) {
        let right = |rights: &Rights<'_>| rights.as_member(&network, &pool);
        let was_lost = has_lost_pool(state, &network, &pool);
        let is_lost = if was_lost {
            !changed.iter().any(|it| right(&it.after) > right(&it.before))
        } else {
            let losers = changed.iter().filter(|it| !it.after.may_use(&pool));
            let lost = losers.filter_map(|it| right(&it.before)).max();
            lost.is_some() && accounts.iter().all(|it| right(&it.after) < lost)
        };
        changes.extend((is_lost != was_lost).then_some(PoolChange { network, pool, is_lost }));
    }
    changes
}

/// Returns each set and network with the pools that it names, has allocations of, or has lost.
fn uses(state: &State) -> BTreeSet<(Name, Name)> {
    let held = state.all::<Allocation>();
    let mut uses: BTreeSet<_> =
        held.filter_map(|(id, it)| Some((it.holder.network()?.clone(), id.pool))).collect();
    for name in set::names(state) {
        let lost = state.policy(&LostPools(&name)).into_iter().flatten();
        let named = state.source(&name).map(|(pool, _)| pool);
        uses.extend(lost.cloned().chain(named).map(|pool| (name.clone(), pool)));
    }
    // The partitions of a deleted network may still have allocations.
    uses.retain(|(network, _)| state.get(&set::definition_key(state, network)).is_some());
    uses
}

/// Returns one transition for all accounts that have the same roles.
fn transitions<'a>(state: &'a State, change: &'a AccessChange) -> Vec<Transition<'a>> {
    let none = BTreeSet::new();
    let mut accounts: BTreeMap<_, _> =
        state.all::<Account>().map(|(name, it)| (name, [&it.roles; 2])).collect();
    if let AccessChange::PutAccount { name, roles } = change {
        accounts.entry(name.clone()).or_insert([&none; 2])[1] = roles;
    }

    let stored =
        |name: &Name| state.value::<Role>(&Key::of::<Role>(name)).map(|it| &it.permissions);
    let changed = |wanted: &Name| match change {
        AccessChange::PutRole { name, role } if name == wanted => Some(&role.permissions),
        _ => stored(wanted),
    };
    let distinct = BTreeSet::from_iter(accounts.into_values()).into_iter();
    distinct
        .map(|[before, after]| Transition {
            before: Rights(before.iter().filter_map(stored).collect()),
            after: Rights(after.iter().filter_map(changed).collect()),
        })
        .collect()
}

impl Rights<'_> {
    fn allow(&self, need: &Need) -> bool {
        self.0.iter().copied().flatten().any(|it| it.covers(need))
    }

    fn may_use(&self, pool: &Name) -> bool {
        self.allow(&Need::of(Right::Write, Key::pool(pool)))
    }

    /// Returns its right on a network, if it is in the team and may use the pool.
    fn as_member(&self, network: &Name, pool: &Name) -> Option<Right> {
        let writes_all = |area| self.allow(&Need::of_area(Right::Write, area));
        if !self.may_use(pool) || (writes_all(Area::Networks) && writes_all(Area::Pools)) {
            return None;
        }
        let has = |right: &Right| self.allow(&Need::of(*right, Key::network(network)));
        [Right::Admin, Right::Write].into_iter().find(has)
    }
}
