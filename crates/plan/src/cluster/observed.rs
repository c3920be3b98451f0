//! Turns declared needs and reported loads into the usage that balancing evens out.

use super::view::PartitionSpec;

const PPM: u64 = 1_000_000;
/// A partition without needs counts as at least this busy, so that idle ones are spread by count and not by noise.
const IDLE_PPM: u64 = 50_000;
/// Larger amounts are precise enough as they are.
const SCALED_MAX: u64 = 1 << 32;

/// The usage of all partitions.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    /// By partition, then by resource.
    pub(super) usage: Vec<u64>,
    /// By resource: how many units of usage make one unit of need. Without it, half of a need of 1 would be 0.
    pub(super) scales: Vec<u64>,
    /// By resource: the mean need of the partitions that declare any.
    typical: Vec<u64>,
}

impl Observed {
    /// Returns `None` if no partition has a reported load.
    pub(super) fn of(partitions: &[PartitionSpec], needs: &[u64]) -> Option<Self> {
        partitions.iter().find(|it| it.observed_ppm.is_some())?;
        let count = needs.len() / partitions.len();
        let column = |resource| needs.iter().copied().skip(resource).step_by(count);
        let declaring = partitions.iter().filter(|it| !it.demand.is_empty()).count() as u128;
        let mean = |resource| match column(resource)
            .map(u128::from)
            .sum::<u128>()
            .div_ceil(declaring.max(1))
        {
            _ if declaring == 0 => 1,
            mean => u64::try_from(mean).unwrap_or(u64::MAX),
        };
        let scale = |resource| if column(resource).all(|it| it <= SCALED_MAX) { PPM } else { 1 };
        let (scales, typical) = ((0..count).map(scale).collect(), (0..count).map(mean).collect());
        let mut observed = Self { usage: vec![0; needs.len()], scales, typical };
        partitions.iter().enumerate().for_each(|(at, it)| observed.update(at, it, needs));
        Some(observed)
    }

    /// Recomputes the usage of the partition with the index `at`.
    pub(super) fn update(&mut self, at: usize, partition: &PartitionSpec, needs: &[u64]) {
        let row = at * self.scales.len()..(at + 1) * self.scales.len();
        let (needs, ppm) = match partition.observed_ppm {
            Some(ppm) if partition.demand.is_empty() => (&self.typical[..], ppm.max(IDLE_PPM)),
            ppm => (&needs[row.clone()], ppm.unwrap_or(PPM)),
        };
        for ((usage, need), scale) in self.usage[row].iter_mut().zip(needs).zip(&self.scales) {
            let scaled = u128::from(*need) * u128::from(*scale) * u128::from(ppm) / u128::from(PPM);
            *usage = u64::try_from(scaled).unwrap_or(u64::MAX);
        }
    }
}
