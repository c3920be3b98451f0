//! Reports the state of this worker's outgoing connections to the cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::Client;
use quorate_core::{
    CONNECTION_ERROR_BYTES_MAX, ConnectionId, ConnectionObservation, ConnectionReport,
    ConnectionState, ConnectionStatus, SessionId,
};
use tokio::{sync::Notify, time::sleep};

use super::peers::{LinkState, Peers};
use crate::{directory::Directory, flow::PeerId};

/// The minimum interval between two reports.
const PAUSE: Duration = Duration::from_millis(200);

/// The rate-limited reporter of connection states.
#[derive(Debug)]
pub(super) struct Reports {
    client: Client,
    session: SessionId,
    /// The stored status against which each connection was last reported.
    reported: BTreeMap<ConnectionId, Arc<ConnectionStatus>>,
    /// Whether a report is in flight, or the pause after it is running.
    is_busy: Arc<AtomicBool>,
    done: Arc<Notify>,
}

impl Reports {
    pub(super) fn new(client: Client, session: SessionId) -> Self {
        let (is_busy, done) = (Arc::default(), Arc::default());
        Self { client, session, reported: BTreeMap::new(), is_busy, done }
    }

    /// Waits until the previous report and the pause after it are over.
    pub(super) async fn is_due(&self) {
        self.done.notified().await;
    }

    /// Reports every connection whose observed state differs from its stored status.
    pub(super) fn send(&mut self, directory: &Directory, own: &PeerId, peers: &Peers) {
        if self.is_busy.load(Ordering::Acquire) {
            return;
        }
        let mut reports = Vec::new();
        for outbound in directory.outbound(own) {
            // A connection within this worker needs no link.
            let here = (outbound.peer == *own).then_some(LinkState::Up);
            let Some(seen) = here.or_else(|| peers.state(&outbound.peer)) else { continue };
            let status = outbound.status;
            // Do not repeat a report that left this same status unchanged.
            let is_reported =
                self.reported.get(&outbound.id).is_some_and(|it| Arc::ptr_eq(it, &status));
            if is_reported || !is_news(status.state, &seen) {
                continue;
            }
            self.reported.insert(outbound.id.clone(), status.clone());
            let (from_epoch, to_epoch) = (status.from.epoch, status.to.epoch);
            let seen = observation(seen);
            reports.push(ConnectionReport { id: outbound.id, from_epoch, to_epoch, seen });
        }
        if reports.is_empty() {
            return;
        }
        self.is_busy.store(true, Ordering::Release);
        let report = self.client.report_connections(self.session, reports);
        let (is_busy, done) = (self.is_busy.clone(), self.done.clone());
        tokio::spawn(async move {
            if let Err(error) = report.await {
                tracing::debug!(%error, "cannot report connections");
            }
            sleep(PAUSE).await;
            is_busy.store(false, Ordering::Release);
            done.notify_one();
        });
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

fn observation(seen: LinkState) -> ConnectionObservation {
    match seen {
        LinkState::Up => ConnectionObservation::Up,
        LinkState::Broken(why) => {
            let why: String = why.chars().filter(|it| !it.is_control()).collect();
            let end = (0..=CONNECTION_ERROR_BYTES_MAX.min(why.len())).rev();
            let end = end.into_iter().find(|at| why.is_char_boundary(*at)).unwrap_or(0);
            ConnectionObservation::Broken(why[..end].to_owned())
        }
    }
}
