//! Observations of processes, and their aggregation over the window.
//!
//! Invariant: sums saturate at `u64::MAX`, so no counter can cause an overflow.

/// The current parallelism and the observations of one process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedProcess {
    /// The number of running instances, at least 1.
    pub parallelism: u32,
    /// The observations, oldest first.
    pub series: Vec<Observation>,
}

/// The measurements of a process over an interval in which its parallelism did not change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// The end of the interval, in milliseconds of the caller's clock.
    pub time_ms: u64,
    /// The number of instances in the interval. The observation is ignored if that differs from the
    /// current parallelism.
    pub parallelism: u32,
    /// Busy time over capacity, in parts per million.
    pub load_ppm: u64,
    /// The record counts. Only [`ScaleRule::TrueRate`](super::ScaleRule::TrueRate) uses them.
    pub flow: Option<FlowCounts>,
}

/// The record counts of a process over an interval, summed over its instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FlowCounts {
    /// The length of the interval, in milliseconds. 0 means that the counts are unknown.
    pub interval_ms: u64,
    /// Records processed.
    pub processed: u64,
    /// Busy time summed over all instances, in microseconds. Excludes waiting for input and
    /// backpressure from an output.
    pub busy_us: u64,
    /// Records that arrived from outside the network, or would have arrived without backpressure.
    pub arrived: u64,
    /// Records sent over each outgoing edge, in order of the receivers' numbers.
    pub sent: Vec<u64>,
}

impl ObservedProcess {
    /// Returns the observations within the window and since the last change of parallelism.
    pub(super) fn recent(&self, now_ms: u64, window_ms: u64) -> &[Observation] {
        let counts = |seen: &&Observation| {
            let is_fresh = now_ms.saturating_sub(seen.time_ms) < window_ms;
            is_fresh && seen.parallelism == self.parallelism
        };
        let count = self.series.iter().rev().take_while(counts).count();
        &self.series[self.series.len() - count..]
    }
}

/// Returns the mean load, or `None` if there are no observations.
pub(super) fn mean_load_ppm(seen: &[Observation]) -> Option<u64> {
    let sum: u128 = seen.iter().map(|one| u128::from(one.load_ppm)).sum();
    let mean = sum.checked_div(seen.len() as u128)?;
    Some(u64::try_from(mean).unwrap_or(u64::MAX))
}

/// Sums the record counts. Returns `None` if no observation has any.
pub(super) fn total_flow(seen: &[Observation]) -> Option<FlowCounts> {
    let flows = seen.iter().filter_map(|one| one.flow.as_ref());
    let mut flows = flows.filter(|flow| flow.interval_ms > 0);
    let mut total = flows.next()?.clone();
    for flow in flows {
        let pairs = [
            (&mut total.interval_ms, flow.interval_ms),
            (&mut total.processed, flow.processed),
            (&mut total.busy_us, flow.busy_us),
            (&mut total.arrived, flow.arrived),
        ];
        let sent = total.sent.iter_mut().zip(flow.sent.iter().copied());
        for (sum, count) in pairs.into_iter().chain(sent) {
            *sum = sum.saturating_add(count);
        }
    }
    Some(total)
}
