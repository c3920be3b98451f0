//! Reports the state of this worker's links to the cluster.

use std::collections::BTreeMap;

use quorate_client::{Client, internal::LinkKeeper};
use quorate_core::{ConnectionObservation, Link, LinkId, internal::link::broken};

use super::peers::{LinkState, Peers};
use crate::{flow::PeerId, link::Inbound};

/// The reporter of one session.
#[derive(Debug)]
pub(super) struct Reports {
    own: PeerId,
    keeper: LinkKeeper,
    inbound: Inbound,
}

impl Reports {
    pub(super) fn new(client: &Client, own: PeerId, inbound: Inbound) -> Self {
        let keeper = LinkKeeper::start(client, &own.worker, own.session);
        Self { own, keeper, inbound }
    }

    /// Waits until there may be something to report. Returns whether the cluster's links have changed. Cancel safe.
    pub(super) async fn changed(&mut self) -> bool {
        tokio::select! {
            () = self.keeper.changed() => true,
            () = self.inbound.changed() => false,
        }
    }

    /// Returns the peers that the cluster has links to, with their addresses. Some have no connections any more: dialing
    /// shows when they are reachable again.
    pub(super) fn peers(&self) -> BTreeMap<PeerId, String> {
        let outgoing = self.keeper.links().into_iter().filter(|(id, _)| id.to != self.own.worker);
        let peer = |(id, link): (LinkId, std::sync::Arc<Link>)| {
            (PeerId { worker: id.to, session: link.to.session }, link.to.address.clone())
        };
        outgoing.map(peer).collect()
    }

    /// Reports what differs from the cluster's records.
    pub(super) fn send(&self, peers: &Peers) {
        for (id, link) in self.keeper.links() {
            if let Some(seen) = self.observe(&id, &link, peers) {
                self.keeper.observe(&id, Some(link.epoch), observation(&seen));
            }
        }
    }

    fn observe(&self, id: &LinkId, link: &Link, peers: &Peers) -> Option<LinkState> {
        if id.is_local() {
            Some(LinkState::Up)
        } else if id.from == self.own.worker {
            let peer = PeerId { worker: id.to.clone(), session: link.to.session };
            peers.state(&peer).filter(|_| peers.address(&peer) == Some(&link.to.address))
        } else if !link.from.is_direct() {
            // A sender that reports on single connections may hang up when it has nothing to send.
            None
        } else if self.inbound.is_open(link.from.session) {
            Some(LinkState::Up)
        } else {
            link.to.is_direct().then(|| LinkState::Broken("the sender is not connected".into()))
        }
    }
}

fn observation(seen: &LinkState) -> ConnectionObservation {
    match seen {
        LinkState::Up => ConnectionObservation::Up,
        LinkState::Broken(why) => broken(why),
    }
}
