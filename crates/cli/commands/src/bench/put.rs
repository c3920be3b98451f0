//! `bench put`: measures writes. Checks that every write gets a unique revision, and that each
//! client's revisions increase.

use std::sync::Arc;

use anyhow::Result;
use quorate_client::Client;
use quorate_core::Revision;

use super::{
    Finished, check,
    drive::{LoadResult, Workload, drive},
    fleet::Fleet,
    payload::Payload,
};
use crate::{
    args::{BenchLoad, BenchPut},
    context::Context,
    output::bench::{BenchMore, BenchReport},
};

/// Measures writes.
///
/// # Errors
/// Fails if the cluster is unreachable. Failures of individual requests are only counted.
pub(crate) async fn put(context: &Context, args: &BenchPut) -> Result<Finished> {
    let load = &args.load;
    let fleet = Arc::new(Fleet::connect(context, load).await?);
    let payload = Payload::new(args.value_size);
    let works = (0..load.clients as usize).map(|index| Writer::new(&fleet, &payload, index));
    let mut result = drive("put", load, works.collect()).await?;

    let mut revisions: Vec<_> =
        result.works.iter().flat_map(|writer| writer.written.iter().map(|w| w.0)).collect();
    let duplicates = check::count_duplicates(&mut revisions);
    if duplicates > 0 {
        result.errors += duplicates;
        result.first_error.get_or_insert(format!("{duplicates} revisions were given twice"));
    }
    if !load.keep {
        fleet.remove(context).await?;
    }
    let report = report("put", load, args.value_size, fleet.connections(), &result);
    Ok(Finished { report, first_error: result.first_error })
}

/// A client that writes.
#[derive(Debug)]
pub(super) struct Writer {
    client: Client,
    fleet: Arc<Fleet>,
    payload: Payload,
    /// The revision and sequence number of each acknowledged write, in this client's order.
    pub(super) written: Vec<(Revision, u64)>,
}

impl Writer {
    /// Creates the writer for the client with this index.
    pub(super) fn new(fleet: &Arc<Fleet>, payload: &Payload, index: usize) -> Self {
        Self {
            client: fleet.client(index).clone(),
            fleet: fleet.clone(),
            payload: payload.clone(),
            written: Vec::new(),
        }
    }
}

impl Workload for Writer {
    async fn request(&mut self, sequence: u64) -> Result<(), String> {
        let key = &self.fleet.keys[spread(sequence, self.fleet.keys.len())];
        let put = self.client.put(key, self.payload.value(sequence));
        let revision = put.await.map_err(|error| error.to_string())?.revision();
        let last = self.written.last().map_or(Revision(0), |(last, _)| *last);
        self.written.push((revision, sequence));
        if revision > last {
            Ok(())
        } else {
            Err(format!("a write was acknowledged at revision {revision}, after {last}"))
        }
    }
}

/// Maps a sequence number to a key index, in a scattered order that uses every key once before any
/// repeats.
pub(super) fn spread(sequence: u64, keys: usize) -> usize {
    // A prime that is larger than any number of keys, so that the two have no common factor.
    const STEP: u128 = 2_654_435_761;
    usize::try_from(u128::from(sequence) * STEP % keys as u128).unwrap_or(0)
}

/// Builds the report of a load run.
pub(super) fn report<W>(
    op: &'static str,
    load: &BenchLoad,
    value_size: u32,
    connections: usize,
    result: &LoadResult<W>,
) -> BenchReport {
    let seconds = result.elapsed.as_secs_f64();
    BenchReport {
        op,
        clients: load.clients,
        total: load.total,
        errors: result.errors,
        ops_per_second: rate(result.latencies.len(), seconds),
        p50_us: result.latencies.value_at_quantile(0.5),
        p99_us: result.latencies.value_at_quantile(0.99),
        deliveries_per_second: None,
        more: BenchMore {
            connections,
            watchers: None,
            value_size,
            seconds,
            p999_us: result.latencies.value_at_quantile(0.999),
            max_us: result.latencies.max(),
        },
    }
}

/// Returns the rate per second, rounded to one decimal.
#[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
pub(super) fn rate(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { (count as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_spread_over_all_keys() {
        let mut used = [0_u32; 10];
        (0..1_000).for_each(|sequence| used[spread(sequence, 10)] += 1);
        assert_eq!(used, [100; 10]);
        assert_eq!(spread(u64::MAX, 1), 0);
    }

    #[test]
    fn rates_are_finite() {
        assert!((rate(1_000, 0.5) - 2_000.0).abs() < f64::EPSILON);
        assert!((rate(1, 3.0) - 0.3).abs() < f64::EPSILON);
        assert!(rate(1, 0.0).abs() < f64::EPSILON);
    }
}
