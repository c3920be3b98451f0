//! The receiver's side of an edge.
//!
//! A sender that was lost has a successor, which sends again what was unfinished. What the lost one had sent and nobody has
//! begun is dropped then; and nothing of the successor's begins before what was begun of the lost one's is finished, so
//! that no message is handled twice at the same time. On an edge of a cycle only the same message waits: others may be what
//! came of the one that is waited for. The shards of a resharded sender are the successors of all its former shards.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::Epoch;

use super::{
    frame::{Handle, Note, Progress, RunId, Sender},
    numbers::DoneNumbers,
    outlet::Numbered,
};
use crate::message::{Cause, Message, MessageId};

/// How many begun messages of earlier senders are unfinished, by generation.
pub(super) type Orphans = BTreeMap<u64, u32>;

/// See the module.
#[derive(Debug)]
pub(super) struct Inlet {
    /// The process that receives, by its place.
    pub(super) to: usize,
    pub(super) from: Sender,
    /// On an edge of a cycle messages finish one by one: one may wait for a later one.
    pub(super) is_cyclic: bool,
    /// How many messages a sender may leave unfinished.
    pub(super) unfinished_max: u64,
    /// Whether it takes messages. Not while its partition is about to move.
    pub(super) is_taking: bool,
    /// Whether the sender was asked over this route to confirm that it has heard everything.
    pub(super) is_closing: bool,
    /// Whether, when closing, it reports nothing that finished after an unfinished message. That one may have been handled
    /// before a finished one with the same key, and redelivering it alone would reorder them.
    pub(super) hides_gaps: bool,
    /// Whether it has confirmed that, or is gone.
    pub(super) is_closed: bool,
    /// Of a caller: whether it was without a link when callers were looked at last.
    pub(super) is_deserted: bool,
    pub(super) route: ReturnRoute,
    /// Whether its link knows that there is progress to tell.
    pub(super) is_queued: bool,
    /// The highest epoch of the sender's partition. No lower one is accepted.
    epoch: Epoch,
    sender: Option<RunId>,
    /// Of this run of the sender; others of the same edge have other numbers.
    pub(super) generation: u64,
    received: u64,
    finished: DoneNumbers,
    begun: u32,
    pub(super) orphans: Orphans,
    /// What was received and must wait: for orphans, or because the partition is about to move.
    held: VecDeque<(u64, Message)>,
    /// What was not confirmed by the sender, which has forgotten everything below what it keeps.
    notes: VecDeque<(u64, Note)>,
    /// How many of the notes were told over this route.
    notes_told: usize,
    also_told: Vec<u64>,
}

/// How progress gets back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReturnRoute {
    /// Not at all.
    Closed,
    /// To an outlet of this worker, by its place.
    Here(usize),
    /// Over a link.
    Link(usize, Handle),
}

/// What is to be done with a message that was received.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// It may begin.
    Ready,
    /// It waits in the inlet, is known, or came after a gap.
    NotNow,
}

impl Inlet {
    pub(super) fn new(to: usize, from: Sender, epoch: Epoch) -> Self {
        Self {
            to,
            from,
            is_cyclic: false,
            unfinished_max: u64::MAX,
            is_taking: true,
            is_closing: false,
            hides_gaps: false,
            is_closed: false,
            is_deserted: false,
            route: ReturnRoute::Closed,
            is_queued: false,
            epoch,
            sender: None,
            generation: 0,
            received: 0,
            finished: DoneNumbers::default(),
            begun: 0,
            orphans: BTreeMap::new(),
            held: VecDeque::new(),
            notes: VecDeque::new(),
            notes_told: 0,
            also_told: Vec::new(),
        }
    }

    /// The sender's partition has this epoch: from now on no lower one is accepted.
    pub(super) fn raise_epoch(&mut self, epoch: Epoch) {
        self.epoch = self.epoch.max(epoch);
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// A sender opens the edge. True: it is another run than before, and this is the number of its generation; what was
    /// received and not begun is to be dropped.
    pub(super) fn open(&mut self, run: RunId, first: u64, generation: u64) -> bool {
        (self.is_closing, self.is_closed) = (false, false);
        self.notes_told = 0;
        self.also_told.clear();
        if self.sender == Some(run) {
            return false;
        }
        if self.begun > 0 {
            self.orphans.insert(self.generation, self.begun);
        }
        let before = first - 1;
        self.sender = Some(run);
        self.generation = generation;
        self.received = before;
        self.finished = DoneNumbers::up_to(before);
        self.begun = 0;
        self.held.clear();
        self.notes.clear();
        true
    }

    /// The sender is gone: what its successors must wait for.
    pub(super) fn into_orphans(mut self) -> Orphans {
        self.orphans.extend((self.begun > 0).then_some((self.generation, self.begun)));
        self.orphans
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// The sender keeps nothing below this number: it has heard what came of it.
    pub(super) fn forget_below(&mut self, first: u64) {
        let (mut at, mut told) = (0, 0);
        self.notes.retain(|(number, _)| {
            let stays = *number >= first;
            told += usize::from(stays && at < self.notes_told);
            at += 1;
            stays
        });
        self.notes_told = told;
    }

    /// Takes a message in. `is_begun`: whether a lost sender had sent this very message, and it is not finished.
    pub(super) fn receive(
        &mut self,
        numbered: &Numbered,
        is_begun: impl FnOnce(&Orphans, MessageId) -> bool,
    ) -> Received {
        let Numbered { after, number, message } = numbered;
        if !self.is_taking || *after > self.received || *number <= self.received {
            return Received::NotNow;
        }
        // Those that were left out are finished.
        if self.has_unfinished() {
            for left_out in self.received + 1..*number {
                self.finished.insert(left_out);
            }
        } else {
            self.finished = DoneNumbers::up_to(number - 1);
        }
        self.received = *number;
        if self.orphans.is_empty() || (self.is_cyclic && !is_begun(&self.orphans, message.id)) {
            return Received::Ready;
        }
        self.held.push_back((*number, message.clone()));
        Received::NotNow
    }

    /// How many messages are unfinished at most, if those from `first` to `last` are taken in.
    pub(super) fn unfinished_with(&self, first: u64, last: u64) -> u64 {
        let low = self.finished.low();
        // What the sender leaves out was finished before the partition came here.
        let finished = if self.has_unfinished() { low } else { low.max(first.saturating_sub(1)) };
        last.saturating_sub(finished)
    }

    /// Whether something is unfinished that this run of the sender has sent.
    fn has_unfinished(&self) -> bool {
        self.finished.low() < self.received
    }

    /// Puts aside what was received and not begun, in order: the partition is about to move.
    pub(super) fn hold(&mut self, waiting: impl Iterator<Item = (u64, Message)>) {
        let mut all: VecDeque<_> = waiting.collect();
        all.append(&mut self.held);
        self.held = all;
    }

    /// Whether the sender has heard everything that there is to hear.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_closed || self.sender.is_none() || matches!(self.route, ReturnRoute::Here(_))
    }

    /// Whether there are notes that the sender has not heard over this route.
    pub(super) fn has_notes(&self) -> bool {
        self.notes_told < self.notes.len()
    }

    /// Whether nothing that it has received is unfinished.
    pub(super) fn is_idle(&self) -> bool {
        self.orphans.is_empty() && !self.has_unfinished()
    }

    /// What was held and may begin now. `is_begun`: as for [`Inlet::receive`].
    pub(super) fn release_held(
        &mut self,
        is_begun: impl Fn(&Orphans, MessageId) -> bool,
    ) -> VecDeque<(u64, Message)> {
        if !self.is_taking || (!self.is_cyclic && !self.orphans.is_empty()) {
            return VecDeque::new();
        }
        let held = std::mem::take(&mut self.held);
        let (free, held) = held.into_iter().partition(|(_, it)| !is_begun(&self.orphans, it.id));
        self.held = held;
        free
    }

    /// Whether a message that was begun is unfinished.
    pub(super) fn has_begun(&self) -> bool {
        self.begun > 0
    }

    pub(super) fn begin(&mut self) {
        self.begun += 1;
    }

    /// A message of an earlier sender is finished. True: this inlet waited for it, and held messages may be free now.
    pub(super) fn finish_orphan(&mut self, generation: u64) -> bool {
        let Some(left) = self.orphans.get_mut(&generation) else { return false };
        *left -= 1;
        if *left == 0 {
            self.orphans.remove(&generation);
        }
        true
    }

    /// A message of the current sender is finished. True: there is something to tell the sender.
    pub(super) fn finish(&mut self, number: u64, failure: Option<Cause>) -> bool {
        self.begun -= 1;
        let failed = failure.is_some();
        self.notes.extend(failure.map(|why| (number, Note::Failed(why))));
        self.finished.insert(number) || self.is_cyclic || failed
    }

    /// A message that was begun is answered. True: there is something to tell the sender.
    pub(super) fn answer(&mut self, generation: u64, number: u64, note: Note) -> bool {
        let is_current = generation == self.generation;
        if is_current {
            self.notes.push_back((number, note));
        }
        is_current
    }

    /// What the sender has not heard over this route, with notes of about so many bytes at most. What is finished is told
    /// with the last of the notes, since the sender forgets it then.
    pub(super) fn progress(&mut self, handle: Handle, bytes_max: u64) -> Progress {
        let (mut notes, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some((number, note)) = self.notes.get(self.notes_told)
        {
            bytes += note.size();
            notes.push((*number, note.clone()));
            self.notes_told += 1;
        }
        if self.notes_told < self.notes.len() {
            return Progress { handle, notes, finished: 0, also: Vec::new() };
        }
        let mut also = Vec::new();
        // At the end, too, or what was finished before an older message that was never begun would come again.
        if self.is_cyclic || self.is_closing && !self.hides_gaps {
            let done: Vec<u64> = self.finished.above().collect();
            also = done
                .iter()
                .filter(|it| self.also_told.binary_search(it).is_err())
                .copied()
                .collect();
            self.also_told = done;
        }
        Progress { handle, notes, finished: self.finished.low(), also }
    }
}
