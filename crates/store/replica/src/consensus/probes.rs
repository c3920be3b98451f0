//! Probes: empty appends with which a leader confirms its leadership for a round of reads.
//!
//! openraft has one heartbeat in flight per member, so a read would first wait for the one before its own. Probes name no
//! log position, and so may overlap and be reordered. They only add to [`Acknowledgements`]; the regular heartbeats tell
//! openraft of a higher term.
//!
//! On a fast network, the rounds that closely follow one probe only the voters that completed its quorum. If those are
//! late, all are probed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{
    async_runtime::watch::WatchReceiver as _,
    raft::{AppendEntriesRequest, AppendError},
};
use parking_lot::Mutex;
use quorate_core::{ClusterId, MemberId, Term, store::mutation::InternalMutation};
use quorate_proto::v1;
use quorate_storage::Vote;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    acknowledgements::{Acknowledgements, NotLeading, Stamp},
    rounds::IN_FLIGHT_MAX,
    wire,
};
use crate::{
    tasks::Tasks,
    transport::{Lane, Peer, Transport},
};

/// How long a round waits for the quickest voters, before it probes all.
const HEDGE_AFTER: Duration = Duration::from_millis(3);
/// For how long voters count as the quickest.
const QUICKEST_FOR: Duration = Duration::from_millis(20);

/// Sends probes.
pub(super) struct Probes {
    pub(super) acknowledgements: Arc<Acknowledgements>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) cluster: ClusterId,
    pub(super) timeout: Duration,
    pub(super) tasks: Tasks,
    pub(super) stop: CancellationToken,
    /// Each probe in flight holds a reference to its voter.
    pub(super) voters: Mutex<BTreeMap<u64, Arc<Voter>>>,
    /// The members that completed the last quick round that probed all voters, and when that began.
    pub(super) quickest: Mutex<Option<(Vec<u64>, Instant)>>,
}

/// Another voter's address and connection.
pub(super) struct Voter {
    address: String,
    peer: Arc<dyn Peer>,
}

impl Probes {
    /// Probes voters, and waits until a quorum has acknowledged requests of `term` that were sent after `began`.
    pub(super) async fn confirm(
        &self,
        raft: &Raft,
        term: Term,
        began: Stamp,
    ) -> Result<(), NotLeading> {
        let confirmed = || self.acknowledgements.confirm(raft, term, began);
        let quickest = self.quickest.lock().clone().filter(|(_, at)| at.elapsed() < QUICKEST_FOR);
        if let Some((quickest, _)) = quickest {
            self.send(raft, term, |id| quickest.contains(id));
            if let Ok(result) = timeout(HEDGE_AFTER, confirmed()).await {
                return result;
            }
        }

        self.send(raft, term, |_| true);
        confirmed().await?;

        let is_quick = began.at.elapsed() < HEDGE_AFTER;
        *self.quickest.lock() =
            is_quick.then(|| (self.acknowledgements.members_since(began), began.at));
        Ok(())
    }

    /// Probes other voters as the leader of `term`, except those with too many probes in flight.
    fn send(&self, raft: &Raft, term: Term, is_wanted: impl Fn(&u64) -> bool) {
        if self.acknowledgements.has_resigned(term) {
            return;
        }

        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        let me = *raft.node_id();
        let members = members.membership();
        let mut voters = self.voters.lock();
        voters.retain(|id, known| members.get_node(id).is_some_and(|it| it.peer == known.address));

        let probe = AppendEntriesRequest {
            vote: Vote::new_committed(term.get(), me),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        for to in members.voter_ids().filter(|id| *id != me && is_wanted(id)) {
            let Some(address) = members.get_node(&to).map(|it| &it.peer) else { continue };
            let voter = voters.entry(to).or_insert_with(|| {
                let peer = self.transport.peer(MemberId(to), address, Lane::Control);
                Arc::new(Voter { address: address.clone(), peer })
            });
            // The map holds one reference, and each probe in flight another.
            if Arc::strong_count(voter) <= IN_FLIGHT_MAX {
                let header = v1::PeerHeader { cluster_id: self.cluster.get(), from: me, to };
                self.start(
                    MemberId(to),
                    voter.clone(),
                    term,
                    wire::to_append_request(&probe, header),
                );
            }
        }
    }

    /// A probe outlives its round, since cancelling it would close its stream.
    fn start(&self, id: MemberId, voter: Arc<Voter>, term: Term, probe: v1::AppendRequest) {
        let acknowledgements = self.acknowledgements.clone();
        let limit = self.timeout;
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            let sent = acknowledgements.stamp();
            let response = timeout(limit, voter.peer.heartbeat(probe)).await.ok()?.ok()?;

            let is_late = InternalMutation::ProbeStampedLate.is_planted();
            let sent = if is_late { acknowledgements.stamp() } else { sent };
            let is_refused =
                matches!(wire::append_response(response).ok()?, Err(AppendError::HigherVote(_)));
            (!is_refused).then(|| acknowledgements.record(term, id, sent))
        }));
    }
}
