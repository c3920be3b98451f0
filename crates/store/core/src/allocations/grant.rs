//! Leases and named units of pools, and the commands that use them.
//!
//! A lease is an allocation that no deadline ends: its grant lasts until its holder lets go, or its session has ended.
//!
//! Invariants: a status exists only with its allocation, and a list of units only with its pool. A resource with units has as
//! much capacity as it has units, and no unit is in two grants.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    allocations::pool::{Pool, Tenant},
    base::{
        extensible::{Since, extensible},
        id::{Epoch, Revision, SessionId},
        key::{AllocationId, Key},
        level::{WITH_AWAITED_RAW_GRANTS, WITH_JOBS, WITH_LEASES, WITH_NEEDS, WITH_REMOVED_UNITS},
        name::Name,
        resources::Resources,
    },
    keys::reserved::options_key,
    sessions::apply::eviction::is_evicted,
    store::{record::Entry, state::State},
};

/// The tenant of a request that names none. A pool without tenants has it.
pub const DEFAULT_TENANT: &str = "default";
/// How long after the grace period a holder may still let go, before its session is evicted.
pub const ALLOWANCE_MS: u64 = 3_000;
/// The maximum number of reports in one command.
pub const USES_MAX: usize = 1_000;

/// The longest field of a [`Job`].
pub const JOB_FIELD_BYTES_MAX: usize = crate::keys::apply::validate::LABEL_BYTES_MAX;

/// The names of units, by resource.
pub type Units = BTreeMap<Name, Vec<String>>;

named_enums! {
    /// Why a lease is revoked.
    RevocationCause {
        /// Another request needs its resources.
        Preempted = "preempted",
        /// No use was reported for the pool's idle timeout.
        Idle = "idle",
        /// Somebody other than its holder has released it.
        Released = "released",
        /// Its partition or its network needs other resources now.
        Changed = "changed",
    }
}

impl Since for RevocationCause {}
impl Since for Resources {}
impl Since for Vec<String> {}
impl Since for BTreeSet<Name> {}

extensible! {
    /// The lease and the units of an allocation. One that has neither has no status.
    pub struct AllocationStatus {
        /// What the holder may be using while it has the grant. Empty if the allocation is not a lease.
        1 => leased: Resources, since WITH_LEASES;
        /// The units of the grant.
        2 => units: Units, since WITH_LEASES;
        /// Why the lease or the raw request is being revoked.
        3 => cause: Option<RevocationCause>, since WITH_LEASES;
        /// The job that has requested the lease, if it said so.
        4 => job: Option<Job>, since WITH_JOBS;
    }
}

extensible! {
    /// What runs under a lease or a session, as its holder describes it. Nothing here is authenticated. An empty field is unknown.
    pub struct Job {
        /// The user of the operating system.
        1 => user: String, since WITH_JOBS;
        /// The name of the machine.
        2 => host: String, since WITH_JOBS;
        /// The name of the program, without its arguments.
        3 => program: String, since WITH_JOBS;
    }
}

impl Job {
    pub(crate) fn validate(&self) -> Result<(), crate::store::rejection::Rejection> {
        use crate::keys::apply::validate::label;

        label("job.user", &self.user)?;
        label("job.host", &self.host)?;
        label("job.program", &self.program)
    }
}

extensible! {
    /// The resources of a pool whose units have names, such as the cards of a machine.
    pub struct PoolUnits {
        /// The units, in the order in which they are granted.
        1 => units: Units, since WITH_LEASES;
    }
}

extensible! {
    /// Settings of a pool. Those that are absent stay as they are, or get their defaults in a new pool.
    pub struct PoolChange {
        /// The capacity, by resource. 0 removes a resource.
        1 => capacity: BTreeMap<Name, u64>, since WITH_LEASES;
        /// The resources that consist of these named units. Do not list them under `capacity`.
        2 => units: Units, since WITH_LEASES;
        /// The tenants to add or change.
        3 => tenants: BTreeMap<Name, TenantChange>, since WITH_LEASES;
        /// The tenants to remove.
        4 => removed_tenants: BTreeSet<Name>, since WITH_LEASES;
        /// How long a revoked grant may be kept. The default is 30 s.
        5 => grace_ms: Option<u64>, since WITH_LEASES;
        /// The wait after which capacity is reserved for a request. The default is 30 s. 0 means never for raw
        /// requests, and 30 s for all others.
        6 => starving_after_ms: Option<u64>, since WITH_LEASES;
        /// The time without reported use after which a grant is taken back. The default is 0, which means never.
        7 => idle_timeout_ms: Option<u64>, since WITH_LEASES;
    }
}

extensible! {
    /// Settings of a [`Tenant`]. Those that are absent stay as they are, or get their defaults in a new tenant.
    pub struct TenantChange {
        /// Its weight, at least 1.
        1 => weight: Option<u64>, since WITH_LEASES;
        /// Its guarantee, by resource. 0 removes one.
        2 => guarantee: BTreeMap<Name, u64>, since WITH_LEASES;
        /// Its limit, by resource. `None` removes one.
        3 => limit: BTreeMap<Name, Option<u64>>, since WITH_LEASES;
        /// Its priority.
        4 => priority: Option<u32>, since WITH_LEASES;
    }
}

/// The payload of [`Command::Pool`](crate::Command::Pool).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolCommand {
    /// Creates a pool, or replaces all its settings but the starvation threshold.
    Create(Name, Box<PoolChange>),
    /// Changes some settings of a pool.
    Set(Name, Box<PoolChange>),
    /// Requests a lease. If the session has one in that pool, the reply names it.
    Acquire(Acquire),
    /// What a worker uses of the grants of its partitions.
    Report(SessionId, Vec<Use>),
    /// Cancels the preemption of these grants.
    Restore(Vec<(AllocationId, Epoch)>),
    /// Evicts the holder of this lease, if it is overdue.
    Enforce(AllocationId),
    /// Like `Acquire`, and records the job.
    AcquireFor(Acquire, Box<Job>),
    /// Creates a pool unless it exists. The reply counts the pools that were created.
    CreateIfAbsent(Name, Box<PoolChange>),
    /// Returns the grants of partitions to the queue, because no worker can take those, or their network cannot be completed. An
    /// owner is first asked to release its partition.
    Return(Vec<(AllocationId, Epoch)>),
}

/// A request for a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The pool.
    pub pool: Name,
    /// The tenant.
    pub tenant: Name,
    /// The resources.
    pub amount: Resources,
    /// The priority among the tenant's requests.
    pub priority: u32,
    /// The holder.
    pub session: SessionId,
}

/// What a worker uses of one grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The allocation.
    pub id: AllocationId,
    /// The last change of the allocation or its status that the worker has seen. A later one voids the report.
    pub basis: Revision,
    /// The most that it uses from now on. An empty amount ends the lease. Below feature level 13, it also ends a revoked grant.
    pub amount: Resources,
}

impl AllocationStatus {
    /// Returns whether the allocation is a lease.
    #[must_use]
    pub fn is_lease(&self) -> bool {
        !self.leased.is_empty()
    }
}

/// Returns the status of an allocation, if it has one.
#[must_use]
pub fn status_of<'a>(state: &'a State, id: &AllocationId) -> Option<&'a AllocationStatus> {
    state.value(&Key::of::<AllocationStatus>(id))
}

/// Returns whether an allocation is a lease.
#[must_use]
pub fn is_lease(state: &State, id: &AllocationId) -> bool {
    status_of(state, id).is_some_and(AllocationStatus::is_lease)
}

/// Returns whether no deadline ends the grant of an allocation, because its holder may still use it. Below feature level 13, that
/// holds only for leases.
#[must_use]
pub fn awaits_holder(state: &State, id: &AllocationId) -> bool {
    is_lease(state, id) || awaits_all_holders(state)
}

pub(crate) fn awaits_all_holders(state: &State) -> bool {
    state.level() >= WITH_AWAITED_RAW_GRANTS
}

/// Returns whether the revocation of a grant can be cancelled. Only a preemption can, while the holder's session is still renewed.
/// The owner of a partition that was asked to release it may have stopped already.
#[must_use]
pub fn can_restore(state: &State, id: &AllocationId) -> bool {
    let Some(allocation) = state.allocation(id) else { return false };
    let cause = status_of(state, id).and_then(|status| status.cause);
    let is_final = allocation.required && state.level() >= WITH_NEEDS;

    !is_final
        && cause.is_none_or(|cause| cause == RevocationCause::Preempted)
        && allocation.session().is_some_and(|session| !is_evicted(state, session))
}

/// Returns the units of a pool, if it has any.
#[must_use]
pub fn units_of<'a>(state: &'a State, pool: &Name) -> Option<&'a Units> {
    state.value::<PoolUnits>(&Key::of::<PoolUnits>(pool)).map(|it| &it.units)
}

/// Returns the grants that have units which their pool no longer lists, and how many. Those take none of its capacity.
#[must_use]
pub fn removed_units(state: &State, pool: &Name) -> BTreeMap<AllocationId, Resources> {
    let mut removed = BTreeMap::<AllocationId, Resources>::new();
    if state.level() < WITH_REMOVED_UNITS {
        return removed;
    }

    for (resource, names) in units_of(state, pool).into_iter().flatten() {
        let listed: BTreeSet<&String> = names.iter().collect();
        let first = (pool.clone(), resource.clone(), String::new());
        for ((of_pool, of_resource, name), status) in state.in_use.units.range(first..) {
            if (of_pool, of_resource) != (pool, resource) {
                break;
            }
            if !listed.contains(name)
                && let Some(id) = status.id::<AllocationStatus>()
            {
                let amount = removed.entry(id).or_default();
                amount.set(resource.clone(), amount.get(resource) + 1);
            }
        }
    }
    removed
}

/// Returns whether a network's partitions run only with their grants. Below feature level 13, that is an option.
#[must_use]
pub fn waits_for_grant(state: &State, network: &Name) -> bool {
    #[derive(Deserialize)]
    struct Part {
        wait_for_grant: bool,
    }
    if state.level() >= WITH_NEEDS {
        return state.get(&Key::network(network)).is_some();
    }
    let entry = state.value::<Entry>(&Key::entry(options_key(network)));
    entry
        .and_then(|it| serde_json::from_slice::<Part>(&it.value).ok())
        .is_some_and(|it| it.wait_for_grant)
}

/// Returns the entitlements of a tenant that has allocations. The default tenant need not be declared.
#[must_use]
pub fn tenant_of(pool: &Pool, name: &Name) -> Option<Tenant> {
    pool.tenants
        .get(name)
        .cloned()
        .or_else(|| (name.as_str() == DEFAULT_TENANT).then(Tenant::default))
}

/// Returns whether `amount` has at least `other` of every resource.
#[must_use]
pub fn covers(amount: &Resources, other: &Resources) -> bool {
    other.iter().all(|(name, needed)| amount.get(name) >= needed)
}

/// Returns the larger amount of each resource.
#[must_use]
pub fn union(amount: &Resources, other: &Resources) -> Resources {
    let names = amount.iter().chain(other.iter()).map(|(name, _)| name);
    names.map(|name| (name.clone(), amount.get(name).max(other.get(name)))).collect()
}

/// Returns the environment of a command that has these units. CUDA programs then see only the units of the resource `gpu`.
#[must_use]
pub fn command_variables(units: &Units) -> Vec<(String, String)> {
    let mut variables = unit_variables(units);
    if let Some((_, gpus)) = units.iter().find(|(resource, _)| resource.as_str() == "gpu") {
        variables.push(("CUDA_VISIBLE_DEVICES".to_owned(), gpus.join(",")));
    }
    variables
}

/// Returns the environment variables that name a command's units, such as `QUORATE_UNITS_GPU=0,1`.
pub(crate) fn unit_variables(units: &Units) -> Vec<(String, String)> {
    let variable = |(resource, names): (&Name, &Vec<String>)| {
        let resource = resource.as_str().to_ascii_uppercase().replace(['.', '-'], "_");
        (format!("QUORATE_UNITS_{resource}"), names.join(","))
    };
    units.iter().map(variable).collect()
}
