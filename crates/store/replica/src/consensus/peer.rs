//! The server side of the peer protocol.
//!
//! Serves from the moment the peer address is bound. Until the coordinator is part of a cluster, it
//! handles only bootstrap requests and rejects all others with [`PeerErrorKind::NotReady`].
//!
//! Invariant: a message of another cluster, for another member, or from a member that is known to run too
//! old a release, has no effect.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{AppendError, AppendResult, VoteResponse},
};
use quorate_core::{ClusterId, LogIndex, MemberId, SessionId, Term};
use quorate_proto::v1::{
    self, forwarded_keep_alives_response::Result as KeepAnswer,
    hand_over_response::Result as HandOverAnswer, read_index_response::Result as ReadAnswer,
};
use quorate_storage::{Checkpoints, TypeConfig, Vote};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    commit_delay::Interested,
    confirmed::Confirmed,
    contact::{LeaderLiveness, LeaderStream},
    forwarded, install,
    membership::{Announced, Members, rivals::Rivals},
    notices::Notices,
    peer_errors::{self, check_header},
    proposer::Proposer,
    reachability,
    reads::Reads,
    stall::StallDetector,
    succession,
    takeover::Leaderless,
    transfer, wire,
};
use crate::{
    bootstrap::LocalIdentity,
    outcome::Unanswered,
    tasks::Tasks,
    transport::{Peer, PeerError, PeerErrorKind, PeerStream},
};
use quorate_platform::log;

/// The leader's handler of session keep-alives. A trait, so that consensus does not depend on
/// sessions.
#[async_trait]
pub(crate) trait SessionKeeper: Send + Sync {
    /// Renews these sessions, and returns those that have ended.
    async fn keep_alive(&self, sessions: &[SessionId]) -> Result<v1::KeptAlive, Unanswered>;

    /// Returns the time until a session expires, if this coordinator leads. `None`: its timer has
    /// not started, or it has ended.
    fn remaining(&self, session: SessionId) -> Result<Option<Duration>, Unanswered>;
}

/// The source of this coordinator's health data. A trait, so that consensus does not depend on what
/// is reported.
#[async_trait]
pub trait Introspection: Send + Sync {
    /// Returns this coordinator's current health data.
    async fn vitals(&self) -> v1::MemberVitals;

    /// Returns whether its replication has stalled and, if it is asked and leads, the cluster's fault tolerance.
    async fn replication(&self, with_tolerance: bool) -> v1::ReplicationResponse;
}

/// The components that serve peers once this coordinator is part of a cluster.
pub(crate) struct Serving {
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    /// The store for received checkpoints.
    pub(crate) checkpoints: Checkpoints,
    /// Records when the leader is heard.
    pub(crate) heard: Arc<LeaderLiveness>,
    /// Records the voters that have lost the leader that this member still hears.
    pub(crate) leaderless: Arc<Leaderless>,
    /// Ends the acknowledgement of heartbeats while the disk is stalled and the others commit without it.
    pub(crate) disk: Arc<StallDetector>,
    /// Proposes forwarded commands.
    pub(crate) proposer: Proposer,
    /// Serves read index requests.
    pub(crate) reads: Reads,
    /// Handles forwarded keep-alives.
    pub(crate) keeper: Arc<dyn SessionKeeper>,
    /// How long a checkpoint transfer may stall before it is aborted.
    pub(crate) install_idle_max: Duration,
    /// Handles membership changes.
    pub(crate) members: Members,
}

impl Serving {
    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }
}

/// Information that peers send about the members, collected even before this coordinator
/// participates.
#[derive(Clone)]
pub(crate) struct Learned {
    /// The addresses that they announce.
    pub(crate) announced: Arc<Announced>,
    /// The log positions that they have acknowledged.
    pub(crate) confirmed: Arc<Confirmed>,
    /// The memberships that they report.
    pub(crate) notices: Arc<Notices>,
    /// Which of them wait for commits.
    pub(crate) interested: Arc<Interested>,
}

/// The handler of all requests from peers.
pub(crate) struct PeerService {
    me: MemberId,
    local_identity: Arc<LocalIdentity>,
    learned: Learned,
    serving: OnceLock<Serving>,
    rivals: OnceLock<Arc<Rivals>>,
    introspection: OnceLock<Arc<dyn Introspection>>,
    tasks: Tasks,
    stop: CancellationToken,
}

impl PeerService {
    /// Creates a service that handles only bootstrap requests until [`PeerService::serve`] is
    /// called.
    pub(crate) fn new(
        me: MemberId,
        local_identity: Arc<LocalIdentity>,
        learned: Learned,
        tasks: Tasks,
        stop: CancellationToken,
    ) -> Self {
        Self {
            me,
            local_identity,
            learned,
            serving: OnceLock::new(),
            rivals: OnceLock::new(),
            introspection: OnceLock::new(),
            tasks,
            stop,
        }
    }

    /// Starts reporting this coordinator's health data to peers that request it.
    pub(crate) fn set_introspection(&self, introspection: Arc<dyn Introspection>) {
        self.introspection.get_or_init(|| introspection);
    }

    /// Starts responding to other clusters.
    pub(crate) fn set_rivals(&self, rivals: Arc<Rivals>) {
        self.rivals.get_or_init(|| rivals);
    }

    /// Starts serving all requests. Later calls are ignored.
    pub(crate) fn serve(&self, serving: Serving) {
        if self.serving.set(serving).is_err() {
            log::error!("a coordinator was started twice; ignoring the second start");
        }
    }

    fn serving(&self) -> Result<&Serving, PeerError> {
        match self.serving.get() {
            Some(serving) if serving.members.contact.is_suspended() => {
                let message = format!("member {} waits beside a rival cluster", self.me);
                Err(PeerError::new(PeerErrorKind::NotReady, message))
            }
            Some(serving) if !self.stop.is_cancelled() => Ok(serving),
            _ => {
                let message = format!("member {} is starting or stopping", self.me);
                Err(PeerError::new(PeerErrorKind::NotReady, message))
            }
        }
    }

    fn checked(&self, header: Option<v1::PeerHeader>) -> Result<&Serving, PeerError> {
        let serving = self.serving()?;
        check_header(header, serving.cluster, self.me)?;
        serving.members.old_peers.check(sender(header))?;
        Ok(serving)
    }

    /// As [`Self::checked`], for a request of a leader or candidate.
    fn admitted(&self, header: Option<v1::PeerHeader>) -> Result<&Serving, PeerError> {
        let serving = self.checked(header)?;
        serving.heard.admit(sender(header))?;
        Ok(serving)
    }
}

fn sender(header: Option<v1::PeerHeader>) -> MemberId {
    MemberId(header.map_or(0, |header| header.from))
}

fn read_index_response(index: Result<LogIndex, Unanswered>) -> v1::ReadIndexResponse {
    let result = match index {
        Ok(index) => ReadAnswer::Index(index.get()),
        Err(error) => ReadAnswer::Error(peer_errors::to_wire(&error)),
    };
    v1::ReadIndexResponse { result: Some(result) }
}

fn stopped(error: impl std::fmt::Display) -> PeerError {
    PeerError::new(PeerErrorKind::NotReady, format!("consensus stopped: {error}"))
}

#[async_trait]
impl Peer for PeerService {
    async fn append(
        &self,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> Result<PeerStream<v1::AppendResponse>, PeerError> {
        // Return the response stream immediately: the first request may not arrive for a long time.
        let serving = self.serving()?;
        let cluster = serving.cluster;
        let me = self.me;
        let refusal = Arc::new(OnceLock::new());
        let refused = refusal.clone();

        // A misaddressed or invalid request ends the stream, with the error as the last response.
        // The leader opens a new stream.
        let confirmed = self.learned.confirmed.clone();
        let published = serving.members.published.clone();
        let old_peers = serving.members.old_peers.clone();
        let stream = LeaderStream(serving.heard.clone());
        let requests = super::compaction::paced(requests, serving.checkpoints.space().clone());
        let read = requests.scan(stream, move |stream, request| {
            let checked = check_header(request.header, cluster, me)
                .and_then(|()| old_peers.check(sender(request.header)))
                .and_then(|()| stream.0.admit(sender(request.header)))
                .and_then(|()| confirmed.take(&request, &published));
            let request = checked.and_then(|()| wire::append_request(request));
            std::future::ready(request.map_err(|error| refused.get_or_init(|| error).clone()).ok())
        });

        let heard = serving.heard.clone();
        let disk = serving.disk.clone();
        let answer = move |result: Result<AppendResult<TypeConfig>, _>| match result {
            Ok(result) => {
                // An append without entries needs no fsync, so it is no proof of a working disk.
                if disk.check().is_ok() {
                    note(&heard, &result);
                }
                Ok(wire::to_append_response(result))
            }
            Err(error) => Err(stopped(error)),
        };
        let answers = serving.raft.stream_append(read.boxed()).map(answer);

        let last = futures::stream::once(async move { refusal.get().cloned() });
        let last = last.filter_map(|refusal| std::future::ready(refusal.map(Err)));
        Ok(answers.chain(last).take_until(self.stop.clone().cancelled_owned()).boxed())
    }

    async fn heartbeat(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, PeerError> {
        let serving = self.admitted(request.header)?;
        self.learned.confirmed.take(&request, &serving.members.published)?;
        self.learned.confirmed.release_entries(&serving.raft);
        let request = wire::append_request(request)?;

        let result = serving.raft.append_entries(request).await.map_err(stopped)?;
        serving.disk.check()?;
        note(&serving.heard, &result);
        Ok(wire::to_append_response(result))
    }

    async fn vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        let serving = self.admitted(request.header)?;
        let request = wire::vote_request(request, serving.vote())?;
        if request.leadership_transfer_from.is_some() {
            serving.heard.note_transfer(request.vote.leader_id.term);
        }

        let answer = match succession::refusal(&serving.raft, &serving.heard, &request) {
            Some(refusal) => refusal,
            None => serving.raft.vote(request).await.map_err(stopped)?,
        };
        Ok(wire::to_vote_response(&answer))
    }

    async fn pre_vote(&self, request: v1::VoteRequest) -> Result<v1::VoteResponse, PeerError> {
        let serving = self.admitted(request.header)?;
        let candidate = sender(request.header);
        let request = wire::vote_request(request, serving.vote())?;
        let term = request.vote.leader_id.term;

        let mut answer = match succession::refusal(&serving.raft, &serving.heard, &request) {
            Some(refusal) => {
                serving.leaderless.note(candidate);
                refusal
            }
            None if serving.heard.opposes(candidate) => {
                VoteResponse::new(serving.vote(), None, false)
            }
            None => serving.raft.pre_vote(request).await.map_err(stopped)?,
        };

        if answer.vote_granted && candidate < self.me {
            let election = Duration::from_millis(serving.raft.config().election_timeout_min);
            serving.heard.yield_once(term, election);
        }

        // A candidate that is shown a longer log backs off for three election timeouts. A voter that is cut off from
        // its leader has to ask more often than that for a takeover.
        if super::leading_term(&serving.raft).is_some() {
            answer.last_log_id = None;
        }
        Ok(wire::to_vote_response(&answer))
    }

    async fn transfer_leader(
        &self,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, PeerError> {
        let serving = self.checked(request.header)?;
        let request = wire::transfer_request(request)?;
        serving.heard.drop_lease();
        serving.heard.note_transfer(request.from_leader().leader_id.term.saturating_add(1));

        let answer = serving.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(match answer {
            Ok(()) => v1::PeerTransferResponse { accepted: true, message: String::new() },
            Err(error) => v1::PeerTransferResponse { accepted: false, message: error.to_string() },
        })
    }

    async fn install(
        &self,
        mut chunks: BoxStream<'static, v1::InstallChunk>,
    ) -> Result<v1::InstallResponse, PeerError> {
        let idle_max = self.serving()?.install_idle_max;
        let header = install::receive_header(&mut chunks, idle_max).await?;
        let serving = self.checked(header.header)?;

        let received =
            install::receive_blocks(header, chunks, &serving.checkpoints, idle_max).await?;
        let installed = serving.raft.install_full_snapshot(received.vote, received.snapshot);
        let answer = installed.await.map_err(stopped)?;

        log::info!("the checkpoint that was received is installed");
        serving.heard.now();
        Ok(v1::InstallResponse { vote: Some(wire::to_vote(&answer.vote)) })
    }

    async fn identify(
        &self,
        request: v1::IdentifyRequest,
    ) -> Result<v1::IdentifyResponse, PeerError> {
        let mut answer = self.local_identity.identify(&request)?;
        if request.cluster_id != 0 && request.cluster_id == answer.cluster_id {
            if let Ok(serving) = self.serving() {
                reachability::probe_back(&serving.members, &request).await?;
            }
            answer.sender_confirmed = self.learned.confirmed.of(MemberId(request.from));
            if let Some(sender) = request.sender.filter(|sender| sender.id == request.from) {
                self.learned.announced.take(sender);
            }
            if request.with_vitals
                && let Some(introspection) = self.introspection.get()
            {
                answer.vitals = Some(introspection.vitals().await);
            }
        }
        Ok(answer)
    }

    async fn prepare(&self, request: v1::PrepareRequest) -> Result<v1::PrepareResponse, PeerError> {
        self.local_identity.prepare(&request).await
    }

    async fn propose(
        &self,
        mut requests: BoxStream<'static, v1::ProposeRequest>,
    ) -> Result<PeerStream<v1::ProposeResponse>, PeerError> {
        self.serving()?;
        let header = requests.next().await.and_then(|greeting| greeting.header);
        let serving = self.checked(header)?;
        let interested = self.learned.interested.clone();

        let contact = serving.members.contact.clone();
        let requests = requests.take_while(move |_| std::future::ready(!contact.is_suspended()));
        let requests = requests.inspect(move |_| interested.note(sender(header))).boxed();
        Ok(forwarded::serve(requests, serving.proposer.clone(), &self.tasks, self.stop.clone()))
    }

    async fn read_index(
        &self,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        let serving = self.checked(request.header)?;
        self.learned.interested.note(sender(request.header));
        Ok(read_index_response(serving.reads.index_as_leader().await))
    }

    async fn read_index_in_term(
        &self,
        request: v1::ReadIndexInTermRequest,
    ) -> Result<v1::ReadIndexResponse, PeerError> {
        let serving = self.checked(request.header)?;
        let follower = sender(request.header);
        self.learned.interested.note(follower);
        Ok(read_index_response(serving.reads.index_for(follower, Term(request.term)).await))
    }

    async fn keep_alive(
        &self,
        request: v1::ForwardedKeepAlives,
    ) -> Result<v1::ForwardedKeepAlivesResponse, PeerError> {
        let serving = self.checked(request.header)?;
        let sessions: Vec<_> = request.sessions.into_iter().map(Into::into).collect();
        let result = match serving.keeper.keep_alive(&sessions).await {
            Ok(kept) => KeepAnswer::Kept(kept),
            Err(error) => KeepAnswer::Error(peer_errors::to_wire(&error)),
        };
        Ok(v1::ForwardedKeepAlivesResponse { result: Some(result) })
    }

    async fn replication(
        &self,
        request: v1::PeerReplicationRequest,
    ) -> Result<v1::ReplicationResponse, PeerError> {
        self.checked(request.header)?;
        let starting = || PeerError::new(PeerErrorKind::NotReady, "it is starting");
        let introspection = self.introspection.get().ok_or_else(starting)?;
        Ok(introspection.replication(request.with_tolerance).await)
    }

    async fn remaining(
        &self,
        request: v1::RemainingRequest,
    ) -> Result<v1::RemainingResponse, PeerError> {
        let session = request.session.unwrap_or_default().into();
        let remaining = self.checked(request.header)?.keeper.remaining(session);
        let remaining =
            remaining.map_err(|it| PeerError::new(PeerErrorKind::NotReady, it.to_string()))?;

        Ok(v1::RemainingResponse {
            remaining_ms: remaining.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)),
        })
    }

    async fn test_disk(
        &self,
        request: v1::TestDiskRequest,
    ) -> Result<v1::TestDiskResponse, PeerError> {
        let disk = &self.checked(request.header)?.disk;
        Ok(v1::TestDiskResponse { too_slow: !disk.can_store_vote().await })
    }

    async fn notify(
        &self,
        notice: v1::MembershipNotice,
    ) -> Result<v1::MembershipNoticeResponse, PeerError> {
        if self.serving.get().is_none() {
            check_header(notice.header, self.local_identity.cluster_id(), self.me)?;
            self.learned.notices.take(notice)?;
        }
        Ok(v1::MembershipNoticeResponse::default())
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::CompareResponse, PeerError> {
        let starting = || PeerError::new(PeerErrorKind::NotReady, "it is not a member yet");
        self.rivals.get().ok_or_else(starting)?.compare(request).await
    }

    async fn hand_over(
        &self,
        request: v1::HandOverRequest,
    ) -> Result<v1::HandOverResponse, PeerError> {
        let serving = self.checked(request.header)?;
        let target = (request.target_id != 0).then_some(MemberId(request.target_id));
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms_max);
        let result = match transfer::hand_over(&serving.raft, target, deadline).await {
            Ok(leader) => HandOverAnswer::LeaderId(leader.get()),
            Err(error) => HandOverAnswer::Error(peer_errors::to_wire(&error)),
        };
        Ok(v1::HandOverResponse { result: Some(result) })
    }

    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, PeerError> {
        Ok(self.serving()?.members.join(request).await)
    }

    async fn change_members(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        self.checked(request.header)?.members.serve(request).await
    }
}

/// Counts a leader's message as contact, unless it was rejected because of a higher vote.
fn note(heard: &LeaderLiveness, result: &AppendResult<TypeConfig>) {
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        heard.now();
    }
}
