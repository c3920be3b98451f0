//! Buffers the load and throughput reports of workers, and writes significant changes in batches.
//!
//! ```text
//! reports --> newest of each --> every load_report_interval_ms: what changed enough,
//!                                                 as one command (more when it would be too large)
//! ```
//!
//! That a grant has begun or ceased to be used is written immediately, since an idle timeout may be shorter than the interval.
//!
//! Invariants: only the latest report for each thing that a session holds is buffered, so the
//! buffer is bounded by the state. Reports lost with this coordinator are sent again. After a
//! partition changes, its load is written again even if it is the same, and reports from before the
//! change are dropped. Each coordinator writes the reports that it received.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::future::{Either, select};
use parking_lot::Mutex;
use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Command, Key, Kind, Load, LoadId, Name, Origin, PartitionId, PartitionState, Record,
    RecordValue as _, Request, Revision, SessionId, State, Throughput,
    internal::shard_set::ShardSet,
};
use quorate_platform::{log, task::inherit};
use quorate_replica::{outcome::Unanswered, periodic::Periodic};
use tokio::{sync::Notify, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Maximum number of reports in one command.
const BATCH_MAX: usize = 10_000;
/// Maximum size of the reports in one command.
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// Timeout for proposing a batch.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A load is written again when it differs from the last written one by at least 1/`SHARE` of it.
const SHARE: u64 = 20;
/// The difference must also be at least 1/`NOISE` of a full load. For a set, whose unit is unknown, that is the mean of its
/// reported loads.
const NOISE: u64 = 100;
const FULL_PPM: u64 = 1_000_000;

/// The reports that are not written yet. Clones share the buffer.
#[derive(Debug, Clone, Default)]
pub(crate) struct LoadReports {
    buffer: Arc<Mutex<BTreeMap<Key, Report>>>,
    /// The buffered reports on grants, and a signal that there are new ones.
    grants: Arc<(Mutex<BTreeSet<Key>>, Notify)>,
}

/// A buffered report and the session that sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Report {
    by: SessionId,
    /// A load or throughput record.
    record: Record,
    /// The revision of the state that the report was validated against.
    seen: Revision,
}

impl LoadReports {
    /// Spawns the task that writes the buffered reports until `stop`.
    pub(crate) fn start(
        coordinator: Coordinator,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let (loads, critical) = (Self::default(), coordinator.clone());
        let writing = loads.clone().run(coordinator);
        let until = stop.clone();
        let writing = async move {
            until.run_until_cancelled(writing).await;
        };
        tasks.spawn(inherit(critical.store().critical("load reports", &stop, writing)));
        loads
    }

    /// Buffers a report. The caller must have checked that the session holds what it reports on
    /// ([`holds`]).
    pub(crate) fn report(
        &self,
        by: SessionId,
        seen: Revision,
        records: impl IntoIterator<Item = (Key, Record)>,
    ) {
        let mut buffer = self.buffer.lock();
        for (key, record) in records {
            if matches!(key.id::<Load>(), Some(LoadId::Allocation(_))) {
                self.grants.0.lock().insert(key.clone());
                self.grants.1.notify_one();
            }
            buffer.insert(key, Report { by, record, seen });
        }
    }

    async fn run(self, coordinator: Coordinator) {
        let mut periodic = Periodic::new(|settings| settings.load_report_interval_ms);
        loop {
            let mut next = pin!(periodic.next(coordinator.store()));
            while let Either::Right(_) = select(&mut next, pin!(self.grants.1.notified())).await {
                let changes = self.take_changes_of_use(&coordinator.view().state);
                self.write(&coordinator, changes).await;
            }
            let all = std::mem::take(&mut *self.buffer.lock());
            self.write(&coordinator, all).await;
        }
    }

    /// Takes the reports that start or stop the idle timer of a grant.
    fn take_changes_of_use(&self, state: &State) -> BTreeMap<Key, Report> {
        let is_used = |record: &Record| Load::of(record).is_some_and(|it| it.load_ppm > 0);
        let keys = std::mem::take(&mut *self.grants.0.lock());
        let mut buffer = self.buffer.lock();
        let changes = keys.into_iter().filter_map(|key| {
            let was_used = state.get(&key).is_some_and(|it| is_used(&it.value));
            buffer.get(&key).filter(|it| is_used(&it.record) != was_used)?;
            buffer.remove_entry(&key)
        });
        changes.collect()
    }

    async fn write(&self, coordinator: &Coordinator, mut reported: BTreeMap<Key, Report>) {
        let (changes_max, due) = {
            let state = &coordinator.view().state;
            let means = means_of_sets(state, &reported);
            reported.retain(|key, reported| due(state, &means, key, reported));
            (state.settings().command_changes_max, reported)
        };
        let batch = BATCH_MAX.min(usize::try_from(changes_max).unwrap_or(BATCH_MAX));
        let mut due = due.into_iter().peekable();
        while due.peek().is_some() {
            let mut bytes = 0;
            let batch: BTreeMap<_, _> = iter::from_fn(|| {
                due.next_if(|(_, report)| {
                    bytes += report.record.size();
                    bytes == report.record.size() || bytes <= BATCH_BYTES_MAX
                })
            })
            .take(batch)
            .collect();
            if let Err(error) = propose(coordinator, &batch).await {
                log::debug!(%error, "cannot write loads; retrying with the next batch");
                return self.put_back(batch.into_iter().chain(due));
            }
        }
    }

    /// Requeues reports for the next batch, unless newer ones have arrived.
    fn put_back(&self, reported: impl Iterator<Item = (Key, Report)>) {
        let mut waiting = self.buffer.lock();
        for (key, reported) in reported {
            waiting.entry(key).or_insert(reported);
        }
    }
}

async fn propose(
    coordinator: &Coordinator,
    batch: &BTreeMap<Key, Report>,
) -> Result<(), Unanswered> {
    let (mut loads, mut seen) = (Vec::new(), Vec::new());
    for (key, report) in batch {
        match &report.record {
            Record::Load(load) => loads.extend(key.id::<Load>().map(|id| (id, *load))),
            Record::Throughput(it) => {
                seen.extend(key.id::<Throughput>().map(|id| (id, it.clone())))
            }
            _ => {}
        }
    }
    let commands = [
        (!loads.is_empty()).then_some(Command::ReportLoads { loads }),
        (!seen.is_empty()).then_some(Command::ReportThroughput { seen }),
    ];
    for command in commands.into_iter().flatten() {
        let origin = Origin { label: "loads".into(), reason: "".into() };
        let request = Request { origin, ..Request::from(command) };
        let committed = coordinator.propose(request, Instant::now() + TIMEOUT).await?;
        if let Err(rejection) = committed.outcome.result {
            // Only a limit can reject it, and a retry would hit the same limit.
            log::warn!(%rejection, loads = batch.len(), "a batch of loads was rejected");
        }
    }
    Ok(())
}

/// Returns whether `session` holds the worker, partition, allocation or connection that a load
/// refers to.
pub(crate) fn holds(state: &State, session: SessionId, of: &LoadId) -> bool {
    match of {
        LoadId::Worker(name) => {
            state.worker(name).is_some_and(|worker| worker.session == Some(session))
        }
        LoadId::Partition(id) => state.partition(id).is_some_and(|partition| {
            partition.state != PartitionState::Deleted
                && partition.owner.as_ref().is_some_and(|owner| owner.session == session)
        }),
        LoadId::Allocation(id) => state
            .allocation(id)
            .and_then(|allocation| allocation.grant())
            .is_some_and(|grant| grant.session == session),
        // The sending side has the window, so it reports the load.
        LoadId::Connection(id) => {
            state.connection_status(id).is_some_and(|status| status.from.session == session)
        }
    }
}

/// Returns whether a throughput report is consistent with the partition's processes, and `by` owns
/// the partition.
pub(crate) fn fits(state: &State, by: SessionId, id: &PartitionId, seen: &Throughput) -> bool {
    let network = state.get(&Key::network(&id.network)).map(|record| &record.value);
    let (Some(Record::Network(network)), Some(partition)) = (network, state.partition(id)) else {
        return false;
    };
    holds(state, by, &LoadId::Partition(id.clone())) && seen.fits(partition, &network.spec)
}

/// Returns the mean of the loads in `reports` for each set.
fn means_of_sets(state: &State, reports: &BTreeMap<Key, Report>) -> BTreeMap<Name, u64> {
    let mut sums = BTreeMap::<Name, (u128, u128)>::new();
    for (key, report) in reports {
        if let Record::Load(load) = &report.record
            && let Some(LoadId::Partition(id)) = key.id::<Load>()
        {
            let (sum, count) = sums.entry(id.network).or_default();
            *sum += u128::from(load.load_ppm);
            *count += 1;
        }
    }
    sums.retain(|name, _| ShardSet::get(state, name).is_some());
    let mean = |sum: u128, count: u128| u64::try_from(sum / count).unwrap_or(u64::MAX);
    sums.into_iter().map(|(name, (sum, count))| (name, mean(sum, count))).collect()
}

/// Returns whether a report is still valid and differs enough to be written.
fn due(state: &State, means: &BTreeMap<Name, u64>, key: &Key, reported: &Report) -> bool {
    let partition = match key.id::<Load>() {
        Some(LoadId::Partition(id)) if key.kind == Kind::Load => Some(id),
        _ => key.id::<Throughput>(),
    };
    let full_ppm = partition.as_ref().and_then(|id| means.get(&id.network)).unwrap_or(&FULL_PPM);
    let changed = partition.and_then(|id| state.get(&Key::partition(&id)).map(|it| it.modified));
    let changed = changed.unwrap_or_default();
    // A record written before the partition changed is stale.
    let written = state.get(key).filter(|record| record.modified > changed);
    let is_of_now = reported.seen >= changed;
    is_of_now
        && match (&reported.record, written.map(|it| &it.value)) {
            (Record::Load(now), written) => {
                let written = written.and_then(Load::of).copied();
                let of = key.id::<Load>();
                of.is_some_and(|of| holds(state, reported.by, &of))
                    && is_significant(written, *now, *full_ppm)
            }
            (Record::Throughput(now), written) => {
                let of = key.id::<Throughput>();
                of.is_some_and(|of| fits(state, reported.by, &of, now))
                    && written.and_then(Throughput::of).is_none_or(|it| now.differs_from(it))
            }
            _ => false,
        }
}

/// Returns whether a load differs enough from the last written one.
fn is_significant(written: Option<Load>, now: Load, full_ppm: u64) -> bool {
    written.is_none_or(|written| {
        let enough = (written.load_ppm / SHARE).max(full_ppm / NOISE).max(1);
        now.load_ppm.abs_diff(written.load_ppm) >= enough
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_changed_enough_is_written() {
        let load = |load_ppm| Load { load_ppm };
        let significant = |written, now| is_significant(Some(load(written)), load(now), FULL_PPM);
        assert!(is_significant(None, load(0), FULL_PPM), "the first");
        assert!(!significant(500_000, 500_000));
        assert!(!significant(500_000, 524_999) && significant(500_000, 525_000));
        assert!(!significant(500_000, 475_001) && significant(500_000, 475_000));
        assert!(
            !significant(100, 10_099) && significant(100, 10_100),
            "little of little is little"
        );
        assert!(significant(u64::MAX, 0) && significant(0, u64::MAX));
    }

    #[test]
    fn whether_a_load_of_a_set_is_written_does_not_depend_on_its_unit() {
        for unit in [1, 1_000, 1_000_000_000] {
            let load = |number: u64| Load { load_ppm: number * unit };
            let significant =
                |written, now| is_significant(Some(load(written)), load(now), 1_000 * unit);
            assert!(!significant(1_000, 1_049) && significant(1_000, 1_050));
            assert!(!significant(1, 10) && significant(1, 11));
        }
        let idle = Load { load_ppm: 0 };
        assert!(!is_significant(Some(idle), idle, 0));
    }
}
