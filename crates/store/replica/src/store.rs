//! The handle through which everything above consensus reads and writes.
//!
//! Services and controllers hold a [`Store`], which is cheap to clone. It routes
//! each call to the responsible part of consensus, waits while there is no leader, and retries what
//! was definitely not applied. It must not depend on who the caller is.

mod divergence;
mod membership;
mod peers;
mod restored;
mod separate;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::TryFutureExt as _;
use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver};
use quorate_core::{
    ClusterId, Key, Level, LogIndex, MemberId, Request, Revision, SessionId, Stamp, Term,
    apply_request,
    store::mutation::{Mutation, planted},
};
use quorate_platform::backoff::Backoff;
use quorate_platform::task;
use quorate_storage::{EncodedRequest, LogId, Mark, Published, View, internal::ReadErrors};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::separate::SeparateClusters;
pub use self::{divergence::STATE_DIFFERS, restored::Sighting};
#[doc(hidden)]
pub use crate::session::Overdue;
use crate::{
    consensus::{
        Raft,
        acknowledgements::Acknowledgements,
        contact::Contact,
        deliveries::Deliveries,
        membership::{Members, rivals::Rivals},
        proposer::{Answer, Origin, Proposer},
        reads::Reads,
        responses::in_contact,
        stall::StallDetector,
    },
    members::MemberContact,
    opaque::Opaque,
    outcome::{Committed, Fate, Freshness, Role, Status, Unanswered},
    overload::{Flow, cost::Weight},
    session::Sessions,
    tasks::Tasks,
    transport::{Lane, Peer, Transport},
};

/// The first readiness condition after a start, as text that completes "waiting for".
pub(crate) const CATCHING_UP: &str =
    "a leader: a majority of the voters must run and reach each other";
/// That condition while this member has yielded to another cluster.
pub(crate) const RIVAL: &str =
    "an operator: another cluster runs in the place of its own; the log says what to do";

/// The shared state behind a [`Store`].
pub(crate) struct Parts {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Reads,
    pub(crate) contact: Contact,
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) disk: Arc<StallDetector>,
    pub(crate) read_errors: Arc<ReadErrors>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) members: Members,
    pub(crate) rivals: Arc<Rivals>,
    pub(crate) separate: Arc<SeparateClusters>,
    pub(crate) sessions: Sessions,
    pub(crate) tasks: Tasks,
    /// A member that has not responded for longer than this counts as unreachable.
    pub(crate) contact_max: Duration,
    /// How long a call waits for a leader.
    pub(crate) leader_wait_max: Duration,
    /// Number of reads requested from this coordinator.
    pub(crate) reads_asked: AtomicU64,
    /// What this coordinator waits for before it is ready: see `presence`. `None`: it is ready.
    pub(crate) pending: watch::Sender<Option<&'static str>>,
}

/// A cloneable handle for reading and writing the replicated state through one coordinator.
#[derive(Clone)]
pub struct Store {
    parts: Opaque<Parts>,
    published: Arc<Published>,
    divergence_alert: Arc<Key>,
}

impl Store {
    pub(crate) fn new(parts: Parts, published: Arc<Published>) -> Self {
        let divergence_alert = Arc::new(divergence::alert_key(parts.me));
        Self { parts: Opaque::new(parts), published, divergence_alert }
    }

    /// Returns this coordinator's member id.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.parts.me
    }

    /// Wraps a critical task. If it exits before `stop`, the coordinator fails with `name` as the
    /// cause.
    pub fn critical(
        &self,
        name: &'static str,
        stop: &CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.parts.tasks.critical(name, stop.clone(), work)
    }

    /// Returns the highest feature level that this coordinator supports. The cluster's current
    /// level is in the state.
    #[must_use]
    pub fn level_known(&self) -> Level {
        self.parts.members.level_known
    }

    /// Returns the time without a response after which a member counts as unreachable.
    pub(crate) fn contact_max(&self) -> Duration {
        self.parts.contact_max
    }

    /// Returns the id of this coordinator's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.parts.cluster
    }

    /// Commits a request, forwarding it to the leader if necessary, and waits until the leader has
    /// applied it.
    ///
    /// # Errors
    /// Fails with [`Unanswered`], whose `fate` says whether the command may have been applied. It
    /// fails by the deadline at the latest, and without a quorum within twice the maximum election
    /// timeout.
    pub async fn propose(
        &self,
        request: impl Into<Request>,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        self.propose_as(None, request.into(), deadline).await
    }

    /// Like [`Store::propose`], but counts against the fair share of `flow`. `None`: this
    /// process's own flow.
    pub async fn propose_as(
        &self,
        flow: Option<Flow>,
        request: Request,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        self.propose_after(None, flow, request, deadline).await.map(|(_, committed)| committed)
    }

    /// Like [`Store::propose_as`], with an idempotent request that goes `first`, usually in the same log entry. Also returns the
    /// outcome of that one, if it is known.
    #[doc(hidden)]
    pub async fn propose_after(
        &self,
        first: Option<&Request>,
        flow: Option<Flow>,
        request: Request,
        deadline: Instant,
    ) -> Result<(Option<Committed>, Committed), Unanswered> {
        if planted(Mutation::AckBeforeQuorum) && self.parts.raft.is_leader() && first.is_none() {
            return Ok((None, self.answer_early(request, deadline)));
        }

        self.wait_until_serving(deadline).await?;
        self.submit(first, flow, request, deadline).await
    }

    /// Like [`Store::propose`], but waits for the first raise in the leader's lane instead of here. So it is committed
    /// ahead of the writes of clients.
    pub(crate) async fn propose_early(&self, request: Request, deadline: Instant) -> Answer {
        self.submit(None, None, request, deadline).await.map(|(_, committed)| committed)
    }

    async fn submit(
        &self,
        first: Option<&Request>,
        flow: Option<Flow>,
        request: Request,
        deadline: Instant,
    ) -> Result<(Option<Committed>, Committed), Unanswered> {
        for command in first.into_iter().chain([&request]).map(|it| &it.command) {
            self.await_leases(command, deadline).await?;
        }
        let proposer = &self.parts.proposer;
        let first = first.map(EncodedRequest::new);
        let encoded = EncodedRequest::new(&request);
        let weight = proposer.weigh(&request.command, encoded.len());
        let flow = flow.unwrap_or_else(|| Flow::of(&self.parts.me));
        // Keep only the encoded copy while waiting.
        drop(request);

        let wait_until = deadline.min(Instant::now() + self.parts.leader_wait_max);
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
        loop {
            self.wait_for_leader(wait_until).await?;

            let (before, waiting) = match &first {
                None => (None, proposer.submit_as(encoded.clone(), Origin::Here, flow, weight)?),
                Some(first) => {
                    let both = [first.clone(), encoded.clone()];
                    let [before, waiting] =
                        proposer.submit_together(both, Origin::Here, flow, weight)?;
                    (Some(before), waiting)
                }
            };
            let refused = match self.report_failure(self.outcome(waiting, deadline).await) {
                // Outcomes are delivered in order.
                Ok(committed) => {
                    let before = before.and_then(|mut it| it.try_recv().ok()?.ok());
                    return Ok((before, committed));
                }
                Err(error) if error.is_retryable() => error,
                Err(error) => return Err(error),
            };

            // Nothing was applied, because leadership was changing. Retry while there is time.
            if Instant::now() + backoff.peek() >= wait_until {
                return Err(refused);
            }
            backoff.wait().await;
        }
    }

    /// Returns whether the local state has a feature level that is served. Below it, this coordinator only replays its log.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.parts.members.gate.is_open()
    }

    /// Waits until [`Store::is_serving`]. Writes, reads and keep-alives do that themselves.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] at the deadline, or if there is no leader to raise the level.
    pub async fn wait_until_serving(&self, deadline: Instant) -> Result<(), Unanswered> {
        if self.is_serving() {
            return Ok(());
        }
        // Boxed, so that this rare case does not enlarge the future of every call.
        Box::pin(self.wait_for_raise(deadline)).await
    }

    async fn wait_for_raise(&self, deadline: Instant) -> Result<(), Unanswered> {
        let raised = async {
            self.wait_for_leader(deadline.min(Instant::now() + self.parts.leader_wait_max)).await?;
            self.expect_commits();
            tokio::select! {
                biased;
                () = self.parts.members.gate.opened() => Ok(()),
                () = tokio::time::sleep_until(deadline) => {
                    Err(self.no_leader("the cluster's feature level was not raised in time"))
                }
                () = self.parts.contact.lost() => {
                    Err(self.no_leader("contact with a quorum was lost before the feature level was raised"))
                }
            }
        };
        // A refused member is the likely cause, and its refusal says what to do.
        raised.await.map_err(|error| match self.refused_peer() {
            Some(reason) => self.no_leader(&reason),
            None => error,
        })
    }

    /// Returns why a member with too old a release is refused, if one is.
    pub(crate) fn refused_peer(&self) -> Option<String> {
        self.parts.members.old_peers.refusal()
    }

    /// Proposes a request, and returns its predicted outcome before it commits: the injected fault
    /// [`Mutation::AckBeforeQuorum`].
    fn answer_early(&self, request: Request, deadline: Instant) -> Committed {
        let view = self.view();
        let here = self.clone();
        let at = Stamp { time_ms: 0, term: view.term };
        let outcome = apply_request(&mut view.state.clone(), at, &request).outcome;
        task::spawn(async move { here.propose_here(&request, deadline).await });
        Committed { term: view.term, index: LogIndex(view.index.get() + 1), outcome }
    }

    /// Commits a controller's request, only if this coordinator leads: it is never forwarded.
    ///
    /// # Errors
    /// Fails like [`Store::propose`], and immediately if another member leads.
    pub async fn propose_here(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        self.await_leases(&request.command, deadline).await?;
        self.check_not_suspended()?;
        let encoded = EncodedRequest::new(request);
        let weight = Weight::of_controller(&self.view().state, &request.command, encoded.len());
        let waiting =
            self.parts.proposer.submit_as(encoded, Origin::Forwarded, Flow::INTERNAL, weight)?;
        self.outcome(waiting, deadline).await
    }

    /// Returns the term in which this coordinator leads, once it has applied an entry of that term and serves.
    /// `None`: it does not lead as far as it knows, or has not yet applied all earlier commits.
    pub fn leads(&self) -> Option<Term> {
        let leads = self.parts.raft.is_leader();
        let term = Term(self.parts.raft.metrics().borrow_watched().current_term);
        (leads && self.view().term == term && self.is_serving()).then_some(term)
    }

    /// Returns the members that have not responded to this leader within the maximum election
    /// timeout. Empty if this coordinator does not lead.
    pub fn unheard(&self) -> Vec<MemberId> {
        let limit = self.parts.contact_max;
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.heartbeat.is_none() {
            return Vec::new();
        }
        let members = metrics.membership_config.membership().nodes().map(|(id, _)| *id);
        members.filter(|id| !in_contact(&metrics, *id, limit)).map(MemberId).collect()
    }

    /// Returns the commit index, and the index that each voter has acknowledged. `None` if this
    /// coordinator does not lead.
    pub fn progress(&self) -> Option<(LogIndex, BTreeMap<MemberId, LogIndex>)> {
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| LogIndex(id.map_or(0, |id| id.index));
        let confirmed = metrics.replication.as_ref()?;
        let voters = metrics.membership_config.voter_ids();
        let of = |id: u64| (MemberId(id), index(confirmed.get(&id).copied().flatten()));
        Some((index(metrics.cluster_committed), voters.map(of).collect()))
    }

    async fn outcome(&self, mut waiting: oneshot::Receiver<Answer>, deadline: Instant) -> Answer {
        let unknown = |message: &str| {
            let fate = Fate::Unknown;
            let leader = self.status().leader;
            Err(Unanswered::Unavailable { fate, leader, message: message.to_owned() })
        };

        let answer = tokio::select! {
            biased;
            answer = &mut waiting => answer,
            () = tokio::time::sleep_until(deadline) => {
                return unknown("the write was not committed in time; it may still be committed");
            }
            () = self.parts.contact.lost() => {
                // A response that arrived together with the loss of contact still counts.
                match waiting.try_recv() {
                    Ok(answer) => return answer,
                    Err(_) => return unknown(
                        "contact with a quorum was lost; the write may still be committed",
                    ),
                }
            }
        };
        answer.unwrap_or(Err(Unanswered::Stopped { fate: Fate::Unknown }))
    }

    /// Waits until the local state satisfies `freshness`, and returns its newest view.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if that freshness is not reached by the deadline, or if this member has diverged.
    pub async fn read(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Arc<View>, Unanswered> {
        self.parts.reads_asked.fetch_add(1, Ordering::Relaxed);
        self.wait_until_serving(deadline).await?;
        let view = match freshness {
            Freshness::Local => self.view(),
            Freshness::AtLeast(revision) => self.wait_for_revision(revision, deadline).await?,
            Freshness::Linearizable if planted(Mutation::StaleRead) => self.view(),
            Freshness::Linearizable => {
                let index = self.read_index(deadline).await?;
                self.wait_for_index(index, deadline).await?
            }
        };
        self.check_not_diverged(&view)?;
        Ok(view)
    }

    /// Returns a read index: a log index that covers every write acknowledged, by any coordinator,
    /// before this call.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if no quorum confirms the index by the deadline, or within twice
    /// the maximum election timeout.
    pub async fn read_index(&self, deadline: Instant) -> Result<LogIndex, Unanswered> {
        self.wait_until_serving(deadline).await?;
        let wait_until = deadline.min(Instant::now() + self.parts.leader_wait_max);
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
        loop {
            self.wait_for_leader(wait_until).await?;
            let asked = tokio::time::timeout_at(deadline, self.parts.reads.index()).await;
            let refused = match asked.map(|index| self.report_failure(index)) {
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(error)) => error,
                Err(_) => return Err(self.no_leader("no quorum confirmed the read in time")),
            };

            if !refused.is_retryable() || Instant::now() + backoff.peek() >= wait_until {
                return Err(refused);
            }
            backoff.wait().await;
        }
    }

    async fn wait_for_leader(&self, wait_until: Instant) -> Result<(), Unanswered> {
        self.check_not_suspended()?;
        if self.parts.contact.leader().is_some() {
            return Ok(());
        }

        match tokio::time::timeout_at(wait_until, self.parts.contact.regained()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
            Err(_) => Err(self.no_leader("this coordinator knows of no leader with a quorum")),
        }
    }

    fn report_failure<T>(&self, result: Result<T, Unanswered>) -> Result<T, Unanswered> {
        if matches!(result, Err(Unanswered::Unavailable { .. })) {
            self.parts.contact.report_failed_call();
        }
        result
    }

    fn no_leader(&self, message: &str) -> Unanswered {
        let fate = Fate::NotApplied;
        let leader = self.status().leader;
        Unanswered::Unavailable { fate, leader, message: message.to_owned() }
    }

    async fn wait_for_index(
        &self,
        index: LogIndex,
        deadline: Instant,
    ) -> Result<Arc<View>, Unanswered> {
        let view = self.view();
        if view.index >= index {
            return Ok(view);
        }

        let mut applied = self.published.subscribe();
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| *applied >= index).map_ok(drop) => match reached {
                Ok(()) => Ok(self.view()),
                Err(_) => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
            },
            () = tokio::time::sleep_until(deadline) => {
                Err(self.no_leader("this coordinator did not catch up with the leader in time"))
            }
            () = self.parts.contact.lost() => {
                Err(self.no_leader("contact with a quorum was lost while the read waited"))
            }
        }
    }

    async fn wait_for_revision(
        &self,
        wanted: Revision,
        deadline: Instant,
    ) -> Result<Arc<View>, Unanswered> {
        let mut applied = self.published.subscribe();
        loop {
            applied.mark_unchanged();
            let view = self.view();
            let current = view.state.revision();
            if current >= wanted {
                return Ok(view);
            }

            // A view that is held while waiting would force apply to copy.
            drop(view);
            self.expect_commits();
            match tokio::time::timeout_at(deadline, applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Unanswered::Stopped { fate: Fate::NotApplied }),
                Err(_) => return Err(Unanswered::NotReached { wanted, current }),
            }
        }
    }

    /// Renews these sessions (leases) on the leader, and returns those that have ended. All others
    /// were alive after this call began, and live for at least their time to live from then, minus
    /// 1% for clock rate error.
    ///
    /// # Errors
    /// Fails with [`Unanswered`] if no leader with a quorum is reached within about the maximum
    /// election timeout. The state of the sessions is then unknown.
    pub async fn keep_alive(&self, sessions: Vec<SessionId>) -> Result<Vec<SessionId>, Unanswered> {
        self.check_not_suspended()?;
        self.wait_until_serving(Instant::now() + self.parts.contact_max).await?;
        self.report_failure(self.parts.sessions.keep_alive(sessions).await)
    }

    /// Returns a session's remaining time to live, according to the leader. `None`: its timer has
    /// not started, or it has ended.
    pub async fn time_to_live(&self, id: SessionId) -> Result<Option<Duration>, Unanswered> {
        self.wait_until_serving(Instant::now() + self.parts.contact_max).await?;
        self.parts.sessions.remaining.of(id).await
    }

    /// Returns those of `sessions` that have been silent for half their time to live. Only the leader knows any.
    #[doc(hidden)]
    #[must_use]
    pub fn overdue_sessions(&self, sessions: Vec<SessionId>) -> Overdue {
        self.parts.sessions.keeper().overdue(sessions)
    }

    /// How many sessions this coordinator has expired, as the leader.
    #[must_use]
    pub fn sessions_expired(&self) -> u64 {
        self.parts.sessions.keeper().expired()
    }

    /// How many batches of keep-alives this coordinator has served, as the leader.
    #[must_use]
    pub fn keep_alive_batches(&self) -> u64 {
        self.parts.sessions.keeper().batches()
    }

    /// Returns what this coordinator waits for before it is ready. `None`: it is ready.
    pub fn pending(&self) -> &watch::Sender<Option<&'static str>> {
        &self.parts.pending
    }

    /// Waits at most `interval`, sharing a wakeup with consensus.
    pub(crate) async fn tick(&self, interval: Duration) {
        self.parts.members.ticker.every(interval).await;
    }

    /// Returns the number of reads requested from this coordinator.
    pub(crate) fn reads_asked(&self) -> u64 {
        self.parts.reads_asked.load(Ordering::Relaxed)
    }

    /// Returns the cell in which new views are published.
    pub fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    /// Returns the newest local view, which may be stale.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.published.load()
    }

    /// Returns a receiver that is notified with the log index of each newer view.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.published.subscribe()
    }

    /// Returns hashes of the local state, now and at some earlier log entries, for comparison
    /// between members.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        self.published.marks()
    }

    /// Returns revisions that this member has applied, oldest first, each with the time that has passed since.
    #[must_use]
    pub fn timeline(&self) -> Vec<(Revision, Duration)> {
        quorate_storage::internal::timeline(&self.published)
    }

    /// Returns a handle to another member on the control lane, for short calls.
    pub(crate) fn peer(&self, id: MemberId, address: &str) -> Arc<dyn Peer> {
        self.parts.transport.peer(id, address, Lane::Control)
    }

    /// Returns when this leader last heard from each other member. Empty if this coordinator does
    /// not lead.
    pub fn contacts(&self) -> Vec<MemberContact> {
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(heard) = &metrics.heartbeat else { return Vec::new() };
        let others = metrics.membership_config.membership().nodes().map(|(id, _)| *id);
        let others = others.filter(|id| *id != metrics.id);

        let contact = |id| {
            let silent = heard.get(&id).copied().flatten().map(|at| at.elapsed());
            let lost = silent.is_none_or(|silent| silent > self.parts.contact_max);
            MemberContact { id: MemberId(id), silent, lost }
        };
        others.map(contact).collect()
    }

    /// Returns this coordinator's current Raft status. Without contact with a quorum, it reports
    /// neither itself nor another member as the leader.
    #[must_use]
    pub fn status(&self) -> Status {
        let there = self.parts.contact.has_contact();
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| LogIndex(id.map_or(0, |id| id.index));
        Status {
            role: match metrics.state {
                ServerState::Leader if there => Role::Leader,
                ServerState::Leader | ServerState::Candidate => Role::Candidate,
                ServerState::Learner => Role::Learner,
                ServerState::Follower | ServerState::Shutdown => Role::Follower,
            },
            term: Term(metrics.current_term),
            leader: metrics.current_leader.filter(|_| there).map(MemberId),
            last_log_index: LogIndex(metrics.last_log_index.unwrap_or(0)),
            checkpoint_index: index(metrics.snapshot),
            committed_index: index(metrics.local_committed),
            proposals_waiting: self.parts.proposer.waiting(),
        }
    }

    /// Waits until the locally known leader differs from `known`, and returns it. Inner `None`:
    /// there is no leader. Outer `None`: this coordinator has stopped.
    pub async fn next_leader(&self, known: Option<MemberId>) -> Option<Option<MemberId>> {
        let mut roles = self.parts.raft.roles();
        while roles.next().await {
            let leader = self.parts.raft.metrics().borrow_watched().current_leader.map(MemberId);
            if leader != known {
                return Some(leader);
            }
        }
        None
    }

    /// Waits until [`Store::leads`] may have a term. Unlike [`Store::applied`], it does not wake a follower for each entry.
    /// Returns false if this coordinator has stopped.
    pub async fn may_lead(&self) -> bool {
        let mut roles = self.parts.raft.roles();
        while !self.parts.raft.is_leader() {
            if !roles.next().await {
                return false;
            }
        }
        true
    }

    /// Notes that somebody waits here for new entries, so that the leader does not delay their commit positions.
    pub fn expect_commits(&self) {
        self.parts.reads.expect_commits();
    }

    /// Returns a receiver that is true while this coordinator is in contact with a leader. It turns
    /// false after 1.5 times the maximum election timeout without a message from the leader (on the
    /// leader: from a quorum), or at shutdown. Streams end then; an election that succeeds in time
    /// ends none.
    #[must_use]
    pub fn in_contact(&self) -> watch::Receiver<bool> {
        self.parts.contact.subscribe()
    }
}
