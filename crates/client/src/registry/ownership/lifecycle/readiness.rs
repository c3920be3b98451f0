//! Whether a deploy may count on a host that loads its partitions. Pure.
//!
//! A new host is ready once it has served a partition and its first loads have ended, or once the cluster says that it is owed
//! none. It is unready while it fails to load and serves nothing, and while the cluster blames it for its tasks. Until it has had
//! its share, it is also unready while it has failed with more partitions than it serves. A single partition never makes it
//! unready, since that may fail everywhere.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{PartitionId, internal::policy::Share};
use tokio::time::Instant;

/// How long a new host waits for partitions in a cluster that does not say whether it is owed any.
const UNPLANNED_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// Whether the start is over. It stays true.
    has_started: bool,
    /// Whether it has ever had its share.
    has_settled: bool,
    has_served: bool,
    /// Whether the cluster blames it for its tasks.
    is_blamed: bool,
    registered_at: Option<Instant>,
    /// The loads and warm-ups that have not ended.
    pending: BTreeSet<PartitionId>,
    pub(super) serving: BTreeSet<PartitionId>,
    /// The partitions whose last load or warm-up here has failed.
    failed: BTreeSet<PartitionId>,
    /// The number of its failures, and how many of them the cluster's last answer has taken into account.
    pub(super) failures: u64,
    answered: u64,
}

impl Readiness {
    pub(super) fn is_ready(&self) -> bool {
        let is_proven = self.has_settled && !self.serving.is_empty();
        self.has_started && (is_proven || self.failed.len() <= self.serving.len().max(1))
    }

    pub(super) fn is_blamed(&self) -> bool {
        self.is_blamed
    }

    /// Returns whether an answer of the cluster could change it. `reports_loads` is false for a host that is ready from the start.
    pub(super) fn has_question(&self, reports_loads: bool) -> bool {
        let is_starting = reports_loads && !(self.has_settled && self.has_started);
        is_starting || self.has_trouble()
    }

    /// Returns whether it has failures that the cluster has yet to judge or to forgive.
    pub(super) fn has_trouble(&self) -> bool {
        self.is_blamed || !self.failed.is_empty() || self.answered < self.failures
    }

    /// Takes the answer to a question that was asked after this number of failures.
    pub(super) fn answered(
        &mut self,
        share: Share,
        failures: u64,
        is_warming_up: bool,
        now: Instant,
    ) {
        self.answered = failures;
        self.is_blamed = share == Share::Withheld;
        let has_share = match share {
            Share::Settled => true,
            Share::Owed | Share::Withheld => false,
            Share::Unplanned => {
                let has_waited = self.registered_at.is_some_and(|at| at + UNPLANNED_WAIT <= now);
                has_waited && !is_warming_up && self.failed.len() <= self.serving.len().max(1)
            }
        };
        if !has_share || failures < self.failures {
            return;
        }

        self.has_settled = true;
        self.has_started |= self.pending.is_empty();
        if share == Share::Settled || !self.serving.is_empty() {
            self.failed.retain(|id| self.pending.contains(id));
        }
    }

    pub(super) fn registered(&mut self, now: Instant) {
        self.registered_at = Some(now);
    }

    pub(super) fn began(&mut self, id: &PartitionId) {
        self.pending.insert(id.clone());
    }

    pub(super) fn served(&mut self, id: &PartitionId) {
        self.has_served = true;
        self.failed.remove(id);
        self.serving.insert(id.clone());
        self.ended(id);
    }

    pub(super) fn failed(&mut self, id: &PartitionId) {
        self.failures += 1;
        self.failed.insert(id.clone());
        self.ended(id);
    }

    /// A slow load counts only against a host that has nothing else to serve.
    pub(super) fn stalled(&mut self, id: &PartitionId) {
        if self.serving.is_empty() {
            self.failed.insert(id.clone());
        }
    }

    pub(super) fn released(&mut self, id: &PartitionId) {
        self.serving.remove(id);
        self.ended(id);
    }

    pub(super) fn ended(&mut self, id: &PartitionId) {
        self.pending.remove(id);
        self.has_started |= self.pending.is_empty() && self.has_served;
    }
}
