//! `bench watch`: measures watch deliveries. Checks that every watcher receives every write, in
//! order and exactly once.
//!
//! Each value carries its sequence number. Watchers keep a fingerprint of the events that they
//! receive, which is compared with the acknowledged writes. A final sentinel write signals the end
//! to the watchers.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use quorate_client::{Start, WatchEvent, WatchOptions, WatchedChange};
use quorate_core::{Filter, Record, Revision};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Finished,
    check::DeliveryHistory,
    drive::{Workload, drive, histogram, micros},
    fleet::Fleet,
    payload::Payload,
    put::{Writer, rate, report},
};
use crate::{
    args::BenchWatch,
    context::Context,
    failure::{Exit, Failure},
    progress,
};

/// The sequence number of the sentinel write.
const LAST: u64 = u64::MAX;
/// How long the watchers may go without any delivery before the benchmark fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for establishing all watches.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of histograms that the watchers share, so that thousands of them do not need one
/// each.
const SHARDS: usize = 16;

/// The state shared by watchers and writers.
struct Shared {
    payload: Payload,
    total: u64,
    epoch: Instant,
    /// When each write was sent, microseconds after `epoch`.
    sent_us: Vec<AtomicU64>,
    latencies: Vec<Mutex<Histogram<u64>>>,
    following: AtomicUsize,
    follows: Notify,
    delivered: AtomicU64,
}

/// The results of one watcher.
struct Watched {
    history: DeliveryHistory,
    last_delivery: Instant,
    error: Option<String>,
}

/// Measures deliveries.
///
/// # Errors
/// Fails if the cluster is unreachable. Failures of individual requests are only counted.
pub(crate) async fn watch(context: &Context, args: &BenchWatch) -> Result<Finished> {
    let load = &args.load;
    let fleet = Arc::new(Fleet::connect(context, load).await?);
    let shared = Arc::new(Shared::new(Payload::new(args.value_size), load.total));
    let first = fleet.revision(context).await?.next();
    let mut watchers = JoinSet::new();
    for index in 0..args.watchers as usize {
        watchers.spawn(watcher(fleet.clone(), shared.clone(), index, first));
    }
    shared.wait_for_watchers(args.watchers as usize).await?;

    let works = (0..load.clients as usize).map(|index| TimedWriter {
        writer: Writer::new(&fleet, &shared.payload, index),
        shared: shared.clone(),
    });
    let mut driven = drive("watch: writes", load, works.collect()).await?;
    let last = fleet.client(0).put(&fleet.keys[0], shared.payload.value(LAST));
    last.await.map_err(|error| context.explain(&error))?;
    let deliveries = load.total.saturating_mul(u64::from(args.watchers));
    let ended = watchers_end(watchers, &shared);
    let watched =
        progress::while_running("watch: deliveries", &shared.delivered, deliveries, ended).await?;

    let writers = driven.works.iter().flat_map(|work| work.writer.written.iter().copied());
    let truth =
        DeliveryHistory::of(writers.filter(|(_, sequence)| *sequence < load.total).collect());
    let mut until = driven.started;
    for watched in &watched {
        driven.errors += truth.violations(&watched.history);
        until = until.max(watched.last_delivery);
        let violations = truth.violations(&watched.history);
        let violation = (violations > 0).then(|| format!("a watcher saw {violations} violations"));
        driven.first_error = driven.first_error.or(watched.error.clone()).or(violation);
    }
    if !load.keep {
        fleet.remove(context).await?;
    }
    driven.latencies = shared.latencies()?;
    let mut report = report("watch", load, args.value_size, fleet.connections(), &driven);
    report.ops_per_second = rate(truth.count, driven.elapsed.as_secs_f64());
    let seconds = until.duration_since(driven.started).as_secs_f64();
    let counted = watched.iter().map(|watched| watched.history.count).sum();
    report.deliveries_per_second = Some(rate(counted, seconds));
    report.more.watchers = Some(args.watchers);
    Ok(Finished { report, first_error: driven.first_error })
}

/// Waits for all watchers to finish. Fails if deliveries stall for `STALL_TIMEOUT`.
async fn watchers_end(mut watchers: JoinSet<Watched>, shared: &Shared) -> Result<Vec<Watched>> {
    let mut watched = Vec::with_capacity(watchers.len());
    loop {
        let before = shared.delivered.load(Ordering::Relaxed);
        match timeout(STALL_TIMEOUT, watchers.join_next()).await {
            Ok(Some(ended)) => watched.push(ended.context("a watcher failed")?),
            Ok(None) => return Ok(watched),
            Err(_) if shared.delivered.load(Ordering::Relaxed) > before => {}
            Err(_) => {
                let message =
                    format!("{} watchers got nothing for {STALL_TIMEOUT:?}", watchers.len());
                return Err(Failure::rejected(message).into());
            }
        }
    }
}

/// A writer that records the send time of each write.
struct TimedWriter {
    writer: Writer,
    shared: Arc<Shared>,
}

impl Workload for TimedWriter {
    async fn request(&mut self, sequence: u64) -> Result<(), String> {
        if let Some(sent) = self.shared.slot(sequence) {
            sent.store(micros(self.shared.epoch.elapsed()), Ordering::Relaxed);
        }
        self.writer.request(sequence).await
    }
}

/// Runs one watcher until it receives the sentinel write.
async fn watcher(fleet: Arc<Fleet>, shared: Arc<Shared>, index: usize, first: Revision) -> Watched {
    let filter = Filter { key_prefix: fleet.prefix.clone(), ..Filter::default() };
    let options = WatchOptions { start: Start::From(first), filter, ..WatchOptions::default() };
    let mut watch = fleet.client(index).watch(options);
    let mut watched =
        Watched { history: DeliveryHistory::default(), last_delivery: shared.epoch, error: None };
    let mut follows = false;
    loop {
        let event = watch.next().await;
        if !follows {
            follows = true;
            shared.following.fetch_add(1, Ordering::Relaxed);
            shared.follows.notify_one();
        }
        match event {
            Ok(WatchEvent::Changes { revision, changes, .. }) => {
                if shared.record(index, revision, &changes, &mut watched) {
                    return watched;
                }
            }
            Ok(WatchEvent::Progress { .. }) => {}
            Ok(other) => watched.error = Some(format!("a watcher received {other:?}")),
            Err(error) => {
                watched.error = Some(error.to_string());
                return watched;
            }
        }
    }
}

impl Shared {
    fn new(payload: Payload, total: u64) -> Self {
        Self {
            payload,
            total,
            epoch: Instant::now(),
            sent_us: (0..total).map(|_| AtomicU64::new(0)).collect(),
            latencies: (0..SHARDS).map(|_| Mutex::new(histogram())).collect(),
            following: AtomicUsize::new(0),
            follows: Notify::new(),
            delivered: AtomicU64::new(0),
        }
    }

    async fn wait_for_watchers(&self, watchers: usize) -> Result<()> {
        let all = async {
            while self.following.load(Ordering::Relaxed) < watchers {
                self.follows.notified().await;
            }
        };
        timeout(CONNECT_TIMEOUT, all).await.map_err(|_| {
            let following = self.following.load(Ordering::Relaxed);
            let message = format!("only {following} of {watchers} watchers follow");
            Failure::new(Exit::Unavailable, message).into()
        })
    }

    fn slot(&self, sequence: u64) -> Option<&AtomicU64> {
        self.sent_us.get(usize::try_from(sequence).ok()?)
    }

    /// Records the changes of one revision. Returns `true` on the sentinel write.
    fn record(
        &self,
        index: usize,
        revision: Revision,
        changes: &[WatchedChange],
        watched: &mut Watched,
    ) -> bool {
        for change in changes {
            let sequence = match change.current.as_ref().map(|record| &record.value) {
                Some(Record::Entry(entry)) => self.payload.sequence(&entry.value),
                _ => None,
            };
            match sequence {
                Some(LAST) => return true,
                Some(warmup) if warmup >= self.total => continue,
                _ => watched.history.record(revision, sequence),
            }
            watched.last_delivery = Instant::now();
            self.delivered.fetch_add(1, Ordering::Relaxed);
            if let Some(sent) = sequence.and_then(|sequence| self.slot(sequence)) {
                let now = micros(watched.last_delivery - self.epoch);
                let latency = now.saturating_sub(sent.load(Ordering::Relaxed));
                lock(&self.latencies[index % SHARDS]).saturating_record(latency);
            }
        }
        false
    }

    fn latencies(&self) -> Result<Histogram<u64>> {
        let mut all = histogram();
        for shard in &self.latencies {
            all.add(&*lock(shard)).context("latencies of another range")?;
        }
        Ok(all)
    }
}

/// Locks a histogram and ignores poisoning: it stays usable after a holder panicked.
fn lock(shard: &Mutex<Histogram<u64>>) -> MutexGuard<'_, Histogram<u64>> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}
