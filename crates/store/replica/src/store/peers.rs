//! What this member has measured of each other member, and of replication.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver as _;
use quorate_core::MemberId;
use quorate_storage::internal::ReadError;
use tokio::sync::watch;

use super::Store;
use crate::consensus::{acknowledgements::Latencies, black_hole, readiness::STALLED};

/// The measurements of one member.
#[derive(Debug)]
pub struct PeerReport {
    /// The member.
    pub id: MemberId,
    /// Its response times while this member has led.
    pub latencies: Arc<Latencies>,
    /// The log entries that it has not acknowledged. `None`: this member does not lead.
    pub lag_entries: Option<u64>,
    /// The failed attempts to open the control connection to its current address.
    pub failed_dials: u64,
}

impl Store {
    /// Returns the cause if this leader's log entries reach no quorum, this follower gets none or cannot forward large ones,
    /// or this member's disk has stalled.
    pub fn stall(&self) -> Option<String> {
        let starvation =
            "it hears the leader, but gets no log entries; the leader's log has the cause";
        if *self.starved().borrow() {
            return Some(starvation.to_owned());
        }
        let forwarding = self.parts.contact.black_hole().map(|_| black_hole::CAUSE.to_owned());
        self.parts.disk.stall().or_else(|| self.parts.deliveries.stall()).or(forwarding)
    }

    /// Returns whether this member has a stalled disk, or replication from or to it has stalled. Only a leader is then ready.
    pub fn is_stalled(&self) -> bool {
        let is_unready = *self.parts.pending.borrow() == Some(STALLED);
        is_unready || self.parts.disk.stall().is_some() || self.parts.deliveries.stall().is_some()
    }

    /// Tracks whether this follower hears its leader, but does not get the entries that the others have committed.
    pub fn starved(&self) -> watch::Receiver<bool> {
        self.parts.deliveries.starved()
    }

    /// Returns the last failure to read this member's checkpoint or log.
    pub fn last_read_error(&self) -> Option<ReadError> {
        self.parts.read_errors.last()
    }

    /// Returns a report on each other member, voters first.
    pub fn peer_reports(&self) -> Vec<PeerReport> {
        let metrics = self.parts.raft.metrics().borrow_watched().clone();
        let (members, last) = (metrics.membership_config.membership(), metrics.last_log_index);
        let report = |id: u64| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&id));
            Some(PeerReport {
                id: MemberId(id),
                latencies: self.parts.acknowledgements.latencies(MemberId(id)),
                lag_entries: matched
                    .zip(last)
                    .map(|(matched, last)| last.saturating_sub(matched.map_or(0, |it| it.index))),
                failed_dials: self.peer(MemberId(id), &members.get_node(&id)?.peer).failed_dials(),
            })
        };
        let all = members.voter_ids().chain(members.non_write_voter_ids());
        all.filter(|id| *id != metrics.id).filter_map(report).collect()
    }
}
