//! The effective capacities that loads are measured against.
//!
//! If a worker does not limit a resource that others limit, the mean of their capacities is used. A resource that no worker
//! limits is ignored, unless no resource is limited at all: then each worker counts as having an equal share of the total usage.
//!
//! The workers of a set are measured in shards alone, each against its share of the set's usage. So no other set or network
//! changes their loads, and their other resources change nobody's.

use std::collections::BTreeMap;

use quorate_core::registry::component::MEMBER_LABEL;

use super::{ClusterView, UNLIMITED, shards_resource};

const PPM: u128 = 1_000_000;
/// A worker may have very few shards, so its share of them is counted in millionths of one.
const SHARD_PARTS: u128 = 1_000_000;

/// The effective capacities of a view's workers, in units of usage.
#[derive(Debug, Clone)]
pub(crate) struct Weights<'a> {
    view: &'a ClusterView,
    /// By resource: the weight of a worker that does not limit it. Never 0.
    usual: Vec<u128>,
    /// The resource that the partitions of sets need.
    shards: Option<usize>,
    /// By worker: its weight for that resource, in [`SHARD_PARTS`].
    shares: Vec<u128>,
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
        let shards = shards_resource(&view.resources);
        let networks_have_limits = limiting.keys().any(|resource| Some(*resource) != shards);

        let mut usual = Vec::new();
        for (resource, total) in view.sums.effective_usage.iter().enumerate() {
            let weight = match limiting.get(&resource) {
                Some(it) => it.weight / it.workers,
                None if networks_have_limits => UNLIMITED,
                None => total / (takers.len().max(1) as u128),
            };
            usual.push(weight.max(1));
        }

        let shares = shards.map(|shards| shares_of_shards(view, shards)).unwrap_or_default();
        Self { view, usual, shards, shares }
    }

    /// Returns the load that this usage of one resource is for a worker, in parts per million.
    pub(crate) fn load(&self, worker: u32, resource: usize, usage: u128) -> u64 {
        if Some(resource) == self.shards {
            return share(usage * SHARD_PARTS, self.shares[worker as usize]);
        }
        match self.view.capacity(worker, resource) {
            UNLIMITED => share(usage, self.usual[resource]),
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
            if Some(resource) == self.shards {
                let shares = workers.iter().map(|worker| self.shares[*worker as usize]);
                return share(usage * SHARD_PARTS, shares.sum());
            }
            let declared = limiting.get(&resource).copied().unwrap_or_default();
            let others =
                self.usual[resource].saturating_mul(workers.len() as u128 - declared.workers);
            share(usage, others.saturating_add(declared.weight))
        };
        usage.map(load).max().unwrap_or(0)
    }
}

/// Returns `part / whole`, in parts per million.
pub(crate) fn share(part: u128, whole: u128) -> u64 {
    u64::try_from(part.saturating_mul(PPM) / whole.max(1)).unwrap_or(u64::MAX)
}

/// Divides each set's usage among its active workers, in proportion to their capacities. The other workers divide what belongs
/// to no set.
fn shares_of_shards(view: &ClusterView, shards: usize) -> Vec<u128> {
    let mut by_set = BTreeMap::<Option<&str>, Vec<u32>>::new();
    for worker in view.worker_numbers() {
        by_set.entry(set_of(view, worker)).or_default().push(worker);
    }
    let sets = view.sums.by_set.iter();
    let mut totals: BTreeMap<_, _> =
        sets.map(|(name, set)| (Some(name.as_str()), set.usage)).collect();
    let of_sets: u128 = totals.values().sum();
    totals.insert(None, view.sums.effective_usage[shards] - of_sets);

    let mut shares = vec![0; view.workers.len()];
    for (set, workers) in by_set {
        let takers = || workers.iter().copied().filter(|worker| view.is_active(*worker));
        let limit = |worker| Some(view.capacity(worker, shards)).filter(|it| *it != UNLIMITED);
        let limits: Vec<u128> = takers().filter_map(limit).collect();
        let usual = limits.iter().sum::<u128>().checked_div(limits.len() as u128).unwrap_or(1);
        let capacity = |worker| limit(worker).unwrap_or(usual);

        let all: u128 = takers().map(capacity).sum();
        let total = totals.get(&set).copied().unwrap_or(0) * SHARD_PARTS;
        for &worker in &workers {
            shares[worker as usize] = total.saturating_mul(capacity(worker)) / all.max(1);
        }
    }
    shares
}

/// Returns the set that a worker serves.
fn set_of(view: &ClusterView, worker: u32) -> Option<&str> {
    let mut labels = view.workers[worker as usize].labels.keys();
    labels.find_map(|label| label.strip_prefix(MEMBER_LABEL))
}

/// Sums the limits of those of `workers` that serve no set.
fn limiting(view: &ClusterView, workers: &[u32]) -> BTreeMap<usize, Limiting> {
    let mut all = BTreeMap::<_, Limiting>::new();
    let of_networks = workers.iter().filter(|worker| set_of(view, **worker).is_none());
    for (resource, capacity) in of_networks.flat_map(|it| view.capacity[*it as usize].iter()) {
        let limiting = all.entry(resource).or_default();
        limiting.workers += 1;
        limiting.weight += capacity * scale(view, resource);
    }
    all
}

fn scale(view: &ClusterView, resource: usize) -> u128 {
    view.observed.as_ref().map_or(1, |it| it.scales[resource].into())
}
