//! Queries the other members for their identity and health.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::timeout;

use crate::{
    members::{MemberInfo, Standing},
    store::Store,
    transport::{Peer, PeerError},
};

/// Handles to members, by id and address.
type Peers = BTreeMap<(MemberId, String), Arc<dyn Peer>>;

/// Who is asked about replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicationOf {
    All,
    /// Only the leader, which adds the fault tolerance.
    Leader(MemberId),
}

/// A client for querying the other members. Clones share the connections.
#[derive(Clone)]
pub struct OtherMembers {
    /// The local coordinator.
    pub store: Store,
    peers: Arc<Mutex<Peers>>,
}

impl OtherMembers {
    /// Creates a client for the members of `coordinator`'s cluster.
    pub fn new(store: &Store) -> Self {
        Self { store: store.clone(), peers: Arc::default() }
    }

    /// Queries the other voters and learners among `members`. Those that do not respond within
    /// `call_timeout` are omitted.
    pub async fn ask(
        &self,
        members: &[MemberInfo],
        with_vitals: bool,
        call_timeout: Duration,
    ) -> BTreeMap<MemberId, v1::IdentifyResponse> {
        let (cluster_id, from) = (self.store.cluster_id().get(), self.store.member_id().get());
        let asked = self.peers(members).into_iter().map(|(id, peer)| async move {
            let sender = None;
            let request =
                v1::IdentifyRequest { from, to: id.get(), cluster_id, sender, with_vitals };
            let answer = timeout(call_timeout, peer.identify(request)).await.ok()?.ok()?;
            (answer.cluster_id == cluster_id).then_some((id, answer))
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Asks the other voters and learners among `members` about their replication, or only one of them. Those that do not
    /// respond within `call_timeout` are omitted.
    pub(crate) async fn ask_replication(
        &self,
        members: &[MemberInfo],
        asked: ReplicationOf,
        call_timeout: Duration,
    ) -> BTreeMap<MemberId, Result<v1::ReplicationResponse, PeerError>> {
        let mut peers = self.peers(members);
        if let ReplicationOf::Leader(leader) = asked {
            peers.retain(|(id, _)| *id == leader);
        }
        let calls = peers.into_iter().map(|(id, peer)| async move {
            let request = v1::PeerReplicationRequest {
                header: Some(v1::PeerHeader {
                    cluster_id: self.store.cluster_id().get(),
                    from: self.store.member_id().get(),
                    to: id.get(),
                }),
                with_tolerance: asked != ReplicationOf::All,
            };
            Some((id, timeout(call_timeout, peer.replication(request)).await.ok()?))
        });
        futures::future::join_all(calls).await.into_iter().flatten().collect()
    }

    fn peers(&self, members: &[MemberInfo]) -> Vec<(MemberId, Arc<dyn Peer>)> {
        let me = self.store.member_id();
        let mut known = self.peers.lock();
        let mut peers = std::mem::take(&mut *known);
        for member in members.iter().filter(|it| it.id != me && takes_part(it)) {
            let key = (member.id, member.peer.clone());
            let made = || self.store.peer(member.id, &member.peer);
            let peer = peers.remove(&key).unwrap_or_else(made);
            known.insert(key, peer);
        }
        known.iter().map(|((id, _), peer)| (*id, Arc::clone(peer))).collect()
    }
}

/// Whether a member replicates the log, as a voter or learner.
pub fn takes_part(member: &MemberInfo) -> bool {
    matches!(member.standing, Standing::Voter | Standing::Learner)
}

impl fmt::Debug for OtherMembers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherMembers").finish_non_exhaustive()
    }
}
