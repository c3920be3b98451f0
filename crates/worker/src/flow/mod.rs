//! The flow protocol: at-least-once delivery between processes, with backpressure.
//!
//! A `Flow` is one worker's side of it: a pure state machine without IO, tasks or a clock. Its
//! user polls it (`Flow::begin`, `Flow::take_frame`) and is woken when there is work. It must not
//! know how messages are handled, nor how frames travel.
//!
//! **How a message travels.** An edge joins the sender's *outlet* to the receiver's *inlet*,
//! directly within a worker, or over a *link* between two. The outlet gives each message a sequence
//! number and retains it. The inlet queues it until an instance of the process *begins* it. The
//! handler's outputs go to that process's own outlets, and so on downstream.
//!
//! ```text
//!   source A                  process B                         process C
//!   outlet ---- 1. m ---> inlet, queue, handler, outlet ---- 2. output of m ---> inlet, handler
//!          <--- 4. ack ---                               <--- 3. ack -----------
//!   5. discards m, and may commit its offset
//! ```
//!
//! **Acknowledgements.** A message is *finished*, and only then acknowledged, when it has been
//! handled and all its outputs are finished. So whatever a crash destroys still has an ancestor
//! upstream from which it can be recomputed. A permanent failure also finishes a message; its
//! reason, like a response, travels upstream no later than the acknowledgement. Acknowledgements
//! are cumulative, as in TCP. Callers and edges of cycles also get selective ones: in a cycle, a
//! message can wait for its own descendant on the same edge.
//!
//! **Windows and backpressure.** The edges from one partition to another, or within one, share a
//! *window* that limits their unacknowledged messages and bytes, and so bounds the receivers'
//! queues. While one of its outputs waits for capacity, a process begins no ordinary message. Its
//! own inbound windows then fill, and so on up to the sources, which also wait at the worker's
//! memory limit. Two rules prevent deadlock. Each edge always has one slot, even in a full window.
//! Edges of a cycle have no window, since the cycle could wait for itself; the edge that enters the
//! cycle limits what gets in, and `hops_max` ends a message that loops forever.
//!
//! **Failures.** Each start of a process is a new *run* (`RunId`). A message is redelivered only
//! after a restart or when its edge is replaced, never because of a timeout or a new epoch alone.
//!
//! - *A link breaks.* The sender reopens the edge, and the receiver responds with the highest
//!   number that it has from this run. Sending resumes after it, and acknowledgements are repeated.
//!   The inlet drops numbers that it already has, so nothing is handled twice.
//! - *The receiver restarts.* Its new inlet is empty, so the sender redelivers every unacknowledged
//!   message, in order. Before a planned move, the receiver has time to finish and acknowledge what
//!   it has begun, which avoids handling those messages again.
//! - *The sender restarts.* Its outlets are lost, but their messages' parents were unacknowledged,
//!   so those are redelivered to it; a source replays from its stored offset. (A killed caller, or
//!   a killed source without offsets, cannot.) When the new run opens the edge, the inlet drops the
//!   old run's queued messages, and holds the new run's until those already begun are finished, so
//!   two copies never run concurrently. On a cycle, only a copy of a begun message is held.
//! - *A former owner reconnects.* An open carries the epochs of both partitions, and is not
//!   accepted if the sender's is stale or the receiver's does not match (fencing).
//!
//! **Ordering.** Messages of one sender with one key begin in order: an edge is FIFO, and a key
//! maps to one shard and one instance. When keys move between targets, keyed outputs are held until
//! the earlier ones are finished. No order is guaranteed between senders, around cycles, or for
//! messages without a key at a stateless process.
//!
//! **Deduplication.** Sequence numbers remove only the duplicates of a reconnect. After a restart,
//! a handler can get a message again, under the same id: an output's id derives from its parent's,
//! so deterministic processes reproduce it. Saved state (`process::state`) commits these ids with
//! its values, and resends the stored outputs for a duplicate, so each message counts exactly once.

mod callers;
mod exchange;
mod frame;
mod inlet;
mod link;
mod numbers;
mod outlet;
mod process;
mod routing;
mod self_addressed;
mod stats;
mod steps;
#[cfg(test)]
mod tests;
mod window;
mod wiring;

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
};

use bytes::Bytes;
use slab::Slab;

pub(crate) use self::{
    callers::{CallerState, Receipts, Redelivery},
    routing::{RoutingRules, Undeliverable},
};
pub use self::{
    frame::{Accept, Batch, Frame, Handle, Note, Open, Progress, RunId, Sender},
    link::PeerId,
    numbers::DoneNumbers,
    process::{ProcessName, RootEvent, Share, Ticket},
    stats::{ConnectionStats, ProcessStats},
    window::WindowLimits,
    wiring::{InletWiring, OutletWiring, Wiring},
};
use self::{
    inlet::Inlet,
    link::Link,
    outlet::Outlet,
    process::{Arrival, Process, Waiting},
    steps::Step,
    window::Window,
};
use crate::message::{Cause, Message, MessageId};

/// The state machine that routes, acknowledges and redelivers the messages of one worker.
#[derive(Debug)]
pub struct Flow {
    limits: FlowLimits,
    /// This worker's identity among its peers.
    own: Option<PeerId>,
    processes: Slab<Process>,
    names: BTreeMap<ProcessName, usize>,
    outlets: Slab<Outlet>,
    inlets: Slab<Inlet>,
    windows: Slab<Window>,
    window_names: BTreeMap<WindowName, usize>,
    /// The outlets that wait for capacity, in FIFO order, by window.
    window_waiters: BTreeMap<usize, VecDeque<usize>>,
    links: Slab<Link>,
    peers: BTreeMap<PeerId, usize>,
    steps: VecDeque<Step>,
    generations: u64,
    now_ms: u64,
    /// The total size of the messages that outlets retain.
    kept_bytes: u64,
    wakers: Vec<Waker>,
    /// Tasks that wait for processes to drain before a move.
    move_wakers: Vec<Waker>,
}

/// The limits of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlowLimits {
    /// Total bytes of unfinished messages at which sources and new callers get backpressure.
    pub memory_bytes_max: u64,
    /// Maximum number of edges that a message and its descendants may traverse along one path.
    pub hops_max: u32,
    /// The in-flight limits of each caller.
    pub caller: WindowLimits,
}

/// Identifies one run of a process in a flow. Stale once the process has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessId {
    index: usize,
    run: RunId,
}

/// Identifies a link in a flow until it breaks. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId {
    index: usize,
    number: u64,
}

/// The connection that a window limits: between two partitions of a network, or within one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WindowName {
    /// The network of both partitions.
    pub network: quorate_core::Name,
    /// The index of the sending partition.
    pub from: u32,
    /// The index of the receiving partition.
    pub to: u32,
}

/// A message dispatched to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Work {
    /// The token with which to report the message as handled.
    pub ticket: Ticket,
    /// The message to handle.
    pub message: Message,
}

/// An output that a process emits for a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    /// The output port.
    pub port: std::sync::Arc<str>,
    /// The message, with its id and origin already set.
    pub message: Message,
}

impl Flow {
    /// Creates a flow without processes or links.
    #[must_use]
    pub fn new(limits: FlowLimits) -> Self {
        Self {
            limits,
            own: None,
            processes: Slab::new(),
            names: BTreeMap::new(),
            outlets: Slab::new(),
            inlets: Slab::new(),
            windows: Slab::new(),
            window_names: BTreeMap::new(),
            window_waiters: BTreeMap::new(),
            links: Slab::new(),
            peers: BTreeMap::new(),
            steps: VecDeque::new(),
            generations: 0,
            now_ms: 0,
            kept_bytes: 0,
            wakers: Vec::new(),
            move_wakers: Vec::new(),
        }
    }

    /// Takes the wakers of tasks that can now proceed. Wake them after releasing the lock.
    #[must_use]
    pub fn take_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.wakers)
    }

    /// Returns the total size of the messages that this flow retains for redelivery.
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// Dispatches up to `max` messages to an instance, at most its share of the queue.
    pub fn begin(&mut self, process: ProcessId, instance: usize, max: usize) -> Vec<Work> {
        let Some(it) = process_mut(&mut self.processes, process) else { return Vec::new() };
        if it.full_outlets > 0 || !it.queue.is_settled() {
            return Vec::new();
        }
        let count = it.queue.share_of(instance).min(max);
        let mut work = Vec::with_capacity(count);
        while work.len() < count
            && let Some(waiting) = it.queue.pop(instance)
        {
            work.push(begin_one(it, &mut self.inlets, waiting));
        }
        work
    }

    /// Dispatches to an instance its oldest message whose key `claim` accepts.
    pub(crate) fn begin_claimed(
        &mut self,
        process: ProcessId,
        instance: usize,
        claim: impl Fn(&Bytes) -> bool,
    ) -> Option<Work> {
        let it = process_mut(&mut self.processes, process)?;
        if it.full_outlets > 0 || !it.queue.is_settled() {
            return None;
        }
        let waiting = it.queue.pop_claimed(instance, claim)?;
        Some(begin_one(it, &mut self.inlets, waiting))
    }

    /// Dispatches the retried dead letters whose keys `claim` accepts, if any, ahead of the queue.
    pub(crate) fn begin_retries(
        &mut self,
        process: ProcessId,
        instance: usize,
        claim: impl Fn(&Bytes) -> bool,
    ) -> Option<Vec<Work>> {
        let it = process_mut(&mut self.processes, process)?;
        let retries = it
            .queue
            .take_of(instance, |it| it.message.origin.is_retry() && claim(&it.message.key))
            .into_iter();
        let work: Vec<_> =
            retries.map(|waiting| begin_one(it, &mut self.inlets, waiting)).collect();
        (!work.is_empty()).then_some(work)
    }

    /// Registers `waker` to be woken when an instance may have work.
    pub fn park(&mut self, process: ProcessId, instance: usize, waker: &Waker) {
        match process_mut(&mut self.processes, process) {
            Some(process) => process.queue.park(instance, waker),
            None => waker.wake_by_ref(),
        }
    }

    /// Returns whether the process is running and has this instance.
    #[must_use]
    pub fn runs(&self, process: ProcessId, instance: usize) -> bool {
        let found = self.processes.get(process.index).filter(|it| it.run == process.run);
        found.is_some_and(|process| process.queue.has_instance(instance))
    }

    /// Reports a message as handled, with its outputs or with its permanent failure.
    pub fn handled(
        &mut self,
        process: ProcessId,
        ticket: Ticket,
        result: Result<Vec<Outgoing>, Cause>,
    ) {
        let Some(it) = process_mut(&mut self.processes, process) else { return };
        it.handled(result.is_ok());
        match result {
            Ok(outputs) => outputs.into_iter().for_each(|it| self.send(process.index, ticket, it)),
            Err(why) => fail(&mut self.processes[process.index], ticket, &why),
        }
        self.steps.push_back(Step::PartFinished(process.index, ticket));
        self.run_steps();
    }

    /// Reports a batch as handled. No member is finished until all of `outputs` are.
    pub fn handled_together(
        &mut self,
        process: ProcessId,
        tickets: Vec<Ticket>,
        outputs: Vec<Outgoing>,
    ) {
        let Some(it) = process_mut(&mut self.processes, process) else { return };
        let Some((first, others)) = tickets.split_first() else { return };
        others.iter().for_each(|_| it.handled(true));
        if let Some(begun) = it.begun(*first) {
            begun.followers = others.to_vec();
        }
        self.handled(process, *first, Ok(outputs));
    }

    /// Sends a response to the caller that the message originated from.
    pub fn answer(&mut self, process: ProcessId, ticket: Ticket, data: Bytes) {
        if process_mut(&mut self.processes, process).is_some() {
            self.answered(process.index, ticket, data);
            self.run_steps();
        }
    }

    /// Returns whether a source or caller may submit a message, or is under backpressure.
    #[must_use]
    pub fn has_room(&self, process: ProcessId) -> bool {
        let found = self.processes.get(process.index).filter(|it| it.run == process.run);
        let has_room = self.kept_bytes < self.limits.memory_bytes_max;
        found.is_some_and(|process| process.full_outlets == 0 && has_room)
    }

    /// Submits a message from a source or caller. Returns its sequence number, `None` if stopped.
    pub fn hand_in(&mut self, process: ProcessId, outputs: Vec<Outgoing>) -> Option<u64> {
        let it = process_mut(&mut self.processes, process)?;
        it.roots.last += 1;
        let number = it.roots.last;
        let ticket = it.begin(Arrival::Root(number), MessageId::default());
        self.handled(process, ticket, Ok(outputs));
        Some(number)
    }

    /// Takes the pending responses and results of the messages submitted through this process.
    pub fn root_events(&mut self, process: ProcessId) -> VecDeque<(u64, RootEvent)> {
        let it = process_mut(&mut self.processes, process);
        it.map(|process| std::mem::take(&mut process.roots.events)).unwrap_or_default()
    }

    /// Registers the submitter's `waker`, to be woken on an event or when capacity is freed.
    pub fn park_root(&mut self, process: ProcessId, waker: &Waker) {
        match process_mut(&mut self.processes, process) {
            Some(process) => process.roots.waker = Some(waker.clone()),
            None => waker.wake_by_ref(),
        }
    }
}

fn begin_one(process: &mut Process, inlets: &mut Slab<Inlet>, waiting: Waiting) -> Work {
    let Waiting { inlet, generation, number, message } = waiting;
    if let Some(inlet) = inlets.get_mut(inlet) {
        inlet.begin();
    }
    let arrival = if inlet == self_addressed::SELF_ADDRESSED {
        process.self_addressed.unretired += 1;
        Arrival::Root(number)
    } else {
        Arrival::Inlet { inlet, generation, number }
    };
    Work { ticket: process.begin(arrival, message.id), message }
}

fn process_mut(processes: &mut Slab<Process>, id: ProcessId) -> Option<&mut Process> {
    processes.get_mut(id.index).filter(|process| process.run == id.run)
}

/// Marks a message as failed. The first reason wins.
fn fail(process: &mut Process, ticket: Ticket, why: &Cause) {
    if let Some(begun) = process.begun(ticket) {
        begun.failure.get_or_insert_with(|| why.clone());
    }
}
