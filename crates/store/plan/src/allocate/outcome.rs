//! The output of the allocator: decisions and their reasons.

use quorate_core::{Name, Resources};

use super::input::{GrantId, RequestId};

/// The decisions for a pool. Grants are in decision order, and every prefix of them fits within the
/// capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocationPlan {
    /// The new grants, in decision order.
    pub grants: Vec<NewGrant>,
    /// The grants to revoke, in the order in which they were chosen.
    pub revocations: Vec<Revocation>,
    /// Every request that is not granted, sorted by id.
    pub waiting: Vec<UngrantedRequest>,
    /// The share of every tenant, sorted by name.
    pub shares: Vec<TenantShare>,
    /// The capacity left after all grants: existing ones, those being revoked, and new ones.
    /// Includes the amounts reserved for waiting requests.
    pub free: Resources,
}

/// A request that is granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewGrant {
    /// The request.
    pub request: RequestId,
    /// The tenant that the grant is charged to.
    pub tenant: Name,
    /// The granted resources.
    pub amount: Resources,
    /// Why the request is granted.
    pub basis: GrantBasis,
}

/// The reason why a request is granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GrantBasis {
    /// The tenant stays within its guarantee.
    Guarantee,
    /// The tenant was next in fair-share order.
    FairShare,
}

/// A grant that is revoked to free capacity for a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revocation {
    /// The grant.
    pub grant: GrantId,
    /// The tenant that loses the grant.
    pub tenant: Name,
    /// The end of the grace period, in milliseconds.
    pub grace_end_ms: u64,
    /// Why the grant is revoked.
    pub reason: RevocationReason,
}

/// The reason why a grant is revoked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RevocationReason {
    /// The grant's tenant is above its guarantee while another tenant is below its own.
    Preempted {
        /// The preempting request.
        request: RequestId,
        /// The tenant that is below its guarantee.
        tenant: Name,
        /// A resource that the request lacks and the grant has.
        resource: Name,
    },
}

/// A request that is not granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UngrantedRequest {
    /// The request.
    pub request: RequestId,
    /// The tenant that the request is charged to.
    pub tenant: Name,
    /// Why the request waits.
    pub reason: WaitReason,
    /// The free capacity that is reserved for the request.
    pub holds: Resources,
}

/// Why a request is not granted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitReason {
    /// The pool lacks a requested resource, so the request waits until the pool changes.
    NotInPool {
        /// The resource.
        resource: Name,
    },
    /// The request exceeds the pool's capacity, so it waits until the pool grows.
    LargerThanPool {
        /// The resource whose capacity the request exceeds.
        resource: Name,
        /// The pool's capacity of that resource.
        capacity: u64,
    },
    /// The request's tenant would exceed its limit.
    OverLimit {
        /// The limited resource.
        resource: Name,
        /// The limit.
        limit: u64,
    },
    /// Not enough capacity is free.
    PoolFull {
        /// The scarce resource.
        resource: Name,
    },
    /// Enough capacity is free, but it is reserved for another request.
    Reserved {
        /// The reserved resource.
        resource: Name,
        /// A request that holds a reservation of it.
        request: RequestId,
    },
    /// The grant would use up the guarantee that another request of the same tenant waits for.
    BehindGuaranteed {
        /// The other request.
        request: RequestId,
    },
    /// An earlier request of the same tenant is starving, and needs the same resources.
    BehindStarving {
        /// The other request.
        request: RequestId,
    },
    /// The request is within its tenant's guarantee, and grants are being revoked to free capacity
    /// for it.
    AwaitsRevocation {
        /// When the last of their grace periods ends, in milliseconds.
        until_ms: u64,
    },
}

/// A tenant's usage of a pool before and after a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantShare {
    /// The tenant.
    pub tenant: Name,
    /// The sum of the tenant's grants before the plan, including those being revoked.
    pub before: Resources,
    /// The sum of the tenant's grants after the plan, including those being revoked.
    pub after: Resources,
    /// The dominant share of the capacity before the plan, in parts per million, rounded down.
    pub before_ppm: u64,
    /// The dominant share of the capacity after the plan, in parts per million, rounded down.
    pub after_ppm: u64,
}
