//! Says what a partition without an owner waits for: its pool, or a worker. Holds and alerts both use these words.

use std::collections::BTreeMap;

use quorate_core::{
    AllocationState, Key, Name, Network, Partition, PartitionId, RecordValue as _, Requirement,
    Resources, State, Worker, WorkerState,
    dataflow::definition::Spread,
    internal::{
        lease::tenant_of,
        needs::{Awaited, Clearance, limit_on},
        policy::{of_partition, ownership_options, serves},
        room::{Lack, Room},
        shard_set::{SHARDS, ShardSet},
    },
    registry::component::{Declarers, components, lacked_component, names_components},
};

use crate::pools::{
    excess::{Excess, network_requirement},
    vacancies::{Vacancies, unowned_in},
};

/// What an unowned partition waits for. Each variant has a clause for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Missing {
    /// Its pool has not granted what it needs.
    Grant(String),
    /// No worker of the right kind is active.
    Worker(String),
    /// There are such workers, but none has room. `partition explain` compares them.
    Room(String),
}

/// Explains the unowned partitions of one state. Partitions that are alike cost one search for a worker.
#[derive(Debug)]
pub struct Unowned<'a> {
    state: &'a State,
    clearance: Clearance<'a>,
    room: Room<'a>,
    active: Vec<(Name, &'a Worker)>,
    declarers: Declarers<'a>,
    by_class: BTreeMap<Class<'a>, Option<Missing>>,
    /// By network that waits for its pool.
    by_network: BTreeMap<Name, Missing>,
}

/// A set, and what some of its partitions need of a worker.
type Class<'a> = (Name, Vec<(&'a Name, u64)>, &'a BTreeMap<String, String>);

impl<'a> Unowned<'a> {
    /// Reads the workers.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let workers = state.live_workers();
        Self {
            state,
            clearance: Clearance::of(state),
            room: Room::of(state),
            active: workers.filter(|(_, worker)| worker.state == WorkerState::Active).collect(),
            declarers: Declarers::of(state),
            by_class: BTreeMap::new(),
            by_network: BTreeMap::new(),
        }
    }

    /// Returns what an unowned partition lacks. `None` if it has its grant, and a worker has room for it.
    pub fn missing(&mut self, id: &PartitionId) -> Option<Missing> {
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
                        Some(excess) => Missing::Grant(format!(
                            "pool {} can never grant it: {excess}",
                            wanted.pool
                        )),
                        None => self.worker_for(id).unwrap_or_else(|| queued(state, "it", &wanted)),
                    },
                );
            }
        };
        Some(Missing::Grant(text))
    }

    /// Returns whether a partition with a waiting allocation would get a worker if its pool granted it.
    pub fn waits_only_for_pool(&mut self, id: &PartitionId) -> bool {
        match self.state.get(&Key::set(&id.network)) {
            Some(_) => self.worker_for(id).is_none(),
            None => matches!(self.for_network(&id.network), Some(Missing::Grant(_))),
        }
    }

    /// Explains a network that lacks some of its grants.
    fn for_network(&mut self, network: &Name) -> Option<Missing> {
        if let Some(known) = self.by_network.get(network) {
            return Some(known.clone());
        }

        let state = self.state;
        let whole = network_requirement(state, network)?;
        let missing = if let Some(excess) = Excess::of_network(state, network) {
            Missing::Grant(format!("its network can never fit pool {}: {excess}", whole.pool))
        } else if let Err(misfit) = Vacancies::of(state).take_all(&unowned_in(state, network)) {
            let subject = format!("its network starts as a whole, and no worker can take {misfit}");
            match self.worker_for(&misfit) {
                Some(Missing::Worker(why)) => Missing::Worker(format!("{subject}: {why}")),
                Some(Missing::Room(why)) => Missing::Room(format!("{subject}: {why}")),
                _ => Missing::Room(format!("{subject} as well as the other partitions")),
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
    fn worker_for(&mut self, id: &PartitionId) -> Option<Missing> {
        let state = self.state;
        let partition: &Partition = state.partition(id)?;
        // A worker may be reserved for it, or it may be of a network.
        if of_partition(state, id).is_some_and(|facts| facts.is_alone)
            || !partition.processes.is_empty()
        {
            return self.search(id, partition);
        }

        let class = (id.network.clone(), partition.demand.iter().collect(), &partition.requires);
        if let Some(known) = self.by_class.get(&class) {
            return known.clone();
        }
        let missing = self.search(id, partition);
        self.by_class.insert(class, missing.clone());
        missing
    }

    fn search(&mut self, id: &PartitionId, partition: &Partition) -> Option<Missing> {
        if self.room.first_fit(id).is_some() {
            return None;
        }
        if let Some(why) = self.unsuitability(id, partition) {
            return Some(Missing::Worker(why));
        }
        if !partition.apart.is_empty()
            && ownership_options(self.state, &id.network).spread == Spread::Required
        {
            return Some(Missing::Room("its group needs a zone for each member".to_owned()));
        }

        // A worker that has what the partition needs, but too little of it, says the most.
        let is_equipped = |worker: &Worker| undeclared(partition, worker).is_none();
        let equipped = self.active.iter().filter(|(_, worker)| is_equipped(worker));
        let mut lacks = equipped.filter_map(|(name, _)| Some((name, self.room.lack(id, name)?)));
        let example =
            lacks.find(|(_, lack)| !matches!(lack, Lack::Suitability | Lack::Component(_)));
        Some(Missing::Room(match example {
            Some((name, Lack::Resource(resource))) if resource.as_str() == SHARDS => {
                format!("no worker has capacity for it: worker {name} is full")
            }
            Some((name, lack)) => format!("no worker has capacity for it: worker {name} {lack}"),
            None => "no worker has everything that it requires".to_owned(),
        }))
    }

    /// Returns why no active worker could take a partition even if it had no others.
    fn unsuitability(&self, id: &PartitionId, partition: &Partition) -> Option<String> {
        let (state, name) = (self.state, &id.network);
        let is_set = ShardSet::get(state, name).is_some();
        let mut workers: Vec<&Worker> = self.active.iter().map(|(_, worker)| *worker).collect();
        if workers.is_empty() {
            return Some("no worker accepts partitions".to_owned());
        }

        // Of a set that is stored as a network, the required labels say which workers are members.
        let has_labels = |worker: &&Worker| {
            partition.requires.iter().all(|(label, value)| worker.labels.get(label) == Some(value))
        };
        let is_former_set = is_set && !partition.processes.is_empty();
        workers
            .retain(|worker| serves(state, worker, name) && (!is_former_set || has_labels(worker)));
        if workers.is_empty() && is_set {
            return Some("no worker of its shard set accepts shards".to_owned());
        }
        if workers.is_empty() {
            return Some("no worker serves its network".to_owned());
        }

        workers.retain(has_labels);
        if workers.is_empty() {
            let labels = partition.requires.iter().map(|(label, value)| format!("{label}={value}"));
            let labels = labels.collect::<Vec<_>>().join(", ");
            return Some(format!("no worker has the labels that it requires: {labels}"));
        }

        workers.retain(|worker| state.may_run(worker, name));
        let Some(first) = workers.first() else {
            let kind = if is_set { "shard set" } else { "network" };
            return Some(format!("no worker's account may run its {kind}"));
        };

        if workers.iter().all(|worker| undeclared(partition, worker).is_some()) {
            return undeclared(partition, first).map(|resource| {
                format!("no worker declares the resources that it needs, such as {resource}")
            });
        }

        let network = Network::of(&state.get(&Key::network(name)).filter(|_| !is_set)?.value)?;
        let lacks = |worker: &&Worker| {
            if names_components(&worker.labels) {
                return lacked_component(&worker.labels, &network.spec, &partition.processes);
            }
            components(&network.spec, &partition.processes)
                .find(|component| self.declarers.declare(component, name))
        };
        let lacked: Vec<&str> = workers.iter().map(lacks).collect::<Option<_>>()?;
        Some(format!("no worker has its components, such as {}", lacked.first()?))
    }
}

/// Returns a resource that a partition needs, and of which a worker has none.
fn undeclared<'a>(partition: &'a Partition, worker: &Worker) -> Option<&'a Name> {
    let mut resources = partition.demand.iter().map(|(resource, _)| resource);
    resources.find(|resource| limit_on(partition, worker, resource) == Some(0))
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
fn queued(state: &State, subject: &str, wanted: &Requirement) -> Missing {
    let Requirement { pool, amount, .. } = wanted;
    let amounts = amount.iter().map(|(resource, amount)| format!("{amount} {resource}"));
    let amounts = amounts.collect::<Vec<_>>().join(" and ");
    let cause = shortage(state, wanted)
        .unwrap_or_else(|| format!("; `quorate allocation list --pool {pool}` shows the queue"));
    Missing::Grant(format!("{subject} waits for {amounts} from pool {pool}{cause}"))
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
