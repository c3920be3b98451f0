//! Running totals of the resources in use in pools and on workers.
//!
//! Invariant: the totals are derived from the records and updated with every change, so a capacity
//! check is a lookup and not a scan of all grants. Sums are exact: a u128 holds more u64 amounts
//! than there can be records.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    allocations::{
        grant::{AllocationStatus, Units},
        holding::Holding,
        pool::{Allocation, Holder},
    },
    base::{
        key::{AllocationId, Key, PartitionId},
        name::Name,
        resources::Resources,
    },
    connections::link::LinkIndex,
    registry::{set::Members, unsettled::Unsettled},
    store::{
        record::{Partition, PartitionState, Record},
        state::State,
    },
};

/// Total amounts by resource. Totals of 0 are not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sums(BTreeMap<Name, u128>);

impl Sums {
    /// The sum of one resource.
    #[must_use]
    pub fn get(&self, name: &Name) -> u128 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The sums that are not 0, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, u128)> {
        self.0.iter().map(|(name, sum)| (name, *sum))
    }

    /// Returns the first resource whose limit would be exceeded by adding `more`. `limit` gives
    /// each limit, or `None` for unlimited.
    pub(crate) fn exceeded<'a>(
        &self,
        more: &'a Resources,
        limit: impl Fn(&Name) -> Option<u64>,
    ) -> Option<&'a Name> {
        let exceeds = |(name, amount): &(&Name, u64)| {
            let sum = self.get(name) + u128::from(*amount);
            limit(name).is_some_and(|most| sum > u128::from(most))
        };
        more.iter().find(exceeds).map(|(name, _)| name)
    }

    pub(crate) fn add(&mut self, amount: &Resources) {
        for (name, amount) in amount.iter() {
            *self.0.entry(name.clone()).or_default() += u128::from(amount);
        }
    }

    pub(crate) fn remove(&mut self, amount: &Resources) {
        for (name, amount) in amount.iter() {
            let Some(sum) = self.0.get_mut(name) else { continue };
            *sum = sum.saturating_sub(u128::from(amount));
            if *sum == 0 {
                self.0.remove(name);
            }
        }
    }
}

/// The current usage of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolUse {
    /// The total of all grants, including those being revoked.
    pub granted: Sums,
    /// The usage by tenant, for tenants that have allocations.
    pub tenants: imbl::OrdMap<Name, TenantUse>,
    /// The number of allocations.
    pub allocations: u64,
    /// The number of allocations that have a grant.
    pub grants: u64,
}

/// A tenant's current usage of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TenantUse {
    /// The total of the tenant's grants.
    pub granted: Sums,
    /// The number of the tenant's allocations.
    pub allocations: u64,
}

impl PoolUse {
    /// Counts a new allocation.
    pub(crate) fn add(&mut self, allocation: &Allocation) {
        self.allocations += 1;
        self.tenants.entry(allocation.tenant.clone()).or_default().allocations += 1;
        if allocation.grant().is_some() {
            self.grant(allocation);
        }
    }

    /// Counts a grant of an existing allocation.
    pub(crate) fn grant(&mut self, allocation: &Allocation) {
        self.grants += 1;
        self.granted.add(&allocation.amount);
        let tenant = self.tenants.entry(allocation.tenant.clone()).or_default();
        tenant.granted.add(&allocation.amount);
    }

    /// Subtracts a grant whose allocation remains.
    pub(crate) fn take_back(&mut self, allocation: &Allocation) {
        self.grants = self.grants.saturating_sub(1);
        self.granted.remove(&allocation.amount);
        if let Some(tenant) = self.tenants.get_mut(&allocation.tenant) {
            tenant.granted.remove(&allocation.amount);
        }
    }

    fn remove(&mut self, allocation: &Allocation) {
        if allocation.grant().is_some() {
            self.take_back(allocation);
        }
        self.allocations = self.allocations.saturating_sub(1);
        if let Some(tenant) = self.tenants.get_mut(&allocation.tenant) {
            tenant.allocations = tenant.allocations.saturating_sub(1);
            if tenant.allocations == 0 {
                self.tenants.remove(&allocation.tenant);
            }
        }
    }
}

/// All running totals, and the indexes of pools, links and unsettled records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The usage of each pool that has allocations.
    pools: imbl::OrdMap<Name, PoolUse>,
    /// The total demand of each worker's partitions, if it is not zero. Shared, since a change copies its neighbors.
    workers: imbl::OrdMap<Name, Arc<Sums>>,
    /// The allocations of each partition that has any.
    partitions: imbl::OrdMap<PartitionId, imbl::OrdSet<AllocationId>>,
    /// The number and the digest of the partitions of each set and network that has any, without tombstones.
    sizes: imbl::OrdMap<Name, (u32, Members)>,
    /// The number of pools.
    count: usize,
    /// The sets and networks that name each pool, for pools that any of them names.
    networks: imbl::OrdMap<Name, imbl::OrdSet<Name>>,
    pub(crate) unsettled: Unsettled,
    pub(crate) links: LinkIndex,
    /// The granted units (pool, resource and name), each with the key of its allocation's status.
    pub(crate) units: HeldUnits,
    /// The units of workers that partitions hold (worker, resource and name), each with the key of its holding.
    pub(crate) worker_units: HeldUnits,
}

type HeldUnits = imbl::OrdMap<(Name, Name, String), Key>;

impl Usage {
    /// Updates the totals when a record is created, changed or deleted.
    pub(crate) fn note(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        self.unsettled.note(key, before, after);
        self.links.note(key, before, after);
        self.note_size(key, before, after);
        if let (Some(Record::Partition(old)), Some(Record::Partition(new))) = (before, after)
            && (&old.owner, &old.demand) == (&new.owner, &new.demand)
        {
            return;
        }
        match before {
            Some(Record::Allocation(allocation)) => self.remove_allocation(key, allocation),
            Some(Record::Partition(partition)) => self.remove_partition(partition),
            Some(Record::Pool(_)) => self.count -= 1,
            Some(Record::AllocationStatus(status)) => {
                free(&mut self.units, key, granted(key, status))
            }
            Some(Record::Holding(holding)) => free(&mut self.worker_units, key, held(holding)),
            Some(Record::Network(network)) => {
                self.remove_user(key, network.spec.policy.pool.as_ref())
            }
            Some(Record::Set(set)) => self.remove_user(key, set.pool.as_ref()),
            _ => {}
        }
        match after {
            Some(Record::Allocation(allocation)) => self.add_allocation(key, allocation),
            Some(Record::Partition(partition)) => self.add_partition(partition),
            Some(Record::Pool(_)) => self.count += 1,
            Some(Record::AllocationStatus(status)) => {
                take(&mut self.units, key, granted(key, status))
            }
            Some(Record::Holding(holding)) => take(&mut self.worker_units, key, held(holding)),
            Some(Record::Network(network)) => self.add_user(key, network.spec.policy.pool.as_ref()),
            Some(Record::Set(set)) => self.add_user(key, set.pool.as_ref()),
            _ => {}
        }
    }

    fn note_size(&mut self, key: &Key, before: Option<&Record>, after: Option<&Record>) {
        let is_live = |record: &Record| matches!(record, Record::Partition(it) if it.state != PartitionState::Deleted);
        let is_added = after.is_some_and(is_live);
        if before.is_some_and(is_live) == is_added {
            return;
        }
        let Some(id) = key.as_partition() else { return };
        let (size, members) = self.sizes.entry(id.network.clone()).or_default();
        members.toggle(&id);
        *size = if is_added { *size + 1 } else { size.saturating_sub(1) };
        if *size == 0 {
            self.sizes.remove(&id.network);
        }
    }

    fn add_allocation(&mut self, key: &Key, allocation: &Allocation) {
        let Some(id) = key.as_allocation() else { return };
        self.pools.entry(id.pool.clone()).or_default().add(allocation);
        if let Holder::Partition(partition) = &allocation.holder {
            self.partitions.entry(partition.clone()).or_default().insert(id);
        }
    }

    fn remove_allocation(&mut self, key: &Key, allocation: &Allocation) {
        let Some(id) = key.as_allocation() else { return };
        if let Some(pool) = self.pools.get_mut(&id.pool) {
            pool.remove(allocation);
            if pool.allocations == 0 {
                self.pools.remove(&id.pool);
            }
        }
        if let Holder::Partition(partition) = &allocation.holder
            && let Some(held) = self.partitions.get_mut(partition)
        {
            held.remove(&id);
            if held.is_empty() {
                self.partitions.remove(partition);
            }
        }
    }

    /// Notes that the set or network with this key names a pool.
    fn add_user(&mut self, key: &Key, pool: Option<&Name>) {
        let Some(pool) = pool else { return };
        self.networks.entry(pool.clone()).or_default().extend(Name::from_bytes(&key.bytes));
    }

    fn remove_user(&mut self, key: &Key, pool: Option<&Name>) {
        let Some(pool) = pool else { return };
        let Some(networks) = self.networks.get_mut(pool) else { return };
        if let Some(name) = Name::from_bytes(&key.bytes) {
            networks.remove(&name);
        }
        if networks.is_empty() {
            self.networks.remove(pool);
        }
    }

    fn add_partition(&mut self, partition: &Partition) {
        let Some(owner) = partition.owner.as_ref().filter(|_| !partition.demand.is_empty()) else {
            return;
        };
        Arc::make_mut(self.workers.entry(owner.worker.clone()).or_default()).add(&partition.demand);
    }

    fn remove_partition(&mut self, partition: &Partition) {
        let Some(owner) = &partition.owner else { return };
        if let Some(sums) = self.workers.get_mut(&owner.worker).map(Arc::make_mut) {
            sums.remove(&partition.demand);
            if *sums == Sums::default() {
                self.workers.remove(&owner.worker);
            }
        }
    }
}

fn take(index: &mut HeldUnits, key: &Key, units: impl Iterator<Item = (Name, Name, String)>) {
    for unit in units {
        index.insert(unit, key.clone());
    }
}

fn free(index: &mut HeldUnits, key: &Key, units: impl Iterator<Item = (Name, Name, String)>) {
    for unit in units {
        // If the unit passes to another holder in this revision, that change may have come first.
        if index.get(&unit) == Some(key) {
            index.remove(&unit);
        }
    }
}

fn granted(key: &Key, status: &AllocationStatus) -> impl Iterator<Item = (Name, Name, String)> {
    each_unit(key.id::<AllocationStatus>().map(|id| id.pool), &status.units)
}

fn held(holding: &Holding) -> impl Iterator<Item = (Name, Name, String)> {
    each_unit(holding.worker.clone(), &holding.worker_units)
}

/// Returns each unit with the pool or worker that it belongs to, and its resource.
fn each_unit(place: Option<Name>, units: &Units) -> impl Iterator<Item = (Name, Name, String)> {
    let units = units.iter().flat_map(|(of, names)| names.iter().map(move |it| (of, it)));
    units.filter_map(move |(of, name)| Some((place.clone()?, of.clone(), name.clone())))
}

impl State {
    /// Counts the partitions of a set or network, without tombstones.
    #[must_use]
    pub fn partitions_in(&self, network: &Name) -> u32 {
        self.in_use.sizes.get(network).map_or(0, |(size, _)| *size)
    }

    /// Returns the digest of the partitions of a set, without tombstones.
    #[must_use]
    pub fn members_of(&self, set: &Name) -> Members {
        self.in_use.sizes.get(set).map(|(_, members)| *members).unwrap_or_default()
    }

    /// Returns a pool's usage, or `None` if it has no allocations.
    #[must_use]
    pub fn pool_use(&self, pool: &Name) -> Option<&PoolUse> {
        self.in_use.pools.get(pool)
    }

    /// Returns the total demand of a worker's partitions, including those it is releasing.
    #[must_use]
    pub fn worker_use(&self, worker: &Name) -> Option<&Sums> {
        self.in_use.workers.get(worker).map(Arc::as_ref)
    }

    /// The allocations that a partition holds, or waits for.
    pub fn allocations_of(&self, partition: &PartitionId) -> impl Iterator<Item = &AllocationId> {
        self.in_use.partitions.get(partition).into_iter().flatten()
    }

    /// The allocations of a partition that have a grant.
    pub(crate) fn grants_of(
        &self,
        partition: &PartitionId,
    ) -> impl Iterator<Item = (&AllocationId, &Allocation)> {
        let all =
            self.allocations_of(partition).filter_map(|id| Some((id, &**self.allocation(id)?)));
        all.filter(|(_, allocation)| allocation.grant().is_some())
    }

    /// The allocations that the partitions of a network hold, or wait for.
    pub(crate) fn allocations_in<'a>(
        &'a self,
        network: &'a Name,
    ) -> impl Iterator<Item = &'a AllocationId> {
        let later = self.in_use.partitions.range(PartitionId::new(network.clone(), 0)..);
        later.take_while(move |(id, _)| id.network == *network).flat_map(|(_, held)| held)
    }

    /// The sets and networks that name a pool.
    pub fn networks_of(&self, pool: &Name) -> impl Iterator<Item = &Name> {
        self.in_use.networks.get(pool).into_iter().flatten()
    }

    /// The pools that sets and networks name.
    pub fn pools_named(&self) -> impl Iterator<Item = &Name> {
        self.in_use.networks.keys()
    }

    /// Returns the number of pools.
    #[must_use]
    pub fn pools(&self) -> usize {
        self.in_use.count
    }
}
