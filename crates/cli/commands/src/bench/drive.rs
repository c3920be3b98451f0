//! A closed-loop load generator: each client sends one timed request after another until the total
//! is reached.
//!
//! The warm-up sends the same kind of requests before timing starts, and is not measured.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use tokio::{sync::Barrier, task::JoinSet, time::Instant};

use crate::{args::BenchLoad, progress};

/// The upper bound of the latency histogram, in microseconds. Longer latencies saturate.
pub(super) const LATENCY_US_MAX: u64 = 600_000_000;
/// The maximum number of warm-up requests when `--warmup` is not given.
const WARMUP_MAX: u64 = 2_000;

/// The workload of one client.
pub(super) trait Workload: Send + 'static {
    /// Sends request number `sequence` and checks its response. Warm-up requests are numbered from
    /// the total upwards.
    fn request(&mut self, sequence: u64) -> impl Future<Output = Result<(), String>> + Send;
}

/// The results of a load run.
#[derive(Debug)]
pub(super) struct LoadResult<W> {
    /// Each client's workload, with the data that it collected.
    pub(super) works: Vec<W>,
    /// Latencies of the requests that succeeded, microseconds.
    pub(super) latencies: Histogram<u64>,
    /// How many requests failed.
    pub(super) errors: u64,
    /// The first failure.
    pub(super) first_error: Option<String>,
    /// The start of the measurement, after the warm-up.
    pub(super) started: Instant,
    /// The duration of the measurement.
    pub(super) elapsed: Duration,
}

/// The state shared by all clients of a run.
struct Shared {
    total: u64,
    warmup: u64,
    next: AtomicU64,
    next_warmup: AtomicU64,
    done: AtomicU64,
    warm: Barrier,
}

/// The results of one client.
struct ClientResult<W> {
    work: W,
    latencies: Histogram<u64>,
    errors: u64,
    first_error: Option<String>,
    started: Instant,
    ended: Instant,
}

/// Runs each workload as a concurrent client and merges the results.
///
/// # Errors
/// Fails if a client's task panicked.
pub(super) async fn drive<W: Workload>(
    what: &str,
    load: &BenchLoad,
    works: Vec<W>,
) -> Result<LoadResult<W>> {
    let shared = Arc::new(Shared {
        total: load.total,
        warmup: load.warmup.unwrap_or_else(|| (load.total / 10).min(WARMUP_MAX)),
        next: AtomicU64::new(0),
        next_warmup: AtomicU64::new(0),
        done: AtomicU64::new(0),
        warm: Barrier::new(works.len()),
    });
    let mut clients = JoinSet::new();
    for work in works {
        clients.spawn(client(work, shared.clone()));
    }
    let all = join_clients(clients);
    let tallies = progress::while_running(what, &shared.done, load.total, all).await?;
    merge(tallies)
}

async fn join_clients<W: Workload>(
    mut clients: JoinSet<ClientResult<W>>,
) -> Result<Vec<ClientResult<W>>> {
    let mut tallies = Vec::with_capacity(clients.len());
    while let Some(ended) = clients.join_next().await {
        tallies.push(ended.context("a client of the measurement failed")?);
    }
    Ok(tallies)
}

async fn client<W: Workload>(mut work: W, shared: Arc<Shared>) -> ClientResult<W> {
    let (mut errors, mut first_error) = (0, None);
    while let Some(number) = take(&shared.next_warmup, shared.warmup) {
        if let Err(error) = work.request(shared.total + number).await {
            errors += 1;
            first_error.get_or_insert(error);
        }
    }
    shared.warm.wait().await;
    let started = Instant::now();
    let mut latencies = histogram();
    while let Some(sequence) = take(&shared.next, shared.total) {
        let sent = Instant::now();
        match work.request(sequence).await {
            Ok(()) => latencies.saturating_record(micros(sent.elapsed())),
            Err(error) => {
                errors += 1;
                first_error.get_or_insert(error);
            }
        }
        shared.done.fetch_add(1, Ordering::Relaxed);
    }
    ClientResult { work, latencies, errors, first_error, started, ended: Instant::now() }
}

fn take(next: &AtomicU64, end: u64) -> Option<u64> {
    Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < end)
}

fn merge<W>(tallies: Vec<ClientResult<W>>) -> Result<LoadResult<W>> {
    let started = tallies.iter().map(|tally| tally.started).min().context("no clients")?;
    let ended = tallies.iter().map(|tally| tally.ended).max().context("no clients")?;
    let mut driven = LoadResult {
        works: Vec::with_capacity(tallies.len()),
        latencies: histogram(),
        errors: 0,
        first_error: None,
        started,
        elapsed: ended - started,
    };
    for tally in tallies {
        driven.latencies.add(&tally.latencies).context("latencies of another range")?;
        driven.errors += tally.errors;
        driven.first_error = driven.first_error.or(tally.first_error);
        driven.works.push(tally.work);
    }
    Ok(driven)
}

/// Returns an empty latency histogram.
pub(super) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("bounds that are constant and valid")
}

/// Converts a duration to whole microseconds, saturating.
pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counting {
        seen: Vec<u64>,
        fail_at: u64,
    }

    impl Workload for Counting {
        async fn request(&mut self, sequence: u64) -> Result<(), String> {
            tokio::task::yield_now().await;
            self.seen.push(sequence);
            if sequence == self.fail_at { Err("no".to_owned()) } else { Ok(()) }
        }
    }

    fn load(total: u64, warmup: u64) -> BenchLoad {
        BenchLoad {
            key_set: None,
            clients: 4,
            total,
            warmup: Some(warmup),
            connections: None,
            keys: 1,
            keep: false,
            no_sessions: false,
        }
    }

    #[tokio::test]
    async fn every_number_is_asked_once_and_failures_are_counted() {
        let works = (0..4).map(|_| Counting { seen: vec![], fail_at: 7 }).collect();
        let driven = drive("test", &load(100, 10), works).await.unwrap();
        let mut seen: Vec<_> = driven.works.into_iter().flat_map(|work| work.seen).collect();
        seen.sort_unstable();
        assert_eq!(seen, (0..110).collect::<Vec<_>>());
        assert_eq!(driven.latencies.len(), 99);
        assert_eq!(driven.errors, 1);
        assert_eq!(driven.first_error.as_deref(), Some("no"));
    }
}
