//! Errors for inconsistent allocation input.

use quorate_core::Name;

use super::input::{GrantId, RequestId};

/// An inconsistency in the input that prevents allocation. Each message names the field and the
/// rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AllocationError {
    /// Two tenants have the same name.
    #[error("pool.tenants: duplicate tenant {tenant}")]
    DuplicateTenant {
        /// The duplicate name.
        tenant: Name,
    },
    /// A tenant has a weight of 0.
    #[error("pool.tenants.{tenant}.weight: must be at least 1, is 0")]
    ZeroWeight {
        /// The tenant.
        tenant: Name,
    },
    /// A tenant's guarantee exceeds its limit.
    #[error(
        "pool.tenants.{tenant}.guarantee.{resource}: {guarantee} is above the limit of {limit}"
    )]
    GuaranteeAboveLimit {
        /// The tenant.
        tenant: Name,
        /// The resource.
        resource: Name,
        /// The guaranteed amount.
        guarantee: u64,
        /// The tenant's limit.
        limit: u64,
    },
    /// The guarantees add up to more than the capacity.
    #[error(
        "pool.tenants: the guarantees of {resource} add up to {guaranteed}, above the capacity of \
         {capacity}"
    )]
    GuaranteesAboveCapacity {
        /// The resource.
        resource: Name,
        /// The sum of all guarantees.
        guaranteed: u128,
        /// The pool's capacity.
        capacity: u64,
    },
    /// Two grants have the same id.
    #[error("grants: duplicate id {}", grant.0)]
    DuplicateGrant {
        /// The duplicate id.
        grant: GrantId,
    },
    /// A grant names a tenant that the pool does not have.
    #[error("grants.{}.tenant: {tenant} is not a tenant of the pool", grant.0)]
    UnknownGrantTenant {
        /// The grant.
        grant: GrantId,
        /// The unknown tenant.
        tenant: Name,
    },
    /// The grants add up to more than the capacity.
    #[error("grants: {resource} adds up to {granted}, above the capacity of {capacity}")]
    GrantsAboveCapacity {
        /// The resource.
        resource: Name,
        /// The sum of all grants.
        granted: u128,
        /// The pool's capacity.
        capacity: u64,
    },
    /// Two requests have the same id.
    #[error("requests: duplicate id {}", request.0)]
    DuplicateRequest {
        /// The duplicate id.
        request: RequestId,
    },
    /// A request names a tenant that the pool does not have.
    #[error("requests.{}.tenant: {tenant} is not a tenant of the pool", request.0)]
    UnknownRequestTenant {
        /// The request.
        request: RequestId,
        /// The unknown tenant.
        tenant: Name,
    },
}
