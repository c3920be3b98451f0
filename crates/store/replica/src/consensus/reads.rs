//! Linearizable reads by read index (Raft thesis, section 6.4).
//!
//! All reads that arrived before a round began share that round (`rounds`): the leader takes its commit index and
//! confirms its leadership with `probes`, and a follower asks the leader once for all its readers. Each reader then waits
//! until that index is applied locally, and reads the local state.
//!
//! # Why a follower's request can replace the probes
//!
//! Probes establish one fact: each voter of some quorum was still in the leader's term at a moment after the reads had arrived.
//! A later leader needs the vote of one of them, and terms never fall. So no later leader had been elected when the reads
//! arrived, and every write acknowledged by then is covered by this leader's commit index.
//!
//! A follower can give the same evidence unasked. After its round has begun, it reads its term and sends that along. The leader
//! reads its own term, commit index and membership after the request has arrived, and so after the reads too. If both terms are
//! equal and the two members are a quorum, the fact holds without a probe. No clock is involved, and a request may be
//! arbitrarily late: it only vouches for reads that are older than itself.
//!
//! The quorum is the one that probes must reach: a majority of each configuration of the leader's newest membership. Raft's rule
//! for changes of membership makes it intersect the electors of the next leader. A learner does not count, and with four or more
//! voters two members are no majority; the leader then probes as usual.
//!
//! Both members ask openraft's core for their term. Its metrics would not do: they show a vote only after it has been cast.
//!
//! Invariant: only what a voter did after a round began confirms that round ([`Acknowledgements`]).

use std::{sync::Arc, time::Duration};

use futures::future::join;
use openraft::{
    RaftState,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
    raft::linearizable_read::LinearizerOption,
};
use parking_lot::Mutex;
use quorate_core::{
    ClusterId, LogIndex, MemberId, Term,
    store::mutation::{InternalMutation, Mutation, planted},
};
use quorate_proto::v1::{self, read_index_response::Result as Wire};
use quorate_storage::{TypeConfig, Vote};
use tokio::{sync::oneshot, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    acknowledgements::{Acknowledgements, is_quorum},
    commit_delay::INTEREST,
    leader_of, leading_term,
    level_gate::LevelGate,
    peer_errors,
    probes::Probes,
    rounds::Rounds,
    while_leader,
};
use crate::{
    outcome::{Fate, Unanswered},
    tasks::Tasks,
    transport::{Lane, Peer, Transport},
};

type Index = Result<LogIndex, Unanswered>;

/// The last leader queried, with its address and connection.
type Leader = (MemberId, String, Arc<dyn Peer>);

const STOPPED: Unanswered = Unanswered::Stopped { fate: Fate::NotApplied };

/// A cloneable handle for obtaining read indexes.
#[derive(Clone)]
pub(crate) struct Reads(Arc<Shared>);

struct Shared {
    raft: Raft,
    gate: Arc<LevelGate>,
    probes: Probes,
    confirming: Rounds<Index>,
    asking: Rounds<Index>,
    leader: Mutex<Option<Leader>>,
    asked_at: Mutex<Option<Instant>>,
}

impl Reads {
    /// Returns the index that must be applied before a read that begins now is served.
    pub(crate) async fn index(&self) -> Index {
        let rounds = if self.0.raft.is_leader() { &self.0.confirming } else { &self.0.asking };
        rounds.join().await.unwrap_or(Err(STOPPED))
    }

    /// Like `index`, but fails if this coordinator does not lead. A peer's request is never
    /// forwarded: two members that each believe the other leads would deadlock.
    pub(crate) async fn index_as_leader(&self) -> Index {
        self.0.confirming.join().await.unwrap_or(Err(STOPPED))
    }

    /// Like `index_as_leader`, for a member that followed this one in `term` after its reads had arrived.
    pub(crate) async fn index_for(&self, follower: MemberId, term: Term) -> Index {
        let shared = &self.0;
        let confirmed = within(shared.probes.timeout, async {
            let (position, is_quorum) =
                join(shared.position(), shared.is_quorum_with(follower, term)).await;
            position.map(|(own_term, index)| (is_quorum && own_term == term).then_some(index))
        });
        match confirmed.await? {
            Some(index) => Ok(index),
            None => self.index_as_leader().await,
        }
    }

    /// Makes the leader send this follower each commit position at once, for a while: see `commit_delay`.
    pub(crate) fn expect_commits(&self) {
        let is_due = self.0.asked_at.lock().is_none_or(|at| at.elapsed() >= INTEREST / 2);
        if is_due && !self.0.raft.is_leader() {
            self.0.asking.request();
        }
    }
}

/// Starts the rounds, which run until `stop`.
pub(crate) fn start(
    (raft, gate): (Raft, Arc<LevelGate>),
    acknowledgements: Arc<Acknowledgements>,
    transport: Arc<dyn Transport>,
    cluster: ClusterId,
    timeout: Duration,
    tasks: &Tasks,
    stop: CancellationToken,
) -> Reads {
    let probes = Probes {
        acknowledgements,
        transport,
        cluster,
        timeout,
        tasks: tasks.clone(),
        stop,
        voters: Mutex::default(),
        quickest: Mutex::default(),
    };
    let shared = Arc::new(Shared {
        raft,
        gate,
        probes,
        confirming: Rounds::new(),
        asking: Rounds::new(),
        leader: Mutex::default(),
        asked_at: Mutex::default(),
    });
    let reads = Reads(shared.clone());

    tasks.spawn_critical("read indexes", async move {
        let confirming = shared.confirming.run(|| within(timeout, shared.confirm()));
        let asking = shared.asking.run(|| within(timeout, shared.ask()));
        shared.probes.stop.run_until_cancelled(join(confirming, asking)).await;
    });
    reads
}

impl Shared {
    /// Runs one round on a follower.
    async fn ask(&self) -> Index {
        *self.asked_at.lock() = Some(Instant::now());
        let Some((leader, address)) = leader_of(&self.raft) else {
            return Err(no_quorum(None, "there is no leader".into()));
        };
        let me = *self.raft.node_id();
        if leader == MemberId(me) {
            return Err(no_quorum(None, "leadership is changing".into()));
        }

        let peer = {
            let mut known = self.leader.lock();
            known.take_if(|(id, at, _)| *id != leader || *at != address);
            let connect = || self.probes.transport.peer(leader, &address, Lane::Control);
            known.get_or_insert_with(|| (leader, address.clone(), connect())).2.clone()
        };

        let cluster_id = self.probes.cluster.get();
        let header = v1::PeerHeader { cluster_id, from: me, to: leader.get() };
        let asked = async {
            let Some(term) = self.term_under(leader).await else {
                return peer.read_index(v1::ReadIndexRequest { header: Some(header) }).await;
            };
            let mut request = v1::ReadIndexInTermRequest::default();
            (request.header, request.term) = (Some(header), term.get());
            peer.read_index_in_term(request).await
        };
        let answer = while_leader(&self.raft, leader, asked).await;
        let answer = answer.ok_or_else(|| no_quorum(None, "leadership is changing".into()))?;
        let answer = answer.map_err(|error| no_quorum(Some(leader), error.to_string()))?;
        match answer.result {
            Some(Wire::Index(index)) => Ok(LogIndex(index)),
            Some(Wire::Error(error)) => Err(peer_errors::from_wire(error)),
            None => Err(no_quorum(Some(leader), "empty response".into())),
        }
    }

    /// Returns this member's term, if it follows `leader` in it.
    async fn term_under(&self, leader: MemberId) -> Option<Term> {
        let vote = self.in_core(|state| *state.vote_ref()).await?;
        let term = vote.leader_id.term;
        (vote == Vote::new_committed(term, leader.get())).then_some(Term(term))
    }

    /// Returns whether this member leads in `term`, and is a quorum together with `follower`.
    async fn is_quorum_with(&self, follower: MemberId, term: Term) -> bool {
        let me = *self.raft.node_id();
        let checked = self.in_core(move |state| {
            let membership = state.membership_state.effective().membership();
            let is_enough = is_quorum(membership, |id| id == me || id == follower.get())
                || InternalMutation::PairConfirmsRead.is_planted();
            is_enough && *state.vote_ref() == Vote::new_committed(term.get(), me)
        });
        checked.await.unwrap_or(false)
    }

    /// Reads openraft's current state. Its `with_raft_state` would log an error for each caller that has given up.
    async fn in_core<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.raft.external_request(|state| drop(sender.send(read(state)))).await.ok()?;
        result.await.ok()
    }

    /// Runs one round on the leader: waits until a quorum has acknowledged requests sent after this call.
    async fn confirm(&self) -> Index {
        let raft = &self.raft;
        if planted(Mutation::ReadWithoutQuorum) && raft.is_leader() {
            let applied = raft.metrics().borrow_watched().last_applied;
            return Ok(LogIndex(applied.map_or(0, |id| id.index)));
        }

        let began = self.probes.acknowledgements.stamp();
        let (term, index) = self.position().await?;
        self.probes.confirm(raft, term, began).await.map_err(|_| deposed(None))?;
        Ok(index)
    }

    /// Returns the term in which this member leads, and its read index. A quorum has yet to confirm both.
    async fn position(&self) -> Result<(Term, LogIndex), Unanswered> {
        // The index then covers the raise, so no reader, keep-alive or change of members gets ahead of it.
        if !self.gate.is_open() {
            if !self.raft.is_leader() {
                return Err(deposed(leader_of(&self.raft).map(|(id, _)| id)));
            }
            self.gate.opened().await;
        }

        // After a step-down, openraft may be waiting for the disk.
        let has_resigned = |term| self.probes.acknowledgements.has_resigned(term);
        if leading_term(&self.raft).is_some_and(has_resigned) {
            return Err(deposed(None));
        }

        // openraft's lease only saves its own heartbeats here. The position is in the leader's own term.
        match self.raft.get_read_linearizer(LinearizerOption::new(None, true)).await {
            Ok(linearizer) => {
                let position = linearizer.read_log_id();
                Ok((Term(position.committed_leader_id().term), LogIndex(position.index())))
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                Err(deposed(to.leader_id.map(MemberId)))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
                Err(no_quorum(None, error.to_string()))
            }
            Err(RaftError::Fatal(_)) => Err(STOPPED),
        }
    }
}

async fn within<T>(
    limit: Duration,
    round: impl Future<Output = Result<T, Unanswered>>,
) -> Result<T, Unanswered> {
    let late = |_| no_quorum(None, format!("no quorum responded within {limit:?}"));
    tokio::time::timeout(limit, round).await.map_err(late)?
}

fn deposed(leader: Option<MemberId>) -> Unanswered {
    no_quorum(leader, "this coordinator is no longer the leader".into())
}

fn no_quorum(leader: Option<MemberId>, message: String) -> Unanswered {
    Unanswered::Unavailable { fate: Fate::NotApplied, leader, message }
}
