//! Tracks the current address of each member, so that existing peer handles follow a move.
//!
//! openraft and other components keep a peer handle indefinitely, with the address that was
//! recorded when they created it. Through [`Located`], each call on such a handle goes to the
//! directory's current address instead.
//!
//! Invariant: the newest address wins, whether recorded or discovered. This module must not know
//! how a member proves its identity.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use futures::stream::BoxStream;
use parking_lot::{Mutex, RwLock};
use quorate_core::MemberId;
use quorate_proto::v1;

use super::{Lane, Peer, PeerError, PeerStream, Transport};

/// Peer addresses by member.
#[derive(Debug, Default)]
pub(crate) struct Directory(RwLock<BTreeMap<MemberId, Place>>);

#[derive(Debug)]
struct Place {
    recorded: String,
    now: String,
}

impl Directory {
    /// Stores the address that the cluster has recorded. A discovered address stays in use until
    /// the record changes.
    pub(crate) fn record(&self, id: MemberId, address: &str) {
        let mut places = self.0.write();
        if places.get(&id).is_none_or(|place| place.recorded != address) {
            let (recorded, now) = (address.to_owned(), address.to_owned());
            places.insert(id, Place { recorded, now });
        }
    }

    /// Stores an address at which the member was discovered.
    pub(crate) fn found(&self, id: MemberId, address: &str) {
        if let Some(place) = self.0.write().get_mut(&id) {
            address.clone_into(&mut place.now);
        }
    }

    /// Returns a member's current address. `None`: none is recorded.
    pub(crate) fn address(&self, id: MemberId) -> Option<String> {
        self.0.read().get(&id).map(|place| place.now.clone())
    }
}

/// A transport whose peers follow the directory.
pub(crate) struct Located {
    transport: Arc<dyn Transport>,
    directory: Arc<Directory>,
}

impl Located {
    pub(crate) fn new(transport: Arc<dyn Transport>, directory: Arc<Directory>) -> Self {
        Self { transport, directory }
    }
}

impl Transport for Located {
    fn peer(&self, id: MemberId, address: &str, lane: Lane) -> Arc<dyn Peer> {
        let address = self.directory.address(id).unwrap_or_else(|| address.to_owned());
        let peer = self.transport.peer(id, &address, lane);
        let (transport, directory) = (self.transport.clone(), self.directory.clone());
        Arc::new(LocatedPeer { id, lane, transport, directory, at: Mutex::new((address, peer)) })
    }
}

struct LocatedPeer {
    id: MemberId,
    lane: Lane,
    transport: Arc<dyn Transport>,
    directory: Arc<Directory>,
    at: Mutex<(String, Arc<dyn Peer>)>,
}

impl LocatedPeer {
    /// Returns a handle to the member's current address.
    fn now(&self) -> Arc<dyn Peer> {
        let mut at = self.at.lock();
        if let Some(address) = self.directory.address(self.id).filter(|address| *address != at.0) {
            let peer = self.transport.peer(self.id, &address, self.lane);
            *at = (address, peer);
        }
        at.1.clone()
    }
}

#[async_trait]
impl Peer for LocatedPeer {
    async fn connect(&self) -> Result<(), PeerError> {
        self.now().connect().await
    }

    fn failed_dials(&self) -> u64 {
        self.now().failed_dials()
    }

    fn disconnect(&self) {
        self.now().disconnect();
    }

    async fn append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError> {
        self.now().append(requests).await
    }

    async fn heartbeat(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError> {
        self.now().heartbeat(request).await
    }

    async fn vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        self.now().vote(request).await
    }

    async fn pre_vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        self.now().pre_vote(request).await
    }

    async fn transfer_leader(
        &self,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError> {
        self.now().transfer_leader(request).await
    }

    async fn install(
        &self,
        chunks: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError> {
        self.now().install(chunks).await
    }

    async fn identify(
        &self,
        request: v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError> {
        self.now().identify(request).await
    }

    async fn prepare(&self, request: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError> {
        self.now().prepare(request).await
    }

    async fn propose(
        &self,
        requests: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError> {
        self.now().propose(requests).await
    }

    async fn replication(
        &self,
        request: v1::PeerReplicationRequest,
    ) -> Result<v1::ReplicationResponse, PeerError> {
        self.now().replication(request).await
    }

    async fn read_index_in_term(
        &self,
        request: v1::ReadIndexInTermRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        self.now().read_index_in_term(request).await
    }

    async fn read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        self.now().read_index(request).await
    }

    async fn keep_alive(
        &self,
        request: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError> {
        self.now().keep_alive(request).await
    }

    async fn remaining(
        &self,
        request: v1::RemainingRequest,
    ) -> Result<v1::RemainingResponse, PeerError> {
        self.now().remaining(request).await
    }

    async fn test_disk(
        &self,
        request: v1::TestDiskRequest,
    ) -> Result<v1::TestDiskResponse, PeerError> {
        self.now().test_disk(request).await
    }

    async fn notify(
        &self,
        notice: v1::MembershipNotice,
    ) -> Result<v1::MembershipNoticeResponse, PeerError> {
        self.now().notify(notice).await
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::CompareResponse, PeerError> {
        self.now().compare(request).await
    }

    async fn hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<v1::HandOverResponse, PeerError> {
        self.now().hand_over(request).await
    }

    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError> {
        self.now().join(request).await
    }

    async fn change_members(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        self.now().change_members(request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_address_wins() {
        let (directory, id) = (Directory::default(), MemberId(2));
        let at = || directory.address(id).unwrap_or_default();
        directory.found(id, "nobody:1");
        assert_eq!(at(), "");
        directory.record(id, "old:1");
        assert_eq!(at(), "old:1");
        directory.found(id, "new:1");
        directory.record(id, "old:1");
        assert_eq!(at(), "new:1", "the record says nothing new");
        directory.record(id, "newer:1");
        assert_eq!(at(), "newer:1");
    }
}
