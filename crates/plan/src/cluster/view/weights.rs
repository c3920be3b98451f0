//! The effective capacities that loads are measured against.
//!
//! If a worker does not limit a resource that others limit, the mean of their capacities is used. A resource that no worker
//! limits is ignored, unless no resource is limited at all: then each worker counts as having an equal share of the total
//! usage. Sets and networks have separate workers, so a limit on one kind never makes the other's resources count for nothing.

use std::collections::BTreeMap;

use quorate_core::internal::shard_set::SHARDS;

use super::{ClusterView, UNLIMITED};

const PPM: u128 = 1_000_000;
/// A worker may have very few shards, so its usual weight is counted in thousandths of one.
const SHARD_PARTS: u128 = 1_000;

/// The effective capacities of a view's workers, in units of usage.
#[derive(Debug, Clone)]
pub(crate) struct Weights<'a> {
    view: &'a ClusterView,
    /// By resource: the weight of a worker that does not limit it. Never 0.
    usual: Vec<u128>,
    /// The resource that the partitions of sets need.
    shards: Option<usize>,
}

/// The workers that limit one resource.
#[derive(Clone, Copy, Default)]
struct Limiting {
    workers: u128,
    weight: u128,
}

impl<'a> Weights<'a> {
    pub(crate) fn of(view: &'a ClusterView) -> Self {
        let takers: Vec<u32> = view.worker_numbers().filter(|it| view.is_active(*it)).collect();
        let limiting = limiting(view, &takers);
        let shards = view.resources.iter().position(|name| name.as_str() == SHARDS);
        let networks_have_limits = limiting.keys().any(|resource| Some(*resource) != shards);

        let mut weights = Self { view, usual: Vec::new(), shards };
        for (resource, total) in view.sums.effective_usage.iter().enumerate() {
            let parts = weights.parts(resource);
            let usual = match limiting.get(&resource) {
                Some(it) => it.weight * parts / it.workers,
                None if networks_have_limits && Some(resource) != shards => UNLIMITED,
                None => total * parts / (takers.len().max(1) as u128),
            };
            weights.usual.push(usual.max(1));
        }
        weights
    }

    /// Returns how many units of a resource's usual weight make one unit of usage.
    fn parts(&self, resource: usize) -> u128 {
        if Some(resource) == self.shards { SHARD_PARTS } else { 1 }
    }

    /// Returns the load that this usage of one resource is for a worker, in parts per million.
    pub(crate) fn load(&self, worker: u32, resource: usize, usage: u128) -> u64 {
        match self.view.capacity(worker, resource) {
            UNLIMITED => share(usage * self.parts(resource), self.usual[resource]),
            capacity => share(usage, capacity * scale(self.view, resource)),
        }
    }

    /// Returns the load of each of `workers` if they shared this usage evenly.
    pub(crate) fn even_load(
        &self,
        workers: &[u32],
        usage: impl Iterator<Item = (usize, u128)>,
    ) -> u64 {
        let limiting = limiting(self.view, workers);
        let load = |(resource, usage): (usize, u128)| {
            let declared = limiting.get(&resource).copied().unwrap_or_default();
            let others =
                self.usual[resource].saturating_mul(workers.len() as u128 - declared.workers);
            let parts = self.parts(resource);
            share(usage * parts, others.saturating_add(declared.weight * parts))
        };
        usage.map(load).max().unwrap_or(0)
    }
}

/// Returns `part / whole`, in parts per million.
pub(crate) fn share(part: u128, whole: u128) -> u64 {
    u64::try_from(part.saturating_mul(PPM) / whole.max(1)).unwrap_or(u64::MAX)
}

fn limiting(view: &ClusterView, workers: &[u32]) -> BTreeMap<usize, Limiting> {
    let mut all = BTreeMap::<_, Limiting>::new();
    for (resource, capacity) in workers.iter().flat_map(|it| view.capacity[*it as usize].iter()) {
        let limiting = all.entry(resource).or_default();
        limiting.workers += 1;
        limiting.weight += capacity * scale(view, resource);
    }
    all
}

fn scale(view: &ClusterView, resource: usize) -> u128 {
    view.observed.as_ref().map_or(1, |it| it.scales[resource].into())
}
