//! The sender's side of an edge.
//!
//! ```text
//!        first            sent            admitted          end
//!          | unfinished     | may be sent    | waits for room |
//!  numbers |--------------->|--------------->|--------------->|
//! ```
//!
//! Invariants: a message is kept until everything that came of it is finished; what has a place in the window is first to
//! last without a gap; the numbers of a run never start again.

use std::collections::VecDeque;

use quorate_core::{
    Epoch, Name,
    mutation::{Mutation, planted},
};

use super::{frame::Handle, link::PeerId, process::Ticket, window::Window};
use crate::message::Message;

/// See the module.
#[derive(Debug)]
pub(super) struct Outlet {
    /// The process that sends, by its place.
    pub(super) from: usize,
    /// The process that receives.
    pub(super) to: Name,
    /// The window that it takes part in, by its place. None on an edge of a cycle: the window of the edge that leads into
    /// the cycle bounds it.
    pub(super) window: Option<usize>,
    /// Where its receiver is.
    pub(super) target: Target,
    pub(super) route: Route,
    /// Whether its link knows that it has something to send.
    pub(super) is_queued: bool,
    /// Whether its process knows that something waits for room.
    pub(super) is_full: bool,
    /// Whether it stands in the line for room in its window.
    pub(super) is_in_line: bool,
    kept: VecDeque<Kept>,
    /// How many messages it was given, and their size.
    given: (u64, u64),
    first: u64,
    admitted: u64,
    sent: u64,
    /// The number that the receiver has, or will have, of this run.
    before: u64,
    /// How many messages the receiver allows to be unfinished.
    unfinished_max: u64,
}

#[derive(Debug)]
struct Kept {
    message: Message,
    /// Which message of the sending process it came of.
    parent: Ticket,
    is_finished: bool,
    /// When it was sent, by the flow's time.
    at_ms: u64,
}

/// A message with its number on an edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Numbered {
    /// The number that was sent before; those between are finished.
    pub(super) after: u64,
    pub(super) number: u64,
    pub(super) message: Message,
}

/// Where the receiver of an edge is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// Nobody knows.
    Unknown,
    /// In this worker.
    Here,
    /// At another worker, which owns the partition in this epoch.
    Peer(PeerId, Epoch),
}

/// How messages get there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// Not at all.
    Closed,
    /// To an inlet of this worker, by its place.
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
            is_in_line: false,
            kept: VecDeque::new(),
            given: (0, 0),
            first: 1,
            admitted: 1,
            sent: 1,
            before: 0,
            unfinished_max: u64::MAX,
        }
    }

    /// The lowest number that is unfinished.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Keeps a message to be sent.
    pub(super) fn push(&mut self, message: Message, parent: Ticket, at_ms: u64) {
        self.given = (self.given.0 + 1, self.given.1 + message.size());
        self.kept.push_back(Kept { message, parent, is_finished: false, at_ms });
    }

    /// How many messages it was given, and their size.
    pub(super) fn counts(&self) -> (u64, u64) {
        self.given
    }

    /// How many messages are kept.
    pub(super) fn unfinished_count(&self) -> u64 {
        self.kept.len() as u64
    }

    /// When the oldest of them was sent.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.kept.front().map(|kept| kept.at_ms)
    }

    /// Whether something waits for room in the window.
    pub(super) fn waits(&self) -> bool {
        self.admitted < self.first + self.kept.len() as u64
    }

    /// Gives places to what waits, as far as there are some.
    pub(super) fn admit(&mut self, place: usize, mut window: Option<&mut Window>) {
        while let Some(next) = self.at(self.admitted) {
            let is_first = self.admitted == self.first;
            let size = self.kept[next].message.size();
            if !is_first && window.as_mut().is_some_and(|window| !window.take(place, size)) {
                return;
            }
            self.admitted += 1;
        }
    }

    /// The sizes of what has a place in the window.
    pub(super) fn admitted_sizes(&self) -> impl Iterator<Item = u64> {
        let admitted = self.at_or_end(self.admitted);
        self.kept.range(..admitted).map(|kept| kept.message.size())
    }

    /// The next message to be sent over the route. What is finished already is left out.
    pub(super) fn next_to_send(&mut self) -> Option<Numbered> {
        while self.has_more() {
            let number = self.sent;
            let kept = &self.kept[self.at(number)?];
            self.sent += 1;
            if !kept.is_finished {
                let after = std::mem::replace(&mut self.before, number);
                return Some(Numbered { after, number, message: kept.message.clone() });
            }
        }
        None
    }

    /// Whether something can be sent now.
    pub(super) fn has_more(&self) -> bool {
        self.sent < self.admitted && self.sent - self.first < self.unfinished_max
    }

    /// The receiver says what it has, and how much may be unfinished.
    pub(super) fn accepted(&mut self, received: u64, unfinished_max: u64) {
        if !planted(Mutation::ForgottenResend) {
            self.sent = received.saturating_add(1).clamp(self.first, self.admitted);
        }
        self.before = received;
        self.unfinished_max = unfinished_max.max(1);
    }

    /// The highest number that was sent.
    pub(super) fn last_sent(&self) -> u64 {
        self.sent - 1
    }

    /// A message that was not finished yet.
    pub(super) fn parent_of(&self, number: u64) -> Option<Ticket> {
        self.kept.get(self.at(number)?).filter(|kept| !kept.is_finished).map(|kept| kept.parent)
    }

    /// One message is finished. Gives what it came of, the first time.
    pub(super) fn finish(&mut self, number: u64) -> Option<Ticket> {
        let at = self.at(number)?;
        let kept = &mut self.kept[at];
        (!std::mem::replace(&mut kept.is_finished, true)).then_some(kept.parent)
    }

    /// Forgets what is finished, up to the first that is not. Gives how many bytes that were.
    pub(super) fn forget_finished(&mut self, place: usize, mut window: Option<&mut Window>) -> u64 {
        let mut bytes = 0;
        while self.kept.front().is_some_and(|kept| kept.is_finished) {
            bytes += self.kept.pop_front().map_or(0, |kept| kept.message.size());
            self.first += 1;
            self.admitted = self.admitted.max(self.first);
            self.sent = self.sent.max(self.first);
            let next = self.kept.front().filter(|_| self.admitted > self.first);
            let next = next.map(|kept| kept.message.size());
            if let Some((window, next)) = window.as_mut().zip(next) {
                window.release(place, next);
            }
        }
        bytes
    }

    /// Everything that is unfinished, with what it came of.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = (Ticket, Message)> {
        self.kept
            .iter()
            .filter(|kept| !kept.is_finished)
            .map(|kept| (kept.parent, kept.message.clone()))
    }

    /// The bytes of everything that is kept.
    pub(super) fn bytes(&self) -> u64 {
        self.kept.iter().map(|kept| kept.message.size()).sum()
    }

    fn at(&self, number: u64) -> Option<usize> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        (at < self.kept.len()).then_some(at)
    }

    fn at_or_end(&self, number: u64) -> usize {
        self.at(number).unwrap_or(self.kept.len())
    }
}
