//! Decides when to make a checkpoint and how far to purge the log. openraft's own policies are off.
//!
//! ```text
//! purged | kept for a member that lags | in the checkpoint | backlog: replayed by a restart
//! ```
//!
//! A checkpoint (Raft snapshot) is due when the backlog reaches a limit, which grows with the state
//! so that checkpoints cost the same per write at any size, or when writes have stopped and it
//! would free much disk space. Entries that every member has confirmed are purged with the
//! checkpoint, and `retention` bounds the others. The task does not wake while there is nothing to do.
//!
//! openraft postpones a purge while a stream still has to send those entries, but not for a checkpoint transfer. So
//! the log is kept here for both, and a purge ends the streams and transfers that it overtakes (`deliveries`).
//!
//! A small disk lowers the limits. A member that is short of space makes checkpoints back to back,
//! keeps little log for others, and applies backpressure to incoming entries ([`paced`]).

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _};
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{
    MemberId,
    internal::{DiskBudget, disk_budget, reported_disks, store_quota},
};
use quorate_proto::v1::{AppendRequest, log_entry::Payload};
use quorate_storage::{Checkpoints, LogId, Published, disk::Space, internal::read_errors};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    confirmed::Confirmed,
    deliveries::Deliveries,
    retention::{Demand, Receiver, Retention},
};
use crate::config;
use quorate_platform::log;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval while a checkpoint is being built, so that the purge follows soon.
const BUILD_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Up to this size of a checkpoint the configured limits apply; above it they grow in proportion.
const SCALED_ABOVE_BYTES: u64 = 64 << 20;
/// Writes have stopped when less than [`IDLE_BYTES_MAX`] were applied in this time.
const IDLE_AFTER: Duration = Duration::from_secs(3);
const IDLE_BYTES_MAX: u64 = 64 << 10;
/// An idle member makes a checkpoint that saves this many bytes, and this fraction of the current one.
const IDLE_SAVING_BYTES_MIN: u64 = 4 << 20;
const IDLE_SAVING_DIVISOR: u64 = 16;
/// Log retained for a lagging member, as a multiple of `raft.checkpoint_bytes`.
const KEPT_FACTOR: u64 = 4;
/// While space is short, a checkpoint is due after this much log, or after [`IDLE_AFTER`].
const SHORT_BYTES_MAX: u64 = 1 << 20;
/// Log that a leader retains even when short of space: a follower's disk may be too full to receive
/// a checkpoint.
const SHORT_KEPT_BYTES: u64 = 8 << 20;
/// How long a follower lets a request wait for space before it ends the stream. The leader opens another.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Throttles a leader's requests to the rate that this member's disk space allows.
pub(super) fn paced(
    requests: impl Stream<Item = AppendRequest>,
    space: Arc<Space>,
) -> impl Stream<Item = AppendRequest> {
    let admitted = requests.then(move |request| {
        let space = (!request.entries.is_empty() && space.is_short()).then(|| space.clone());
        async move {
            if let Some(space) = space {
                let bytes = request.entries.iter().map(|entry| match &entry.payload {
                    Some(Payload::Batch(batch)) => batch.len() as u64,
                    _ => 0,
                });
                let first = request.prev.map_or(0, |prev| prev.index + 1);
                let is_committed = request.commit.is_some_and(|commit| commit.index >= first);
                timeout(SPACE_WAIT_MAX, space.admit(bytes.sum(), is_committed)).await.ok()?;
            }
            Some(request)
        }
    });
    admitted.scan((), |(), request| std::future::ready(request))
}

/// The task that bounds the log and removes unused checkpoint files.
pub(crate) struct Compaction {
    pub(crate) raft: Raft,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) published: Arc<Published>,
    pub(crate) confirmed: Arc<Confirmed>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) config: config::Raft,
}

impl Compaction {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let remove_garbage = async {
            loop {
                self.checkpoints.remove_garbage().await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = self.compact() => {}
            _ = remove_garbage => {}
        }
    }

    /// Returns when Raft has stopped.
    async fn compact(&self) -> Option<()> {
        // Raft's metrics are empty at first, which would look like a long backlog.
        let loaded = self.checkpoints.current().ok().flatten().and_then(|it| it.meta().last_log_id);
        let mut metrics = self.raft.metrics();
        while metrics.borrow_and_update().snapshot < loaded {
            metrics.changed().await.ok()?;
        }
        let mut policy = Policy::new(self.config.clone(), Instant::now());
        let backlog = self.checkpoints.backlog();
        loop {
            let (sample, receivers) = self.sample();
            let plan = policy.plan(&sample, &receivers, Instant::now());
            if let Some(upto) = plan.purge {
                self.raft.trigger().purge_log(upto).await.ok()?;
                self.deliveries.purge_upto(upto);
            }
            if plan.checkpoint {
                self.raft.trigger().snapshot().await.ok()?;
            }
            let is_urgent = plan.checkpoint || plan.is_disk_bound;
            let interval = if is_urgent { BUILD_POLL_INTERVAL } else { POLL_INTERVAL };
            let next_sample = async {
                if plan.is_settled {
                    backlog.applied(sample.applied + 1).await;
                }
                _ = timeout(interval, backlog.applied(plan.due_at)).await;
            };
            tokio::select! {
                biased;
                () = read_errors(&self.checkpoints).occurred() => {}
                () = next_sample => {}
            }
        }
    }

    fn sample(&self) -> (Sample, Vec<Receiver>) {
        let view = self.published.load();
        let current = self.checkpoints.current().ok().flatten();
        let metrics = self.raft.metrics();
        let log = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
        let (space, used) = (self.checkpoints.space(), store_quota(&view.state).used_bytes);
        // A member whose disk cannot hold what the others do could not replay the log. It needs a later checkpoint.
        let fits = |disk: DiskBudget| disk.store_bytes_max() > used;
        let is_full = |id: u64| {
            disk_budget(&view.state).is_some_and(fits)
                && reported_disks(&view.state).any(|it| it.member.get() == id && !fits(it))
        };
        let others =
            log.membership_config.nodes().filter(|(id, _)| **id != log.id && !is_full(**id));
        let confirmed = |id: u64| self.confirmed.of(MemberId(id)).map_or(0, |last| last.index);
        let sample = Sample {
            applied: view.index.get(),
            applied_bytes: self.checkpoints.backlog().bytes(),
            records: view.state.summary().records,
            covered: index(log.snapshot),
            checkpoint_bytes: current.as_ref().map_or(0, |current| current.bytes()),
            checkpoint_records: current.as_ref().map_or(0, |current| current.summary().records),
            purged: index(log.purged),
            confirmed: others.map(|(id, _)| confirmed(*id)).min().unwrap_or(u64::MAX),
            is_wanted: self.checkpoints.is_wanted(&view),
            corrupt_upto: read_errors(&self.checkpoints).log_upto().unwrap_or(0),
            state_bytes: Some(used + view.state.history().bytes()),
            disk_log_bytes_max: Some(space.log_bytes_max()),
            is_short: space.is_short(),
            is_leader: log.current_leader == Some(log.id),
        };

        self.deliveries.retain(|id| log.membership_config.get_node(&id.get()).is_some());
        let followers = log.replication.iter().flatten().filter(|(id, _)| **id != log.id);
        let receivers = followers.filter_map(|(id, matched)| {
            let matched = index(*matched).max(confirmed(*id));
            self.receiver(MemberId(*id), matched, is_full(*id), &sample)
        });
        (sample, receivers.collect())
    }

    /// Returns what a follower needs, unless replication to it fails. Forgets its transfer once it has caught up.
    fn receiver(
        &self,
        id: MemberId,
        matched: u64,
        is_full: bool,
        sample: &Sample,
    ) -> Option<Receiver> {
        let delivery = self.deliveries.of(id);
        let Some(transfer) = delivery.transfer else {
            let receives = delivery.error.is_none() && !is_full;
            return receives.then_some(Receiver { position: matched, credit_bytes: 0 });
        };

        if matched >= sample.covered.max(transfer.index) {
            self.deliveries.set_transfer(id, None);
        }
        let credit_bytes = if sample.is_short { 0 } else { transfer.sent_bytes };
        Some(Receiver { position: matched.max(transfer.index), credit_bytes })
    }
}

/// Log and checkpoint at one moment.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    applied: u64,
    /// Bytes applied since this process started.
    applied_bytes: u64,
    records: u64,
    /// The last entry in the checkpoint.
    covered: u64,
    checkpoint_bytes: u64,
    checkpoint_records: u64,
    purged: u64,
    /// The last entry that all other members have confirmed.
    confirmed: u64,
    /// Whether storage asks for a checkpoint.
    is_wanted: bool,
    /// The last entry that may be unreadable, and so is kept for nobody.
    corrupt_upto: u64,
    /// An upper bound of the size of a new checkpoint.
    state_bytes: Option<u64>,
    /// The largest backlog that fits on the disk.
    disk_log_bytes_max: Option<u64>,
    /// Whether the disk is short of space.
    is_short: bool,
    is_leader: bool,
}

#[derive(Debug)]
struct Plan {
    checkpoint: bool,
    purge: Option<u64>,
    /// The entry at which the next checkpoint is due.
    due_at: u64,
    /// Whether there is nothing to do until another entry is applied.
    is_settled: bool,
    /// Whether the disk limits the log, which must then be checked more often.
    is_disk_bound: bool,
}

struct Policy {
    config: config::Raft,
    /// The entry that a checkpoint must cover. The request is repeated until one does, because
    /// openraft drops requests while it builds an earlier checkpoint.
    requested: u64,
    requested_at: Instant,
    /// Applied bytes where the backlog begins.
    backlog_from: u64,
    /// Start of the current idle period, and the applied bytes at that time.
    idle_since: (Instant, u64),
    retention: Retention,
    /// The last entry whose purge was requested. openraft starts no new stream before it.
    purge_upto: u64,
}

impl Policy {
    fn new(config: config::Raft, now: Instant) -> Self {
        Self {
            config,
            requested: 0,
            requested_at: now,
            backlog_from: 0,
            idle_since: (now, 0),
            retention: Retention::default(),
            purge_upto: 0,
        }
    }

    fn plan(&mut self, sample: &Sample, receivers: &[Receiver], now: Instant) -> Plan {
        let Sample { applied, applied_bytes, covered, .. } = *sample;
        if covered >= applied {
            self.backlog_from = applied_bytes;
        }
        if applied_bytes - self.idle_since.1 >= IDLE_BYTES_MAX {
            self.idle_since = (now, applied_bytes);
        }
        let entries_max = scaled(self.config.checkpoint_entries, sample);
        let configured = scaled(self.config.checkpoint_bytes, sample);
        let affordable =
            if sample.is_short { Some(SHORT_BYTES_MAX) } else { sample.disk_log_bytes_max };
        let bytes_max = configured.min(affordable.unwrap_or(u64::MAX));
        let entries = applied.saturating_sub(self.requested.max(covered));
        let bytes = applied_bytes - self.backlog_from;
        let saves_much =
            applied > covered && self.requested <= covered && saves_much(sample, bytes);
        let is_idle = now.duration_since(self.idle_since.0) >= IDLE_AFTER;
        let needs_space = sample.is_short && applied > covered;
        let is_overdue = needs_space && now.duration_since(self.requested_at) >= IDLE_AFTER;
        if entries >= entries_max || bytes >= bytes_max || saves_much && is_idle || is_overdue {
            if self.requested <= covered {
                log::info!(entries, bytes, "making a checkpoint");
            }
            (self.requested, self.requested_at, self.backlog_from) = (applied, now, applied_bytes);
        }
        let checkpoint = self.requested > covered || sample.is_wanted;
        Plan {
            checkpoint,
            purge: self.purge(sample, receivers, bytes_max),
            due_at: self.requested.max(covered).saturating_add(entries_max),
            is_settled: !checkpoint && !saves_much && !needs_space && sample.purged >= covered,
            is_disk_bound: bytes_max < configured,
        }
    }

    /// Returns the entry up to which to purge the log now, if any.
    fn purge(&mut self, sample: &Sample, receivers: &[Receiver], bytes_max: u64) -> Option<u64> {
        // The limit includes the backlog, which a member needs after the checkpoint.
        let kept_bytes = self.config.checkpoint_bytes.saturating_mul(KEPT_FACTOR);
        let affordable = sample.disk_log_bytes_max.map_or(u64::MAX, |it| it.saturating_mul(2));
        let kept_bytes = kept_bytes.max(bytes_max.saturating_mul(2)).min(affordable);
        let kept_bytes =
            if sample.is_short { kept_bytes.min(SHORT_KEPT_BYTES) } else { kept_bytes };
        let kept_entries =
            if sample.is_short && !sample.is_leader { 0 } else { self.config.kept_entries };

        let purged = sample.purged.max(self.purge_upto);
        self.retention.mark(sample.applied, sample.applied_bytes);
        let unneeded = self.retention.purge(Demand {
            covered: sample.covered,
            purged,
            confirmed: sample.confirmed,
            receivers,
            kept_entries,
            kept_bytes,
            batch_entries: self.config.purge_entries,
        });
        let corrupt = Some(sample.corrupt_upto.min(sample.covered)).filter(|upto| *upto > purged);
        self.purge_upto = unneeded.max(corrupt)?;
        Some(self.purge_upto)
    }
}

/// Scales a configured limit by the size of the checkpoint.
fn scaled(limit: u64, sample: &Sample) -> u64 {
    let size = u128::from(sample.checkpoint_bytes.max(SCALED_ABOVE_BYTES));
    u64::try_from(u128::from(limit) * size / u128::from(SCALED_ABOVE_BYTES)).unwrap_or(u64::MAX)
}

/// Whether a checkpoint would free much disk: the backlog, and the records that were deleted.
fn saves_much(sample: &Sample, backlog_bytes: u64) -> bool {
    let deleted = sample.checkpoint_records.saturating_sub(sample.records);
    let deleted_bytes = sample.checkpoint_bytes / sample.checkpoint_records.max(1) * deleted;
    let saving_min = IDLE_SAVING_BYTES_MIN.max(sample.checkpoint_bytes / IDLE_SAVING_DIVISOR);
    // Values and history can shrink too.
    let shrunk = sample.state_bytes.map_or(0, |it| sample.checkpoint_bytes.saturating_sub(it));
    backlog_bytes + deleted_bytes.max(shrunk) >= saving_min
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The default policy, given samples one second apart.
    fn policy() -> impl FnMut(Sample) -> Plan {
        let mut now = Instant::now();
        let mut policy = Policy::new(config::Raft::default(), now);
        move |sample| {
            now += POLL_INTERVAL;
            policy.plan(&sample, &[], now)
        }
    }

    fn at(applied: u64, mib: u64) -> Sample {
        Sample { applied, applied_bytes: mib * MIB, ..Sample::default() }
    }

    #[test]
    fn a_checkpoint_is_requested_until_it_exists() {
        let mut plan = policy();
        assert!(!plan(at(10, 63)).checkpoint);
        assert!(plan(at(11, 64)).checkpoint && plan(at(11, 64)).checkpoint);
        assert!(!plan(Sample { covered: 11, ..at(12, 127) }).checkpoint);
        assert!(plan(Sample { covered: 11, ..at(13, 128) }).checkpoint);
    }

    #[test]
    fn the_limits_grow_with_a_large_checkpoint() {
        for (size, entries, mib) in [(1, 50_000, 64), (64, 50_000, 64), (320, 250_000, 320)] {
            let plan = |sample| policy()(Sample { checkpoint_bytes: size * MIB, ..sample });
            let before = plan(at(entries - 1, mib - 1));
            assert_eq!((before.checkpoint, before.due_at), (false, entries));
            assert!(plan(at(entries, 0)).checkpoint && plan(at(1, mib)).checkpoint);
        }
    }

    #[test]
    fn an_idle_member_makes_a_checkpoint_that_saves_much_and_then_sleeps() {
        let (checkpoint_bytes, checkpoint_records) = (320 * MIB, 1_000);
        for (mib, records, is_due) in [(19, 1_000, false), (20, 1_000, true), (1, 900, true)] {
            let sample = Sample { checkpoint_bytes, checkpoint_records, records, ..at(9, mib) };
            let mut plan = policy();
            let plans = [(); 4].map(|()| plan(sample));
            assert!(plans.iter().all(|plan| plan.is_settled != is_due));
            assert_eq!(plans.map(|plan| plan.checkpoint), [false, false, false, is_due]);
            assert!(plan(Sample { covered: 9, purged: 9, ..sample }).is_settled);
        }
    }

    #[test]
    fn a_small_disk_lowers_the_limits_and_a_short_one_keeps_no_log() {
        let small = |sample| policy()(Sample { disk_log_bytes_max: Some(8 * MIB), ..sample });
        assert!(!small(at(9, 7)).checkpoint && small(at(9, 8)).checkpoint);
        let short = Sample { is_short: true, covered: 8, ..at(9, 0) };
        let mut plan = policy();
        let plans = [(); 3].map(|()| plan(short));
        assert!(plans[0].purge == Some(8) && plans.iter().all(|plan| !plan.is_settled));
        assert_eq!(plans.map(|plan| plan.checkpoint), [false, false, true]);
        assert_eq!(policy()(Sample { is_leader: true, ..short }).purge, None);
    }

    #[test]
    fn log_is_kept_only_for_a_member_that_needs_it() {
        let purge = |confirmed, purged| {
            policy()(Sample { covered: 30_000, confirmed, purged, ..at(30_010, 1) }).purge
        };
        assert_eq!(purge(30_010, 0), Some(30_000));
        assert_eq!(purge(25_000, 0), Some(25_000));
        assert_eq!(purge(25_000, 24_500), None, "less than a batch");
        assert_eq!(purge(30_000, 29_999), Some(30_000));
        assert_eq!(purge(0, 0), Some(10_000), "a member that is away");
    }

    #[test]
    fn the_bytes_kept_for_a_member_that_is_away_are_bounded() {
        let mut plan = policy();
        let mut purge = |applied, mib, covered| plan(Sample { covered, ..at(applied, mib) }).purge;
        assert_eq!([purge(10, 10, 0), purge(20, 200, 15), purge(30, 266, 15)], [None; 3]);
        assert_eq!(purge(31, 267, 15), Some(10));
        assert_eq!(purge(40, 500, 15), Some(15));
        assert_eq!(purge(40, 500, 35), Some(20));
    }
}
