//! The sender's side of an edge.
//!
//! ```text
//!        first            sent            admitted          end
//!          | unacknowledged | may be sent    | backpressured  |
//!  numbers |--------------->|--------------->|--------------->|
//! ```
//!
//! Invariants: a message is retained until it and all its downstream messages are finished; the
//! messages admitted to the window are a contiguous range from `first`; sequence numbers never
//! restart within a run.

use std::collections::VecDeque;

use quorate_core::{
    Epoch, Name,
    store::mutation::{Mutation, planted},
};

use super::{frame::Handle, link::PeerId, process::Ticket, window::Window};
use crate::message::Message;

/// The sending end of an edge: numbers messages and retains them until they are acknowledged.
#[derive(Debug)]
pub(super) struct Outlet {
    /// The slab index of the sending process.
    pub(super) from: usize,
    /// The receiving process.
    pub(super) to: Name,
    /// The slab index of the edge's window. `None` on an edge of a cycle, which is bounded by the
    /// window of the edge that enters the cycle.
    pub(super) window: Option<usize>,
    /// The location of the receiver.
    pub(super) target: Target,
    pub(super) route: Route,
    /// Whether the outlet is in its link's ready queue.
    pub(super) is_queued: bool,
    /// Whether the outlet is counted in its process's `full_outlets`.
    pub(super) is_full: bool,
    /// Whether the outlet is queued for capacity in its window.
    pub(super) is_waiting_for_window: bool,
    retained: VecDeque<Retained>,
    /// The total count and size of the messages ever pushed.
    totals: (u64, u64),
    first: u64,
    admitted: u64,
    sent: u64,
    /// The highest sequence number of this run that the receiver has, or will have.
    before: u64,
    /// The receiver's limit on in-flight messages.
    unfinished_max: u64,
}

#[derive(Debug)]
struct Retained {
    message: Message,
    /// The input message that this is an output of.
    parent: Ticket,
    is_finished: bool,
    /// When the message was pushed, by the flow's clock.
    at_ms: u64,
}

/// A message with its sequence number on an edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Numbered {
    /// The previously sent sequence number. Numbers in between are finished.
    pub(super) after: u64,
    pub(super) number: u64,
    pub(super) message: Message,
}

/// The location of an edge's receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// The receiver has no known owner.
    Unknown,
    /// In this worker.
    Here,
    /// At another worker, which owns the partition in this epoch.
    Peer(PeerId, Epoch),
}

/// The path by which messages reach the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// No path.
    Closed,
    /// To a local inlet, by slab index.
    Here(usize),
    /// Over a link, once the receiver has accepted.
    Opening(usize, Handle),
    /// Over a link.
    Open(usize, Handle),
}

impl Outlet {
    pub(super) fn new(from: usize, to: Name) -> Self {
        Self {
            from,
            to,
            window: None,
            target: Target::Unknown,
            route: Route::Closed,
            is_queued: false,
            is_full: false,
            is_waiting_for_window: false,
            retained: VecDeque::new(),
            totals: (0, 0),
            first: 1,
            admitted: 1,
            sent: 1,
            before: 0,
            unfinished_max: u64::MAX,
        }
    }

    /// Returns the lowest unfinished sequence number.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Appends a message to the send buffer.
    pub(super) fn push(&mut self, message: Message, parent: Ticket, at_ms: u64) {
        self.totals = (self.totals.0 + 1, self.totals.1 + message.size());
        self.retained.push_back(Retained { message, parent, is_finished: false, at_ms });
    }

    /// Returns the total count and size of the messages ever pushed.
    pub(super) fn counts(&self) -> (u64, u64) {
        self.totals
    }

    /// Returns the number of retained messages.
    pub(super) fn unfinished_count(&self) -> u64 {
        self.retained.len() as u64
    }

    /// Returns when the oldest retained message was pushed.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.retained.front().map(|retained| retained.at_ms)
    }

    /// Returns whether a message is waiting for capacity in the window.
    pub(super) fn waits(&self) -> bool {
        self.admitted < self.first + self.retained.len() as u64
    }

    /// Admits waiting messages to the window, in order, while it has capacity.
    pub(super) fn admit(&mut self, index: usize, mut window: Option<&mut Window>) {
        while let Some(next) = self.at(self.admitted) {
            let is_first = self.admitted == self.first;
            let size = self.retained[next].message.size();
            if !is_first && window.as_mut().is_some_and(|window| !window.take(index, size)) {
                return;
            }
            self.admitted += 1;
        }
    }

    /// Returns the sizes of the admitted messages.
    pub(super) fn admitted_sizes(&self) -> impl Iterator<Item = u64> {
        let admitted = self.at_or_end(self.admitted);
        self.retained.range(..admitted).map(|retained| retained.message.size())
    }

    /// Returns the next message to send over the route, skipping those already finished.
    pub(super) fn next_to_send(&mut self) -> Option<Numbered> {
        while self.has_more() {
            let number = self.sent;
            let retained = &self.retained[self.at(number)?];
            self.sent += 1;
            if !retained.is_finished {
                let after = std::mem::replace(&mut self.before, number);
                return Some(Numbered { after, number, message: retained.message.clone() });
            }
        }
        None
    }

    /// Whether something can be sent now.
    pub(super) fn has_more(&self) -> bool {
        self.sent < self.admitted && self.sent - self.first < self.unfinished_max
    }

    /// Applies the receiver's accept: resumes after `received`, with a new in-flight limit.
    pub(super) fn accepted(&mut self, received: u64, unfinished_max: u64) {
        if !planted(Mutation::ForgottenResend) {
            self.sent = received.saturating_add(1).clamp(self.first, self.admitted);
        }
        self.before = received;
        self.unfinished_max = unfinished_max.max(1);
    }

    /// Returns the highest unfinished sequence number, or 0 if there is none.
    pub(super) fn last_unfinished(&self) -> u64 {
        let last = self.retained.iter().rposition(|retained| !retained.is_finished);
        last.map_or(0, |at| self.first + at as u64)
    }

    /// Returns the highest sequence number sent.
    pub(super) fn last_sent(&self) -> u64 {
        self.sent - 1
    }

    /// Returns the parent of message `number`, unless that message is finished.
    pub(super) fn parent_of(&self, number: u64) -> Option<Ticket> {
        self.retained
            .get(self.at(number)?)
            .filter(|retained| !retained.is_finished)
            .map(|retained| retained.parent)
    }

    /// Marks a message as finished. Returns its parent the first time only.
    pub(super) fn finish(&mut self, number: u64) -> Option<Ticket> {
        let at = self.at(number)?;
        let retained = &mut self.retained[at];
        (!std::mem::replace(&mut retained.is_finished, true)).then_some(retained.parent)
    }

    /// Discards the finished prefix of the buffer. Returns the bytes freed.
    pub(super) fn forget_finished(&mut self, index: usize, mut window: Option<&mut Window>) -> u64 {
        let mut bytes = 0;
        while self.retained.front().is_some_and(|retained| retained.is_finished) {
            bytes += self.retained.pop_front().map_or(0, |retained| retained.message.size());
            self.first += 1;
            self.admitted = self.admitted.max(self.first);
            self.sent = self.sent.max(self.first);
            let next = self.retained.front().filter(|_| self.admitted > self.first);
            let next = next.map(|retained| retained.message.size());
            if let Some((window, next)) = window.as_mut().zip(next) {
                window.release(index, next);
            }
        }
        bytes
    }

    /// Returns the unfinished messages, each with its parent.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (Ticket, Message)> {
        self.retained
            .iter()
            .filter(|retained| !retained.is_finished)
            .map(|retained| (retained.parent, retained.message.clone()))
    }

    /// Returns the total size of the retained messages.
    pub(super) fn bytes(&self) -> u64 {
        self.retained.iter().map(|retained| retained.message.size()).sum()
    }

    fn at(&self, number: u64) -> Option<usize> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        (at < self.retained.len()).then_some(at)
    }

    fn at_or_end(&self, number: u64) -> usize {
        self.at(number).unwrap_or(self.retained.len())
    }
}
