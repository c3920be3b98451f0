//! The reasons of a partition without an owner that concern its pool or its workers.

use std::collections::BTreeMap;

use quorate_core::{
    AllocationState, Key, Name, Partition, PartitionId, Requirement, Resources, State,
    internal::{
        lease::tenant_of,
        needs::{Awaited, Clearance},
        policy::of_partition,
        shard_set::ShardSet,
    },
};

use super::{Reason, ReasonCause, workers::Workers};
use crate::pools::{
    excess::{Excess, network_requirement},
    vacancies::{Vacancies, unowned_in},
};

/// Explains the unowned partitions of one state. Partitions that are alike cost one search for a worker.
#[derive(Debug)]
pub struct Unowned<'a> {
    state: &'a State,
    clearance: Clearance<'a>,
    workers: Workers<'a>,
    by_class: BTreeMap<Class<'a>, Option<Reason>>,
    /// By network that waits for its pool.
    by_network: BTreeMap<Name, Reason>,
}

/// A set, and what some of its partitions need of a worker.
type Class<'a> = (Name, Vec<(&'a Name, u64)>, &'a BTreeMap<String, String>);

impl<'a> Unowned<'a> {
    /// Reads the workers.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        Self {
            state,
            clearance: Clearance::of(state),
            workers: Workers::of(state),
            by_class: BTreeMap::new(),
            by_network: BTreeMap::new(),
        }
    }

    /// Returns what an unowned partition lacks. `None` if it has its grant, and a worker has room for it.
    pub(super) fn missing(&mut self, id: &PartitionId) -> Option<Reason> {
        let state = self.state;
        let text = match self.clearance.awaited(id) {
            None => return self.worker_for(id),
            Some(Awaited::Permission(pool)) => {
                format!("its team has lost the permission \"write pools:{pool}\"")
            }
            Some(Awaited::Update) => unrequested(state, id),
            Some(_) if ShardSet::get(state, &id.network).is_none() => {
                return self.for_network(&id.network);
            }
            Some(_) => {
                let wanted = state.requirement(id)?;
                return Some(
                    match Excess::of(state.pool(&wanted.pool)?, &wanted.tenant, &wanted.amount) {
                        Some(excess) => Reason::new(
                            ReasonCause::Pool,
                            format!("pool {} can never grant it: {excess}", wanted.pool),
                        ),
                        None => self.worker_for(id).unwrap_or_else(|| queued(state, "it", &wanted)),
                    },
                );
            }
        };
        Some(Reason::new(ReasonCause::Pool, text))
    }

    /// Returns whether a partition with a waiting allocation would get a worker if its pool granted it.
    pub fn waits_only_for_pool(&mut self, id: &PartitionId) -> bool {
        match self.state.get(&Key::set(&id.network)) {
            Some(_) => self.worker_for(id).is_none(),
            None => self.for_network(&id.network).is_some_and(|why| why.cause == ReasonCause::Pool),
        }
    }

    /// Explains a network that lacks some of its grants.
    fn for_network(&mut self, network: &Name) -> Option<Reason> {
        if let Some(known) = self.by_network.get(network) {
            return Some(known.clone());
        }

        let state = self.state;
        let whole = network_requirement(state, network)?;
        let missing = if let Some(excess) = Excess::of_network(state, network) {
            Reason::new(
                ReasonCause::Pool,
                format!("its network can never fit pool {}: {excess}", whole.pool),
            )
        } else if let Err(misfit) = Vacancies::of(state).take_all(&unowned_in(state, network)) {
            let subject = format!("its network starts as a whole, and no worker can take {misfit}");
            match self.worker_for(&misfit) {
                Some(why) => Reason { text: format!("{subject}: {}", why.text), ..why },
                None => Reason::new(
                    ReasonCause::Resources,
                    format!("{subject} as well as the other partitions"),
                ),
            }
        } else {
            queued(
                state,
                "its network",
                &Requirement { amount: ungranted(state, network), ..whole },
            )
        };
        self.by_network.insert(network.clone(), missing.clone());
        Some(missing)
    }

    /// Returns why no worker can take a partition.
    fn worker_for(&mut self, id: &PartitionId) -> Option<Reason> {
        let state = self.state;
        let partition: &Partition = state.partition(id)?;
        // A worker may be reserved for it, or it may be of a network.
        if of_partition(state, id).is_some_and(|facts| facts.is_alone)
            || !partition.processes.is_empty()
        {
            return self.workers.obstacle(id, partition);
        }

        let class = (id.network.clone(), partition.demand.iter().collect(), &partition.requires);
        if let Some(known) = self.by_class.get(&class) {
            return known.clone();
        }
        let missing = self.workers.obstacle(id, partition);
        self.by_class.insert(class, missing.clone());
        missing
    }
}

/// Explains a partition whose allocation or record does not match its needs yet.
fn unrequested(state: &State, id: &PartitionId) -> String {
    let most = state.settings().allocations_max;
    let is_full = |pool: &Name| state.pool_use(pool).is_some_and(|used| used.allocations >= most);
    match state.requirement(id) {
        _ if state.settings().distribute_enabled == 0 => {
            "its needs are not requested, because the setting distribute_enabled is 0".to_owned()
        }
        Some(Requirement { pool, .. }) if is_full(&pool) => {
            format!(
                "pool {pool} accepts no request for it, because it is at the limit allocations_max"
            )
        }
        _ => "the leader has yet to request what it needs".to_owned(),
    }
}

/// Explains a request that is in its pool's queue.
fn queued(state: &State, subject: &str, wanted: &Requirement) -> Reason {
    let Requirement { pool, amount, .. } = wanted;
    let amounts = amount.iter().map(|(resource, amount)| format!("{amount} {resource}"));
    let amounts = amounts.collect::<Vec<_>>().join(" and ");
    let cause = shortage(state, wanted)
        .unwrap_or_else(|| format!("; `quorate allocation list --pool {pool}` shows the queue"));
    Reason::new(ReasonCause::Pool, format!("{subject} waits for {amounts} from pool {pool}{cause}"))
}

/// Says which bound a request would exceed now, as the end of a sentence about its pool.
fn shortage(
    state: &State,
    Requirement { pool: name, tenant, amount }: &Requirement,
) -> Option<String> {
    if state.settings().distribute_enabled == 0 {
        return Some(", which grants nothing while the setting distribute_enabled is 0".to_owned());
    }

    let pool = state.pool(name)?;
    let used = state.pool_use(name)?;
    let limits = tenant_of(pool, tenant)?.limit;
    amount.iter().find_map(|(resource, needed)| {
        let needed = u128::from(needed);
        let own = used.tenants.get(tenant).map_or(0, |own| own.granted.get(resource));
        if let Some(limit) = limits.get(resource).filter(|limit| own + needed > u128::from(**limit))
        {
            return Some(format!(", in which tenant {tenant} is limited to {limit} {resource}"));
        }
        let is_short = used.granted.get(resource) + needed > pool.capacity.get(resource).into();
        is_short.then(|| format!(", which has too little {resource} free"))
    })
}

/// Sums the allocations that a network requires and has not been granted.
fn ungranted(state: &State, network: &Name) -> Resources {
    let mut sum = Resources::default();
    for (id, _) in state.all_in::<Partition>(network) {
        for allocation in state.required_by(&id).filter_map(|required| state.allocation(required)) {
            if !matches!(allocation.state, AllocationState::Granted(_)) {
                sum.add(&allocation.amount, 1);
            }
        }
    }
    sum
}
