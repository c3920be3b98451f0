//! Invariants of pools and allocations:
//!
//! - a pool is valid; its grants total at most its capacity in every resource, and a tenant's at
//!   most the tenant's limit, unless the pool was changed after them. Removed units take no capacity;
//! - an allocation belongs to an existing pool and tenant, has a non-empty amount, and is numbered
//!   by the revision that created it;
//! - an allocation held by a session is granted to that session, and one held by a partition to its
//!   owner's session, or to none while it has no owner; no epoch is newer than the state;
//! - a status has its allocation; a grant has as many units as its amount, and none that another has;
//! - a holding belongs to the owner of its partition, and has the units of that partition's required grant; no unit of a worker
//!   is in two holdings; a partition whose required grant is revoked is being released;
//! - only a shard of a named set has needs of its own;
//! - a load record exists only for a granted allocation;
//! - the pool and the tenant that a set or network names exist; a required allocation is held by a
//!   partition, which has no other; only required allocations share a pool and a revision;
//! - the usage totals of pools and workers match a recomputation.
//!
//! The session invariants check that holding sessions are alive. It is not an invariant that a
//! worker's partitions fit its capacity: a grant that does not fit is skipped, but demand and
//! capacity may change during ownership, and the balancer then relieves the worker.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    allocations::{
        grant::{
            AllocationStatus, PoolUnits, awaits_holder, covers, removed_units, status_of,
            tenant_of, units_of,
        },
        holding::{Holding, holding_of},
        needs::PartitionNeeds,
        pool::{Allocation, AllocationGrant, AllocationState, Holder, Pool, validate_amount},
        sums::Usage,
    },
    base::{
        id::Revision,
        key::{Key, LoadId, PartitionId},
        level::{WITH_LEASES, WITH_NEEDS},
        name::Name,
    },
    dataflow::throughput::Throughput,
    registry::set::Set,
    store::{
        invariant::Report,
        record::{Load, PartitionState, Record},
        state::State,
    },
};

/// By pool, tenant and resource: the sum of the grants, and the revision of the newest that was not resized since.
type Granted = BTreeMap<(Name, Option<Name>, Name), (u128, Revision)>;

pub(crate) fn check(state: &State, report: &mut Report) {
    let mut in_use = Usage::default();
    let (mut granted, mut required, mut units) = (Granted::new(), BTreeSet::new(), BTreeSet::new());
    let mut worker_units = BTreeSet::new();
    for (key, versioned) in crate::store::invariant::non_entry_records(state) {
        in_use.note(key, None, Some(&versioned.value));
        match &versioned.value {
            Record::Pool(pool) => {
                let valid = pool.validate();
                report.require(valid.is_ok(), key, format_args!("the pool is valid: {valid:?}"));
            }
            Record::Allocation(allocation) => {
                let numbered = key.as_allocation().map(|id| id.number);
                let first = Some(versioned.created.get());
                report.require(numbered == first, key, format_args!("its number is {first:?}"));
                check_allocation(state, key, allocation, report);
                check_told(state, key, allocation, report);
                check_required(key, allocation, &mut required, report);
                check_units(state, key, allocation, &mut units, report);
                add(&mut granted, key, allocation);
            }
            Record::AllocationStatus(status) => check_status(state, key, status, report),
            Record::PoolUnits(named) => {
                let pool = key.id::<PoolUnits>().and_then(|name| state.pool(&name));
                let fits = |(of, names): (&Name, &Vec<String>)| {
                    pool.is_some_and(|it| it.capacity.get(of) == names.len() as u64)
                };
                report.require(
                    named.units.iter().all(fits),
                    key,
                    format_args!("they are the pool's capacity"),
                );
            }
            Record::Load(_) => check_load(state, key, report),
            Record::Throughput(_) => check_throughput(state, key, report),
            Record::Network(_) | Record::Set(_) => check_source(state, key, report),
            Record::Holding(holding) => {
                check_holding(state, key, holding, &mut worker_units, report)
            }
            Record::PartitionNeeds(_) => check_own_needs(state, key, report),
            _ => {}
        }
    }
    let same = in_use == state.in_use;
    report.require(same, &"pools and workers", format_args!("what is in use is recomputed"));
    check_sums(state, &granted, report);
}

/// Adds a grant to the totals of its pool and its tenant.
fn add(granted: &mut Granted, key: &Key, allocation: &Allocation) {
    let Some((id, grant)) = key.as_allocation().zip(allocation.grant()) else { return };
    // A partition's grant gets new epochs without being granted again.
    let is_renewed = matches!(allocation.holder, Holder::Partition(_));
    let at = if is_renewed { Revision(0) } else { grant.epoch.revision };
    for (resource, amount) in allocation.amount.iter() {
        for tenant in [None, Some(allocation.tenant.clone())] {
            let of = (id.pool.clone(), tenant, resource.clone());
            let (sum, newest) = granted.entry(of).or_default();
            (*sum, *newest) = (*sum + u128::from(amount), at.max(*newest));
        }
    }
}

fn check_sums(state: &State, granted: &Granted, report: &mut Report) {
    for ((pool, tenant, resource), (sum, newest)) in granted {
        let Some(found) = state.pool(pool) else { continue };
        let most = match tenant {
            None => {
                let removed = removed_units(state, pool);
                let removed = removed.values().map(|amount| amount.get(resource));
                Some(found.capacity.get(resource) + removed.sum::<u64>())
            }
            Some(tenant) => {
                found.tenants.get(tenant).and_then(|it| it.limit.get(resource).copied())
            }
        };
        let has_shrunk = state.level() >= WITH_LEASES
            && state.get(&Key::pool(pool)).is_some_and(|it| it.modified > *newest);
        let within = has_shrunk || most.is_none_or(|most| *sum <= u128::from(most));
        report.require(
            within,
            pool,
            format_args!("{sum} {resource} is granted to {tenant:?}, at most {most:?}"),
        );
    }
}

fn check_allocation(state: &State, key: &Key, allocation: &Allocation, report: &mut Report) {
    let pool: Option<&Pool> =
        key.as_allocation().and_then(|id| state.pool(&id.pool)).map(AsRef::as_ref);
    let known = pool.is_some_and(|pool| tenant_of(pool, &allocation.tenant).is_some());
    report.require(known, key, format_args!("its pool has its tenant {}", allocation.tenant));
    let valid = validate_amount(&allocation.amount).is_ok();
    report.require(valid, key, format_args!("its amount is valid"));
    if let Some(grant) = allocation.grant() {
        let epoch = grant.epoch;
        let past =
            epoch.restore <= state.identity().restore_epoch && epoch.revision <= state.revision();
        report.require(past, key, format_args!("its epoch {epoch} is no newer than the state"));
    }
    match &allocation.holder {
        Holder::Session(session) => {
            let same = allocation.grant().is_none_or(|grant| grant.session == *session);
            report.require(same, key, format_args!("it is granted to its session {session}"));
        }
        Holder::Partition(id) => {
            let partition = state.partition(id);
            let is_awaited = allocation.session().is_some()
                && key.as_allocation().is_some_and(|it| awaits_holder(state, &it));
            let live = partition.filter(|it| it.state != PartitionState::Deleted || is_awaited);
            report.require(live.is_some(), key, format_args!("its partition {id} exists"));
            let is_kept = state.level() >= WITH_NEEDS
                && matches!(allocation.state, AllocationState::Granted(_));
            let owned = |grant: &AllocationGrant| match live.and_then(|it| it.owner.as_ref()) {
                Some(owner) => owner.session == grant.session,
                None => is_kept && grant.session == AllocationGrant::NO_SESSION,
            };
            let owned = allocation.grant().is_none_or(owned);
            report.require(owned, key, format_args!("it is granted to the owner of {id}"));
        }
    }
}

fn check_units(
    state: &State,
    key: &Key,
    allocation: &Allocation,
    taken: &mut BTreeSet<(Name, Name, String)>,
    report: &mut Report,
) {
    let Some(id) = key.as_allocation() else { return };
    for resource in units_of(state, &id.pool).into_iter().flat_map(|it| it.keys()) {
        let names =
            status_of(state, &id).and_then(|it| it.units.get(resource)).into_iter().flatten();
        let own =
            names.filter(|it| taken.insert((id.pool.clone(), resource.clone(), (*it).clone())));
        let count = allocation.grant().map_or(0, |_| allocation.amount.get(resource));
        report.require(
            own.count() as u64 == count,
            key,
            format_args!("it has {count} units of {resource} to itself"),
        );
    }
}

fn check_status(state: &State, key: &Key, status: &AllocationStatus, report: &mut Report) {
    let allocation = key.id::<AllocationStatus>().and_then(|id| state.allocation(&id));
    let fits = allocation.is_some_and(|it| {
        let is_revoked = matches!(it.state, AllocationState::Revoking { .. });
        // A raw request has no cause if it was revoked below feature level 13.
        let fits_cause = match status.cause {
            Some(_) => is_revoked && (status.is_lease() || state.level() >= WITH_NEEDS),
            None => !(is_revoked && status.is_lease()),
        };
        covers(&it.amount, &status.leased) && fits_cause
    });
    report.require(fits, key, format_args!("it fits its allocation"));
}

fn check_required(
    key: &Key,
    allocation: &Allocation,
    required: &mut BTreeSet<PartitionId>,
    report: &mut Report,
) {
    let first = key.as_allocation().is_some_and(|id| id.part == 0);
    report.require(first || allocation.required, key, format_args!("it alone was asked for"));
    if !allocation.required {
        return;
    }
    match &allocation.holder {
        Holder::Partition(id) => {
            let only = required.insert(id.clone());
            report.require(only, key, format_args!("{id} requires nothing else"));
        }
        Holder::Session(_) => {
            report.require(false, key, format_args!("a partition holds what is required"));
        }
    }
}

/// Checks that the owner of a partition knows the units and the revocation of its required grant.
fn check_told(state: &State, key: &Key, allocation: &Allocation, report: &mut Report) {
    let Holder::Partition(id) = &allocation.holder else { return };
    if !allocation.required || allocation.session().is_none() || state.level() < WITH_NEEDS {
        return;
    }

    let holding = holding_of(state, id).cloned().unwrap_or_default();
    let status =
        key.as_allocation().and_then(|id| status_of(state, &id)).cloned().unwrap_or_default();
    report.require(holding.pool_units == status.units, key, format_args!("{id} holds its units"));
    let is_revoked = matches!(allocation.state, AllocationState::Revoking { .. });
    let is_told = !is_revoked || holding.revoked_until_ms.is_some();
    report.require(is_told, key, format_args!("the owner of {id} is told of its revocation"));
}

fn check_holding(
    state: &State,
    key: &Key,
    holding: &Holding,
    taken: &mut BTreeSet<(Name, Name, String)>,
    report: &mut Report,
) {
    let id = key.id::<Holding>();
    let partition = id.as_ref().and_then(|id| state.partition(id));
    let owner = partition.and_then(|partition| partition.owner.as_ref()).map(|it| &it.worker);
    let is_owned = owner.is_some() && owner == holding.worker.as_ref();
    report.require(is_owned, key, format_args!("it is of its partition's owner"));
    let (Some(id), Some(partition), Some(worker)) = (&id, partition, owner) else { return };

    let is_final =
        holding.revoked_until_ms.is_none() || partition.state != PartitionState::Assigned;
    report.require(is_final, key, format_args!("a revoked partition is being released"));
    let has_grant = state.grants_of(id).any(|(_, allocation)| allocation.required);
    let is_granted = has_grant || holding.pool_units.is_empty();
    report.require(is_granted, key, format_args!("its units of a pool are granted"));
    for (resource, names) in &holding.worker_units {
        for name in names {
            let is_own = taken.insert((worker.clone(), resource.clone(), name.clone()));
            report.require(is_own, key, format_args!("it has {resource} {name} to itself"));
        }
    }
}

fn check_own_needs(state: &State, key: &Key, report: &mut Report) {
    let is_named_shard = key.id::<PartitionNeeds>().is_some_and(|id| {
        state.value::<Set>(&Key::set(&id.network)).is_some_and(|set| set.is_named)
            && state.partition(&id).is_some_and(|it| it.state != PartitionState::Deleted)
    });
    report.require(is_named_shard, key, format_args!("it is of a shard of a named set"));
}

fn check_source(state: &State, key: &Key, report: &mut Report) {
    let source = Name::from_bytes(&key.bytes).and_then(|name| state.source(&name));
    let Some((pool, tenant)) = source else { return };
    let known = state.pool(&pool).is_some_and(|pool| tenant_of(pool, &tenant).is_some());
    report.require(known, key, format_args!("its pool {pool} has its tenant {tenant}"));
}

fn check_throughput(state: &State, key: &Key, report: &mut Report) {
    let partition = key.id::<Throughput>().and_then(|id| state.partition(&id).cloned());
    let exists = partition.is_some_and(|it| it.state != PartitionState::Deleted);
    report.require(exists, key, format_args!("it is of a partition that its network has"));
}

fn check_load(state: &State, key: &Key, report: &mut Report) {
    match key.id::<Load>() {
        Some(LoadId::Allocation(id)) => {
            let granted = state.allocation(&id).is_some_and(|it| it.grant().is_some());
            report.require(granted, key, format_args!("it is of an allocation that is granted"));
        }
        Some(LoadId::Connection(id)) => {
            let exists = state.connection_status(&id).is_some();
            report.require(exists, key, format_args!("it is of a connection that has a status"));
        }
        _ => {}
    }
}
