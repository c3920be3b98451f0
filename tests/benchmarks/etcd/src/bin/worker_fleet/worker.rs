//! What all kinds of worker have in common: their names, their place in the ledger, and how they are ended.

use std::{sync::Arc, time::Instant};

use anyhow::Result;
use quorate_core::internal::shard_set::{ShardSet, WorkerOptions};

use crate::{
    Options,
    ledger::{Lease, Ledger, WorkerId},
};

pub(crate) struct Worker {
    pub(crate) id: WorkerId,
    pub(crate) set: ShardSet,
    pub(crate) options: Arc<Options>,
    pub(crate) ledger: Ledger,
}

/// How a worker must end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Exit {
    /// It tells the cluster nothing, so its session expires.
    Die,
    /// It releases its partitions and leaves.
    Stop,
}

impl WorkerId {
    pub(crate) fn identity(self) -> String {
        format!("w{}", self.0)
    }
}

impl Options {
    pub(crate) fn of_workers(&self) -> WorkerOptions {
        WorkerOptions { capacity: self.capacity, ..WorkerOptions::default() }
    }
}

impl Worker {
    /// Returns the members in an order that spreads the workers evenly over them.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        let mut endpoints = self.options.endpoints.clone();
        endpoints.rotate_left(self.id.0 % self.options.endpoints.len());
        endpoints
    }

    /// Records the renewal of a lease, which was sent at `sent_at`. Like Quorate's library, it keeps 10% of the TTL as a margin.
    pub(crate) fn renewed(&self, sent_at: Instant) {
        let lease = Lease::Until(sent_at + self.options.ttl() * 9 / 10);
        self.ledger.with(|records| records.lease(self.id, lease));
    }

    pub(crate) fn serve(&self, shard: u32, token: i64) -> Result<()> {
        self.ledger.with(|records| records.grant(self.id, shard, token))
    }

    pub(crate) fn release(&self, shard: u32) {
        self.ledger.with(|records| records.release(self.id, shard));
    }

    pub(crate) fn count_lost_session(&self) {
        self.ledger.with(|records| records.totals.sessions_lost += 1);
    }

    pub(crate) fn end(&self) {
        self.ledger.with(|records| records.end(self.id));
    }
}
