//! The spare capacity of workers and pools for additional instances. Pure.

use std::{collections::BTreeMap, fmt};

use quorate_core::{
    AllocationState, Kind, Name, PartitionId, Pool, Record, Requirement, Resources, State,
    internal::lease::units_of,
};

/// A provider of the resources that additional instances need.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// A worker. Resources that it does not declare are unlimited.
    Worker(Name),
    /// A pool. Resources that it does not list come from the worker.
    Pool(Name),
    /// The named units of a pool, whose number cannot change while a partition runs.
    Units(Name),
    /// A pool and one of its tenants, which may have a limit.
    Tenant(Name, Name),
    /// A pool that has not yet granted the resources of the instances already running.
    Owing(Name),
}

/// The resource that limits a scale-up, and the source that is short of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shortage {
    source: Source,
    pub(super) resource: Name,
}

impl fmt::Display for Shortage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = &self.resource;
        match &self.source {
            Source::Worker(_) => write!(out, "its worker has enough {resource}"),
            Source::Pool(pool) | Source::Units(pool) => {
                write!(out, "pool {pool} has enough {resource}")
            }
            Source::Tenant(pool, tenant) => {
                write!(out, "tenant {tenant} may have enough {resource} of pool {pool}")
            }
            Source::Owing(pool) => write!(out, "pool {pool} has yet to grant {resource}"),
        }
    }
}

type Left = BTreeMap<Name, i128>;

/// Remaining capacity per source and resource.
#[derive(Debug, Default)]
pub(crate) struct SpareCapacity(BTreeMap<Source, Left>);

impl SpareCapacity {
    /// Computes each shared worker's declared capacity minus the needs of its partitions, and what each
    /// pool can still grant.
    pub(crate) fn of(state: &State) -> Self {
        let mut all = BTreeMap::new();
        for (name, worker) in state.shared_workers() {
            let used = state.worker_use(&name);
            let left = |(resource, has): (&Name, u64)| {
                (resource.clone(), less(has, used.map(|used| used.get(resource))))
            };
            let left = worker.capacity.iter().map(left).collect();
            all.insert(Source::Worker(name), left);
        }
        for (name, pool) in state.all::<Pool>() {
            add_pool(&mut all, state, name, pool);
        }
        Self(all)
    }

    /// Reserves the resources of `times` instances. A negative number releases them.
    pub(super) fn take(&mut self, sources: &[Source], needs: &Resources, times: i64) {
        for source in sources {
            let Some(left) = self.0.get_mut(source) else { continue };
            for (resource, amount) in needs.iter() {
                if let Some(left) = left.get_mut(resource) {
                    *left -= i128::from(amount) * i128::from(times);
                }
            }
        }
    }

    /// Returns how many more instances fit, at most `wanted`, and the limiting resource if fewer
    /// do.
    pub(super) fn more(
        &self,
        sources: &[Source],
        needs: &Resources,
        wanted: u32,
    ) -> (u32, Option<Shortage>) {
        let (mut most, mut lacking) = (wanted, None);
        for source in sources {
            for (resource, need) in needs.iter().filter(|(_, need)| *need > 0) {
                let left = self.0.get(source).and_then(|left| left.get(resource).copied());
                let left = match source {
                    Source::Owing(_) => 0,
                    _ => left.unwrap_or(i128::MAX),
                };
                let fits = (left / i128::from(need)).max(0);
                let fits = u32::try_from(fits).unwrap_or(u32::MAX);
                if fits < most {
                    let (source, resource) = (source.clone(), resource.clone());
                    (most, lacking) = (fits, Some(Shortage { source, resource }));
                }
            }
        }
        (most, lacking)
    }
}

fn less(has: u64, used: Option<u128>) -> i128 {
    i128::from(has).saturating_sub_unsigned(used.unwrap_or(0))
}

fn add_pool(all: &mut BTreeMap<Source, Left>, state: &State, name: Name, pool: &Pool) {
    let in_use = state.pool_use(&name);
    // Capacity reserved for a starving request is unavailable.
    let is_held = has_starving(state, &name, pool);
    let left = |(resource, has): (&Name, u64)| {
        let granted = in_use.map(|in_use| in_use.granted.get(resource));
        (resource.clone(), if is_held { 0 } else { less(has, granted) })
    };
    let left = pool.capacity.iter().map(left).collect();
    for (tenant, it) in &pool.tenants {
        let granted = in_use.and_then(|in_use| in_use.tenants.get(tenant));
        let left = |(resource, most): (&Name, &u64)| {
            (resource.clone(), less(*most, granted.map(|it| it.granted.get(resource))))
        };
        let left = it.limit.iter().map(left).collect();
        all.insert(Source::Tenant(name.clone(), tenant.clone()), left);
    }
    let named = units_of(state, &name).into_iter().flat_map(|units| units.keys());
    all.insert(Source::Units(name.clone()), named.map(|resource| (resource.clone(), 0)).collect());
    all.insert(Source::Pool(name), left);
}

/// Returns whether the pool is reserving capacity for a starving request.
fn has_starving(state: &State, name: &Name, pool: &Pool) -> bool {
    let after_ms = pool.policy.starving_after_ms;
    let waits = state.pool_use(name).is_some_and(|in_use| in_use.allocations > in_use.grants);
    after_ms > 0
        && waits
        && state.records_of(Kind::Allocation).any(|(key, record)| {
            let Record::Allocation(it) = &record.value else { return false };
            it.state == AllocationState::Waiting
                && state.time_ms().saturating_sub(it.waiting_since_ms) >= after_ms
                && key.as_allocation().is_some_and(|id| id.pool == *name)
        })
}

/// Returns the sources that must have capacity for more instances in a partition.
pub(super) fn sources(state: &State, partition: &PartitionId, owner: Option<&Name>) -> Vec<Source> {
    let mut sources: Vec<Source> = owner.cloned().map(Source::Worker).into_iter().collect();
    if let Some(Requirement { pool, tenant, .. }) = state.requirement(partition) {
        let mut required = state.required_by(partition).filter_map(|id| state.allocation(id));
        if required.any(|it| matches!(it.state, AllocationState::Granted(_))) {
            sources.push(Source::Pool(pool.clone()));
            sources.push(Source::Units(pool.clone()));
            sources.push(Source::Tenant(pool, tenant));
        } else {
            sources.push(Source::Owing(pool));
        }
    }
    sources
}
