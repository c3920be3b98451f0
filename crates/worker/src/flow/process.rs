//! The flow state of one process: its input queue, its begun messages and its edges.
//!
//! A begun message is finished when it has been handled and all its outputs are finished.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::Waker,
};

use bytes::Bytes;
use quorate_core::{
    Epoch, Name,
    internal::{Shard, logical_name},
    store::mutation::{Mutation, planted},
};
use slab::Slab;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    callers::Recording,
    frame::{RunId, Sender},
    inlet::Orphans,
    routing::Routing,
    self_addressed::SelfAddressed,
};
use crate::message::{Cause, Message, MessageId};

/// How many waiting messages are searched for one whose key is free.
const LOOKAHEAD_MAX: usize = 4_096;

/// The qualified name of a process.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessName {
    /// The network that contains the process.
    pub network: Name,
    /// The name of the process within the network.
    pub process: Name,
}

impl ProcessName {
    /// Returns the logical process: the one that this is a shard of, or itself if unsharded.
    pub(crate) fn logical(&self) -> Self {
        Self { network: self.network.clone(), process: logical_name(&self.process) }
    }
}

/// Identifies a begun message within its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(usize);

/// A running process, or a caller, within a flow.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) name: ProcessName,
    pub(super) shard: Shard,
    /// The identity under which the process opens its edges.
    pub(super) sender: Sender,
    /// Whether its partition is about to move.
    pub(super) is_moving: bool,
    /// Whether messages from callers are refused, because the network is being suspended.
    pub(super) holds_callers: bool,
    pub(super) recording: Recording,
    /// A reference count: each instance that waits for a quota holds a clone.
    pub(super) starved: Arc<()>,
    pub(super) run: RunId,
    pub(super) epoch: Epoch,
    /// The outgoing edges, by receiver.
    pub(super) outlets: BTreeMap<Name, OutEdge>,
    /// The outgoing edges, grouped by logical receiver.
    pub(super) receivers: BTreeMap<Name, Receiver>,
    /// The slab indexes of the inlets, by sender.
    pub(super) inlets: BTreeMap<Sender, usize>,
    /// The number of outlets that wait for capacity. No message begins while it is above 0.
    pub(super) full_outlets: usize,
    /// How many messages are being handled.
    handling: usize,
    /// The numbers of successfully handled and of failed messages.
    pub(super) counts: (u64, u64),
    /// The number of messages received from callers.
    pub(super) arrived: u64,
    begun: Slab<Begun>,
    pub(super) queue: Queue,
    pub(super) roots: Roots,
    pub(super) self_addressed: SelfAddressed,
    pub(super) routing: Routing,
}

/// An outgoing edge of a process.
#[derive(Debug)]
pub(super) struct OutEdge {
    /// The slab index of the edge's outlet.
    pub(super) outlet: usize,
    pub(super) port: Arc<str>,
    pub(super) share: Share,
}

/// The edges to the shards of a process, or the one edge to a process without shards.
#[derive(Debug)]
pub(super) struct Receiver {
    pub(super) port: Arc<str>,
    pub(super) share: Share,
    /// The slab indexes of the outlets, by shard.
    outlets: Vec<usize>,
}

impl Receiver {
    /// Returns the outlet to the shard that owns `key`.
    pub(super) fn outlet(&self, key: &[u8]) -> usize {
        let count = u32::try_from(self.outlets.len()).unwrap_or(u32::MAX);
        self.outlets[Shard::of_key(key, count).index as usize]
    }
}

/// How the outputs on a port are distributed among its edges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Share {
    /// Broadcast: every edge with this mode gets a copy.
    #[default]
    Copy,
    /// Hash partitioning: the key selects one of the edges with this mode.
    Key,
}

/// A message that was begun and is not finished.
#[derive(Debug)]
pub(super) struct Begun {
    pub(super) arrival: Arrival,
    id: MessageId,
    /// The number of unfinished parts: one for the handler, plus one per output and edge.
    pending_parts: u32,
    pub(super) failure: Option<Cause>,
    /// The other members of this message's batch, which share its result.
    pub(super) followers: Vec<Ticket>,
}

/// Where a message came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    /// From an edge: the inlet's slab index, the sender's generation and the sequence number.
    Inlet { inlet: usize, generation: u64, number: u64 },
    /// Submitted by this process itself, with its sequence number.
    Root(u64),
}

/// A message that was received and not begun.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) inlet: usize,
    pub(super) generation: u64,
    pub(super) number: u64,
    pub(super) message: Message,
}

/// The results of the messages that a source or caller has submitted.
#[derive(Debug, Default)]
pub(super) struct Roots {
    pub(super) last: u64,
    pub(super) events: VecDeque<(u64, RootEvent)>,
    pub(super) waker: Option<Waker>,
}

/// An outcome of a submitted message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RootEvent {
    /// A process responded with this data.
    Answered(Bytes),
    /// The message and all its downstream messages are finished. `Some` holds the first failure.
    Finished(Option<Cause>),
}

impl Process {
    pub(super) fn new(name: ProcessName, sender: Sender, run: RunId) -> Self {
        Self {
            shard: Shard::of(&name.process),
            name,
            sender,
            is_moving: false,
            holds_callers: false,
            recording: Recording::default(),
            starved: Arc::default(),
            run,
            epoch: Epoch::default(),
            outlets: BTreeMap::new(),
            receivers: BTreeMap::new(),
            inlets: BTreeMap::new(),
            full_outlets: 0,
            handling: 0,
            counts: (0, 0),
            arrived: 0,
            begun: Slab::new(),
            queue: Queue::default(),
            roots: Roots::default(),
            self_addressed: SelfAddressed::default(),
            routing: Routing::default(),
        }
    }

    /// Records a message as begun, and returns its ticket.
    pub(super) fn begin(&mut self, arrival: Arrival, id: MessageId) -> Ticket {
        self.handling += 1;
        Ticket(self.begun.insert(Begun {
            arrival,
            id,
            pending_parts: 1,
            failure: None,
            followers: Vec::new(),
        }))
    }

    /// Returns whether a message with this id, from one of these sender generations, has begun and
    /// is unfinished.
    pub(super) fn has_begun_of(&self, generations: &Orphans, id: MessageId) -> bool {
        self.begun.iter().any(|(_, begun)| match begun.arrival {
            Arrival::Inlet { generation, .. } => {
                begun.id == id && generations.contains_key(&generation)
            }
            Arrival::Root(_) => false,
        })
    }

    /// Whether everything that was begun is finished.
    pub(super) fn is_idle(&self) -> bool {
        self.begun.is_empty() && self.self_addressed.unretired == 0
    }

    /// Whether a message was handled and waits for its downstream messages.
    pub(super) fn awaits_downstream(&self) -> bool {
        self.begun.len() > self.handling
    }

    pub(super) fn begun(&mut self, ticket: Ticket) -> Option<&mut Begun> {
        self.begun.get_mut(ticket.0)
    }

    /// Records that a handler has returned, and applies a pending change of the instance count if
    /// no other is running.
    pub(super) fn handled(&mut self, is_done: bool) {
        self.handling -= 1;
        let (done, failed) = &mut self.counts;
        *(if is_done { done } else { failed }) += 1;
        if self.handling == 0 {
            self.queue.run_steps();
        }
    }

    /// Returns whether no handler is running.
    pub(super) fn is_quiet(&self) -> bool {
        self.handling == 0
    }

    /// Finishes one part of a message. Removes and returns the message if that was the last part.
    pub(super) fn part_finished(&mut self, ticket: Ticket) -> Option<Begun> {
        let begun = self.begun.get_mut(ticket.0)?;
        begun.pending_parts =
            if planted(Mutation::FinishedEarly) { 0 } else { begun.pending_parts - 1 };
        (begun.pending_parts == 0).then(|| self.begun.remove(ticket.0))
    }

    /// Derives the receivers from the outlets.
    pub(super) fn group_outlets(&mut self) {
        let mut exits: Vec<_> = self.outlets.iter().collect();
        exits.sort_by_cached_key(|(to, _)| Shard::of(to));
        self.receivers.clear();
        for (to, OutEdge { outlet, port, share }) in exits {
            let new = || Receiver { port: port.clone(), share: *share, outlets: Vec::new() };
            self.receivers.entry(logical_name(to)).or_insert_with(new).outlets.push(*outlet);
        }
    }

    /// Returns the receivers on `port` that have this distribution mode.
    pub(super) fn receivers(&self, port: &str, share: Share) -> impl Iterator<Item = &Receiver> {
        self.receivers.values().filter(move |it| it.share == share && *it.port == *port)
    }

    /// Returns the outlet for `key` among the edges that share `port` by key.
    pub(super) fn keyed_exit(&self, port: &str, key: &[u8]) -> Option<usize> {
        let count = Some(self.receivers(port, Share::Key).count()).filter(|count| *count > 0)?;
        Some(self.receivers(port, Share::Key).nth(bucket(xxh3_64(key), count))?.outlet(key))
    }
}

impl Begun {
    /// Counts one more output that must finish.
    pub(super) fn add_part(&mut self) {
        self.pending_parts += 1;
    }
}

/// The input queue of a process. Each key is pinned to one instance.
#[derive(Debug)]
pub(super) struct Queue {
    /// One queue per instance. Each message carries its arrival number.
    keyed: Vec<VecDeque<(u64, Waiting)>>,
    shared: VecDeque<(u64, Waiting)>,
    arrivals: u64,
    /// Whether the empty key is pinned to one instance like any other, because the process has
    /// state.
    pub(super) pins_keyless: bool,
    /// The desired number of instances, applied once no handler is running.
    wanted: usize,
    wakers: Vec<Option<Waker>>,
}

impl Default for Queue {
    fn default() -> Self {
        let (keyed, wakers) = (vec![VecDeque::new()], vec![None]);
        Self { keyed, shared: VecDeque::new(), arrivals: 0, pins_keyless: false, wanted: 1, wakers }
    }
}

impl Queue {
    /// Sets the desired number of instances.
    pub(super) fn set_instances(&mut self, count: usize, is_quiet: bool) {
        self.wanted = count.max(1);
        if is_quiet {
            self.run_steps();
        }
    }

    /// Returns whether messages may begin: false while a change of the instance count is pending.
    pub(super) fn is_settled(&self) -> bool {
        self.wanted == self.keyed.len()
    }

    fn run_steps(&mut self) {
        if self.is_settled() {
            return;
        }
        let waiting = self.take_all(|_| true);
        self.keyed = (0..self.wanted).map(|_| VecDeque::new()).collect();
        // Wake removed instances too, so that they exit.
        self.wakers.iter_mut().filter_map(Option::take).for_each(Waker::wake);
        self.wakers.resize(self.wanted, None);
        for (_, one) in waiting {
            self.push(one);
        }
    }

    pub(super) fn push(&mut self, waiting: Waiting) -> Option<Waker> {
        self.arrivals += 1;
        let entry = (self.arrivals, waiting);
        let key = &entry.1.message.key;
        if key.is_empty() && !self.pins_keyless {
            self.shared.push_back(entry);
            return self.wakers.iter_mut().find_map(Option::take);
        }
        let instance = instance_of(key, self.keyed.len());
        self.keyed[instance].push_back(entry);
        self.wakers.get_mut(instance)?.take()
    }

    /// Takes the oldest message that an instance may handle.
    pub(super) fn pop(&mut self, instance: usize) -> Option<Waiting> {
        let keyed = self.keyed.get_mut(instance)?;
        let of_key = keyed.front().map_or(u64::MAX, |(at, _)| *at);
        let of_all = self.shared.front().map_or(u64::MAX, |(at, _)| *at);
        let next = if of_key < of_all { keyed.pop_front() } else { self.shared.pop_front() };
        next.map(|(_, waiting)| waiting)
    }

    /// Takes an instance's oldest message whose key `claim` accepts. Messages that any instance may
    /// handle need no claim.
    pub(super) fn pop_claimed(
        &mut self,
        instance: usize,
        claim: impl Fn(&Bytes) -> bool,
    ) -> Option<Waiting> {
        let keyed = self.keyed.get_mut(instance)?;
        let of_all = self.shared.front().map_or(u64::MAX, |(at, _)| *at);
        let mut older = keyed.iter().take(LOOKAHEAD_MAX).take_while(|(at, _)| *at < of_all);
        let next = match older.position(|(_, waiting)| claim(&waiting.message.key)) {
            Some(at) => keyed.remove(at),
            None => self.shared.pop_front(),
        };
        next.map(|(_, waiting)| waiting)
    }

    /// Returns the queued messages, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Waiting> + Clone {
        self.keyed.iter().chain([&self.shared]).flatten().map(|(_, waiting)| waiting)
    }

    /// Returns the number of queued messages.
    pub(super) fn len(&self) -> usize {
        self.shared.len() + self.keyed.iter().map(VecDeque::len).sum::<usize>()
    }

    /// Estimates how many of the queued messages an instance will get.
    pub(super) fn share_of(&self, instance: usize) -> usize {
        let keyed = self.keyed.get(instance).map_or(0, VecDeque::len);
        keyed + self.shared.len().div_ceil(self.keyed.len())
    }

    /// Removes the messages that `fits` accepts, keyed by arrival order.
    pub(super) fn take_all(&mut self, fits: impl Fn(&Waiting) -> bool) -> BTreeMap<u64, Waiting> {
        let mut taken = BTreeMap::new();
        for queue in self.keyed.iter_mut().chain([&mut self.shared]) {
            let (out, stay): (Vec<_>, Vec<_>) =
                std::mem::take(queue).into_iter().partition(|(_, waiting)| fits(waiting));
            taken.extend(out);
            queue.extend(stay);
        }
        taken
    }

    /// Removes those of an instance's messages that `fits` accepts.
    pub(super) fn take_of(
        &mut self,
        instance: usize,
        fits: impl Fn(&Waiting) -> bool,
    ) -> Vec<Waiting> {
        let (count, shares_keyless) = (self.keyed.len(), !self.pins_keyless);
        let is_own =
            |key: &Bytes| key.is_empty() && shares_keyless || instance_of(key, count) == instance;
        self.take_all(|it| is_own(&it.message.key) && fits(it)).into_values().collect()
    }

    /// Registers the waker of an idle instance.
    pub(super) fn park(&mut self, instance: usize, waker: &Waker) {
        // A new instance may park before the change of the instance count is applied.
        if instance >= self.wakers.len() {
            self.wakers.resize(instance + 1, None);
        }
        self.wakers[instance] = Some(waker.clone());
    }

    /// Returns whether the instance exists, once any pending change is applied.
    pub(super) fn has_instance(&self, instance: usize) -> bool {
        instance < self.wanted
    }

    /// Moves the wakers of all instances into `to`.
    pub(super) fn take_wakers(&mut self, to: &mut Vec<Waker>) {
        to.extend(self.wakers.iter_mut().filter_map(Option::take));
    }
}

/// Returns the instance that owns a key. The hash is independent of those that choose keyed targets
/// and shards: with the same one, each of two targets with two instances would leave one idle.
fn instance_of(key: &[u8], count: usize) -> usize {
    bucket(xxh3_64_with_seed(key, 1), count)
}

fn bucket(hash: u64, count: usize) -> usize {
    let of = u64::try_from(count.max(1)).unwrap_or(1);
    usize::try_from(hash % of).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        task::Wake,
    };

    use super::*;

    #[derive(Default)]
    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn new_instances_are_woken_when_there_is_room_for_them() {
        let (mut queue, flag) = (Queue::default(), Arc::new(Flag::default()));
        queue.set_instances(3, false);
        queue.park(2, &Waker::from(flag.clone()));
        assert!(!flag.0.load(Ordering::Relaxed));
        queue.set_instances(3, true);
        assert!(flag.0.load(Ordering::Relaxed));
    }
}
