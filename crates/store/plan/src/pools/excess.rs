//! Amounts that a pool cannot grant until its settings change.

use std::fmt;

use quorate_core::{
    Name, Partition, Pool, Requirement, Resources, State, internal::lease::tenant_of,
};

/// The bound that an amount exceeds. It prints as a clause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excess {
    resource: Name,
    needed: u64,
    most: u64,
    /// The tenant whose limit it is. `None` for the pool's capacity.
    tenant: Option<Name>,
}

impl Excess {
    /// Compares an amount with the capacity of a pool, and then with the limit of a tenant.
    #[must_use]
    pub fn of(pool: &Pool, tenant: &Name, amount: &Resources) -> Option<Self> {
        let limits = tenant_of(pool, tenant).unwrap_or_default().limit;
        amount.iter().find_map(|(resource, needed)| {
            let capacity = (pool.capacity.get(resource), None);
            let limit = limits.get(resource).map(|most| (*most, Some(tenant.clone())));
            let (most, tenant) =
                [capacity].into_iter().chain(limit).find(|(most, _)| needed > *most)?;
            Some(Self { resource: resource.clone(), needed, most, tenant })
        })
    }

    /// Like [`Self::of`], for all that the partitions of a network need from its pool.
    #[must_use]
    pub fn of_network(state: &State, network: &Name) -> Option<Self> {
        let requirement = network_requirement(state, network)?;
        Self::of(state.pool(&requirement.pool)?, &requirement.tenant, &requirement.amount)
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, needed, most, tenant } = self;
        write!(f, "it needs {needed} {resource}, and ")?;
        match tenant {
            Some(tenant) => write!(f, "tenant {tenant} is limited to {most}"),
            None => write!(f, "the pool has only {most}"),
        }
    }
}

/// Returns the sum of the requirements of a network's partitions.
pub(crate) fn network_requirement(state: &State, network: &Name) -> Option<Requirement> {
    let ids = state.all_in::<Partition>(network).map(|(id, _)| id);
    ids.filter_map(|id| state.requirement(&id)).reduce(|mut sum, requirement| {
        sum.amount.add(&requirement.amount, 1);
        sum
    })
}
