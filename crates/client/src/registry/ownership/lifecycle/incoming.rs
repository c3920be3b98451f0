//! The part of the lifecycle before a grant: warm-ups and standbys.
//!
//! Invariant: what a host has prepared is for the keys that it is then granted, or it is cancelled first.

use quorate_core::{
    Epoch, PartitionId,
    internal::status::{Report, error_text},
};

use super::{Directive, IncomingPartition, Lifecycle, Notice, OwnedPartition};

impl Lifecycle {
    /// Returns since when the host is a standby of a partition, if it is.
    #[must_use]
    pub fn follows_since(&self, id: &PartitionId) -> Option<Epoch> {
        self.incoming.get(id)?.since()
    }

    /// The host has warmed up for a partition, or caught up with its owner.
    pub fn prepared(&mut self, id: &PartitionId) {
        let Some(incoming) = self.incoming.get(id) else { return };
        self.readiness.ended(id);
        self.notices.push(match incoming.since() {
            Some(since) => Notice::Report(id.clone(), Report::Standby(since, true)),
            None => Notice::Ready(id.clone()),
        });
    }

    /// The host has fallen behind as a standby.
    pub fn fell_behind(&mut self, id: &PartitionId) {
        let report = self.follows_since(id).map(|since| Report::Standby(since, false));
        self.notices.extend(report.map(|it| Notice::Report(id.clone(), it)));
    }

    /// The host owns a partition, whose standby with this name or address has fallen behind.
    pub fn standby_lags(&mut self, id: &PartitionId, epoch: Epoch, standby: &str) {
        if self.held(id, epoch).is_some() {
            self.notices
                .push(Notice::Report(id.clone(), Report::Lagging(epoch, error_text(standby))));
        }
    }

    /// The host cannot warm up for a partition, or cannot follow it any more.
    pub fn preload_failed(&mut self, id: &PartitionId, error: &str) {
        let Some(incoming) = self.incoming.get(id) else { return };
        // A host may serve well and follow badly, which must not take it out of service.
        if incoming.following.is_none() || !self.readiness.is_ready() {
            self.readiness.failed(id);
        }
        self.readiness.ended(id);
        self.notices.push(Notice::Report(id.clone(), Report::PreloadFailed(error_text(error))));
    }

    pub(super) fn prepare(&mut self, partition: IncomingPartition) {
        let (id, known) = (partition.id(), self.follows_since(partition.id()));
        if known.is_some() && known != partition.since() {
            self.cancel_warm_up(id);
        }
        if self.follows_since(id).is_none() {
            self.readiness.began(id);
        }
        self.incoming.insert(id.clone(), partition.clone());
        self.directives.push_back(Directive::Prepare(partition));
    }

    /// Ends the warm-up of a partition that was granted. Returns it, if the load can use it.
    pub(super) fn promote(&mut self, partition: &OwnedPartition) -> Option<IncomingPartition> {
        let incoming = self.incoming.remove(partition.id())?;
        if incoming.counts.len().saturating_sub(1) == partition.splits() {
            return Some(incoming);
        }
        self.directives.push_back(Directive::Cancel(incoming));
        None
    }

    pub(super) fn cancel_warm_up(&mut self, id: &PartitionId) {
        self.readiness.ended(id);
        self.directives.extend(self.incoming.remove(id).map(Directive::Cancel));
    }

    pub(super) fn cancel_warm_ups(&mut self) {
        self.incoming
            .keys()
            .cloned()
            .collect::<Vec<_>>()
            .iter()
            .for_each(|id| self.cancel_warm_up(id));
    }
}
