//! Pools and allocations.

use std::collections::BTreeMap;

use quorate_core::{
    Allocation, AllocationId, AllocationState, Holder, Name, Pool, Resources, Tenant,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::amounts;

/// The current usage of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolUse {
    /// The sum of all grants.
    pub granted: Resources,
    /// Number of allocations that have a grant.
    pub grants: u64,
    /// Number of allocations that are waiting for a grant.
    pub waiting: u64,
    /// Usage by tenant, for the tenants that have allocations.
    pub tenants: BTreeMap<Name, TenantUse>,
}

/// One tenant's usage of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TenantUse {
    /// The sum of the tenant's grants.
    pub granted: Resources,
    /// Number of the tenant's allocations.
    pub allocations: u64,
}

/// A resource pool with its usage, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PoolRow {
    /// The pool's name.
    pub name: String,
    /// The pool's capacity, by resource.
    pub capacity: BTreeMap<String, u64>,
    /// The amounts currently granted, by resource.
    pub granted: BTreeMap<String, u64>,
    /// Number of allocations that have a grant.
    pub grants: u64,
    /// Number of allocations that are waiting for a grant.
    pub waiting: u64,
    /// The tenants that share the pool.
    pub tenants: Vec<TenantRow>,
}

/// A tenant of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TenantRow {
    /// The tenant's name.
    pub name: String,
    /// The tenant's weight in fair sharing.
    pub weight: u64,
    /// The capacity guaranteed to the tenant, which is served first.
    pub guarantee: BTreeMap<String, u64>,
    /// The most that the tenant may be granted, by resource.
    pub limit: BTreeMap<String, u64>,
    /// Tenants with a higher priority are served first.
    pub priority: u32,
    /// The amounts currently granted to the tenant.
    pub granted: BTreeMap<String, u64>,
    /// Number of the tenant's allocations.
    pub allocations: u64,
}

impl PoolRow {
    /// Builds the row of a pool with its usage.
    #[must_use]
    pub fn new(name: &Name, pool: &Pool, in_use: &PoolUse) -> Self {
        let tenants = pool.tenants.iter().map(|(name, tenant)| {
            let has = in_use.tenants.get(name);
            TenantRow {
                name: name.to_string(),
                weight: tenant.weight,
                guarantee: amounts(&tenant.guarantee),
                limit: limits(tenant),
                priority: tenant.priority,
                granted: has.map(|it| amounts(&it.granted)).unwrap_or_default(),
                allocations: has.map(|it| it.allocations).unwrap_or_default(),
            }
        });
        Self {
            name: name.to_string(),
            capacity: amounts(&pool.capacity),
            granted: amounts(&in_use.granted),
            grants: in_use.grants,
            waiting: in_use.waiting,
            tenants: tenants.collect(),
        }
    }
}

fn limits(tenant: &Tenant) -> BTreeMap<String, u64> {
    tenant.limit.iter().map(|(it, most)| (it.to_string(), *most)).collect()
}

/// A request for pool resources, waiting or granted, for JSON output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AllocationRow {
    /// The allocation's id, such as `pool/17`.
    pub id: String,
    /// The name of the allocation's pool.
    pub pool: String,
    /// The session or partition that holds the allocation.
    pub owner: String,
    /// The amounts requested or granted.
    pub amount: BTreeMap<String, u64>,
    /// The epoch of its grant.
    pub epoch: Option<String>,
    /// The tenant that the allocation is charged to.
    pub tenant: String,
    /// The allocation's state.
    pub state: &'static str,
    /// Within a tenant, allocations with a higher priority are served first.
    pub priority: u32,
    /// During revocation: the deadline for using the grant, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
    /// During revocation: the allocation that preempts this one.
    pub revoked_for: Option<String>,
    /// Whether the network of its partition requires it.
    pub required: bool,
}

impl AllocationRow {
    /// Builds the row of an allocation.
    #[must_use]
    pub fn new(id: &AllocationId, allocation: &Allocation) -> Self {
        let (until_ms, revoked_for) = match &allocation.state {
            AllocationState::Revoking { until_ms, why, .. } => {
                (Some(*until_ms), Some(why.request.to_string()))
            }
            _ => (None, None),
        };
        Self {
            id: id.to_string(),
            pool: id.pool.to_string(),
            owner: match &allocation.holder {
                Holder::Session(session) => session.to_string(),
                Holder::Partition(partition) => partition.to_string(),
            },
            amount: amounts(&allocation.amount),
            epoch: allocation.grant().map(|grant| grant.epoch.to_string()),
            tenant: allocation.tenant.to_string(),
            state: allocation.state.as_str(),
            priority: allocation.priority,
            until_ms,
            revoked_for,
            required: allocation.required,
        }
    }
}

/// Converts an allocation's record to JSON.
pub(super) fn allocation_value(id: &AllocationId, allocation: &Allocation) -> Value {
    let mut value = json!(AllocationRow::new(id, allocation));
    value["waiting_since_ms"] = allocation.waiting_since_ms.into();
    value["token"] = json!(allocation.grant().map(|grant| grant.epoch.token()));
    value
}

/// Converts a pool's record to JSON.
pub(super) fn value(name: &str, pool: &Pool) -> Value {
    let tenant = |(name, tenant): (&Name, &Tenant)| {
        let row = json!({
            "weight": tenant.weight,
            "guarantee": amounts(&tenant.guarantee),
            "limit": limits(tenant),
            "priority": tenant.priority,
        });
        (name.to_string(), row)
    };
    json!({
        "name": name,
        "capacity": amounts(&pool.capacity),
        "tenants": pool.tenants.iter().map(tenant).collect::<BTreeMap<_, _>>(),
        "grace_ms": pool.policy.grace_ms,
        "starving_after_ms": pool.policy.starving_after_ms,
        "idle_timeout_ms": pool.policy.idle_timeout_ms,
    })
}
