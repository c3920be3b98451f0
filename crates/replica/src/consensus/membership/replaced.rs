//! Detects that this member's cluster was recovered or restored without it.
//!
//! Former members that return could form a quorum, and serve clients and wiped coordinators
//! alongside the new cluster (split brain). So a member asks its missing peers whether they now
//! belong to a successor cluster. Only addresses in its own membership count, so a restore drill
//! elsewhere stops no member.

use std::{collections::BTreeMap, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;

use super::{Members, in_contact};
use crate::transport::{Lane, Peer};

const ASK_INTERVAL: Duration = Duration::from_secs(1);

impl Members {
    /// Waits until a successor of this cluster responds at a member's address. Returns its id and
    /// that address.
    pub(crate) async fn successor(&self) -> (ClusterId, String) {
        let mut peers = BTreeMap::new();
        loop {
            self.ticker.every(ASK_INTERVAL).await;
            let membership = self.raft.metrics().borrow_watched().membership_config.clone();
            // Keep the connections: new TLS handshakes at each election would prolong an overload.
            peers.retain(|(id, _): &(MemberId, _), _| membership.get_node(&id.get()).is_some());
            let asked = self.missed().into_iter().map(|(id, address)| {
                let connect = || self.transport.peer(id, &address, Lane::Control);
                let peer = peers.entry((id, address.clone())).or_insert_with(connect).clone();
                async move { Some((self.successor_at(id, peer.as_ref()).await?, address)) }
            });
            let asked: Vec<_> = asked.collect();
            if let Some(found) = futures::future::join_all(asked).await.into_iter().flatten().next()
            {
                return found;
            }
        }
    }

    /// Returns the members to query: on the leader, the unreachable ones; without a leader, all
    /// others; on a follower, none.
    fn missed(&self) -> Vec<(MemberId, String)> {
        if self.contact.leader().is_some_and(|leader| leader != self.me) {
            return Vec::new();
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.nodes();
        let missed = nodes.filter(|(id, _)| !in_contact(&metrics, **id, self.contact_max));
        missed.map(|(id, address)| (MemberId(*id), address.peer.clone())).collect()
    }

    async fn successor_at(&self, id: MemberId, peer: &dyn Peer) -> Option<ClusterId> {
        let (from, to, cluster_id) = (self.me.get(), id.get(), self.cluster.get());
        let request = v1::IdentifyRequest { from, to, cluster_id, ..Default::default() };
        let response = tokio::time::timeout(self.contact_max, peer.identify(request)).await;
        let response = response.ok()?.ok()?;
        (response.removed_sender && response.cluster_id != cluster_id)
            .then_some(ClusterId(response.cluster_id))
    }
}
