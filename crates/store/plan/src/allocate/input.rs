//! The input of the allocator.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Epoch, Name, PartitionId, Resources, Revision, SessionId};

/// The id of a grant within its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantId(pub u64);

/// The id of a request within its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// A pool's capacity and the tenants that share it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pool {
    /// The capacity, by resource. An absent resource counts as 0.
    pub capacity: Resources,
    /// The tenants. Their names must be unique.
    pub tenants: Vec<Tenant>,
}

/// A party that shares a pool with others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// The tenant's name, unique in the pool.
    pub name: Name,
    /// The tenant's weight relative to other tenants; at least 1.
    pub weight: u64,
    /// Capacity reserved for this tenant. Other tenants' grants may be preempted to provide it. The
    /// sum of all guarantees must not exceed the capacity.
    pub guarantee: Resources,
    /// The maximum that the tenant is granted, by resource. An absent resource is unlimited.
    pub limit: BTreeMap<Name, u64>,
    /// The scheduling priority. Tenants with a higher one are served first.
    pub priority: u32,
}

/// The holder of a grant. The grant ends when its holder does.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrantOwner {
    /// A session.
    Session(SessionId),
    /// The ownership of a partition in one epoch.
    Partition {
        /// The partition.
        partition: PartitionId,
        /// The epoch of its owner.
        epoch: Epoch,
    },
}

/// An existing grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandingGrant {
    /// The grant's id, unique in the pool.
    pub id: GrantId,
    /// The tenant that the grant is charged to.
    pub tenant: Name,
    /// The granted resources.
    pub amount: Resources,
    /// The priority. Grants with a higher one are preempted later.
    pub priority: u32,
    /// The revision that created the grant. Newer grants are preempted first.
    pub revision: Revision,
    /// The holder of the grant.
    pub owner: GrantOwner,
    /// When the grant became idle, in milliseconds. `None` while it is in use.
    pub idle_since_ms: Option<u64>,
    /// The end of the grace period, in milliseconds, if the grant is being revoked.
    pub grace_end_ms: Option<u64>,
}

/// A request that has not been granted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingRequest {
    /// The request's id, unique in the pool.
    pub id: RequestId,
    /// The tenant that the request is charged to.
    pub tenant: Name,
    /// The requested resources, granted in full or not at all.
    pub amount: Resources,
    /// The priority among the same tenant's requests; higher first.
    pub priority: u32,
    /// The revision that created the request. At equal priority, the older request goes first.
    pub arrival: Revision,
    /// When the request began to wait, in milliseconds.
    pub since_ms: u64,
}

/// The preemption and starvation settings of a pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AllocationPolicy {
    /// The grace period in which the holder of a revoked grant must release it, in milliseconds.
    pub grace_ms: u64,
    /// The wait after which a request counts as starving, in milliseconds. `None` means never, so
    /// nothing is reserved against starvation.
    pub starving_after_ms: Option<u64>,
}

/// A snapshot of a pool with its grants and requests.
#[derive(Debug, Clone, Copy)]
pub struct PoolView<'a> {
    /// The pool.
    pub pool: &'a Pool,
    /// All grants, in any order, including those that are being revoked.
    pub grants: &'a [StandingGrant],
    /// All waiting requests, in any order.
    pub requests: &'a [WaitingRequest],
    /// The preemption and starvation settings.
    pub policy: AllocationPolicy,
    /// The current time in milliseconds, on the same clock as all other times in the view.
    pub now_ms: u64,
}

/// What the leader knows of a pool beyond its view.
#[derive(Debug, Default)]
pub(crate) struct Context {
    /// Whether the grants may exceed the capacity.
    pub(crate) may_exceed: bool,
    /// By resource, each tenant's weighted service so far.
    pub(crate) service: BTreeMap<Name, BTreeMap<Name, u128>>,
    /// The grants that their holders never release.
    pub(crate) permanent: BTreeSet<GrantId>,
    /// The grants that are being revoked for a request that no longer waits.
    pub(crate) unclaimed: BTreeSet<GrantId>,
    /// The requests that earlier passes have revoked grants for.
    pub(crate) claimants: BTreeSet<RequestId>,
    /// The requests that complete a grant, and whether each can be granted yet. One that cannot only reserves.
    pub(crate) remainders: BTreeMap<RequestId, bool>,
}

impl PoolView<'_> {
    /// Returns whether a request has waited for at least `starving_after_ms`.
    pub(super) fn starves(&self, request: &WaitingRequest) -> bool {
        let waited = self.now_ms.saturating_sub(request.since_ms);
        self.policy.starving_after_ms.is_some_and(|most| waited >= most)
    }
}
