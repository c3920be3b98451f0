//! Whether a shard whose needs have changed could be served again, if its owner released it now.
//!
//! Invariant: two shards never count on the same free amount of a pool or a worker.

use std::collections::BTreeMap;

use quorate_core::{
    Name, PartitionId, PartitionState, Requirement, Resources, State, WorkerState,
    internal::{
        lease::tenant_of,
        needs::{Needs, is_outdated},
        policy::{MoveStage, active},
        room::{Lack, Room},
    },
};

use crate::pools::Excess;

/// A set, and what some of its shards need of a worker.
type Class = (Name, Vec<(Name, u64)>, BTreeMap<String, String>);

/// What pools and workers have left, after the shards that are on their way to their next owners.
#[derive(Debug)]
pub(super) struct Supply<'a> {
    state: &'a State,
    room: Room<'a>,
    /// What those shards will add to their grants, by pool.
    claimed: BTreeMap<Name, Resources>,
    /// The outcomes of the searches for a worker since the last claim.
    takers: BTreeMap<Class, Option<Name>>,
}

impl<'a> Supply<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut supply = Self {
            state,
            room: Room::of(state),
            claimed: BTreeMap::new(),
            takers: BTreeMap::new(),
        };
        for (id, facts) in active(state) {
            let Some(partition) = state.partition(id) else { continue };
            let is_on_its_way = match MoveStage::of(state, id, partition, facts) {
                MoveStage::Releasing { .. } => {
                    partition.state != PartitionState::Deleted && is_outdated(state, id)
                }
                MoveStage::AwaitingOwner(_) => true,
                MoveStage::Idle | MoveStage::Queued { .. } | MoveStage::Loading(_) => false,
            };
            if is_on_its_way {
                supply.claim(id);
            }
        }
        supply
    }

    /// Says why a shard could not be served with its new needs, as a clause. `None` if it could.
    pub(super) fn shortage(&mut self, id: &PartitionId) -> Option<String> {
        let needs = self.state.needs(id)?;
        let of_pool = needs.pool.as_ref().and_then(|wanted| self.shortage_in_pool(id, wanted));
        if of_pool.is_some() || self.taker(id, &needs).is_some() {
            return of_pool;
        }

        let owner = &self.state.partition(id)?.owner.as_ref()?.worker;
        let worker = self.state.worker(owner)?;
        let lacked =
            needs.requires.iter().find(|(it, value)| worker.labels.get(*it) != Some(value));
        let why = match (self.room.lack_with(id, &needs, owner)?, lacked) {
            (_, Some((label, value))) => format!("lacks the label {label}={value}"),
            _ if worker.state != WorkerState::Active => "is drained".to_owned(),
            (Lack::Resource(resource), _) if worker.capacity.get(&resource) == 0 => {
                format!("declares no {resource}")
            }
            (lack, _) => lack.to_string(),
        };
        Some(format!("no worker can meet them; its own {why}"))
    }

    /// Sets aside what a shard will take with its new needs.
    pub(super) fn claim(&mut self, id: &PartitionId) {
        let Some(needs) = self.state.needs(id) else { return };
        if let Some(wanted) = &needs.pool {
            let added = self.added(id, wanted, false);
            self.claimed.entry(wanted.pool.clone()).or_default().add(&added, 1);
        }
        if let Some(worker) = self.taker(id, &needs) {
            self.room.reserve_with(id, &needs, &worker);
            self.takers.clear();
        }
    }

    fn shortage_in_pool(&self, id: &PartitionId, wanted: &Requirement) -> Option<String> {
        let Requirement { pool: name, tenant, amount } = wanted;
        // A grant that only shrinks always can, even in a pool that is overcommitted.
        let added_to_tenant = self.added(id, wanted, true);
        let pool = self.state.pool(name).filter(|_| !added_to_tenant.is_empty())?;
        if let Some(excess) = Excess::of(pool, tenant, amount) {
            return Some(format!("pool {name} can never grant them: {excess}"));
        }

        let used = self.state.pool_use(name);
        let claimed = |resource: &Name| self.claimed.get(name).map_or(0, |it| it.get(resource));
        let added = self.added(id, wanted, false);
        let limits = tenant_of(pool, tenant).unwrap_or_default().limit;
        added_to_tenant.iter().find_map(|(resource, more)| {
            let exceeds = |granted: Option<u128>, more: u64, most: u64| {
                granted.unwrap_or(0) + u128::from(claimed(resource)) + u128::from(more)
                    > u128::from(most)
            };
            let of_all = used.map(|it| it.granted.get(resource));
            if exceeds(of_all, added.get(resource), pool.capacity.get(resource)) {
                return Some(format!("pool {name} has too little {resource} free"));
            }

            let own = used.and_then(|it| it.tenants.get(tenant)).map(|it| it.granted.get(resource));
            let limit = limits.get(resource).filter(|limit| exceeds(own, more, **limit))?;
            Some(format!("tenant {tenant} of pool {name} is limited to {limit} {resource}"))
        })
    }

    /// Returns how much more a shard wants than it has been granted by the wanted pool, or in it to the wanted tenant.
    fn added(&self, id: &PartitionId, wanted: &Requirement, to_tenant: bool) -> Resources {
        let of_pool = self.state.required_by(id).filter(|it| it.pool == wanted.pool);
        let held = of_pool
            .filter_map(|it| self.state.allocation(it))
            .find(|it| it.grant().is_some() && (!to_tenant || it.tenant == wanted.tenant));

        let mut added = wanted.amount.clone();
        for (resource, amount) in held.into_iter().flat_map(|it| it.amount.iter()) {
            added.set(resource.clone(), wanted.amount.get(resource).saturating_sub(amount));
        }
        added
    }

    /// Returns a worker that would have room for a shard. Its owner comes first.
    fn taker(&mut self, id: &PartitionId, needs: &Needs) -> Option<Name> {
        let owner = self.state.partition(id)?.owner.as_ref().map(|it| &it.worker);
        if owner.is_some_and(|owner| self.room.lack_with(id, needs, owner).is_none()) {
            return owner.cloned();
        }

        let demand = needs.worker.iter().map(|(resource, amount)| (resource.clone(), amount));
        let class = (id.network.clone(), demand.collect(), needs.requires.clone());
        let Self { state, room, takers, .. } = self;
        let search = || {
            let mut workers = state.live_workers_of(&id.network).map(|(name, _)| name);
            workers.find(|name| room.lack_with(id, needs, name).is_none())
        };
        takers.entry(class).or_insert_with(search).clone()
    }
}
