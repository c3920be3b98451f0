//! Peers behind the simulated network.
//!
//! A call goes straight to the [`Peer`] that the other member serves; what a message takes on its
//! way there and back is the network's.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use prost::Message;
use quorate_core::MemberId;
use quorate_proto::v1;
use quorate_replica::transport::{Lane, Peer, PeerError, PeerErrorKind, PeerStream, Transport};

use crate::{
    cluster::peer_at,
    connection::{Channel, Connection},
    network::{End, SimNetwork},
    transcript::{Describe, Tap},
};

/// One life's way out.
pub(crate) struct SimTransport {
    network: SimNetwork,
    from: End,
    /// One connection per member and lane, as in the gRPC transport.
    peers: Mutex<BTreeMap<(MemberId, u8), Arc<SimPeer>>>,
}

impl SimTransport {
    pub(crate) fn new(network: SimNetwork, from: End) -> Self {
        Self { network, from, peers: Mutex::default() }
    }
}

impl Transport for SimTransport {
    fn peer(&self, id: MemberId, address: &str, lane: Lane) -> Arc<dyn Peer> {
        // A member that joins knows only addresses.
        let id = peer_at(address).unwrap_or(id);
        let mut peers = self.peers.lock();
        let peer = peers.entry((id, lane as u8)).or_insert_with(|| {
            let (network, channel) = (self.network.clone(), Channel::new(&self.network, self.from));
            let tap = network.transcript().tap(self.from.id, id);
            Arc::new(SimPeer { network, channel, to: id, tap })
        });
        peer.clone()
    }
}

struct SimPeer {
    network: SimNetwork,
    channel: Channel,
    to: MemberId,
    tap: Tap,
}

impl SimPeer {
    /// A unary call that golden traces show.
    async fn shown<R: Describe, T: Describe + Send + 'static, F>(
        &self,
        name: &'static str,
        request: R,
        ask: impl FnOnce(Arc<dyn Peer>, R) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>> + Send + 'static,
    {
        self.tap.request(name, &request);
        let response = self.unary(|server| ask(server, request)).await;
        response.inspect(|response| self.tap.response(name, response))
    }

    /// A call with a stream in each direction, which golden traces show.
    async fn streamed<R, T, F>(
        &self,
        name: &'static str,
        requests: BoxStream<'static, R>,
        ask: impl FnOnce(Arc<dyn Peer>, BoxStream<'static, R>) -> F,
    ) -> Result<PeerStream<T>, PeerError>
    where
        R: Describe + Message + 'static,
        T: Describe + Message + 'static,
        F: Future<Output = Result<PeerStream<T>, PeerError>> + Send + 'static,
    {
        let (connection, server) = self.open().await?;
        let (up, down) = (self.tap.clone(), self.tap.clone());
        let requests = requests.inspect(move |request| up.request(name, request)).boxed();
        let responses = connection.exchange(requests, |requests| ask(server, requests)).await?;
        Ok(responses.inspect_ok(move |response| down.response(name, response)).boxed())
    }

    async fn unary<T: Send + 'static, F>(
        &self,
        ask: impl FnOnce(Arc<dyn Peer>) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>> + Send + 'static,
    {
        self.patient(0, ask).await
    }

    /// For a call whose message says how long it may take.
    async fn patient<T: Send + 'static, F>(
        &self,
        wait_ms_max: u64,
        ask: impl FnOnce(Arc<dyn Peer>) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>> + Send + 'static,
    {
        let call = async {
            let (connection, server) = self.open().await?;
            connection.call(ask(server)).await
        };
        let limit = self.network.call_max().max(Duration::from_millis(wait_ms_max));
        let timeout = |_| PeerError::new(PeerErrorKind::Timeout, "no answer");
        tokio::time::timeout(limit, call).await.map_err(timeout)?
    }

    async fn open(&self) -> Result<(Connection, Arc<dyn Peer>), PeerError> {
        let (to, server) = self.network.reach(self.to).await?;
        Ok((self.channel.connect(to).await?, server))
    }
}

#[async_trait]
impl Peer for SimPeer {
    async fn connect(&self) -> Result<(), PeerError> {
        self.open().await.map(drop)
    }

    fn disconnect(&self) {
        self.channel.close();
    }

    async fn append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError> {
        self.streamed("append", requests, |server, it| async move { server.append(it).await }).await
    }

    async fn heartbeat(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError> {
        self.shown("heartbeat", request, |server, it| async move { server.heartbeat(it).await })
            .await
    }

    async fn vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        self.shown("vote", request, |server, it| async move { server.vote(it).await }).await
    }

    async fn pre_vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        self.shown("pre-vote", request, |server, it| async move { server.pre_vote(it).await }).await
    }

    async fn transfer_leader(
        &self,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError> {
        self.shown("transfer-leader", request, |server, it| async move {
            server.transfer_leader(it).await
        })
        .await
    }

    async fn install(
        &self,
        chunks: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError> {
        let (connection, server) = self.open().await?;
        let chunks = connection.upload(chunks);
        connection.call(async move { server.install(chunks).await }).await
    }

    async fn identify(
        &self,
        request: v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError> {
        self.unary(|server| async move { server.identify(request).await }).await
    }

    async fn prepare(&self, request: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError> {
        self.unary(|server| async move { server.prepare(request).await }).await
    }

    async fn propose(
        &self,
        requests: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError> {
        self.streamed("propose", requests, |server, it| async move { server.propose(it).await })
            .await
    }

    async fn read_index_in_term(
        &self,
        request: v1::ReadIndexInTermRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        self.shown("read-index", request, |server, it| async move {
            server.read_index_in_term(it).await
        })
        .await
    }

    async fn read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        self.shown("read-index", request, |server, it| async move { server.read_index(it).await })
            .await
    }

    async fn keep_alive(
        &self,
        request: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError> {
        self.shown("keep-alive", request, |server, it| async move { server.keep_alive(it).await })
            .await
    }

    async fn replication(
        &self,
        request: v1::PeerReplicationRequest,
    ) -> Result<v1::ReplicationResponse, PeerError> {
        self.unary(|server| async move { server.replication(request).await }).await
    }

    async fn remaining(
        &self,
        request: v1::RemainingRequest,
    ) -> Result<v1::RemainingResponse, PeerError> {
        self.unary(|server| async move { server.remaining(request).await }).await
    }

    async fn test_disk(
        &self,
        request: v1::TestDiskRequest,
    ) -> Result<v1::TestDiskResponse, PeerError> {
        self.unary(|server| async move { server.test_disk(request).await }).await
    }

    async fn notify(
        &self,
        notice: v1::MembershipNotice,
    ) -> Result<v1::MembershipNoticeResponse, PeerError> {
        self.unary(|server| async move { server.notify(notice).await }).await
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::CompareResponse, PeerError> {
        self.unary(|server| async move { server.compare(request).await }).await
    }

    async fn hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<v1::HandOverResponse, PeerError> {
        self.patient(request.wait_ms_max, |server| async move { server.hand_over(request).await })
            .await
    }

    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError> {
        self.unary(|server| async move { server.join(request).await }).await
    }

    async fn change_members(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        self.patient(
            request.wait_ms_max,
            |server| async move { server.change_members(request).await },
        )
        .await
    }
}
