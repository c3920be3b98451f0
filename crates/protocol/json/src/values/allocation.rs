//! The JSON form of allocations, and of the view of grants.

use quorate_core::{
    Allocation, AllocationId, AllocationState, Holder, Name, Resources, internal::lease::Units,
    streams::view::Grant,
};
use serde::Serialize;

use super::unless_empty;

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
    pub amount: Resources,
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
    /// The fencing token of its grant.
    pub token: Option<i64>,
    /// When it began to wait, in milliseconds since the Unix epoch. Stays set after the grant.
    pub waiting_since_ms: u64,
}

/// An allocation with its lease, its job and its holder. What is unknown is null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GrantRow {
    /// The allocation's record.
    #[serde(flatten)]
    pub allocation: AllocationRow,
    /// Whether it is a lease.
    pub lease: bool,
    /// The named units that it holds.
    pub units: Units,
    /// Why the lease is being revoked.
    pub cause: Option<&'static str>,
    /// The user who started its job.
    pub user: Option<String>,
    /// The host of its job.
    pub host: Option<String>,
    /// The program of its job.
    pub program: Option<String>,
    /// When it was granted, in milliseconds since the Unix epoch.
    pub started_ms: Option<u64>,
    /// The label of the holder's session.
    pub holder_label: Option<String>,
    /// The account that opened the holder's session.
    pub holder_account: Option<String>,
    /// The worker that holds it.
    pub holder_worker: Option<Name>,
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
            amount: allocation.amount.clone(),
            epoch: allocation.grant().map(|grant| grant.epoch.to_string()),
            tenant: allocation.tenant.to_string(),
            state: allocation.state.as_str(),
            priority: allocation.priority,
            until_ms,
            revoked_for,
            required: allocation.required,
            token: allocation.grant().map(|grant| grant.epoch.token()),
            waiting_since_ms: allocation.waiting_since_ms,
        }
    }
}

impl GrantRow {
    /// Builds the row of a grant.
    #[must_use]
    pub fn new(grant: &Grant) -> Self {
        let job = grant.status.job.as_ref();
        Self {
            allocation: AllocationRow::new(&grant.id, &grant.allocation),
            lease: grant.status.is_lease(),
            units: grant.status.units.clone(),
            cause: grant.status.cause.map(|cause| cause.as_str()),
            user: job.map(|job| job.user.clone()),
            host: job.map(|job| job.host.clone()),
            program: job.map(|job| job.program.clone()),
            started_ms: grant.allocation.grant().map(|granted| granted.at_ms),
            holder_label: unless_empty(&grant.holder_label).map(str::to_owned),
            holder_account: unless_empty(&grant.holder_account).map(str::to_owned),
            holder_worker: grant.holder_worker.clone(),
        }
    }
}
