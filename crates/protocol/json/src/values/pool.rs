//! The JSON form of pools.

use std::collections::BTreeMap;

use quorate_core::{Name, Pool, Resources, Tenant, internal::lease::Units};
use serde::Serialize;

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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TenantUse {
    /// The sum of the tenant's grants.
    pub granted: Resources,
    /// Number of the tenant's allocations.
    pub allocations: u64,
}

/// A pool's record. Its tenants are a map by name in a change stream, and a list in a [`PoolSummaryRow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PoolRow<Tenants> {
    /// The pool's name.
    pub name: String,
    /// The pool's capacity, by resource.
    pub capacity: Resources,
    /// The tenants that share the pool.
    pub tenants: Tenants,
    grace_ms: u64,
    starving_after_ms: u64,
    idle_timeout_ms: u64,
}

/// A pool in a list: its record and its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PoolSummaryRow {
    /// The record.
    #[serde(flatten)]
    pub pool: PoolRow<Vec<TenantSummaryRow>>,
    /// The amounts currently granted, by resource.
    pub granted: Resources,
    /// Number of allocations that have a grant.
    pub grants: u64,
    /// Number of allocations that are waiting for a grant.
    pub waiting: u64,
    /// The pool's named units, which are a record of their own. `None` if that was not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub units: Option<Units>,
}

/// A tenant of a pool, with its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TenantSummaryRow {
    /// The tenant's name.
    pub name: Name,
    #[serde(flatten)]
    tenant: Tenant,
    #[serde(flatten)]
    in_use: TenantUse,
}

impl<Tenants> PoolRow<Tenants> {
    pub(super) fn new(name: &str, pool: &Pool, tenants: Tenants) -> Self {
        Self {
            name: name.to_owned(),
            capacity: pool.capacity.clone(),
            tenants,
            grace_ms: pool.policy.grace_ms,
            starving_after_ms: pool.policy.starving_after_ms,
            idle_timeout_ms: pool.policy.idle_timeout_ms,
        }
    }
}

impl PoolSummaryRow {
    /// Builds the row of a pool with its usage.
    #[must_use]
    pub fn new(name: &str, pool: &Pool, in_use: &PoolUse) -> Self {
        let tenants = pool.tenants.iter().map(|(name, tenant)| TenantSummaryRow {
            name: name.clone(),
            tenant: tenant.clone(),
            in_use: in_use.tenants.get(name).cloned().unwrap_or_default(),
        });
        Self {
            pool: PoolRow::new(name, pool, tenants.collect()),
            granted: in_use.granted.clone(),
            grants: in_use.grants,
            waiting: in_use.waiting,
            units: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::PoolPolicy;
    use serde_json::json;

    use super::*;

    /// A tenant is serialized as it is stored, so renaming a field of [`Tenant`] would change the interface.
    #[test]
    fn a_pool_has_exactly_the_fields_of_the_interface() {
        let pool = Pool {
            capacity: Resources::from_iter([(Name::new("gpu").unwrap(), 2)]),
            tenants: [(Name::new("ads").unwrap(), Tenant::default())].into(),
            policy: PoolPolicy { grace_ms: 1, starving_after_ms: 2, idle_timeout_ms: 3 },
        };
        assert_eq!(
            json!(PoolSummaryRow::new("batch", &pool, &PoolUse::default())),
            json!({
                "name": "batch", "capacity": { "gpu": 2 }, "granted": {}, "grants": 0, "waiting": 0,
                "grace_ms": 1, "starving_after_ms": 2, "idle_timeout_ms": 3,
                "tenants": [{
                    "name": "ads", "weight": 1, "guarantee": {}, "limit": {}, "priority": 0,
                    "granted": {}, "allocations": 0,
                }],
            })
        );
    }
}
