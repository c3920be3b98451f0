//! What a partition needs, and whether its pool or its worker provides that.
//!
//! A need comes from the pool of the partition's set or network if the pool has that resource, and otherwise from the worker.
//! For example, a shard needs `licence=1, gpu=1` and its pool has only licences. It then requires an allocation of one licence, and
//! a worker that has a free GPU.
//!
//! Invariant: needs derive from the records alone. A partition's `demand` and `requires` are a copy of the worker's part. When a
//! set changes, the leader has that copy updated in batches, and an owned shard keeps the old one until it is released.

use std::collections::BTreeMap;

use crate::{
    allocations::{
        grant::{DEFAULT_TENANT, units_of},
        requirement::Requirement,
    },
    base::{
        extensible::extensible,
        key::{Key, PartitionId},
        label,
        level::WITH_NEEDS,
        name::Name,
        resources::Resources,
    },
    registry::set::{SHARDS, Set, new_partition, workers::refuse_reserved_labels},
    store::{
        record::{Network, Partition, PartitionPolicy, PartitionState, Worker},
        rejection::Rejection,
        state::State,
    },
};

// Each of up to 100,000 shards has a copy of what its set needs, so these limits are low. They apply to a set, and to each shard.
const NEEDS_MAX: usize = 8;
const REQUIRES_MAX: usize = 8;
const REQUIRES_BYTES_MAX: usize = 256;

extensible! {
    /// How the needs of one named shard differ from the defaults of its set. A shard that does not differ has no record.
    pub struct PartitionNeeds {
        /// Amounts that replace the set's, by resource. 0 means that the shard does not need the resource.
        1 => needs: BTreeMap<Name, u64>, since WITH_NEEDS;
        /// Labels that its worker must have, in place of the set's labels of the same names. An empty value requires nothing.
        2 => requires: BTreeMap<String, String>, since WITH_NEEDS;
    }
}

/// The needs of a partition, divided by who provides them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needs {
    /// What must be granted before the partition is assigned.
    pub pool: Option<Requirement>,
    /// What it takes of its worker's capacity. A network's whole demand counts there, if the worker declares those resources.
    pub worker: Resources,
    /// The labels that its worker must have.
    pub requires: BTreeMap<String, String>,
}

impl State {
    /// Returns what a partition needs for its next assignment. `None` if it is deleted.
    #[must_use]
    pub fn needs(&self, id: &PartitionId) -> Option<Needs> {
        let partition = self.partition(id).filter(|it| it.state != PartitionState::Deleted)?;
        if let Some(set) = self.value::<Set>(&Key::set(&id.network)) {
            return Some(Needs::in_set(self, set, self.value(&Key::of::<PartitionNeeds>(id))));
        }
        let network = self.value::<Network>(&Key::network(&id.network))?;
        Some(Needs::in_network(self, &network.spec.policy, id, partition))
    }

    /// Returns the pool that a set or network names, and the tenant that it is charged to.
    #[must_use]
    pub fn source(&self, name: &Name) -> Option<(Name, Name)> {
        if let Some(set) = self.value::<Set>(&Key::set(name)) {
            return source_of(set);
        }
        let (pool, tenant) = self.value::<Network>(&Key::network(name))?.spec.policy.source()?;
        Some((pool.clone(), tenant.clone()))
    }
}

impl Needs {
    /// Returns the needs of a shard of `set`, which may have its own.
    pub(crate) fn in_set(state: &State, set: &Set, own: Option<&PartitionNeeds>) -> Self {
        let mut amounts = set.needs.clone();
        let mut requires = set.requires.clone();
        if let Some(own) = own {
            override_amounts(&mut amounts, &own.needs);
            override_labels(&mut requires, &own.requires);
        }

        let mut pooled = Resources::default();
        let mut worker = new_partition().demand;
        for (resource, amount) in amounts.iter() {
            let is_pooled = set.pool.as_ref().is_some_and(|pool| has(state, pool, resource));
            let part = if is_pooled { &mut pooled } else { &mut worker };
            part.set(resource.clone(), amount);
        }
        Self { pool: requirement(source_of(set), pooled), worker, requires }
    }

    /// Returns the needs of a partition of a network with this policy.
    pub(crate) fn in_network(
        state: &State,
        policy: &PartitionPolicy,
        id: &PartitionId,
        partition: &Partition,
    ) -> Self {
        let source = policy.source().map(|(pool, tenant)| (pool.clone(), tenant.clone()));
        let mut pooled = partition.demand.clone();
        if let Some((pool, _)) = source.as_ref().filter(|_| state.level() >= WITH_NEEDS) {
            for (resource, _) in partition.demand.iter() {
                if !has(state, pool, resource) && !stays_pooled(state, id, pool, resource) {
                    pooled.set(resource.clone(), 0);
                }
            }
        }
        let worker = partition.demand.clone();
        Self { pool: requirement(source, pooled), worker, requires: partition.requires.clone() }
    }

    /// Returns whether a partition's record has the worker's part of these needs.
    pub(crate) fn are_recorded_in(&self, partition: &Partition) -> bool {
        partition.demand == self.worker && partition.requires == self.requires
    }

    /// Returns a partition's record with the worker's part of these needs.
    pub(crate) fn recorded_in(&self, partition: Partition) -> Partition {
        Partition { demand: self.worker.clone(), requires: self.requires.clone(), ..partition }
    }
}

/// Returns the pool of a set, and the tenant that it is charged to.
#[must_use]
pub fn source_of(set: &Set) -> Option<(Name, Name)> {
    let default = || Name::new(DEFAULT_TENANT).expect("the constant is a valid name");
    Some((set.pool.clone()?, set.tenant.clone().unwrap_or_else(default)))
}

/// Returns how much of a resource a worker offers to partitions like this one. `None` means any amount.
///
/// A resource that the worker does not declare is unlimited for a network. A shard gets none of it, except that a worker without
/// a capacity takes any number of shards.
#[must_use]
pub fn limit_on(partition: &Partition, worker: &Worker, resource: &Name) -> Option<u64> {
    let must_be_declared = partition.processes.is_empty() && resource.as_str() != SHARDS;
    Some(worker.capacity.get(resource)).filter(|capacity| *capacity > 0 || must_be_declared)
}

/// Returns a resource of which a worker has too little for a partition, even if it owns no other.
pub(crate) fn never_fits<'a>(partition: &'a Partition, worker: &Worker) -> Option<&'a Name> {
    let exceeds = |(resource, amount): &(&Name, u64)| {
        limit_on(partition, worker, resource).is_some_and(|most| *amount > most)
    };
    partition.demand.iter().find(exceeds).map(|(resource, _)| resource)
}

/// Replaces the amounts that `changes` names. 0 removes one.
pub(crate) fn override_amounts(amounts: &mut Resources, changes: &BTreeMap<Name, u64>) {
    for (resource, amount) in changes {
        amounts.set(resource.clone(), *amount);
    }
}

/// Replaces the labels that `changes` names. An empty value removes one.
pub(crate) fn override_labels(
    labels: &mut BTreeMap<String, String>,
    changes: &BTreeMap<String, String>,
) {
    labels.extend(changes.clone());
    labels.retain(|_, value| !value.is_empty());
}

/// Checks the resources and labels that a set or one of its shards asks for.
pub(crate) fn validate<'a>(
    resources: impl Iterator<Item = &'a Name>,
    requires: &BTreeMap<String, String>,
) -> Result<(), Rejection> {
    for (at, resource) in resources.enumerate() {
        if at == NEEDS_MAX {
            return Err(Rejection::invalid("needs", format!("at most {NEEDS_MAX} resources")));
        }
        if resource.as_str() == SHARDS {
            let rule = format!("must not name {SHARDS}, which counts the shards of a worker");
            return Err(Rejection::invalid("needs", rule));
        }
    }

    let bytes: usize = requires.iter().map(|(label, value)| label.len() + value.len()).sum();
    if requires.len() > REQUIRES_MAX || bytes > REQUIRES_BYTES_MAX {
        let rule = format!("at most {REQUIRES_MAX} labels, of {REQUIRES_BYTES_MAX} bytes in all");
        return Err(Rejection::invalid("requires", rule));
    }
    label::validate("requires", requires)?;
    refuse_reserved_labels("requires", requires)
}

fn requirement(source: Option<(Name, Name)>, amount: Resources) -> Option<Requirement> {
    let (pool, tenant) = source.filter(|_| !amount.is_empty())?;
    Some(Requirement { pool, tenant, amount })
}

/// Returns whether a pool has a resource. One with named units stays when its list is empty.
pub(crate) fn has(state: &State, pool: &Name, resource: &Name) -> bool {
    state.pool(pool).is_some_and(|pool| pool.capacity.get(resource) > 0)
        || units_of(state, pool).is_some_and(|units| units.contains_key(resource))
}

/// Returns whether a network's partition goes on taking a resource from its pool, whose capacity was lowered to 0. Workers that do
/// not declare the resource would give it any amount. CPU and memory do return to the workers, which have those.
pub(crate) fn stays_pooled(state: &State, id: &PartitionId, pool: &Name, resource: &Name) -> bool {
    let of_pool = state.required_by(id).filter(|allocation| allocation.pool == *pool);
    let mut allocations = of_pool.filter_map(|allocation| state.allocation(allocation));
    ![Resources::CPU_MILLIS, Resources::MEMORY_BYTES].contains(&resource.as_str())
        && allocations.any(|allocation| allocation.amount.get(resource) > 0)
}
