//! Who serves each partition, according to the workers themselves.
//!
//! A worker records a grant when it learns of it, and a release before it tells the cluster. So the ledger sees every overlap of two
//! owners. It checks that a partition is granted only after its owner has released it or has no valid lease, and that its token rises.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_client::Session;
use tokio::sync::watch;

/// A fleet is balanced when each worker has this much of its fair share, give or take one partition. Quorate's balancer has the
/// same defaults.
const BALANCED_PERCENT_MIN: usize = 90;
const BALANCED_PERCENT_MAX: usize = 105;

/// The position of a worker among all that were started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkerId(pub(crate) usize);

/// For how long a worker may serve its partitions.
pub(crate) enum Lease {
    Session(Session),
    Until(Instant),
}

/// A handle on the [`Records`].
#[derive(Clone)]
pub(crate) struct Ledger(watch::Sender<Records>);

pub(crate) struct Records {
    /// The partitions of each set.
    pub(crate) sets: Vec<Vec<Partition>>,
    pub(crate) workers: Vec<WorkerRecord>,
    /// The number of workers that have yet to register.
    pub(crate) starting: usize,
    /// The number of partitions that no living worker serves.
    pub(crate) unserved: usize,
    /// When a worker last registered, or gained or lost a partition.
    pub(crate) changed_at: Instant,
    pub(crate) totals: Totals,
}

#[derive(Clone, Default)]
pub(crate) struct Partition {
    /// A worker that has died stays the owner until the next grant.
    pub(crate) owner: Option<WorkerId>,
    token: i64,
    pub(crate) released_at: Option<Instant>,
}

pub(crate) struct WorkerRecord {
    pub(crate) set: usize,
    pub(crate) lease: Option<Lease>,
    pub(crate) partitions: usize,
    pub(crate) has_ended: bool,
}

/// What has happened since the totals were last taken.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) grants: u64,
    /// By workers that were alive.
    pub(crate) sessions_lost: u64,
    /// The longest time from the release of a partition to its next grant.
    pub(crate) unserved_max: Duration,
}

impl Lease {
    fn remaining(&self) -> Duration {
        match self {
            Self::Session(session) => session.remaining(),
            Self::Until(end) => end.saturating_duration_since(Instant::now()),
        }
    }
}

impl Ledger {
    pub(crate) fn new(sets: usize, shards: u32) -> Self {
        Self(watch::Sender::new(Records {
            sets: vec![vec![Partition::default(); shards as usize]; sets],
            workers: Vec::new(),
            starting: 0,
            unserved: sets * shards as usize,
            changed_at: Instant::now(),
            totals: Totals::default(),
        }))
    }

    /// Reads or changes the records.
    pub(crate) fn with<T>(&self, action: impl FnOnce(&mut Records) -> T) -> T {
        let mut result = None;
        self.0.send_if_modified(|records| {
            let starting = records.starting;
            result = Some(action(records));
            records.unserved == 0 || records.starting != starting
        });
        result.expect("the action has run")
    }

    /// Waits for a condition. It is tested only when a worker registers, and while all partitions are served.
    pub(crate) async fn until(&self, condition: impl FnMut(&Records) -> bool) {
        drop(self.0.subscribe().wait_for(condition).await);
    }
}

impl Records {
    pub(crate) fn add_worker(&mut self) -> WorkerId {
        let number = self.workers.len();
        let set = number % self.sets.len();
        self.workers.push(WorkerRecord { set, lease: None, partitions: 0, has_ended: false });
        self.starting += 1;
        WorkerId(number)
    }

    /// Records that a worker has registered, or has renewed its lease.
    pub(crate) fn lease(&mut self, worker: WorkerId, lease: Lease) {
        if self.workers[worker.0].lease.replace(lease).is_none() {
            self.starting -= 1;
            self.changed_at = Instant::now();
        }
    }

    pub(crate) fn grant(&mut self, worker: WorkerId, shard: u32, token: i64) -> Result<()> {
        let now = Instant::now();
        let set = self.workers[worker.0].set;
        let partition = &mut self.sets[set][shard as usize];
        ensure!(token > partition.token, "the token of shard {shard} of set {set} has not risen");
        partition.token = token;

        if let Some(former) = partition.owner.replace(worker) {
            let record = &mut self.workers[former.0];
            ensure!(
                record.lease.as_ref().is_none_or(|lease| lease.remaining().is_zero()),
                "shard {shard} of set {set} has two owners: {former:?} and {worker:?}"
            );
            if !record.has_ended {
                record.partitions -= 1;
                self.unserved += 1;
            }
        }
        if let Some(released_at) = partition.released_at.take() {
            self.totals.unserved_max = self.totals.unserved_max.max(now - released_at);
        }

        self.workers[worker.0].partitions += 1;
        self.unserved -= 1;
        self.totals.grants += 1;
        self.changed_at = now;
        Ok(())
    }

    pub(crate) fn release(&mut self, worker: WorkerId, shard: u32) {
        let record = &mut self.workers[worker.0];
        let partition = &mut self.sets[record.set][shard as usize];
        if partition.owner == Some(worker) {
            self.changed_at = Instant::now();
            partition.owner = None;
            partition.released_at = Some(self.changed_at);
            record.partitions -= 1;
            self.unserved += 1;
        }
    }

    /// Records that a worker has died or left. Nobody may be granted what it still owns until its lease has run out.
    pub(crate) fn end(&mut self, worker: WorkerId) {
        let record = &mut self.workers[worker.0];
        let remaining = record.lease.as_ref().map(Lease::remaining).unwrap_or_default();
        record.lease = Some(Lease::Until(Instant::now() + remaining));
        record.has_ended = true;
        self.unserved += std::mem::take(&mut record.partitions);
    }

    /// Returns whether all partitions are served, and each living worker has about its fair share.
    pub(crate) fn is_balanced(&self) -> bool {
        if self.unserved > 0 {
            return false;
        }

        let mut living = self.workers.iter().filter(|worker| !worker.has_ended);
        let mut workers_by_set = vec![0; self.sets.len()];
        for worker in living.clone() {
            workers_by_set[worker.set] += 1;
        }
        living.all(|worker| {
            let shards = self.sets[worker.set].len();
            let workers = workers_by_set[worker.set];
            (worker.partitions + 1) * workers * 100 >= shards * BALANCED_PERCENT_MIN
                && worker.partitions.saturating_sub(1) * workers * 100
                    <= shards * BALANCED_PERCENT_MAX
        })
    }
}
