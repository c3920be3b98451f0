//! Linearizable reads by read index (Raft thesis, section 6.4).
//!
//! All reads that arrived before a round began share that round: the leader confirms its leadership
//! with one exchange of heartbeats and returns its commit index, and a follower asks the leader
//! once for all its readers. Each reader then waits until that index is applied locally, and reads
//! the local state.
//!
//! Invariants: a round begins after the reads that it serves arrived, and only responses to
//! requests sent after that confirm it ([`Acknowledgements`]). One round runs at a time for local
//! readers. A peer has already batched its readers, so its round waits for no other.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use openraft::{
    ReadPolicy,
    async_runtime::watch::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use quorate_core::{
    ClusterId, LogIndex, MemberId, Term,
    mutation::{Mutation, planted},
};
use quorate_proto::v1::{self, read_index_response::Result as Wire};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::{Raft, acknowledgements::Acknowledgements, leader_of, leading_term, peer_errors};
use crate::{
    outcome::{Fate, Unanswered},
    tasks::Tasks,
    transport::{Lane, Peer, Transport},
};

type Index = Result<LogIndex, Unanswered>;

/// A cloneable handle for obtaining read indexes.
#[derive(Clone)]
pub(crate) struct Reads {
    here: Arc<Waiting>,
    raft: Raft,
    acknowledgements: Arc<Acknowledgements>,
    round_max: Duration,
}

/// The readers of the next round.
#[derive(Default)]
struct Waiting {
    readers: Mutex<Vec<oneshot::Sender<Index>>>,
    arrived: Notify,
}

impl Waiting {
    async fn wait(&self) -> Index {
        let (reader, index) = oneshot::channel();
        self.readers.lock().unwrap_or_else(PoisonError::into_inner).push(reader);
        self.arrived.notify_one();
        index.await.unwrap_or(Err(Unanswered::Stopped { fate: Fate::NotApplied }))
    }

    fn take(&self) -> Vec<oneshot::Sender<Index>> {
        mem::take(&mut *self.readers.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Reads {
    /// Returns the index that must be applied before a read that begins now is served.
    pub(crate) async fn index(&self) -> Index {
        self.here.wait().await
    }

    /// Like `index`, but fails if this coordinator does not lead. A peer's request is never
    /// forwarded: two members that each believe the other leads would deadlock.
    pub(crate) async fn index_as_leader(&self) -> Index {
        within(self.round_max, confirm(&self.raft, &self.acknowledgements)).await
    }
}

/// Starts the rounds, which run until `stop`.
pub(crate) fn start(
    raft: Raft,
    acknowledgements: &Arc<Acknowledgements>,
    transport: Arc<dyn Transport>,
    cluster: ClusterId,
    round_max: Duration,
    tasks: &Tasks,
    stop: CancellationToken,
) -> Reads {
    let acknowledgements = acknowledgements.clone();
    let reads = Reads { here: Arc::default(), raft, acknowledgements, round_max };
    let rounds = Rounds { reads: reads.clone(), transport, cluster, leader: None };
    tasks.spawn_critical("read indexes", rounds.run(stop));
    reads
}

struct Rounds {
    reads: Reads,
    transport: Arc<dyn Transport>,
    cluster: ClusterId,
    /// The last leader queried, with its address and connection.
    leader: Option<(MemberId, String, Arc<dyn Peer>)>,
}

impl Rounds {
    async fn run(mut self, stop: CancellationToken) {
        let waiting = self.reads.here.clone();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = waiting.arrived.notified() => {}
            }
            let readers = waiting.take();
            if readers.is_empty() {
                continue;
            }
            let index = tokio::select! {
                biased;
                () = stop.cancelled() => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
                index = self.round() => index,
            };
            for reader in readers {
                // The reader may have given up.
                drop(reader.send(index.clone()));
            }
        }
        for reader in waiting.take() {
            drop(reader.send(Err(Unanswered::Stopped { fate: Fate::NotApplied })));
        }
    }

    async fn round(&mut self) -> Index {
        if self.reads.raft.is_leader() {
            self.reads.index_as_leader().await
        } else {
            within(self.reads.round_max, self.ask()).await
        }
    }

    async fn ask(&mut self) -> Index {
        let Some((leader, address)) = leader_of(&self.reads.raft) else {
            return Err(no_quorum(None, "there is no leader".into()));
        };
        let me = *self.reads.raft.node_id();
        if leader == MemberId(me) {
            return Err(no_quorum(None, "leadership is changing".into()));
        }
        let known = self.leader.as_ref().is_some_and(|(id, at, _)| *id == leader && *at == address);
        if !known {
            let peer = self.transport.peer(leader, &address, Lane::Control);
            self.leader = Some((leader, address, peer));
        }
        let Some((_, _, peer)) = &self.leader else {
            return Err(no_quorum(None, "there is no leader".into()));
        };
        let header = v1::PeerHeader { cluster_id: self.cluster.get(), from: me, to: leader.get() };
        let answer = peer.read_index(v1::ReadIndexRequest { header: Some(header) }).await;
        let answer = answer.map_err(|error| no_quorum(Some(leader), error.to_string()))?;
        match answer.result {
            Some(Wire::Index(index)) => Ok(LogIndex(index)),
            Some(Wire::Error(error)) => Err(peer_errors::from_wire(error)),
            None => Err(no_quorum(Some(leader), "empty response".into())),
        }
    }
}

async fn within(limit: Duration, round: impl Future<Output = Index>) -> Index {
    let late = |_| no_quorum(None, format!("no quorum responded within {limit:?}"));
    tokio::time::timeout(limit, round).await.map_err(late)?
}

/// Runs one round on the leader: waits until a quorum has acknowledged requests sent after this
/// call.
async fn confirm(raft: &Raft, acknowledgements: &Acknowledgements) -> Index {
    if planted(Mutation::ReadWithoutQuorum) && raft.is_leader() {
        let applied = raft.metrics().borrow_watched().last_applied;
        return Ok(LogIndex(applied.map_or(0, |id| id.index)));
    }
    let deposed = |leader| no_quorum(leader, "this coordinator is no longer the leader".into());
    // After a step-down, openraft may be waiting for the disk.
    if leading_term(raft).is_some_and(|term| acknowledgements.quorum(raft, term).is_err()) {
        return Err(deposed(None));
    }
    let began = acknowledgements.stamp();
    // Sends the heartbeats. The position is in the leader's own term.
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => {
            let position = linearizer.read_log_id();
            let term = Term(position.committed_leader_id().term);
            acknowledgements.confirm(raft, term, began).await.map_err(|_| deposed(None))?;
            Ok(LogIndex(position.index()))
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
            Err(deposed(to.leader_id.map(MemberId)))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
            Err(no_quorum(None, error.to_string()))
        }
        Err(RaftError::Fatal(_)) => Err(Unanswered::Stopped { fate: Fate::NotApplied }),
    }
}

fn no_quorum(leader: Option<MemberId>, message: String) -> Unanswered {
    Unanswered::Unavailable { fate: Fate::NotApplied, leader, message }
}
