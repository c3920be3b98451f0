//! Whether a deploy may count on a host that loads its partitions. Pure.
//!
//! A new host is ready once its first loads have ended, or if it gets nothing to load. It is unready while it has failed
//! with more partitions than it has served, while it fails and serves none, and while most of its tasks fail. A single
//! partition never makes it unready, since that may fail everywhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::PartitionId;
use tokio::time::Instant;

/// How long a new host waits for partitions to prove itself with. A worker gets its share a second after it joins.
const SETTLE: Duration = Duration::from_secs(3);
/// A load that succeeds this long after the last failure shows that the cause is gone.
const RECOVERY: Duration = Duration::from_secs(10);
/// How long the failure of a task counts.
const TASK_MEMORY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// Whether the start is over. It stays true.
    has_started: bool,
    /// When the start is over, unless something is pending then.
    settles_at: Option<Instant>,
    /// The loads and warm-ups of the start that have not ended.
    pending: BTreeSet<PartitionId>,
    /// The partitions that it has ever served, and those that it still has.
    served: BTreeSet<PartitionId>,
    pub(super) serving: BTreeSet<PartitionId>,
    /// The partitions whose tasks keep failing, and until when each counts.
    failing_tasks: BTreeMap<PartitionId, Instant>,
    /// The partitions whose last load or warm-up here has failed.
    failed: BTreeSet<PartitionId>,
    failed_at: Option<Instant>,
}

impl Readiness {
    pub(super) fn is_ready(&self) -> bool {
        let successes = if self.serving.is_empty() { 0 } else { self.served.len() };
        self.has_started
            && self.failed.len() <= successes.max(1)
            && self.failing_tasks.len() <= (self.serving.len() / 2).max(1)
    }

    pub(super) fn registered(&mut self, now: Instant) {
        self.settles_at = Some(now + SETTLE);
    }

    pub(super) fn began(&mut self, id: &PartitionId) {
        if !self.has_started {
            self.pending.insert(id.clone());
        }
    }

    /// The grant follows a warm-up as soon as the owner has saved.
    pub(super) fn prepared(&mut self, id: &PartitionId, now: Instant) {
        self.settles_at = Some(now + SETTLE);
        self.pending.remove(id);
    }

    pub(super) fn served(&mut self, id: &PartitionId, now: Instant) {
        self.failed.remove(id);
        if self.failed_at.is_some_and(|at| now >= at + RECOVERY) {
            self.failed.clear();
        }
        self.served.insert(id.clone());
        self.serving.insert(id.clone());
        self.ended(id);
    }

    pub(super) fn failed(&mut self, id: &PartitionId, now: Instant) {
        self.failed.insert(id.clone());
        (self.failed_at, self.settles_at) = (Some(now), Some(now + SETTLE));
        self.ended(id);
    }

    /// A slow load counts only against a host that has nothing else to serve.
    pub(super) fn stalled(&mut self, id: &PartitionId) {
        if self.serving.is_empty() {
            self.failed.insert(id.clone());
        }
    }

    pub(super) fn task_failed(&mut self, id: &PartitionId, now: Instant) {
        self.failing_tasks.insert(id.clone(), now + TASK_MEMORY);
    }

    pub(super) fn released(&mut self, id: &PartitionId) {
        self.serving.remove(id);
        self.ended(id);
    }

    pub(super) fn ended(&mut self, id: &PartitionId) {
        self.pending.remove(id);
        self.has_started |= self.pending.is_empty() && !self.served.is_empty();
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.failing_tasks.values().copied().chain(self.start_ends_at()).min()
    }

    fn start_ends_at(&self) -> Option<Instant> {
        self.settles_at.filter(|_| !self.has_started && self.pending.is_empty())
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.failing_tasks.retain(|_, until| now < *until);
        self.has_started |= self.start_ends_at().is_some_and(|at| at <= now);
    }
}
