//! The leader's side of sessions: renews them, and expires those without a timely keep-alive.
//!
//! Invariants: see [`super`]. The mutex around the deadlines is never held across an await, nor for
//! more than [`CHUNK`] sessions at a time.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use quorate_core::{
    Command, LogIndex, Origin, Request, SessionId, State, Term,
    internal::{authorize_renewal, is_evicted},
    store::mutation::{Mutation, planted},
};
use quorate_proto::v1;
use quorate_storage::{EncodedRequest, View};
use tokio::{
    sync::watch::error::RecvError,
    time::{Instant, sleep_until},
};

use super::{
    KeepAliveOutcome, Parts,
    deadlines::Deadlines,
    expiry::Expiry,
    pause::{EVERY, LEAD_TIME, PauseGuard},
    revocations::Revocations,
};
use crate::{
    consensus::{
        leader_of, leading_term,
        peer::SessionKeeper,
        peer_errors::not_leader,
        proposer::{self, Answer},
    },
    outcome::{Fate, Unanswered},
    overload::{Flow, cost::Weight},
};
use quorate_platform::log;

/// Number of sessions processed before yielding to other tasks.
const CHUNK: usize = 1_000;
/// Maximum number of expiries in flight. Further due sessions wait for them.
const EXPIRIES_MAX: usize = 256;
/// Delay before an expiry with an unknown outcome is proposed again.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// How long to sleep without any deadline, unless the state changes.
const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// The sessions whose keep-alives are overdue.
#[derive(Debug, Default)]
pub struct Overdue {
    /// Those that have been silent for half their time to live.
    pub silent: BTreeSet<SessionId>,
    /// Those of them whose expiry has been proposed.
    pub expiring: BTreeSet<SessionId>,
}

/// A cloneable handle to the leader's session timers.
#[derive(Clone)]
pub(crate) struct Keeper {
    shared: Arc<Shared>,
}

struct Shared {
    parts: Arc<Parts>,
    deadlines: Mutex<Deadlines>,
    revocations: Mutex<Revocations>,
    expired: AtomicU64,
    batches: AtomicU64,
}

#[async_trait]
impl SessionKeeper for Keeper {
    async fn keep_alive(&self, sessions: &[SessionId]) -> Result<v1::KeptAlive, Unanswered> {
        Keeper::keep_alive(self, sessions).await.map(Into::into)
    }

    fn remaining(&self, session: SessionId) -> Result<Option<Duration>, Unanswered> {
        let mut deadlines = self.lock();
        let view = self.renew(&mut deadlines);
        deadlines.term().ok_or_else(|| self.no_answer("this coordinator is not the leader"))?;
        let ttl = view.state.session(session).map(|it| Duration::from_millis(it.ttl_ms));
        Ok(ttl.zip(deadlines.last_heard(session)).map(|(ttl, at)| ttl.saturating_sub(at.elapsed())))
    }
}

impl Keeper {
    /// Spawns the task that expires sessions.
    pub(super) fn start(parts: Arc<Parts>) -> Self {
        let shared = Shared {
            parts,
            deadlines: Mutex::default(),
            revocations: Mutex::default(),
            expired: AtomicU64::new(0),
            batches: AtomicU64::new(0),
        };
        let keeper = Self { shared: Arc::new(shared) };
        keeper.shared.parts.tasks.spawn_critical("sessions", keeper.clone().run());
        keeper
    }

    /// How many sessions this coordinator has expired.
    pub(crate) fn expired(&self) -> u64 {
        self.shared.expired.load(Ordering::Relaxed)
    }

    /// How many batches of keep-alives this coordinator has served.
    pub(crate) fn batches(&self) -> u64 {
        self.shared.batches.load(Ordering::Relaxed)
    }

    /// Returns those of `sessions` whose keep-alives are overdue.
    pub(crate) fn overdue(&self, sessions: Vec<SessionId>) -> Overdue {
        let now = Instant::now();
        let deadlines = self.lock();
        let silent: BTreeSet<_> =
            sessions.into_iter().filter(|id| deadlines.is_overdue(*id, now)).collect();
        let expiring = silent.iter().copied().filter(|id| deadlines.is_expiring(*id)).collect();
        Overdue { silent, expiring }
    }

    /// Renews sessions as of now, and responds once a quorum has confirmed this leader.
    pub(crate) async fn keep_alive(
        &self,
        sessions: &[SessionId],
    ) -> Result<KeepAliveOutcome, Unanswered> {
        let received = Instant::now();
        let give_up = received + self.shared.parts.wait_max;
        let (refused, sessions) = self.split_refused(sessions);

        // Renew immediately, so that no expiry is decided despite a keep-alive that has already
        // arrived.
        for chunk in sessions.chunks(CHUNK) {
            let mut deadlines = self.lock();
            for id in chunk {
                deadlines.heard(*id, received);
            }
        }

        // A deposed leader must not extend a lease that its successor may expire.
        let mut committed = LogIndex(0);
        if !planted(Mutation::KeepAliveWithoutQuorum) {
            committed = self.shared.parts.reads.index_as_leader().await?;
            self.term_applied(committed, give_up).await?;
        }

        let mut kept = KeepAliveOutcome { ended: refused, ..KeepAliveOutcome::default() };
        for chunk in sessions.chunks(CHUNK) {
            self.acknowledge(chunk, received, committed, &mut kept)?;
            tokio::task::yield_now().await;
        }
        self.shared.batches.fetch_add(1, Ordering::Relaxed);
        Ok(kept)
    }

    /// Splits `sessions` into those that must not be renewed, and the others.
    fn split_refused(&self, sessions: &[SessionId]) -> (Vec<SessionId>, Vec<SessionId>) {
        let view = self.shared.parts.published.load();
        let mut revocations =
            self.shared.revocations.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.iter().partition(|id| revocations.is_refused(&view.state, **id))
    }

    fn acknowledge(
        &self,
        chunk: &[SessionId],
        received: Instant,
        committed: LogIndex,
        kept: &mut KeepAliveOutcome,
    ) -> Result<(), Unanswered> {
        let mut deadlines = self.lock();
        let view = self.renew(&mut deadlines);
        if deadlines.term().is_none() {
            let leader = leader_of(&self.shared.parts.raft).map(|(id, _)| id);
            return Err(not_leader(leader));
        }

        if self.shared.parts.rivals.needs_switch(&view) {
            return Err(self.no_answer("the cluster is switching back from a rival cluster"));
        }

        let state = &view.state;
        // An unknown session has not ended if the entry that opens it may still be unapplied here.
        let may_open = |id: &SessionId| {
            view.index < committed
                && id.restore == state.identity().restore_epoch
                && id.revision > state.revision()
        };
        let (too_new, known): (Vec<_>, Vec<_>) = chunk.iter().copied().partition(may_open);
        kept.undecided.extend(too_new);
        // An eviction may have been applied while the quorum confirmed this leader.
        let (evicted, known): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|id| is_evicted(state, *id));
        kept.ended.extend(evicted);
        deadlines.keep(&known, received, |id| state.session(id).is_some(), kept);
        Ok(())
    }

    /// Waits until the first entry of the term is applied, which is at `committed` or before.
    async fn term_applied(&self, committed: LogIndex, give_up: Instant) -> Result<(), Unanswered> {
        let parts = &self.shared.parts;
        let mut applied = parts.published.subscribe();
        let is_applied = |view: Arc<View>| {
            view.index >= committed || Some(view.term) == leading_term(&parts.raft)
        };
        let reached = async {
            while !is_applied(parts.published.load()) {
                applied.changed().await?;
            }
            Ok::<(), RecvError>(())
        };

        match tokio::time::timeout_at(give_up, reached).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
            Err(_) => {
                Err(self.no_answer("this coordinator did not catch up with the leader in time"))
            }
        }
    }

    fn no_answer(&self, message: &str) -> Unanswered {
        let leader = leader_of(&self.shared.parts.raft).map(|(id, _)| id);
        Unanswered::Unavailable { fate: Fate::NotApplied, leader, message: message.to_owned() }
    }

    fn lock(&self) -> MutexGuard<'_, Deadlines> {
        self.shared.deadlines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the deadlines to the term in which this coordinator leads. A term counts only once
    /// its first entry is applied: until then the state may lack entries of earlier leaders.
    fn renew(&self, deadlines: &mut Deadlines) -> Arc<View> {
        let parts = &self.shared.parts;
        let view = parts.published.load();
        let term = leading_term(&parts.raft).filter(|term| view.term == *term);
        if deadlines.lead(term) {
            log::debug!(term = term.map_or(0, Term::get), "tracking session expiry");
        }
        view
    }

    /// Checks the deadlines when one is near or the state has changed, at most once per [`EVERY`].
    async fn run(self) {
        let parts = &self.shared.parts;
        let mut applied = parts.published.subscribe();
        let mut roles = parts.raft.roles();
        let mut pause = PauseGuard::default();
        let mut planned = Instant::now();

        let checking = async {
            loop {
                applied.mark_unchanged();
                let now = Instant::now();
                let may_decide = pause.may_expire(planned, now);
                if self.arm().await && may_decide {
                    self.expire_due(now);
                }

                let soonest = now + EVERY;
                let due = self.lock().next_due(now, CHUNK).unwrap_or(now + IDLE_MAX);
                planned = due.checked_sub(LEAD_TIME).map_or(soonest, |at| at.max(soonest));
                sleep_until(soonest).await;
                tokio::select! {
                    biased;
                    () = sleep_until(planned) => {}
                    Ok(()) = applied.changed() => {}
                    true = roles.next() => {}
                }
            }
        };
        parts.stop.run_until_cancelled(checking).await;
    }

    /// Starts the timers of new sessions. Returns false if this coordinator does not lead.
    async fn arm(&self) -> bool {
        loop {
            {
                let mut deadlines = self.lock();
                let view = self.renew(&mut deadlines);
                if deadlines.term().is_none() {
                    return false;
                }

                let mut new = view.state.sessions_after(deadlines.armed()).take(CHUNK).peekable();
                if new.peek().is_none() {
                    if deadlines.has_stale_timers(view.state.sessions().len()) {
                        deadlines.prune(|id| view.state.session(id).is_some());
                    }
                    return true;
                }

                let new = new.map(|(id, session)| (id, session.ttl_ms));
                deadlines.arm(new, Instant::now());
            }
            tokio::task::yield_now().await;
        }
    }

    fn expire_due(&self, now: Instant) {
        let (term, due) = {
            let mut deadlines = self.lock();
            let view = self.renew(&mut deadlines);
            let Some(term) = deadlines.term() else { return };
            let exists = |id| view.state.session(id).is_some();
            (term, deadlines.take_due(now, EXPIRIES_MAX, exists))
        };

        for id in due {
            self.shared.parts.tasks.spawn(self.clone().expire(id, term));
        }
    }

    /// Proposes an expiry until its outcome is known, or the term has ended.
    async fn expire(self, id: SessionId, term: Term) {
        let reason = why_expired(&self.shared.parts.published.load().state, id);
        let origin = Origin::new("", reason);
        let command = Command::ExpireSession { id, term };
        let request = EncodedRequest::new(&Request { command, call: None, origin });

        let mut expiry = Expiry::default();
        loop {
            let answer = self.propose(id, request.clone()).await;
            if answer.as_ref().is_ok_and(|committed| committed.outcome.result.is_ok()) {
                self.shared.expired.fetch_add(1, Ordering::Relaxed);
            }
            if let Some(settled) = expiry.settled(answer) {
                log::info!(session = %id, %term, ?settled, "an expiry was settled");
                self.lock().settle(id, term, settled);
                return;
            }

            // The proposal may be in the log. The result of a later one will show its outcome.
            tokio::select! {
                biased;
                () = self.shared.parts.stop.cancelled() => return,
                () = tokio::time::sleep(AGAIN_AFTER) => {}
            }
            if self.lock().term() != Some(term) {
                return;
            }
        }
    }

    async fn propose(&self, id: SessionId, request: EncodedRequest) -> Answer {
        let parts = &self.shared.parts;
        let weight = Weight::of_expiry(&parts.published.load().state, id);

        // Marked as forwarded, so that a deposed leader does not forward the expiry to its
        // successor.
        let submitted =
            parts.proposer.submit_as(request, proposer::Origin::Forwarded, Flow::EXPIRIES, weight);
        let unknown = || Err(Unanswered::Stopped { fate: Fate::Unknown });
        submitted?.await.unwrap_or_else(|_| unknown())
    }
}

/// The reason that the history shows for an expiry.
fn why_expired(state: &State, id: SessionId) -> &'static str {
    if id.restore < state.identity().restore_epoch {
        "the cluster took over from a rival"
    } else if is_evicted(state, id) {
        "it was evicted"
    } else if authorize_renewal(state, id).is_err() {
        "its account lost access"
    } else {
        "its keep-alives stopped"
    }
}
