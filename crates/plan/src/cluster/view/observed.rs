//! Turns declared needs and reported loads into the usage that balancing evens out.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_core::Name;

use super::{PartitionSpec, amounts::Amounts};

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
    /// By named set: the load of its partitions that have reported none.
    pub(super) assumed_ppm: BTreeMap<Name, u64>,
}

impl Observed {
    /// Returns `None` if no partition has a reported load.
    pub(crate) fn of(
        partitions: &[PartitionSpec],
        first_of_sets: u32,
        needs: &[Amounts],
        resources: usize,
    ) -> Option<Self> {
        partitions.iter().find(|it| it.observed_ppm.is_some())?;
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
        let mut common: Vec<usize> = (0..resources).collect();
        common.sort_by_key(|it| Reverse(users[*it]));
        common.truncate(TYPICAL_RESOURCES_MAX);
        let typical = common.into_iter().map(|it| (it, mean(sums[it]))).collect();

        let usage = vec![Amounts::default(); needs.len()];
        let mut observed = Self { usage, scales, typical, assumed_ppm: BTreeMap::new() };
        partitions.iter().enumerate().for_each(|(at, it)| observed.update(at, it, needs));
        Some(observed)
    }

    /// Recomputes the usage of the partition with the index `at`.
    pub(crate) fn update(&mut self, at: usize, partition: &PartitionSpec, needs: &[Amounts]) {
        let (needs, ppm) = match partition.observed_ppm {
            Some(ppm) if partition.demand.is_empty() => (&self.typical, ppm.max(IDLE_PPM)),
            Some(ppm) => (&needs[at], ppm),
            None => (&needs[at], *self.assumed_ppm.get(&partition.id.network).unwrap_or(&PPM)),
        };
        let usage = needs.iter().map(|(resource, need)| {
            let scaled =
                need * u128::from(self.scales[resource]) * u128::from(ppm) / u128::from(PPM);
            (resource, u64::try_from(scaled).unwrap_or(u64::MAX))
        });
        self.usage[at] = usage.collect();
    }
}
