//! Turns declared needs and reported loads into the usage that balancing evens out.
//!
//! A network's partition uses its needs, times its load. A set's partition uses only shards, since its other needs say where it
//! fits and not how busy it is. Its load has the set's own unit, so it is scaled until the set's mean is one to two shards.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::Name;

use super::{PartitionSpec, amounts::Amounts, shards_resource, sums::SetSums, weights::share};

const PPM: u64 = 1_000_000;
/// A partition without needs counts as at least this busy, so that idle ones are spread by count and not by noise.
const IDLE_PPM: u64 = 50_000;
/// Larger amounts are precise enough as they are.
const SCALED_MAX: u64 = 1 << 32;
/// A partition without needs counts as using at most this many resources: the most common ones.
const TYPICAL_RESOURCES_MAX: usize = 32;

/// The usage of all partitions.
#[derive(Debug, Clone)]
pub(crate) struct Observed {
    /// By partition.
    pub(crate) usage: Vec<Amounts>,
    /// By resource: how many units of usage make one unit of need. Without it, half of a need of 1 would be 0.
    pub(crate) scales: Vec<u64>,
    /// By resource: the mean need of the networks' partitions that declare any.
    typical: Amounts,
    /// The resource that the partitions of sets use.
    shards: Option<usize>,
    /// By set that has partitions.
    pub(super) means: BTreeMap<Name, Mean>,
}

/// The mean of the loads that a set's partitions have reported, in millionths of the set's unit. It has five significant bits, so
/// that few reports change it. 0 if there is no load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mean(u64);

impl Mean {
    pub(super) fn of(set: &SetSums) -> Self {
        let mean = set.load_ppm.div_ceil(set.reported.max(1) as u128);
        let mean = u64::try_from(mean).unwrap_or(u64::MAX);
        let dropped_bits = (u64::BITS - mean.leading_zeros()).saturating_sub(5);
        Self((mean >> dropped_bits) << dropped_bits)
    }

    /// Returns the load that counts as one shard. It changes seldom, because all usage of the set changes with it.
    pub(super) fn unit(self) -> Option<u64> {
        self.0.checked_ilog2().map(|bits| 1 << bits)
    }

    /// Returns a partition's usage in millionths of a shard. Without a report, it is average. In an idle set, all are equal.
    fn usage_ppm(self, reported: Option<u64>) -> u64 {
        let load = reported.unwrap_or(self.0);
        self.unit().map_or(PPM, |unit| share(load.into(), unit.into()))
    }
}

impl Observed {
    /// Returns `None` if no partition has a reported load.
    pub(crate) fn of(
        partitions: &[PartitionSpec],
        first_of_sets: u32,
        needs: &[Amounts],
        names: &[Name],
    ) -> Option<Self> {
        partitions.iter().find(|it| it.observed_ppm.is_some())?;
        let resources = names.len();
        let mut scales = vec![PPM; resources];
        let mut sums = vec![0; resources];
        let mut users = vec![0_usize; resources];
        let of_networks = ..first_of_sets as usize;
        for (resource, need) in needs[of_networks].iter().flat_map(Amounts::iter) {
            sums[resource] += need;
            users[resource] += 1;
            if need > SCALED_MAX.into() {
                scales[resource] = 1;
            }
        }

        let declaring = partitions[of_networks].iter().filter(|it| !it.demand.is_empty());
        let declaring = declaring.count() as u128;
        let mean = |sum: u128| match declaring {
            0 => 1,
            _ => u64::try_from(sum.div_ceil(declaring)).unwrap_or(u64::MAX),
        };
        // What only sets need says nothing about the partitions of networks.
        let shards = shards_resource(names);
        let is_typical = |at: &usize| users[*at] > 0 || shards.is_none_or(|shards| shards == *at);
        let mut common: Vec<usize> = (0..resources).filter(is_typical).collect();
        common.sort_by_key(|it| Reverse(users[*it]));
        common.truncate(TYPICAL_RESOURCES_MAX);
        let typical = common.into_iter().map(|it| (it, mean(sums[it]))).collect();

        let mut sets = BTreeMap::<&Name, SetSums>::new();
        for partition in &partitions[first_of_sets as usize..] {
            sets.entry(&partition.id.network).or_default().add_report(partition);
        }
        let means = sets.into_iter().map(|(name, set)| (name.clone(), Mean::of(&set))).collect();

        let usage = vec![Amounts::default(); needs.len()];
        let mut observed = Self { usage, scales, typical, shards, means };
        partitions.iter().enumerate().for_each(|(at, it)| observed.update(at, it, needs));
        Some(observed)
    }

    /// Returns a partition's reported load in a unit that does not depend on its set's.
    pub(crate) fn comparable_ppm(&self, partition: &PartitionSpec) -> Option<u64> {
        let reported = partition.observed_ppm?;
        let mean = self.means.get(&partition.id.network);
        Some(mean.map_or(reported, |mean| mean.usage_ppm(Some(reported))))
    }

    /// Recomputes the usage of the partition with the index `at`.
    pub(crate) fn update(&mut self, at: usize, partition: &PartitionSpec, needs: &[Amounts]) {
        if let Some(mean) = self.means.get(&partition.id.network) {
            let usage = mean.usage_ppm(partition.observed_ppm);
            self.usage[at] = self.shards.map(|shards| (shards, usage)).into_iter().collect();
            return;
        }

        let (needs, ppm) = match partition.observed_ppm {
            Some(ppm) if partition.demand.is_empty() => (&self.typical, ppm.max(IDLE_PPM)),
            Some(ppm) => (&needs[at], ppm),
            None => (&needs[at], PPM),
        };
        let usage = needs.iter().map(|(resource, need)| {
            let scaled =
                need * u128::from(self.scales[resource]) * u128::from(ppm) / u128::from(PPM);
            (resource, u64::try_from(scaled).unwrap_or(u64::MAX))
        });
        self.usage[at] = usage.collect();
    }
}
