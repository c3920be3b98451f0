//! Batches commands into log entries (group commit), or forwards them to the leader.
//!
//! ```text
//! callers --> lanes (bounded) --> dispatcher --> leading: one entry per batch --> raft
//!                                      |
//!                                      +--> following: the link to the leader (`forward`)
//! ```
//!
//! While a batch of light commands is in flight, the next one *gathers* for one turn of two event loops: the caller's
//! runtime runs its other ready tasks before it wakes the dispatcher, and the consensus thread does the same before the
//! dispatcher takes the batch. A busy thread has long turns, so batches grow when the CPU is the limit. An idle thread
//! ends its turn at once, so no command waits for a disk, a link or a timer.
//!
//! Invariants: this coordinator proposes a command at most once. Every accepted command gets a
//! response, and `NotApplied` is reported only for one that never reached a log. A forwarded
//! command is not forwarded again. A command that needs a higher feature level than the cluster's
//! is rejected. A leader proposes nothing from its lanes until the [`LevelGate`] is open.
//!
//! The commands of one entry share its log index. Each has a revision of its own, so that (log index,
//! revision) orders them.

use std::{sync::Arc, time::Duration};

use openraft::{errors::ClientWriteError, impls::ProgressResponder, raft::ClientWriteResult};
use parking_lot::Mutex;
use quorate_core::{Command, MemberId};
use quorate_storage::{EncodedRequest, Proposal, Published, TypeConfig, disk::Space};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    contact::Contact,
    forward::Links,
    lanes::{Lanes, Route, pause_after},
    leader_of,
    level_gate::LevelGate,
    peer_errors::not_leader,
    queue::{Batch, Pending, Queue, fail, retry_after},
};
pub(crate) use super::{
    lanes::Limits,
    queue::{Answer, Origin},
};
use crate::{
    clock::{Clock as _, LeaderClock},
    outcome::{Committed, Fate, Unanswered},
    overload::{
        Flow,
        cost::{Class, Weight},
    },
    tasks::Tasks,
};

/// Maximum encoded size of a command. Far below the limit of a log entry, since a command may be
/// added to an almost full batch.
pub(crate) const COMMAND_BYTES_MAX: usize = 32 << 20;

/// An entry of at least this size holds its window slot until it is durable on the leader's own
/// disk.
const LARGE_BYTES_MIN: usize = 256 << 10;

/// A cloneable handle for submitting commands.
#[derive(Debug, Clone)]
pub(crate) struct Proposer {
    queue: Arc<Queue>,
    limit: usize,
    published: Arc<Published>,
    gate: Arc<LevelGate>,
}

/// The task that takes batches from the lanes and appends them to the log, or forwards them to the
/// leader.
pub(crate) struct Dispatcher {
    raft: Raft,
    links: Links,
    clock: Arc<LeaderClock>,
    contact: Contact,
    limits: Limits,
    queue: Arc<Queue>,
    space: Arc<Space>,
    tasks: Tasks,
}

impl Proposer {
    /// Submits an internal command of the coordinator, in the control lane.
    ///
    /// # Errors
    /// Fails in the same cases as [`Proposer::submit_as`].
    pub(crate) fn submit(
        &self,
        command: EncodedRequest,
        origin: Origin,
    ) -> Result<oneshot::Receiver<Answer>, Unanswered> {
        let weight = Weight::internal(command.len());
        self.submit_as(command, origin, Flow::INTERNAL, weight)
    }

    /// Submits a command without checking its feature level. The command that raises the level
    /// needs this.
    pub(crate) fn submit_unchecked(
        &self,
        command: EncodedRequest,
        origin: Origin,
    ) -> Result<oneshot::Receiver<Answer>, Unanswered> {
        let weight = Weight::internal(command.len());
        self.enqueue([command], origin, Flow::INTERNAL, weight).map(|[waiting]| waiting)
    }

    /// The weight of a client's command with this encoded size.
    pub(crate) fn weigh(&self, command: &Command, bytes: usize) -> Weight {
        Weight::of(&self.published.load().state, command, bytes)
    }

    /// Submits a command on behalf of `flow`. If it is shed, now or later, its response is
    /// `Overloaded`.
    ///
    /// # Errors
    /// Fails if the command is too large or needs a higher feature level, or this coordinator has
    /// stopped.
    pub(crate) fn submit_as(
        &self,
        command: EncodedRequest,
        origin: Origin,
        flow: Flow,
        weight: Weight,
    ) -> Result<oneshot::Receiver<Answer>, Unanswered> {
        self.submit_together([command], origin, flow, weight).map(|[waiting]| waiting)
    }

    /// Like [`Proposer::submit_as`], for commands that keep their order, and share a log entry unless that is full. Each has
    /// this weight.
    pub(crate) fn submit_together<const N: usize>(
        &self,
        commands: [EncodedRequest; N],
        origin: Origin,
        flow: Flow,
        weight: Weight,
    ) -> Result<[oneshot::Receiver<Answer>; N], Unanswered> {
        let needed = commands.iter().map(EncodedRequest::since).max().unwrap_or_default();
        // Up to that level, a command is not rejected but waits in its lane.
        if needed > self.gate.level_min() {
            let in_force = self.published.load().state.level();
            if needed > in_force {
                return Err(Unanswered::LevelTooLow { needed, in_force });
            }
        }
        self.enqueue(commands, origin, flow, weight)
    }

    /// How many commands wait in the lanes.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.waiting()
    }

    fn enqueue<const N: usize>(
        &self,
        commands: [EncodedRequest; N],
        origin: Origin,
        flow: Flow,
        weight: Weight,
    ) -> Result<[oneshot::Receiver<Answer>; N], Unanswered> {
        let bytes = commands.iter().map(EncodedRequest::len).max().unwrap_or(0);
        if bytes > COMMAND_BYTES_MAX {
            return Err(Unanswered::TooLarge { bytes, max: COMMAND_BYTES_MAX });
        }

        let mut shed = Vec::new();
        let (before, is_gathering, waiting) = {
            let mut lanes = self.queue.lanes.lock();
            let lanes = lanes.as_mut().ok_or(Unanswered::Stopped { fate: Fate::NotApplied })?;
            let before = lanes.waiting_in(weight.class);
            let push = |command| {
                let (answer, waiting) = oneshot::channel();
                shed.extend(lanes.push(flow, weight, Pending { command, origin, flow, answer }));
                waiting
            };
            let waiting = commands.map(push);
            (before, lanes.is_gathering(), waiting)
        };
        // The dispatcher already knows of a lane that was not empty.
        if before == 0 {
            if is_gathering && weight.class == Class::Light {
                self.queue.notify_after_turn();
            } else {
                self.queue.changed.notify_one();
            }
        }

        let limit = if before >= self.limit { self.limit } else { 0 };
        let retry_after = retry_after(weight.class);
        for pending in shed {
            fail(pending, Unanswered::Overloaded { limit, retry_after });
        }
        Ok(waiting)
    }
}

impl Dispatcher {
    /// Creates a dispatcher without starting it.
    pub(crate) fn new(
        raft: Raft,
        links: Links,
        clock: Arc<LeaderClock>,
        contact: Contact,
        limits: Limits,
        space: Arc<Space>,
        tasks: &Tasks,
    ) -> Self {
        let lanes = Mutex::new(Some(Lanes::new(limits)));
        let queue = Arc::new(Queue { lanes, changed: Notify::new() });
        Self { raft, links, clock, contact, limits, queue, space, tasks: tasks.clone() }
    }

    /// Spawns the dispatcher, which runs until `stop`, and returns the handle for submitting.
    /// `published` provides the cluster's feature level.
    pub(crate) fn start(
        self,
        published: Arc<Published>,
        gate: Arc<LevelGate>,
        stop: CancellationToken,
    ) -> Proposer {
        let proposer = Proposer {
            queue: self.queue.clone(),
            limit: self.limits.queue,
            published,
            gate: gate.clone(),
        };
        self.tasks.clone().spawn_critical("proposer", async move {
            stop.run_until_cancelled(self.run(&gate)).await;
        });
        proposer
    }

    /// Returns when openraft has stopped.
    async fn run(&self, gate: &LevelGate) {
        let mut roles = self.raft.roles();
        loop {
            while self.queue.waiting() == 0 {
                self.queue.changed.notified().await;
            }

            if self.queue.is_gathering() {
                tokio::task::yield_now().await;
            }

            let leads = self.raft.is_leader();
            let is_held = leads && !gate.is_open();
            let has_dispatched =
                if leads { !is_held && self.propose_next().await } else { self.forward_next() };
            // Commands that arrive while a window is full go into the next batch.
            if has_dispatched {
                continue;
            }
            tokio::select! {
                biased;
                () = self.queue.changed.notified() => {}
                () = gate.opened(), if is_held => {}
                () = self.contact.lost(), if leads => self.queue.refuse(&no_quorum()),
                is_running = roles.next() => if !is_running { return },
            }
        }
    }

    /// Proposes the next batch as one entry, once this leader's clock has started. Returns whether there was one.
    async fn propose_next(&self) -> bool {
        tokio::select! {
            biased;
            () = clock_started(&self.raft, &self.clock) => {}
            () = self.contact.lost() => return false,
        }

        let Some(Batch { commands, permit }) = self.queue.next(Route::Log) else { return false };
        let (commands, answers): (Vec<_>, Vec<_>) = commands
            .into_iter()
            .filter(|pending| !pending.answer.is_closed())
            .map(|pending| (pending.command, pending.answer))
            .unzip();
        if commands.is_empty() {
            return true;
        }

        let proposal = Proposal::join(self.clock.unix_ms(), &commands);
        let bytes = proposal.bytes().len();
        let large = (bytes >= LARGE_BYTES_MIN).then(|| self.raft.clone());
        let is_paced = !permit.class().is_control() && self.space.is_short();
        let space = is_paced.then(|| self.space.clone());

        let (responder, outcome) = ProgressResponder::complete_only();
        if self.raft.write(proposal).responder(responder).await.is_err() {
            let stopped = || Err(Unanswered::Stopped { fate: Fate::NotApplied });
            answers.into_iter().for_each(|answer| drop(answer.send(stopped())));
            return true;
        }

        let contact = self.contact.clone();
        self.tasks.spawn(async move {
            let mut outcome = outcome;
            let mut cpu_wait = Duration::ZERO;
            tokio::select! {
                biased;
                outcome = &mut outcome => {
                    if let Ok(Ok(response)) = &outcome {
                        cpu_wait = response.data.cpu_wait;
                    }
                    deliver(outcome.ok(), answers);
                }
                () = contact.lost() => {
                    // Do not keep callers waiting for a quorum that may not return. The entry may
                    // still commit, so it holds its slot until it is resolved.
                    let lost = || Err(quorum_lost());
                    answers.into_iter().for_each(|answer| drop(answer.send(lost())));
                    drop(outcome.await);
                }
            }

            let pause = pause_after(permit.class(), cpu_wait);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }

            // Followers can commit without the leader's disk, whose backlog must stay bounded.
            if let Some(raft) = large {
                super::own_log_durable(&raft).await;
            }

            // While the disk is short of space, the entry holds its slot longer (backpressure), so
            // that checkpoints keep up with the log.
            if let Some(space) = space {
                tokio::select! {
                    biased;
                    () = space.pace(bytes as u64) => {}
                    () = contact.lost() => {}
                    () = permit.queue.closed() => {}
                }
            }
            drop(permit);
        });
        true
    }

    /// Sends the next batch to the leader. Returns whether there was one.
    fn forward_next(&self) -> bool {
        let me = MemberId(*self.raft.node_id());
        let Some((leader, address)) = leader_of(&self.raft).filter(|(id, _)| *id != me) else {
            self.queue.refuse(&not_leader(None));
            return true;
        };

        let Some(mut batch) = self.queue.next(Route::Link) else { return false };
        // Never forward twice: two members may each believe that the other leads.
        for refused in batch.commands.extract_if(.., |it| it.origin == Origin::Forwarded) {
            fail(refused, not_leader(Some(leader)));
        }
        self.links.send(leader, &address, batch);
        true
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        let lanes = self.queue.lanes.lock().take();
        for pending in lanes.into_iter().flat_map(|mut lanes| lanes.drain()) {
            fail(pending, Unanswered::Stopped { fate: Fate::NotApplied });
        }
    }
}

/// Waits until a new leader's clock has started, or this coordinator no longer leads.
pub(super) async fn clock_started(raft: &Raft, clock: &LeaderClock) {
    let mut start = clock.subscribe();
    let mut roles = raft.roles();
    while start.borrow_and_update().is_none() && raft.is_leader() {
        let changed = tokio::select! {
            biased;
            changed = start.changed() => changed.is_ok(),
            is_running = roles.next() => is_running,
        };
        if !changed {
            return;
        }
    }
}

/// Delivers the outcomes of one log entry to the callers, in order.
fn deliver(outcome: Option<ClientWriteResult<TypeConfig>>, answers: Vec<oneshot::Sender<Answer>>) {
    let failure = match outcome {
        Some(Ok(response)) => {
            let applied = response.data;
            debug_assert_eq!(applied.outcomes.len(), answers.len(), "one outcome per command");
            for (outcome, answer) in applied.outcomes.into_iter().zip(answers) {
                let committed = Committed { term: applied.term, index: applied.index, outcome };
                // The caller may have given up; the command is applied regardless.
                drop(answer.send(Ok(committed)));
            }
            return;
        }
        Some(Err(ClientWriteError::ForwardToLeader(to))) => not_leader(to.leader_id.map(MemberId)),
        Some(Err(ClientWriteError::LogEntryDiscarded(to))) => Unanswered::Unavailable {
            fate: Fate::Unknown,
            leader: to.leader_id.map(MemberId),
            message: "leadership was lost before the write was committed".into(),
        },
        Some(Err(error)) => Unanswered::Unavailable {
            fate: Fate::NotApplied,
            leader: None,
            message: error.to_string(),
        },
        None => Unanswered::Stopped { fate: Fate::Unknown },
    };
    for answer in answers {
        drop(answer.send(Err(failure.clone())));
    }
}

fn no_quorum() -> Unanswered {
    Unanswered::Unavailable {
        fate: Fate::NotApplied,
        leader: None,
        message: "this coordinator is the leader but has lost contact with the quorum".into(),
    }
}

fn quorum_lost() -> Unanswered {
    Unanswered::Unavailable {
        fate: Fate::Unknown,
        leader: None,
        message: "contact with a quorum was lost; the write may still be committed".into(),
    }
}
