//! Reports the state of this worker's links to the cluster. One below feature level 10 has no links, and gets a report for
//! each outgoing connection instead.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::{
    Client,
    internal::{LinkKeeper, LogLimit, when_some},
};
use quorate_core::{
    ConnectionObservation, ConnectionReport, ConnectionState, Link, LinkId, internal::link::broken,
};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::peers::{LinkState, Peers};
use crate::{directory::Directory, flow::PeerId, link::Inbound};

/// The minimum interval between two reports on connections.
const PAUSE: Duration = Duration::from_millis(200);
/// The most connections in one report.
const CONNECTIONS_MAX: usize = 1_000;

/// The reporter of one session.
#[derive(Debug)]
pub(super) struct Reports {
    client: Client,
    own: PeerId,
    keeper: LinkKeeper,
    inbound: Inbound,
    /// A report on connections, and the pause after it. Ends with its error.
    sending: Option<AbortOnDropHandle<Option<quorate_client::Error>>>,
    log: LogLimit,
}

impl Reports {
    pub(super) fn new(client: Client, own: PeerId, inbound: Inbound) -> Self {
        let keeper = LinkKeeper::start(&client, &own.worker, own.session);
        Self { client, own, keeper, inbound, sending: None, log: LogLimit::default() }
    }

    /// Waits until there may be something to report. Returns whether the cluster's links have changed. Cancel safe.
    pub(super) async fn changed(&mut self) -> bool {
        tokio::select! {
            () = self.keeper.changed() => return true,
            () = self.inbound.changed() => {}
            sent = when_some(self.sending.as_mut()) => {
                self.sending = None;
                if let Ok(Some(error)) = sent && self.log.is_due() {
                    tracing::warn!(%error, "cannot report on connections; retrying");
                }
            }
        }
        false
    }

    /// Returns whether reports depend on the statuses of connections.
    pub(super) fn needs_statuses(&self) -> bool {
        self.keeper.is_unsupported()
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
    pub(super) fn send(&mut self, directory: &Directory, peers: &Peers) {
        for (id, link) in self.keeper.links() {
            if let Some(seen) = self.observe(&id, &link, peers) {
                self.keeper.observe(&id, Some(link.epoch), observation(&seen));
            }
        }
        if self.needs_statuses() && self.sending.is_none() {
            self.send_connections(directory, peers);
        }
    }

    fn observe(&self, id: &LinkId, link: &Link, peers: &Peers) -> Option<LinkState> {
        if id.is_local() {
            Some(LinkState::Up)
        } else if id.from == self.own.worker {
            let peer = PeerId { worker: id.to.clone(), session: link.to.session };
            peers.state(&peer).filter(|_| peers.address(&peer) == Some(&link.to.address))
        } else if !link.from.is_direct() {
            // A sender of an earlier release also hangs up when it has nothing to send.
            None
        } else if self.inbound.is_open(link.from.session) {
            Some(LinkState::Up)
        } else {
            link.to.is_direct().then(|| LinkState::Broken("the sender is not connected".into()))
        }
    }

    fn send_connections(&mut self, directory: &Directory, peers: &Peers) {
        let reports = directory.outbound(&self.own).into_iter().filter_map(|outbound| {
            // A connection within this worker needs no link.
            let here = (outbound.peer == self.own).then_some(LinkState::Up);
            let (seen, status) = (here.or_else(|| peers.state(&outbound.peer))?, outbound.status);
            let (from_epoch, to_epoch) = (status.from.epoch, status.to.epoch);
            let report = ConnectionReport {
                id: outbound.id,
                from_epoch,
                to_epoch,
                seen: observation(&seen),
            };
            is_news(status.state, &seen).then_some(report)
        });
        let reports: Vec<_> = reports.take(CONNECTIONS_MAX).collect();
        if reports.is_empty() {
            return;
        }
        let report = self.client.report_connections(self.own.session, reports);
        self.sending = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let reported = report.await;
            // Below feature level 6, no report changes a connection that has failed.
            let is_futile = reported.as_ref().is_ok_and(|it| it.value.changed == 0);
            sleep(if is_futile { 25 * PAUSE } else { PAUSE }).await;
            reported.err()
        })));
    }
}

fn is_news(known: ConnectionState, seen: &LinkState) -> bool {
    match seen {
        LinkState::Up => known != ConnectionState::Up,
        LinkState::Broken(_) => {
            matches!(known, ConnectionState::Connecting | ConnectionState::Up)
        }
    }
}

fn observation(seen: &LinkState) -> ConnectionObservation {
    match seen {
        LinkState::Up => ConnectionObservation::Up,
        LinkState::Broken(why) => broken(why),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{SessionId, fixtures::name};

    use super::*;
    use crate::testing::{cancelling, unanswered_client};

    #[tokio::test(start_paused = true)]
    async fn a_report_in_flight_survives_cancellation() {
        let (client, _server) = unanswered_client();
        let own = PeerId { worker: name("w"), session: SessionId::default() };
        let mut reports = Reports::new(client, own, Inbound::default());
        reports.sending = Some(AbortOnDropHandle::new(tokio::spawn(async {
            sleep(PAUSE).await;
            None
        })));

        while cancelling("the end of the report", async || reports.changed().await).await {}
        assert!(reports.sending.is_none());
    }
}
