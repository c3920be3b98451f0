//! The handle through which everything above consensus reads and writes.
//!
//! Services, controllers and embedders hold a [`Coordinator`]; it is cheap to clone. It leads a call
//! to the part of consensus that answers it, waits while there is no leader, and tries again what was
//! surely not applied. Must not know who calls.

mod membership;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver};
use quorate_core::{
    ClusterId, Level, LogIndex, MemberId, Request, Revision, SessionId, Stamp, Term, apply_request,
    mutation::{Mutation, planted},
};
use quorate_platform::backoff::Backoff;
use quorate_storage::{EncodedRequest, LogId, Mark, Published, View};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    activity::{Activity, HealthActivity},
    consensus::{
        Raft,
        contact::Contact,
        membership::{Members, in_contact},
        proposer::{Answer, Origin, Proposer},
        reads::Reads,
    },
    members::MemberContact,
    overload::Flow,
    planner::Planner,
    session::Sessions,
    tasks::Tasks,
    transport::{Lane, Peer, Transport},
};
pub use crate::{
    activity::{PanicPlace, Panics},
    outcome::{Committed, Fate, Freshness, Role, Status, Unanswered},
};

/// What a member waits for first after its start.
pub(crate) const CATCHING_UP: &str =
    "a leader: a majority of the voters must run and reach each other";

/// What a [`Coordinator`] is made of.
pub(crate) struct Parts {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Reads,
    pub(crate) contact: Contact,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) members: Members,
    pub(crate) sessions: Sessions,
    pub(crate) planner: Planner,
    pub(crate) activity: Activity,
    pub(crate) health_activity: HealthActivity,
    pub(crate) tasks: Tasks,
    /// A member that is silent for longer is lost.
    pub(crate) contact_max: Duration,
    /// How long a call waits for a leader.
    pub(crate) leader_wait_max: Duration,
    /// How many reads were asked of it.
    pub(crate) reads_asked: AtomicU64,
    /// What it waits for before it is ready: see `presence`. None: it is ready.
    pub(crate) pending: watch::Sender<Option<&'static str>>,
}

/// The handle. See the module.
#[derive(Clone)]
pub struct Coordinator {
    parts: Arc<Parts>,
    published: Arc<Published>,
}

impl Coordinator {
    pub(crate) fn new(parts: Parts, published: Arc<Published>) -> Self {
        Self { parts: Arc::new(parts), published }
    }

    /// This coordinator.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.parts.me
    }

    /// Where its plans are made.
    #[must_use]
    pub fn planner(&self) -> &Planner {
        &self.parts.planner
    }

    /// What its controllers did.
    #[must_use]
    pub fn activity(&self) -> &Activity {
        &self.parts.activity
    }

    /// What its health checks found, and which events it logged.
    #[must_use]
    pub fn health_activity(&self) -> &HealthActivity {
        &self.parts.health_activity
    }

    /// Work that lasts until `stop`: if it ends before, this coordinator fails, by that name.
    pub(crate) fn lasting(
        &self,
        name: &'static str,
        stop: &CancellationToken,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.parts.tasks.lasting(name, stop.clone(), work)
    }

    /// Panics that it survived.
    #[must_use]
    pub fn panics(&self) -> &Panics {
        self.parts.planner.panics()
    }

    /// The level that it knows. The one in force is in the state.
    #[must_use]
    pub fn level_known(&self) -> Level {
        self.parts.members.level_known
    }

    /// A member that is silent for longer is lost.
    pub(crate) fn contact_max(&self) -> Duration {
        self.parts.contact_max
    }

    /// Its cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.parts.cluster
    }

    /// Commits a request through the leader, wherever it is, and waits until it is applied there.
    ///
    /// # Errors
    /// [`Unanswered`]; its fate says whether the command was applied. By the deadline at the
    /// latest; without a quorum, within twice the largest election timeout.
    pub async fn propose(
        &self,
        request: impl Into<Request>,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        self.propose_as(None, request.into(), deadline).await
    }

    /// As [`Coordinator::propose`], within the share of a flow. None: that of this process.
    pub(crate) async fn propose_as(
        &self,
        flow: Option<Flow>,
        request: Request,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        if planted(Mutation::AckBeforeQuorum) && self.parts.raft.is_leader() {
            return Ok(self.answer_early(request, deadline));
        }
        let (proposer, encoded) = (&self.parts.proposer, EncodedRequest::new(&request));
        let weight = proposer.weigh(&request.command, encoded.len());
        let flow = flow.unwrap_or_else(|| Flow::of(&self.parts.me));
        drop(request);
        let patience = deadline.min(Instant::now() + self.parts.leader_wait_max);
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
        loop {
            self.wait_for_leader(patience).await?;
            let waiting = proposer.submit_as(encoded.clone(), Origin::Here, flow, weight)?;
            let refused = match self.noting_failure(self.outcome(waiting, deadline).await) {
                Err(error) if error.is_worth_another_try() => error,
                answer => return answer,
            };
            // Nothing was applied: the leader was just changing. Try again while there is time.
            if Instant::now() + backoff.peek() >= patience {
                return Err(refused);
            }
            backoff.wait().await;
        }
    }

    /// Proposes a request, and tells what it will come to if nothing comes in between: the fault
    /// [`Mutation::AckBeforeQuorum`].
    fn answer_early(&self, request: Request, deadline: Instant) -> Committed {
        let (view, here) = (self.view(), self.clone());
        let at = Stamp { time_ms: 0, term: view.term };
        let outcome = apply_request(&mut view.state.clone(), at, &request).outcome;
        tokio::spawn(async move { here.propose_here(&request, deadline).await });
        Committed { term: view.term, index: LogIndex(view.index.get() + 1), outcome }
    }

    /// Commits a request in the control lane, only if this coordinator leads: it is never forwarded.
    ///
    /// # Errors
    /// As [`Coordinator::propose`], at once when another leads.
    pub(crate) async fn propose_here(
        &self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Committed, Unanswered> {
        let waiting =
            self.parts.proposer.submit(EncodedRequest::new(request), Origin::Forwarded)?;
        self.outcome(waiting, deadline).await
    }

    /// The term in which this coordinator leads, once it has applied an entry of that term. None:
    /// it does not lead, as far as it knows, or not yet with all that was committed before.
    pub(crate) fn leads(&self) -> Option<Term> {
        let leads = self.parts.raft.is_leader();
        let term = Term(self.parts.raft.metrics().borrow_watched().current_term);
        (leads && self.view().term == term).then_some(term)
    }

    /// Members whom this leader has not heard for the largest election timeout; none while another
    /// leads.
    pub(crate) fn unheard(&self) -> Vec<MemberId> {
        let limit = self.parts.contact_max;
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.heartbeat.is_none() {
            return Vec::new();
        }
        let members = metrics.membership_config.membership().nodes().map(|(id, _)| *id);
        members.filter(|id| !in_contact(&metrics, *id, limit)).map(MemberId).collect()
    }

    /// How far the log is committed, and how far each voter has confirmed it; None while another leads.
    pub(crate) fn progress(&self) -> Option<(LogIndex, BTreeMap<MemberId, LogIndex>)> {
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
            let (fate, leader) = (Fate::Unknown, self.status().leader);
            Err(Unanswered::Unavailable { fate, leader, message: message.to_owned() })
        };
        let answer = tokio::select! {
            biased;
            answer = &mut waiting => answer,
            () = tokio::time::sleep_until(deadline) => {
                return unknown("the write was not committed in time; it may still be committed");
            }
            () = self.parts.contact.lost() => {
                // What arrived together with the loss still counts.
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

    /// The newest view that is fresh enough. Waits for it.
    ///
    /// # Errors
    /// [`Unanswered`] when freshness cannot be had by the deadline.
    pub async fn read(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Arc<View>, Unanswered> {
        self.parts.reads_asked.fetch_add(1, Ordering::Relaxed);
        match freshness {
            Freshness::Local => Ok(self.view()),
            Freshness::AtLeast(revision) => self.wait_for_revision(revision, deadline).await,
            Freshness::Linearizable if planted(Mutation::StaleRead) => Ok(self.view()),
            Freshness::Linearizable => {
                let index = self.read_index(deadline).await?;
                self.wait_for_index(index, deadline).await
            }
        }
    }

    /// An index that covers everything acknowledged, by any coordinator, before this call.
    ///
    /// # Errors
    /// [`Unanswered`] when no quorum confirms it by the deadline, or within twice the largest
    /// election timeout.
    pub async fn read_index(&self, deadline: Instant) -> Result<LogIndex, Unanswered> {
        let patience = deadline.min(Instant::now() + self.parts.leader_wait_max);
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
        loop {
            self.wait_for_leader(patience).await?;
            let asked = tokio::time::timeout_at(deadline, self.parts.reads.index()).await;
            let refused = match asked.map(|index| self.noting_failure(index)) {
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(error)) => error,
                Err(_) => return Err(self.no_leader("no quorum confirmed the read in time")),
            };
            if !refused.is_worth_another_try() || Instant::now() + backoff.peek() >= patience {
                return Err(refused);
            }
            backoff.wait().await;
        }
    }

    async fn wait_for_leader(&self, patience: Instant) -> Result<(), Unanswered> {
        if self.parts.contact.leader().is_some() {
            return Ok(());
        }
        match tokio::time::timeout_at(patience, self.parts.contact.regained()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
            Err(_) => Err(self.no_leader("this coordinator knows of no leader with a quorum")),
        }
    }

    fn noting_failure<T>(&self, result: Result<T, Unanswered>) -> Result<T, Unanswered> {
        if matches!(result, Err(Unanswered::Unavailable { .. })) {
            self.parts.contact.report_failed_call();
        }
        result
    }

    fn no_leader(&self, message: &str) -> Unanswered {
        let (fate, leader) = (Fate::NotApplied, self.status().leader);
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
            reached = applied.wait_for(|applied| *applied >= index) => match reached {
                Ok(_) => Ok(self.view()),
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
            match tokio::time::timeout_at(deadline, applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(Unanswered::Stopped { fate: Fate::NotApplied }),
                Err(_) => return Err(Unanswered::NotReached { wanted, current }),
            }
        }
    }

    /// Tells the leader, wherever it is, that the holders of these sessions are alive. Gives those
    /// that have ended; all others were alive after this call began. A session lives at least for
    /// its time to live after that, minus what clock rates differ (1%).
    ///
    /// # Errors
    /// [`Unanswered`] when no leader with a quorum could be asked within about the largest election
    /// timeout: nothing is known then.
    pub async fn keep_alive(&self, sessions: Vec<SessionId>) -> Result<Vec<SessionId>, Unanswered> {
        self.noting_failure(self.parts.sessions.keep_alive(sessions).await)
    }

    /// How long a session has left, as the leader counts. None: its time has not begun, or it has ended.
    #[cfg(feature = "etcd")]
    pub(crate) async fn time_to_live(&self, id: SessionId) -> Result<Option<Duration>, Unanswered> {
        self.parts.sessions.remaining.of(id).await
    }

    /// How many sessions this coordinator has expired, as the leader.
    #[must_use]
    pub fn sessions_expired(&self) -> u64 {
        self.parts.sessions.keeper().expired()
    }

    /// How many batches of keep-alives this coordinator has answered, as the leader.
    #[must_use]
    pub fn keep_alive_batches(&self) -> u64 {
        self.parts.sessions.keeper().batches()
    }

    /// What it waits for before it is ready. None: nothing.
    pub(crate) fn pending(&self) -> &watch::Sender<Option<&'static str>> {
        &self.parts.pending
    }

    /// Waits at most `interval`, sharing a wakeup with consensus.
    pub(crate) async fn tick(&self, interval: Duration) {
        self.parts.members.ticker.every(interval).await;
    }

    /// How many reads were asked of it.
    pub(crate) fn reads_asked(&self) -> u64 {
        self.parts.reads_asked.load(Ordering::Relaxed)
    }

    /// Where the newest view is found.
    pub(crate) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    /// The newest view here.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.published.load()
    }

    /// Tells whenever a newer view is there, and its index.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.published.subscribe()
    }

    /// What the state here was after some log entries, for comparison, and what it is now.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        self.published.marks()
    }

    /// A handle to another member, for short questions.
    pub(crate) fn peer(&self, id: MemberId, address: &str) -> Arc<dyn Peer> {
        self.parts.transport.peer(id, address, Lane::Control)
    }

    /// When this leader heard each of the other members last; none while another leads.
    pub(crate) fn contacts(&self) -> Vec<MemberContact> {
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

    /// What this coordinator knows of itself now. One that has lost its majority does not call itself or
    /// another one the leader.
    #[must_use]
    pub fn status(&self) -> Status {
        let there = self.parts.contact.is_there();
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

    /// Waits until the leader known here is another than `known`, and tells it (inner None: nobody
    /// leads). Outer None: this coordinator has stopped.
    pub async fn next_leader(&self, known: Option<MemberId>) -> Option<Option<MemberId>> {
        let mut metrics = self.parts.raft.server_metrics();
        loop {
            let leader = metrics.borrow_watched().current_leader.map(MemberId);
            if leader != known {
                return Some(leader);
            }
            metrics.changed().await.ok()?;
        }
    }

    /// False when this coordinator has had no leader in contact (heard from, or, leading, backed by
    /// a quorum, within the largest election timeout) for half as long again, or is stopping.
    /// Streams end then; an election that succeeds in time ends none.
    #[must_use]
    pub fn in_contact(&self) -> watch::Receiver<bool> {
        self.parts.contact.subscribe()
    }
}
