//! What a worker observes of the shards that it sends to: the call, and the buffer from which a holder makes it.
//!
//! Invariant: an observation is sent until the cluster has answered once. Repeating it later would keep a link up, or broken, that
//! the worker no longer uses.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::{
    ConnectionObservation, PartitionId, PeerReport, SessionId,
    internal::link::{PEERS_MAX, broken},
};
use quorate_platform::log;
use quorate_proto::{rpc::holder, v1};
use tokio::{sync::Notify, time::sleep};

use crate::{
    call::{Call, Response, log_limit::LogLimit},
    client::Client,
    registry::ownership::is_in_doubt,
};

/// The minimum interval between two calls of one worker.
const PAUSE: Duration = Duration::from_secs(1);

impl Client {
    /// Reports whether the worker of `session` reaches the owners of the shards that it [sends to](Client::connect_shards).
    /// Returns why reports were skipped, for example because a shard has moved since, or is not connected to the worker's.
    /// A call takes at most 10,000 reports. If any of them is broken, so is the link to that shard's owner.
    pub fn report_peers(
        &self,
        session: impl Into<SessionId>,
        reports: Vec<PeerReport>,
    ) -> Call<holder::ReportPeers, Vec<String>> {
        let request = v1::ReportPeersRequest {
            session: Some(session.into().into()),
            peers: reports.iter().map(message).collect(),
            context: None,
        };
        Call::repeatable(self, holder::ReportPeers(request)).decode(|response| Ok(response.skipped))
    }
}

fn message(report: &PeerReport) -> v1::PeerReport {
    let seen = match &report.seen {
        ConnectionObservation::Up => v1::peer_report::Seen::Up(true),
        ConnectionObservation::Broken(error) => v1::peer_report::Seen::Broken(error.clone()),
    };
    v1::PeerReport {
        partition: report.partition.to_string(),
        token: report.token,
        seen: Some(seen),
    }
}

/// The observations that a holder has yet to send, at most one for each shard. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Peers {
    unsent: Arc<Mutex<BTreeMap<PartitionId, PeerReport>>>,
    is_set: Arc<Notify>,
}

impl Peers {
    /// Records what the worker has observed of the owner that has this token. A long error is cut.
    pub fn set(&self, partition: &PartitionId, token: i64, seen: ConnectionObservation) {
        let seen = match seen {
            ConnectionObservation::Broken(error) => broken(&error),
            ConnectionObservation::Up => seen,
        };

        let mut unsent = self.unsent.lock();
        // A slow attempt can end after one that has reached the shard's next owner.
        if unsent.get(partition).is_none_or(|known| known.token <= token) {
            unsent.insert(partition.clone(), PeerReport::new(partition.clone(), token, seen));
            self.is_set.notify_one();
        }
    }

    /// Sends the observations that are made from now on. Never returns.
    pub(crate) fn send(self, client: Client, session: SessionId) -> impl Future<Output = ()> {
        // They were made under another session, whose links have ended.
        self.unsent.lock().clear();

        async move {
            let mut log = LogLimit::default();
            loop {
                self.is_set.notified().await;
                let reports: Vec<_> =
                    std::mem::take(&mut *self.unsent.lock()).into_values().collect();
                for batch in reports.chunks(PEERS_MAX) {
                    self.send_batch(&client, session, batch, &mut log).await;
                }
                sleep(PAUSE).await;
            }
        }
    }

    async fn send_batch(
        &self,
        client: &Client,
        session: SessionId,
        reports: &[PeerReport],
        log: &mut LogLimit,
    ) {
        match client.report_peers(session, reports.to_vec()).await {
            Ok(Response { value: skipped, .. }) => {
                if !skipped.is_empty() && log.is_due() {
                    log::warn!(count = skipped.len(), first = %skipped[0], "reports on peers were skipped");
                }
            }
            Err(error) => {
                if log.is_due() {
                    log::warn!(%error, "cannot report on peers");
                }
                if is_in_doubt(&error) {
                    self.put_back(reports);
                }
            }
        }
    }

    /// Keeps reports for the next call, unless later observations have replaced them.
    fn put_back(&self, reports: &[PeerReport]) {
        let mut unsent = self.unsent.lock();
        for report in reports {
            unsent.entry(report.partition.clone()).or_insert_with(|| report.clone());
        }
        self.is_set.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_late_attempt_nor_a_failed_call_replaces_a_newer_observation() {
        let shard = PartitionId::parse("totals/3").unwrap();
        let peers = Peers::default();
        peers.set(&shard, 9, broken("refused"));
        peers.set(&shard, 9, ConnectionObservation::Up);
        peers.set(&shard, 8, broken("timed out"));
        peers.put_back(&[PeerReport::new(shard.clone(), 9, broken("refused"))]);

        assert_eq!(
            peers.unsent.lock()[&shard],
            PeerReport::new(shard.clone(), 9, ConnectionObservation::Up)
        );
    }
}
