//! Forwards commands from a follower to the leader.
//!
//! There is one link at a time: a persistent bidirectional stream to the leader. Queued commands
//! are sent in batches. If the stream breaks, or a replaced leader stops responding, commands
//! already sent fail as `Unknown` (they may be in the leader's log) and unsent ones as
//! `NotApplied`.
//!
//! A message holds commands of one class, so a reply never waits for heavier work, and the windows of
//! `lanes` bound what is ahead of it on the stream. The upper half of a command's id is its flow, which
//! lets the leader be fair between the callers of a follower.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::StreamExt;
use quorate_core::{ClusterId, LogIndex, MemberId, Outcome, Term, base::codec};
use quorate_proto::v1::{self, forwarded_reply::Result as Wire};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    contact::Contact,
    lanes::FORWARDED_MAX,
    leader_of,
    peer_errors::from_wire,
    queue::{Answer, Batch, Permit, fail, retry_after},
    while_leader,
};
use crate::{
    outcome::{Committed, Fate, Unanswered},
    tasks::Tasks,
    transport::{Lane, Peer, PeerStream, Transport},
};
use quorate_platform::log;

/// Grace period for a replaced leader's outstanding responses. Short, since its machine may be
/// gone.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(100);

/// The capacity of a link's channels: more than the windows of all lanes together.
pub(super) const BATCHES_MAX: usize = 4 * FORWARDED_MAX;

/// A cloneable handle to the link to the current leader.
#[derive(Clone)]
pub(crate) struct Links {
    raft: Raft,
    contact: Contact,
    transport: Arc<dyn Transport>,
    from: Forwarder,
    open_max: Duration,
    tasks: Tasks,
    stop: CancellationToken,
    current: Arc<Mutex<Option<Link>>>,
}

/// The member that forwards, as the header of each stream names it.
#[derive(Clone, Copy)]
pub(crate) struct Forwarder {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
}

struct Link {
    leader: MemberId,
    address: String,
    batches: mpsc::Sender<Batch>,
}

impl Links {
    /// `open_max`: how long a stream to the leader may take to open.
    pub(crate) fn new(
        raft: Raft,
        contact: Contact,
        transport: Arc<dyn Transport>,
        from: Forwarder,
        open_max: Duration,
        tasks: Tasks,
        stop: CancellationToken,
    ) -> Self {
        let current = Arc::default();
        Self { raft, contact, transport, from, open_max, tasks, stop, current }
    }

    /// Sends commands to the leader.
    pub(super) fn send(&self, leader: MemberId, address: &str, batch: Batch) {
        if batch.commands.is_empty() {
            return;
        }

        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let usable = current.as_ref().is_some_and(|link| {
            link.leader == leader && link.address == address && !link.batches.is_closed()
        });
        if !usable {
            *current = Some(self.open(leader, address));
        }

        let Some(link) = current.as_ref() else { return };
        if let Err(refused) = link.batches.try_send(batch) {
            not_sent(refused.into_inner(), leader);
        }
    }

    fn open(&self, leader: MemberId, address: &str) -> Link {
        let (batches, waiting) = mpsc::channel(BATCHES_MAX);
        let peer = self.transport.peer(leader, address, Lane::Forward);
        let header = v1::PeerHeader {
            cluster_id: self.from.cluster.get(),
            from: self.from.member.get(),
            to: leader.get(),
        };

        let open_max = self.open_max;
        let raft = self.raft.clone();
        let stop = self.stop.clone();
        let contact = self.contact.clone();
        self.tasks.spawn(async move {
            let link = LinkTask { raft, contact, leader, sent: BTreeMap::new(), sequence: 0 };
            link.run(peer, header, waiting, open_max, stop).await;
        });
        Link { leader, address: address.to_owned(), batches }
    }
}

fn not_sent(batch: Batch, leader: MemberId) {
    let reason = Unanswered::Unavailable {
        fate: Fate::NotApplied,
        leader: Some(leader),
        message: format!("the leader, member {leader}, cannot be reached"),
    };
    batch.commands.into_iter().for_each(|pending| fail(pending, reason.clone()));
}

struct LinkTask {
    raft: Raft,
    contact: Contact,
    leader: MemberId,
    /// Commands in flight, by id: the caller's response channel and the permit of the command's
    /// batch.
    sent: BTreeMap<u64, (oneshot::Sender<Answer>, Arc<Permit>)>,
    /// The lower half of the last id. It wraps long after that command was answered.
    sequence: u32,
}

impl LinkTask {
    async fn run(
        mut self,
        peer: Arc<dyn Peer>,
        header: v1::PeerHeader,
        mut waiting: mpsc::Receiver<Batch>,
        open_max: Duration,
        stop: CancellationToken,
    ) {
        let (requests, outgoing) = mpsc::channel(BATCHES_MAX);
        // The header goes first and alone: until the stream is open no command has been sent.
        let greeting = v1::ProposeRequest { header: Some(header), commands: Vec::new() };
        let greeted = requests.try_send(greeting).is_ok();

        let open = peer.propose(ReceiverStream::new(outgoing).boxed());
        match tokio::time::timeout(open_max, while_leader(&self.raft, self.leader, open)).await {
            Ok(Some(Ok(replies))) if greeted => {
                log::debug!(leader = %self.leader, "forwarding to the leader");
                self.pump(replies, &requests, &mut waiting, &stop).await;
            }
            Ok(Some(Err(error))) => log::debug!(leader = %self.leader, %error, "no link"),
            Ok(None) => log::debug!(leader = %self.leader, "replaced while connecting"),
            _ => log::debug!(leader = %self.leader, "timed out connecting"),
        }

        // Queued commands were certainly not applied. Those in flight may have been.
        waiting.close();
        while let Ok(batch) = waiting.try_recv() {
            not_sent(batch, self.leader);
        }
        for (answer, _) in std::mem::take(&mut self.sent).into_values() {
            drop(answer.send(Err(self.unknown())));
        }
    }

    /// Waits until another member has led for `LAST_ANSWERS_MAX`.
    async fn replaced(raft: Raft, leader: MemberId) {
        let mut roles = raft.roles();
        while leader_of(&raft).is_none_or(|(id, _)| id == leader) {
            if !roles.next().await {
                return;
            }
        }
        tokio::time::sleep(LAST_ANSWERS_MAX).await;
    }

    /// Sends queued batches and dispatches replies, until the stream breaks, the leader is
    /// replaced, or the queue is closed and nothing is in flight.
    async fn pump(
        &mut self,
        mut replies: PeerStream<v1::ProposeResponse>,
        requests: &mpsc::Sender<v1::ProposeRequest>,
        waiting: &mut mpsc::Receiver<Batch>,
        stop: &CancellationToken,
    ) {
        let mut replaced = std::pin::pin!(Self::replaced(self.raft.clone(), self.leader));
        let mut next: Option<Batch> = None;
        let mut more = true;

        while more || next.is_some() || !self.sent.is_empty() {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                reply = replies.next() => match reply {
                    Some(Ok(reply)) => reply.replies.into_iter().for_each(|one| self.answer(one)),
                    Some(Err(error)) if !self.sent.is_empty() => {
                        log::warn!(
                            leader = %self.leader, writes = self.sent.len(), %error,
                            "the connection to the leader broke under forwarded writes"
                        );
                        self.contact.report_broken_forwarding();
                        break;
                    }
                    Some(Err(error)) => {
                        log::debug!(leader = %self.leader, %error, "the link was lost");
                        break;
                    }
                    None => break,
                },
                () = &mut replaced => break,
                permit = requests.reserve(), if next.is_some() => {
                    let (Ok(permit), Some(batch)) = (permit, next.take()) else { break };
                    permit.send(self.request(batch));
                }
                batch = waiting.recv(), if more && next.is_none() => match batch {
                    Some(batch) => next = Some(batch),
                    None => more = false,
                },
            }
        }

        if let Some(batch) = next {
            not_sent(batch, self.leader);
        }
    }

    fn request(&mut self, Batch { commands, permit }: Batch) -> v1::ProposeRequest {
        let permit = Arc::new(permit);
        let commands = commands
            .into_iter()
            .filter(|pending| !pending.answer.is_closed())
            .map(|pending| {
                self.sequence = self.sequence.wrapping_add(1);
                let id = u64::from(pending.flow.0) << 32 | u64::from(self.sequence);
                debug_assert!(!self.sent.contains_key(&id), "ids in flight are unique");
                self.sent.insert(id, (pending.answer, permit.clone()));
                v1::ForwardedCommand { id, command: pending.command.bytes().clone() }
            })
            .collect();
        v1::ProposeRequest { header: None, commands }
    }

    fn answer(&mut self, reply: v1::ForwardedReply) {
        let Some((waiting, permit)) = self.sent.remove(&reply.id) else { return };
        let answer = match reply.result {
            Some(Wire::Committed(bytes)) => codec::decode::<(Term, LogIndex, Outcome)>(&bytes)
                .map(|(term, index, outcome)| Committed { term, index, outcome })
                .map_err(|error| self.garbled(&error.to_string())),
            Some(Wire::Error(error)) if error.overloaded => {
                Err(Unanswered::Overloaded { limit: 0, retry_after: retry_after(permit.class()) })
            }
            Some(Wire::Error(error)) => Err(from_wire(error)),
            None => Err(self.garbled("no result")),
        };
        drop(waiting.send(answer));
    }

    fn garbled(&self, message: &str) -> Unanswered {
        Unanswered::Unavailable {
            fate: Fate::Unknown,
            leader: Some(self.leader),
            message: format!("invalid response from the leader: {message}"),
        }
    }

    fn unknown(&self) -> Unanswered {
        Unanswered::Unavailable {
            fate: Fate::Unknown,
            leader: Some(self.leader),
            message: format!("the connection to the leader, member {}, was lost", self.leader),
        }
    }
}
