//! Finds out whether the other voters' disks would let them elect a leader.
//!
//! A vote counts only if it is durable before the candidate stops waiting. With slower disks nobody is elected, so a leader
//! that stepped down would leave the cluster without one, and all sessions would lapse.
//!
//! Only a voter's own report counts against it. One that does not respond may be cut off from this member alone, or run a
//! release that has no such test.

use std::collections::BTreeSet;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::timeout;

use super::{acknowledgements::is_quorum, membership::Members};
use crate::transport::Lane;

/// The voters other than this member.
pub(crate) struct Electorate(pub(crate) Members);

impl Electorate {
    /// Tests their disks, and returns whether those that are not too slow are a quorum.
    pub(super) async fn could_elect(&self) -> bool {
        let members = &self.0;
        let stored = members.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = stored.voter_ids().filter(|id| *id != members.me.get());
        let addresses: Vec<_> = others.filter_map(|id| Some((id, stored.get_node(&id)?))).collect();

        let tests = addresses.into_iter().map(|(id, address)| async move {
            let is_too_slow = self.is_too_slow(MemberId(id), &address.peer).await;
            (!is_too_slow).then_some(id)
        });
        let able: BTreeSet<u64> = join_all(tests).await.into_iter().flatten().collect();
        is_quorum(stored.membership(), |id| able.contains(&id))
    }

    async fn is_too_slow(&self, id: MemberId, address: &str) -> bool {
        let members = &self.0;
        let request = v1::TestDiskRequest {
            header: Some(v1::PeerHeader {
                cluster_id: members.cluster.get(),
                from: members.me.get(),
                to: id.get(),
            }),
        };

        let peer = members.transport.peer(id, address, Lane::Control);
        let response = timeout(members.contact_max, peer.test_disk(request)).await;
        matches!(response, Ok(Ok(response)) if response.too_slow)
    }
}
