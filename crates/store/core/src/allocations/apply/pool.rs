//! Creating, changing and deleting pools.
//!
//! Capacity and limits are targets: they may be lowered below what is granted, except by `PutPool`.
//!
//! Invariant: a tenant cannot be removed while it has allocations, or a set or network names it.

use std::sync::Arc;

use super::units;
use crate::{
    allocations::{
        grant::{DEFAULT_TENANT, PoolChange, TenantChange, Units, tenant_of, units_of},
        pool::{Pool, PoolPolicy, Tenant},
        sums::{PoolUse, Sums},
    },
    base::{
        key::Key,
        level::{WITH_NEEDS, WITH_UNIQUE_POOLS},
        name::Name,
    },
    store::{
        apply::draft::Draft,
        record::Record,
        rejection::{Reason, Rejection},
        reply::Reply,
        state::State,
    },
};

pub(super) const NEW_POLICY: PoolPolicy =
    PoolPolicy { grace_ms: 30_000, starving_after_ms: 30_000, idle_timeout_ms: 0 };

/// Creates or replaces a pool, unless that lowers a bound below what is granted. Idempotent.
pub(crate) fn put(draft: &mut Draft<'_>, name: &Name, pool: &Pool) -> Result<Reply, Rejection> {
    let state = draft.state();
    store(draft, name, pool, |in_use| check_covers_grants(state.pool(name), pool, in_use))?;
    let is_other = |(resource, names): &(&Name, &Vec<String>)| {
        pool.capacity.get(resource) != names.len() as u64
    };
    if let Some((resource, _)) = units_of(state, name).into_iter().flatten().find(is_other) {
        let message = format!(
            "the units of {resource} have names, so its capacity changes only with their list"
        );
        let rejection = Rejection::new(Reason::PreconditionFailed, message);
        return Err(Rejection { field: "capacity".into(), ..rejection });
    }
    Ok(Reply::Done)
}

/// Creates a pool. An existing one must have these settings already; its starvation threshold counts only if `change` has
/// one. Old logs replace it instead.
pub(crate) fn create(
    draft: &mut Draft<'_>,
    name: &Name,
    change: &PoolChange,
) -> Result<Reply, Rejection> {
    let starving_after_ms =
        draft.state().pool(name).map_or(NEW_POLICY, |it| it.policy).starving_after_ms;
    let pool = Pool { policy: PoolPolicy { starving_after_ms, ..NEW_POLICY }, ..Pool::default() };
    let created = store_changed(draft, name, (pool, Units::new()), change);

    let state = draft.state();
    let is_invalid = created.as_ref().is_err_and(|it| it.reason == Reason::InvalidField);
    let differs = created.is_err()
        || draft.changes().iter().any(|it| it.current.is_some() || it.previous.is_some());
    if state.level() >= WITH_UNIQUE_POOLS && state.pool(name).is_some() && differs && !is_invalid {
        let message = format!("pool {name} exists with other settings");
        return Err(Rejection::new(Reason::AlreadyExists, message));
    }
    created
}

/// Creates a pool, or leaves an existing one as it is.
pub(crate) fn create_if_absent(
    draft: &mut Draft<'_>,
    name: &Name,
    change: &PoolChange,
) -> Result<Reply, Rejection> {
    if draft.state().pool(name).is_some() {
        return Ok(Reply::Changed { changed: 0 });
    }
    create(draft, name, change)?;
    Ok(Reply::Changed { changed: 1 })
}

pub(crate) fn set(
    draft: &mut Draft<'_>,
    name: &Name,
    change: &PoolChange,
) -> Result<Reply, Rejection> {
    let pool = Pool::clone(draft.state().pool(name).ok_or_else(|| unknown(name))?);
    if let Some(tenant) = change.removed_tenants.iter().find(|it| !pool.tenants.contains_key(*it)) {
        return Err(Rejection::new(
            Reason::NotFound,
            format!("pool {name} has no tenant {tenant}"),
        ));
    }
    let units = units_of(draft.state(), name).cloned().unwrap_or_default();
    store_changed(draft, name, (pool, units), change)
}

fn store_changed(
    draft: &mut Draft<'_>,
    name: &Name,
    (mut pool, mut units): (Pool, Units),
    change: &PoolChange,
) -> Result<Reply, Rejection> {
    if let Some(resource) = change.units.keys().find(|it| change.capacity.contains_key(*it)) {
        return Err(Rejection::invalid(
            "units",
            format!("not {resource}, which has a capacity too"),
        ));
    }
    if let Some(tenant) = change.removed_tenants.iter().find(|it| change.tenants.contains_key(*it))
    {
        return Err(Rejection::invalid(
            "removed_tenants",
            format!("not {tenant}, which is changed too"),
        ));
    }
    for (resource, amount) in &change.capacity {
        pool.capacity.set(resource.clone(), *amount);
        units.remove(resource);
    }
    for (resource, names) in &change.units {
        pool.capacity.set(resource.clone(), names.len() as u64);
        units.insert(resource.clone(), names.clone());
    }
    pool.tenants.retain(|tenant, _| !change.removed_tenants.contains(tenant));
    for (tenant, change) in &change.tenants {
        change_tenant(pool.tenants.entry(tenant.clone()).or_default(), change);
    }
    let policy = &mut pool.policy;
    policy.grace_ms = change.grace_ms.unwrap_or(policy.grace_ms);
    policy.starving_after_ms = change.starving_after_ms.unwrap_or(policy.starving_after_ms);
    policy.idle_timeout_ms = change.idle_timeout_ms.unwrap_or(policy.idle_timeout_ms);
    store(draft, name, &pool, |in_use| {
        in_use.tenants.keys().try_for_each(|it| staying(&pool, it, true, in_use).map(drop))
    })?;
    units::put(draft, name, units)?;
    Ok(Reply::Done)
}

fn change_tenant(tenant: &mut Tenant, change: &TenantChange) {
    tenant.weight = change.weight.unwrap_or(tenant.weight);
    tenant.priority = change.priority.unwrap_or(tenant.priority);
    change
        .guarantee
        .iter()
        .for_each(|(resource, amount)| tenant.guarantee.set(resource.clone(), *amount));
    for (resource, limit) in &change.limit {
        match limit {
            Some(limit) => tenant.limit.insert(resource.clone(), *limit),
            None => tenant.limit.remove(resource),
        };
    }
}

/// Validates and writes a pool. `check` compares it with its allocations.
fn store(
    draft: &mut Draft<'_>,
    name: &Name,
    pool: &Pool,
    check: impl FnOnce(&PoolUse) -> Result<(), Rejection>,
) -> Result<(), Rejection> {
    let settings = draft.settings();
    let (tenants, tenants_max) = (pool.tenants.len() as u64, settings.pool_tenants_max);
    if tenants > tenants_max {
        return Err(Rejection::limit("tenants", "pool_tenants_max", tenants, tenants_max));
    }
    pool.validate()?;
    let known = draft.state().pool(name);
    if known.is_some_and(|known| **known == *pool) {
        return Ok(());
    }
    if known.is_none() {
        let (count, max) = (draft.state().pools() as u64 + 1, settings.pools_max);
        if count > max {
            return Err(Rejection::limit("name", "pools_max", count, max));
        }
    }
    draft.state().pool_use(name).map_or(Ok(()), check)?;
    check_referenced_tenants(draft.state(), name, pool)?;
    draft.put(&Key::pool(name), Record::Pool(Arc::new(pool.clone())));
    Ok(())
}

/// Checks the bounds that `pool` lowers. The others may be exceeded already.
fn check_covers_grants(
    known: Option<&Arc<Pool>>,
    pool: &Pool,
    in_use: &PoolUse,
) -> Result<(), Rejection> {
    let lowered = |before: Option<u64>, after: Option<u64>| {
        after.filter(|it| before.is_none_or(|was| *it < was))
    };
    within("capacity", &in_use.granted, |resource| {
        lowered(known.map(|it| it.capacity.get(resource)), Some(pool.capacity.get(resource)))
    })?;
    for (name, tenant_use) in &in_use.tenants {
        let before = known.and_then(|it| it.tenants.get(name));
        // A declared default tenant is removed like any other.
        let after = staying(pool, name, before.is_none(), in_use)?;
        within(&format!("tenants[{name}].limit"), &tenant_use.granted, |resource| {
            lowered(
                before.and_then(|it| it.limit.get(resource).copied()),
                after.limit.get(resource).copied(),
            )
        })?;
    }
    Ok(())
}

/// Returns a tenant that has allocations, which the pool must therefore keep.
fn staying(
    pool: &Pool,
    name: &Name,
    may_be_undeclared: bool,
    in_use: &PoolUse,
) -> Result<Tenant, Rejection> {
    tenant_of(pool, name)
        .filter(|_| may_be_undeclared || pool.tenants.contains_key(name))
        .ok_or_else(|| {
            let count = in_use.tenants.get(name).map_or(0, |it| it.allocations);
            let message = format!("tenant {name} has {count} allocations and cannot be removed");
            Rejection {
                field: "tenants".into(),
                ..Rejection::new(Reason::PreconditionFailed, message)
            }
        })
}

/// Checks that the pool and the tenant that a set or network names exist. `prefix` begins the names of their fields.
pub(crate) fn check_source(
    state: &State,
    prefix: &str,
    name: &Name,
    tenant: &Name,
) -> Result<(), Rejection> {
    let Some(pool) = state.pool(name) else {
        return Err(Rejection::invalid(
            format!("{prefix}pool"),
            format!("there is no pool {name}"),
        ));
    };
    if admits_tenant(state, pool, tenant) {
        return Ok(());
    }

    let rule = if tenant.as_str() == DEFAULT_TENANT && state.level() >= WITH_NEEDS {
        let known: Vec<_> = pool.tenants.keys().take(10).map(|tenant| tenant.as_str()).collect();
        format!("must name a tenant of pool {name}, which has {}", known.join(", "))
    } else {
        format!("pool {name} has no tenant {tenant}")
    };
    Err(Rejection::invalid(format!("{prefix}tenant"), rule))
}

/// Returns whether a new request may name a tenant. A pool without tenants has the default one.
pub(crate) fn admits_tenant(state: &State, pool: &Pool, tenant: &Name) -> bool {
    let is_implied = pool.tenants.is_empty() && tenant.as_str() == DEFAULT_TENANT;
    pool.tenants.contains_key(tenant) || (is_implied && state.level() >= WITH_NEEDS)
}

/// Describes a set or network for messages.
pub(crate) fn user(state: &State, name: &Name) -> String {
    let kind = if state.get(&Key::set(name)).is_some() { "shard set" } else { "network" };
    format!("{kind} {name}")
}

fn check_referenced_tenants(state: &State, name: &Name, pool: &Pool) -> Result<(), Rejection> {
    for network in state.networks_of(name) {
        let Some((_, tenant)) = state.source(network) else { continue };
        let stays = pool.tenants.contains_key(&tenant)
            || (state.level() >= WITH_NEEDS && tenant_of(pool, &tenant).is_some());
        if !stays {
            let message = format!("{} names tenant {tenant}, which stays", user(state, network));
            let rejection = Rejection::new(Reason::PreconditionFailed, message);
            return Err(Rejection { field: "tenants".into(), ..rejection });
        }
    }
    Ok(())
}

fn within(
    field: &str,
    granted: &Sums,
    limit: impl Fn(&Name) -> Option<u64>,
) -> Result<(), Rejection> {
    for (resource, sum) in granted.iter() {
        let Some(most) = limit(resource).filter(|most| sum > u128::from(*most)) else {
            continue;
        };
        let message = format!("{field}: {sum} {resource} is granted, more than {most}");
        let rule = format!("at least {sum} {resource}, which is granted");
        let rejection = Rejection::new(Reason::CapacityExceeded, message);
        return Err(Rejection { field: field.to_owned(), rule, ..rejection });
    }
    Ok(())
}

pub(crate) fn delete(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    if draft.state().pool(name).is_none() {
        return Err(unknown(name));
    }
    if let Some(network) = draft.state().networks_of(name).next() {
        let message = format!("{} names pool {name}", user(draft.state(), network));
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    if let Some(in_use) = draft.state().pool_use(name) {
        let message = format!("pool {name} has {} allocations", in_use.allocations);
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    }
    draft.delete(&Key::pool(name));
    units::put(draft, name, Units::new())?;
    Ok(Reply::Done)
}

pub(crate) fn unknown(name: &Name) -> Rejection {
    Rejection::new(Reason::NotFound, format!("no pool {name}"))
}
