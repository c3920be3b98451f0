//! Why no worker can take a partition. Only the workers of its own set or network count.
//!
//! Each rule narrows the workers that the previous one has left, and the first that leaves none is the reason.

use std::{cell::OnceCell, cmp::Reverse, collections::BTreeMap};

use quorate_core::{
    Key, Name, Network, Partition, PartitionId, RecordValue as _, State, Worker, WorkerState,
    dataflow::definition::Spread,
    internal::{
        needs::limit_on,
        policy::{ownership_options, serves},
        room::{Lack, Room},
        shard_set::{SHARDS, ShardSet, former::in_shards, is_dedicated, set_of},
    },
    registry::component::{Declarers, components, lacked_component, names_components},
};

use super::{Reason, ReasonCause};

type Named<'a> = (Name, &'a Worker);

/// The workers of one state, and the room that they have.
#[derive(Debug)]
pub(super) struct Workers<'a> {
    state: &'a State,
    /// By set or network, once none of its workers had room for some partition.
    own: BTreeMap<Name, Vec<Named<'a>>>,
    room: Room<'a>,
    declarers: OnceCell<Declarers<'a>>,
}

/// Returns whether a worker belongs to the set or network of a partition, whether or not it can take the partition.
pub(crate) fn is_own(
    state: &State,
    id: &PartitionId,
    partition: &Partition,
    worker: &Worker,
) -> bool {
    match set_of(worker) {
        // A program that registers by itself can have labels for several sets.
        Some(set) => {
            set == id.network
                || state.get(&Key::set(&id.network)).is_some() && serves(state, worker, &id.network)
        }
        // Of a set that is stored as a network, the required labels say which workers are members.
        None if is_former_set(state, id, partition) => has_labels(partition, worker),
        None => serves(state, worker, &id.network),
    }
}

impl<'a> Workers<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        Self { state, own: BTreeMap::new(), room: Room::of(state), declarers: OnceCell::new() }
    }

    /// Returns `None` if a worker has room for the partition.
    pub(super) fn obstacle(&mut self, id: &PartitionId, partition: &Partition) -> Option<Reason> {
        if self.room.first_fit(id).is_some() {
            return None;
        }

        let mut workers = self.own_workers(id, partition);
        if workers.is_empty() {
            let text = format!("no worker runs for its {}", kind(self.state, id));
            return Some(Reason::new(ReasonCause::NoWorker, text));
        }
        let own_active = workers.iter().filter(|(_, worker)| is_active(worker)).count();
        if let Some(reason) = self.keep_suitable(id, partition, &mut workers) {
            return Some(reason);
        }

        let (active, inactive): (Vec<_>, Vec<_>) =
            workers.into_iter().partition(|(_, worker)| is_active(worker));
        if active.is_empty() {
            return Some(inactivity(&inactive));
        }
        let mut reason = self.shortage(id, partition, &active, own_active);
        if let Some((name, worker)) = inactive.first() {
            reason.text = format!("{}, and worker {name} {}", reason.text, condition(worker));
        }
        Some(reason)
    }

    /// Returns the workers of a partition's set or network, first the live ones and then those that are down.
    fn own_workers(&mut self, id: &PartitionId, partition: &Partition) -> Vec<Named<'a>> {
        let state = self.state;
        let name = &id.network;
        let find = || {
            let mut workers: Vec<Named<'a>> = match state.get(&Key::set(name)) {
                Some(_) => state.live_workers_of(name).chain(state.down_workers_of(name)).collect(),
                None => {
                    let own = state.live_workers_of(name).filter(|(_, it)| is_dedicated(it));
                    let own_down = state.down_workers_of(name).filter(|(_, it)| is_dedicated(it));
                    let live = state.shared_workers().chain(own);
                    live.chain(state.down_shared_workers()).chain(own_down).collect()
                }
            };
            workers.retain(|(_, worker)| is_own(state, id, partition, worker));
            workers
        };
        self.own.entry(name.clone()).or_insert_with(find).clone()
    }

    /// Keeps the workers that could take a partition if they were active and had no others. Returns why none is left.
    fn keep_suitable(
        &self,
        id: &PartitionId,
        partition: &Partition,
        workers: &mut Vec<Named<'a>>,
    ) -> Option<Reason> {
        let state = self.state;
        let name = &id.network;
        let is_former_set = is_former_set(state, id, partition);
        workers.retain(|(_, worker)| {
            serves(state, worker, name) && (!is_former_set || has_labels(partition, worker))
        });
        if workers.is_empty() {
            let text = "the workers of its shard set divide it differently, or cannot follow its resize or conversion";
            return Some(Reason::new(ReasonCause::NoWorker, text));
        }

        workers.retain(|(_, worker)| has_labels(partition, worker));
        if workers.is_empty() {
            let labels = partition.requires.iter().map(|(label, value)| format!("{label}={value}"));
            let labels = labels.collect::<Vec<_>>().join(", ");
            let text = format!("no worker has the labels that it requires: {labels}");
            return Some(Reason::new(ReasonCause::Labels, text));
        }

        workers.retain(|(_, worker)| state.may_run(worker, name));
        let Some((_, first)) = workers.first() else {
            let text = format!("no worker's account may run its {}", kind(state, id));
            return Some(Reason::new(ReasonCause::Permission, text));
        };

        let example = undeclared(partition, first);
        workers.retain(|(_, worker)| undeclared(partition, worker).is_none());
        let Some((_, first)) = workers.first() else {
            let text =
                format!("no worker declares the resources that it needs, such as {}", example?);
            return Some(Reason::new(ReasonCause::Resources, text));
        };

        let is_set = ShardSet::get(state, name).is_some();
        let network = Network::of(&state.get(&Key::network(name)).filter(|_| !is_set)?.value)?;
        let lacks = |worker: &Worker| {
            if names_components(&worker.labels) {
                return lacked_component(&worker.labels, &network.spec, &partition.processes);
            }
            let declarers = self.declarers.get_or_init(|| Declarers::of(state));
            components(&network.spec, &partition.processes)
                .find(|component| declarers.declare(component, name))
        };
        let example = lacks(first);
        workers.retain(|(_, worker)| lacks(worker).is_none());
        let example = example.filter(|_| workers.is_empty())?;
        let text = format!("no worker has its components, such as {example}");
        Some(Reason::new(ReasonCause::Components, text))
    }

    /// Explains why none of the `suitable` workers has room. Its set or network has `own_active` active workers in all.
    fn shortage(
        &mut self,
        id: &PartitionId,
        partition: &Partition,
        suitable: &[Named<'a>],
        own_active: usize,
    ) -> Reason {
        let state = self.state;
        let is_former_set = is_former_set(state, id, partition);
        let lacks = suitable.iter().filter_map(|(name, worker)| {
            let lack = self.room.lack(id, name)?;
            let shards = full_at(&lack, partition, worker, is_former_set);
            Some((name, lack, shards))
        });
        let lacks: Vec<(&Name, Lack, Option<u64>)> = lacks.collect();

        let capacities: Option<Vec<u64>> = lacks.iter().map(|(.., shards)| *shards).collect();
        if let Some(capacities @ [first, ..]) = capacities.as_deref() {
            let which = if suitable.len() < own_active { " that can run it" } else { "" };
            let sum: u64 = capacities.iter().sum();
            let amount = match capacities.iter().all(|shards| shards == first) {
                true => format!("{first} of {first} shards"),
                false => format!("{sum} of {sum} shards in all"),
            };
            let text = format!("every worker{which} is full, with {amount}");
            return Reason::new(ReasonCause::Full, text);
        }

        // Room is checked in this order, so a worker that fails a later check is closer to taking the partition.
        let nearest = lacks.into_iter().min_by_key(|(_, lack, shards)| {
            Reverse(match lack {
                Lack::Suitability | Lack::Component(_) => 0,
                Lack::Reserved(_) => 1,
                Lack::Distance(_) => 2,
                Lack::Resource(_) => 3 + u8::from(shards.is_some()),
                Lack::Limit(_) => 5,
            })
        });
        let Some((name, lack, shards)) = nearest else {
            return Reason::new(ReasonCause::NoWorker, "no worker has everything that it requires");
        };
        let cause = match lack {
            Lack::Suitability => ReasonCause::Permission,
            Lack::Component(_) => ReasonCause::Components,
            Lack::Reserved(_) => ReasonCause::Reserved,
            Lack::Distance(_)
                if ownership_options(state, &id.network).spread == Spread::Required =>
            {
                return Reason::new(ReasonCause::Apart, "its group needs a zone for each member");
            }
            Lack::Distance(_) => ReasonCause::Apart,
            Lack::Resource(_) if shards.is_some() => ReasonCause::Full,
            Lack::Resource(_) => ReasonCause::Resources,
            Lack::Limit(_) => ReasonCause::Limit,
        };
        let lack = match shards {
            Some(shards) => format!("is full, with {shards} of {shards} shards"),
            None => lack.to_string(),
        };
        Reason::new(cause, format!("no worker has capacity for it: worker {name} {lack}"))
            .about(name)
    }
}

/// Explains that none of these workers is active. There must be at least one.
fn inactivity(workers: &[Named<'_>]) -> Reason {
    // One that still runs is the easiest to get back.
    let running = workers.iter().find(|(_, worker)| worker.state != WorkerState::Down);
    let (name, worker) = running.unwrap_or(&workers[0]);
    let text = match (workers.len(), running) {
        (1, _) => format!("the only worker that could run it, {name}, {}", condition(worker)),
        (count, None) => format!("all {count} workers that could run it are down, such as {name}"),
        (_, Some(_)) => {
            format!(
                "no worker that could run it accepts partitions: worker {name} {}",
                condition(worker)
            )
        }
    };
    let cause =
        if running.is_some() { ReasonCause::WorkersClosed } else { ReasonCause::WorkersDown };
    Reason::new(cause, text).about(name)
}

/// Describes a worker that is not active, as the rest of a sentence about it.
fn condition(worker: &Worker) -> &'static str {
    match worker.state {
        WorkerState::Down => "is down",
        WorkerState::Draining => "is drained",
        _ => "is still joining",
    }
}

/// Returns a worker's capacity in shards, if that is what it lacks.
fn full_at(
    lack: &Lack,
    partition: &Partition,
    worker: &Worker,
    is_former_set: bool,
) -> Option<u64> {
    let Lack::Resource(resource) = lack else { return None };
    let limit = limit_on(partition, worker, resource)?;
    let (resource, limit) =
        if is_former_set { in_shards(resource, limit) } else { (resource.clone(), limit) };
    (resource.as_str() == SHARDS).then_some(limit)
}

/// Returns a resource that a partition needs, and of which a worker has none.
fn undeclared<'a>(partition: &'a Partition, worker: &Worker) -> Option<&'a Name> {
    let mut resources = partition.demand.iter().map(|(resource, _)| resource);
    resources.find(|resource| limit_on(partition, worker, resource) == Some(0))
}

fn has_labels(partition: &Partition, worker: &Worker) -> bool {
    partition.requires.iter().all(|(label, value)| worker.labels.get(label) == Some(value))
}

fn is_active(worker: &Worker) -> bool {
    worker.state == WorkerState::Active
}

fn is_former_set(state: &State, id: &PartitionId, partition: &Partition) -> bool {
    !partition.processes.is_empty() && ShardSet::get(state, &id.network).is_some()
}

fn kind(state: &State, id: &PartitionId) -> &'static str {
    if ShardSet::get(state, &id.network).is_some() { "shard set" } else { "network" }
}
