//! Detects that this coordinator was removed from its cluster.
//!
//! A removed member is not notified: the leader stops replicating to it once the new membership is
//! in the log. So a coordinator without contact periodically asks the others whether it was
//! removed. They report only committed removals, and a removed id is never reused.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use quorate_storage::{Published, View};

use super::{Raft, contact::Contact};
use crate::{
    members::{self, Standing},
    transport::{Lane, Peer, Transport},
};

/// Interval between queries.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The watcher that detects this coordinator's removal.
pub(crate) struct Removal {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    pub(crate) contact: Contact,
    pub(crate) published: Arc<Published>,
    pub(crate) transport: Arc<dyn Transport>,
    /// Timeout of each request.
    pub(crate) call_timeout: Duration,
}

impl Removal {
    /// Waits until this coordinator is known to be removed, and returns the evidence as text.
    pub(crate) async fn noticed(self) -> String {
        let (mut applied, mut roles) = (self.published.subscribe(), self.raft.roles());
        let mut peers: BTreeMap<(MemberId, String), Arc<dyn Peer>> = BTreeMap::new();
        loop {
            if members::standing(&self.published.load(), self.me) == Some(Standing::Removed) {
                return "its own log records it".to_owned();
            }
            if *self.contact.subscribe().borrow() {
                // Let the transport close these connections: learners need none to each other.
                peers.clear();

                // A removal changes the membership first, so a listed member need not check every entry.
                let logged = self.raft.server_metrics().borrow_watched().membership_config.clone();
                let is_listed = logged.membership().get_node(&self.me.get()).is_some();
                tokio::select! {
                    biased;
                    () = self.contact.lost() => {}
                    changed = applied.changed(), if !is_listed => if changed.is_err() { break },
                    is_running = roles.next() => if !is_running { break },
                }
                continue;
            }
            self.know(&self.published.load(), &mut peers);
            let asked =
                peers.iter().map(|((id, _), peer)| self.reports_removal(*id, peer.as_ref()));
            let answers = futures::future::join_all(asked).await;
            if let Some(id) = answers.into_iter().flatten().next() {
                return format!("member {id} reported it");
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
        std::future::pending().await
    }

    /// Adds all known members to `peers`. After a crash nothing may be applied yet, so the
    /// membership in the log counts too.
    fn know(&self, view: &View, peers: &mut BTreeMap<(MemberId, String), Arc<dyn Peer>>) {
        let logged = self.raft.metrics().borrow_watched().membership_config.clone();
        let logged = logged.nodes().map(|(id, node)| (MemberId(*id), node.peer.clone()));
        let applied = members::list(view).into_iter().map(|member| (member.id, member.peer));
        for (id, address) in applied.chain(logged).filter(|(id, _)| *id != self.me) {
            let make = || self.transport.peer(id, &address, Lane::Control);
            peers.entry((id, address.clone())).or_insert_with(make);
        }
    }

    async fn reports_removal(&self, id: MemberId, peer: &dyn Peer) -> Option<MemberId> {
        let request = v1::IdentifyRequest {
            from: self.me.get(),
            to: id.get(),
            cluster_id: self.cluster.get(),
            ..v1::IdentifyRequest::default()
        };
        let answer =
            tokio::time::timeout(self.call_timeout, peer.identify(request)).await.ok()?.ok()?;
        let ours = answer.cluster_id == self.cluster.get();
        (ours && answer.removed_sender).then_some(id)
    }
}
