//! openraft's outbound network layer, implemented over [`Transport`].
//!
//! Replication is pipelined over one long-lived stream per follower; heartbeats and checkpoints
//! have their own connections. Stalled transfers are aborted so that openraft backs off and
//! retries: append streams by [`AppendGuard`], checkpoints by `install`.

use std::{future::Future, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, TryStreamExt};
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
        TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
};
use quorate_core::{ClusterId, MemberId, Term};
use quorate_proto::v1;
use quorate_storage::{Checkpoint, MemberAddress, Snapshot, TypeConfig, Vote};

use super::{
    acknowledgements::Acknowledgements,
    append_guard::{AppendGuard, Follower},
    commit_delay::Interested,
    confirmed::Confirmed,
    contact::LeaderLiveness,
    deliveries::{Deliveries, Transfer, overtaken},
    install, wire,
};
use crate::transport::{Lane, Peer, PeerError, PeerErrorKind, Transport};

type BoxFuture<'a, T> = openraft::base::BoxFuture<'a, T>;

/// State shared by all peer clients.
pub(crate) struct NetworkParts {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) cluster: ClusterId,
    pub(crate) me: MemberId,
    pub(crate) confirmed: Arc<Confirmed>,
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    pub(crate) interested: Arc<Interested>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) heard: Arc<LeaderLiveness>,
    /// How long a stream of appends may make no progress.
    pub(crate) idle_max: Duration,
}

/// Creates peer clients for openraft.
pub(crate) struct NetworkFactory(Arc<NetworkParts>);

impl NetworkFactory {
    pub(crate) fn new(parts: NetworkParts) -> Self {
        Self(Arc::new(parts))
    }

    fn client(&self, target: u64, address: &MemberAddress, lane: Lane) -> Network {
        let parts = self.0.clone();
        let to = MemberId(target);
        let header =
            v1::PeerHeader { cluster_id: parts.cluster.get(), from: parts.me.get(), to: target };
        let peer = parts.transport.peer(to, &address.peer, lane);
        let voting = parts.transport.peer(to, &address.peer, Lane::Control);
        let follower = Arc::new(Follower::new(
            to,
            parts.acknowledgements.clone(),
            parts.interested.clone(),
            parts.deliveries.clone(),
            parts.idle_max,
        ));
        Network { parts, header, lane, peer, voting, follower }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, address: &MemberAddress) -> Network {
        self.client(target, address, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, address: &MemberAddress) -> Network {
        self.client(target, address, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, address: &MemberAddress) -> Network {
        self.client(target, address, Lane::Install)
    }
}

/// A client to one peer, for one purpose.
pub(crate) struct Network {
    parts: Arc<NetworkParts>,
    header: v1::PeerHeader,
    lane: Lane,
    /// The connection of that lane.
    peer: Arc<dyn Peer>,
    voting: Arc<dyn Peer>,
    follower: Arc<Follower>,
}

impl Network {
    /// Records and converts a stream error, and closes the connection after a timeout: it may be dead, and
    /// still holds the abandoned requests.
    fn stream_error(&self, error: PeerError) -> RPCError<TypeConfig> {
        self.parts.deliveries.failed(MemberId(self.header.to), error.clone());
        if error.kind == PeerErrorKind::Timeout {
            self.peer.disconnect();
        }
        rpc_error(error)
    }

    /// Lets replication resume at the follower's acknowledged position after a conflict. Without a hint, openraft
    /// bisects the whole log, and reads entries from disk for each probe.
    ///
    /// The follower's log may have grown since. It then skips the entries that it already has.
    fn with_hint(&self, mut result: AppendResult<TypeConfig>) -> AppendResult<TypeConfig> {
        if let Err(AppendError::Conflict { hint, .. }) = &mut result {
            let last = self.parts.confirmed.recent_of(MemberId(self.header.to));
            *hint = last.map(|last| ConflictHint::new(vec![last]));
        }
        result
    }
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type AppendStream<'s> = openraft::base::BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>;

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = Checkpoint;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let mut message = wire::to_append_request(&request, self.header);
        message.confirmed = self.parts.confirmed.all();

        let sent = self.parts.acknowledgements.stamp();
        let answer = within(option.hard_ttl(), self.peer.heartbeat(message)).await;
        let result = answer.and_then(wire::append_response).map_err(rpc_error)?;
        self.follower.latencies.heartbeat.observe(sent.at.elapsed());

        // A log conflict counts too: the member has still accepted this leader.
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            let term = Term(request.vote.leader_id.term);
            let member = MemberId(self.header.to);
            self.parts.acknowledgements.record(term, member, sent);
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<AppendStream<'s>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.lane == Lane::Control {
            return openraft::network::stream_append_sequential(self, input, option);
        }

        let header = self.header;
        let confirmed = self.parts.confirmed.clone();
        let guard = AppendGuard::new(self.follower.clone());
        let requests = guard.requests(input).map(move |request| {
            let last = confirmed.of(MemberId(header.to));
            let confirmed =
                last.map(|last| v1::Confirmation { member_id: header.to, last: Some(last) });
            v1::AppendRequest {
                confirmed: confirmed.into_iter().collect(),
                ..wire::to_append_request(&request, header)
            }
        });

        Box::pin(async move {
            let opened = within(self.parts.idle_max, self.peer.append(requests.boxed())).await;
            let responses = guard.responses(opened.map_err(|error| self.stream_error(error))?);
            let stream: AppendStream<'s> = responses
                .map_ok(|result| self.with_hint(result))
                .map_err(|error| self.stream_error(error))
                .boxed();
            Ok(stream)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let message = wire::to_vote_request(&request, self.header);
        let answer = within(option.hard_ttl(), self.voting.vote(message)).await;
        let response = answer.and_then(wire::vote_response).map_err(rpc_error)?;

        let tally = &self.parts.heard.tally;
        tally.send_modify(|tally| tally.record(request.vote, self.header.to, response.vote));
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let message = wire::to_vote_request(&request, self.header);
        let answer = within(option.hard_ttl(), self.voting.pre_vote(message)).await;
        let mut response = answer.and_then(wire::vote_response).map_err(rpc_error)?;

        // Every campaign passes here, also one of openraft's timer. The request still goes out, for `takeover`.
        response.vote_granted &= self.parts.heard.may_campaign();
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let member = MemberId(self.header.to);
        let deliveries = &self.parts.deliveries;
        let index = snapshot.meta.last_log_id.map_or(0, |last| last.index);
        deliveries.set_transfer(member, Some(Transfer { index, sent_bytes: 0 }));

        let peer = self.peer.as_ref();
        let transfer =
            install::send(peer, self.header, vote, snapshot, option.hard_ttl(), deliveries.clone());
        let failed = |error| streaming_error(self.stream_error(error));
        let vote = tokio::select! {
            biased;
            response = transfer => response.and_then(|it| wire::vote(it.vote)).map_err(failed),
            closed = cancel => Err(StreamingError::Closed(closed)),
            // The member could not continue from this checkpoint, whose files take space meanwhile.
            () = deliveries.purged(index + 1) => Err(failed(overtaken(member))),
        };

        match vote {
            Ok(_) => deliveries.succeeded(member),
            Err(_) => deliveries.set_transfer(member, None),
        }
        vote.map(SnapshotResponse::new)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let message = wire::to_transfer_request(&request, self.header);
        let answer = within(option.hard_ttl(), self.voting.transfer_leader(message)).await;
        if answer.map_err(rpc_error)?.accepted {
            return Ok(Ok(()));
        }
        // The actual reason for the rejection stays on the peer; openraft only logs this one.
        Ok(Err(TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: None,
        }))
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let late = |_| PeerError::new(PeerErrorKind::Timeout, format!("no response within {limit:?}"));
    tokio::time::timeout(limit, call).await.map_err(late)?
}

/// Classifies an error: openraft backs off from unreachable peers and retries anything else
/// immediately.
fn rpc_error(error: PeerError) -> RPCError<TypeConfig> {
    match error.kind {
        PeerErrorKind::Timeout | PeerErrorKind::Invalid => {
            RPCError::Network(NetworkError::new(&error))
        }
        PeerErrorKind::Unreachable | PeerErrorKind::NotReady | PeerErrorKind::WrongCluster => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
    }
}

fn streaming_error(error: RPCError<TypeConfig>) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        RPCError::Network(error) => StreamingError::Network(error),
        RPCError::Timeout(error) => StreamingError::Timeout(error),
    }
}
