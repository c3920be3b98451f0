//! Resource pools, their tenants and their allocations.
//!
//! Defines the types. `apply` changes them, and [`crate::store::invariant`] checks the rules that span
//! records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    allocations::sums::Sums,
    base::{
        id::{Epoch, SessionId},
        key::{AllocationId, PartitionId},
        name::Name,
        resources::Resources,
    },
    store::rejection::Rejection,
};

/// A pool of resources that tenants share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// The total amount of each resource. An absent resource has capacity 0.
    pub capacity: Resources,
    /// The tenants, by name. Their guarantees total at most the capacity.
    pub tenants: BTreeMap<Name, Tenant>,
    /// The timeouts that govern sharing.
    pub policy: PoolPolicy,
}

/// A tenant's entitlements in a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// The tenant's fair-share weight relative to the others. At least 1.
    pub weight: u64,
    /// Capacity reserved for this tenant. Other tenants' grants may be preempted to provide it.
    pub guarantee: Resources,
    /// The maximum granted to this tenant, by resource. An absent resource is unlimited.
    pub limit: BTreeMap<Name, u64>,
    /// The scheduling priority among tenants. Higher values are served first.
    pub priority: u32,
}

impl Default for Tenant {
    /// Returns a tenant with weight 1, no guarantee and no limit.
    fn default() -> Self {
        Self { weight: 1, guarantee: Resources::default(), limit: BTreeMap::new(), priority: 0 }
    }
}

/// The timeouts that govern how a pool is shared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolPolicy {
    /// The time for which the holder of a revoked grant may keep it, in milliseconds.
    pub grace_ms: u64,
    /// The waiting time after which capacity is reserved for an allocation, in milliseconds. 0
    /// means never.
    pub starving_after_ms: u64,
    /// The time without use after which a grant ends, in milliseconds. 0 means never.
    pub idle_timeout_ms: u64,
}

/// A tenant's request for resources from a pool. It is granted in full or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// The tenant that the allocation is charged to.
    pub tenant: Name,
    /// The requested resources. Never empty.
    pub amount: Resources,
    /// The priority among the same tenant's requests. Higher values are served first.
    pub priority: u32,
    /// The allocation is released when this holder ends.
    pub holder: Holder,
    /// When the allocation last began to wait for a grant, in milliseconds since the Unix epoch.
    pub waiting_since_ms: u64,
    /// The current lifecycle state.
    pub state: AllocationState,
    /// Whether a set or network requires the allocation for a partition, as opposed to a client
    /// requesting it.
    pub required: bool,
}

impl Allocation {
    /// Returns the current grant, including one that is being revoked.
    #[must_use]
    pub fn grant(&self) -> Option<&AllocationGrant> {
        match &self.state {
            AllocationState::Waiting => None,
            AllocationState::Granted(grant) | AllocationState::Revoking { grant, .. } => {
                Some(grant)
            }
        }
    }

    /// Returns the session that the allocation or its grant is bound to. `None` while a partition waits for it, or has no owner.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        match self.holder {
            Holder::Session(session) => Some(session),
            Holder::Partition(_) => self
                .grant()
                .map(|grant| grant.session)
                .filter(|it| *it != AllocationGrant::NO_SESSION),
        }
    }
}

/// The session or partition that an allocation's lifetime is bound to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Holder {
    /// The allocation is deleted when this session ends.
    Session(SessionId),
    /// The allocation is deleted with this partition. The partition keeps the grant when it
    /// changes owners, unless no worker can take it.
    Partition(PartitionId),
}

/// The lifecycle state of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AllocationState {
    /// The allocation is waiting for a grant.
    Waiting,
    /// The resources may be used.
    Granted(AllocationGrant),
    /// The holder has been asked to release the grant, and may use it until it ends.
    Revoking {
        /// The grant.
        grant: AllocationGrant,
        /// The end of the grace period, in milliseconds since the Unix epoch.
        until_ms: u64,
        /// The reason for the preemption.
        why: Preemption,
    },
}

impl AllocationState {
    /// Returns the name used in text and JSON.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Granted(_) => "granted",
            Self::Revoking { .. } => "revoking",
        }
    }

    /// Returns the number used on the wire.
    #[must_use]
    pub const fn number(&self) -> i32 {
        match self {
            Self::Waiting => 1,
            Self::Granted(_) => 2,
            Self::Revoking { .. } => 3,
        }
    }
}

/// A grant of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocationGrant {
    /// The grant's fencing token. It increases with every grant and is never reused.
    pub epoch: Epoch,
    /// The session that holds the grant: the holder's, or that of the partition's owner.
    /// While the partition has no owner, it is [`Self::NO_SESSION`].
    pub session: SessionId,
    /// When it was granted, milliseconds since 1970.
    pub at_ms: u64,
}

impl AllocationGrant {
    /// Stands for the session of a grant whose partition has no owner. No session has this id.
    pub const NO_SESSION: SessionId = SessionId::LOWEST;
}

/// The reason why a grant is revoked: another tenant is below its guarantee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preemption {
    /// The waiting allocation that needs the resources.
    pub request: AllocationId,
    /// The tenant that is below its guarantee.
    pub tenant: Name,
    /// A resource that is lacking.
    pub resource: Name,
}

/// Maximum number of distinct resources in a pool or an amount.
pub(crate) const RESOURCES_MAX: usize = 64;

impl Pool {
    /// Validates the pool without regard to existing grants.
    ///
    /// # Errors
    /// Fails with the violated rule and its field.
    pub(crate) fn validate(&self) -> Result<(), Rejection> {
        if self.capacity.len() > RESOURCES_MAX {
            let rule = format!("at most {RESOURCES_MAX} resources, not {}", self.capacity.len());
            return Err(Rejection::invalid("capacity", rule));
        }
        let mut guaranteed = Sums::default();
        for (name, tenant) in &self.tenants {
            let invalid = |field: &str, rule: String| {
                Rejection::invalid(format!("tenants[{name}].{field}"), rule)
            };
            if tenant.weight == 0 {
                return Err(invalid("weight", "at least 1".into()));
            }
            if tenant.limit.len() > RESOURCES_MAX {
                return Err(invalid("limit", format!("at most {RESOURCES_MAX} resources")));
            }
            let above = |(resource, amount): &(&Name, u64)| {
                tenant.limit.get(*resource).is_some_and(|limit| amount > limit)
            };
            if let Some((resource, amount)) = tenant.guarantee.iter().find(above) {
                let rule = format!("{amount} {resource} is above the tenant's limit");
                return Err(invalid("guarantee", rule));
            }
            let capacity = |resource: &Name| Some(self.capacity.get(resource));
            if let Some(resource) = guaranteed.exceeded(&tenant.guarantee, capacity) {
                let capacity = self.capacity.get(resource);
                let rule =
                    format!("all guarantees of {resource} are at most the capacity, {capacity}");
                return Err(invalid("guarantee", rule));
            }
            guaranteed.add(&tenant.guarantee);
        }
        Ok(())
    }
}

/// Validates the amount of an allocation.
///
/// # Errors
/// Fails with the violated rule.
pub(crate) fn validate_amount(amount: &Resources) -> Result<(), Rejection> {
    match amount.len() {
        0 => Err(Rejection::invalid("amount", "something of at least one resource")),
        count if count > RESOURCES_MAX => {
            Err(Rejection::invalid("amount", format!("at most {RESOURCES_MAX} resources")))
        }
        _ => Ok(()),
    }
}
