//! The receiver's side of an edge.
//!
//! A lost sender has a successor, which redelivers what was unfinished. The lost sender's messages
//! that have not begun are then dropped, and those that have begun become orphans. None of the
//! successor's messages begins until the orphans are finished, so that no message is handled twice
//! concurrently. On an edge of a cycle only a message with an orphan's id waits, since the others
//! may be downstream of that orphan. The shards of a resharded sender are the successors of all its
//! former shards.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::Epoch;

use super::{
    callers::{CallerEdge, Receipts},
    frame::{Handle, Note, Progress, RunId, Sender},
    numbers::DoneNumbers,
    outlet::Numbered,
};
use crate::message::{Cause, Message, MessageId};

/// The number of begun, unfinished messages from earlier runs of a sender, by generation.
pub(super) type Orphans = BTreeMap<u64, u32>;

/// The receiving end of an edge: deduplicates by sequence number and tracks acknowledgements.
#[derive(Debug)]
pub(super) struct Inlet {
    /// The slab index of the receiving process.
    pub(super) to: usize,
    pub(super) from: Sender,
    /// Whether messages are acknowledged individually. On a cycle, one may wait for a later one.
    pub(super) is_cyclic: bool,
    /// Maximum number of in-flight messages from the sender.
    pub(super) unfinished_max: u64,
    /// Whether the inlet accepts messages. False while its partition is about to move.
    pub(super) is_accepting: bool,
    /// Whether the sender was asked, over this route, to confirm that it has received all progress.
    pub(super) is_closing: bool,
    /// Whether, when closing, to withhold acknowledgements above an unfinished message. That
    /// message may have been handled before a finished one with the same key, and redelivering it
    /// alone would reorder them.
    pub(super) hides_gaps: bool,
    /// Whether the sender has confirmed the close, or is gone.
    pub(super) is_closed: bool,
    /// For a caller: whether it had no link at the last `forget_callers` pass.
    pub(super) was_disconnected: bool,
    /// `Some` if the sender is a caller, and the process records its callers.
    pub(super) caller: Option<CallerEdge>,
    pub(super) route: ReturnRoute,
    /// Whether the inlet is in its link's ready queue.
    pub(super) is_queued: bool,
    /// The highest known epoch of the sender's partition. Lower epochs are fenced out.
    epoch: Epoch,
    sender: Option<RunId>,
    /// Identifies the sender's current run. Each run on an edge has a different generation.
    pub(super) generation: u64,
    received: u64,
    finished: DoneNumbers,
    begun: u32,
    pub(super) orphans: Orphans,
    /// Received messages that must wait: for orphans, for their caller's record, or because the
    /// partition is about to move.
    held: VecDeque<(u64, Message)>,
    /// Failures and responses that the sender has not confirmed yet through `kept_from`.
    notes: VecDeque<(u64, Note)>,
    /// How many of `notes` were sent over this route.
    notes_sent: usize,
    selective_acks_sent: Vec<u64>,
}

/// The path by which progress returns to the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReturnRoute {
    /// No path.
    Closed,
    /// To a local outlet, by slab index.
    Here(usize),
    /// Over a link.
    Link(usize, Handle),
}

/// The inlet's verdict on a received message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// The message may be queued for the process.
    Ready,
    /// The message is held in the inlet, or was dropped: as a duplicate, after a gap, or because
    /// the inlet accepts nothing.
    NotNow,
}

impl Inlet {
    pub(super) fn new(to: usize, from: Sender, epoch: Epoch) -> Self {
        Self {
            to,
            from,
            is_cyclic: false,
            unfinished_max: u64::MAX,
            is_accepting: true,
            is_closing: false,
            hides_gaps: false,
            is_closed: false,
            was_disconnected: false,
            caller: None,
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
            notes_sent: 0,
            selective_acks_sent: Vec::new(),
        }
    }

    /// Raises the fencing epoch: senders with a lower one are rejected from now on.
    pub(super) fn raise_epoch(&mut self, epoch: Epoch) {
        self.epoch = self.epoch.max(epoch);
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Opens the edge for a sender. Returns true if `run` is a new run, which gets `generation`.
    /// The former run's queued messages must then be dropped.
    pub(super) fn open(&mut self, run: RunId, first: u64, generation: u64) -> bool {
        (self.is_closing, self.is_closed) = (false, false);
        self.notes_sent = 0;
        self.selective_acks_sent.clear();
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

    /// Consumes the inlet of a removed sender, and returns the orphans that its successors must
    /// wait for.
    pub(super) fn into_orphans(mut self) -> Orphans {
        self.orphans.extend((self.begun > 0).then_some((self.generation, self.begun)));
        self.orphans
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Returns the number up to which all messages are finished.
    pub(super) fn finished_to(&self) -> u64 {
        self.finished.low()
    }

    /// Returns whether the sender is a caller whose messages must wait for its record.
    pub(super) fn lacks_record(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| !caller.is_recorded)
    }

    /// Returns the finished messages that the caller has not confirmed.
    pub(super) fn receipts(&self) -> Receipts {
        let mut notes: BTreeMap<u64, Vec<Note>> = BTreeMap::new();
        for (number, note) in &self.notes {
            notes.entry(*number).or_default().push(note.clone());
        }
        let mut receipts = Receipts::new();
        for (number, submission) in self.caller.iter().flat_map(|caller| &caller.unconfirmed) {
            if self.finished.contains(*number) {
                receipts.insert(*submission, notes.remove(number).unwrap_or_default());
            }
        }
        receipts
    }

    /// Finishes a message that an earlier run has a receipt for, or that is refused. Returns whether it did.
    pub(super) fn finish_by_receipt(&mut self, number: u64, message: &Message) -> bool {
        let Some(notes) =
            self.caller.as_mut().and_then(|caller| caller.take_results(number, message))
        else {
            return false;
        };
        self.notes.extend(notes.into_iter().map(|note| (number, note)));
        self.finished.insert(number);
        true
    }

    /// Drops the notes below `first`: the sender retains nothing below it, so it has received them.
    pub(super) fn forget_below(&mut self, first: u64) {
        let (mut at, mut sent_count) = (0, 0);
        self.notes.retain(|(number, _)| {
            let stays = *number >= first;
            sent_count += usize::from(stays && at < self.notes_sent);
            at += 1;
            stays
        });
        self.notes_sent = sent_count;
        if let Some(caller) = &mut self.caller {
            caller.forget_below(first);
        }
    }

    /// Receives a message. `is_begun` returns whether an orphan has the same message id.
    pub(super) fn receive(
        &mut self,
        numbered: &Numbered,
        is_begun: impl FnOnce(&Orphans, MessageId) -> bool,
    ) -> Received {
        let Numbered { after, number, message } = numbered;
        if !self.is_accepting || *after > self.received || *number <= self.received {
            return Received::NotNow;
        }
        // Numbers that the sender skipped are already finished.
        if self.has_unfinished() {
            for left_out in self.received + 1..*number {
                self.finished.insert(left_out);
            }
        } else {
            self.finished = DoneNumbers::up_to(number - 1);
        }
        self.received = *number;
        if let Some(caller) = &mut self.caller {
            caller.receive(*number, message, self.unfinished_max);
        }
        let is_free =
            self.orphans.is_empty() || (self.is_cyclic && !is_begun(&self.orphans, message.id));
        if is_free && !self.lacks_record() {
            return Received::Ready;
        }
        self.held.push_back((*number, message.clone()));
        Received::NotNow
    }

    /// Returns an upper bound on the in-flight messages if `first` to `last` are accepted.
    pub(super) fn unfinished_with(&self, first: u64, last: u64) -> u64 {
        let low = self.finished.low();
        // Numbers that the sender skips were finished before the partition moved here.
        let finished = if self.has_unfinished() { low } else { low.max(first.saturating_sub(1)) };
        last.saturating_sub(finished)
    }

    /// Returns whether a message from the sender's current run is unfinished.
    fn has_unfinished(&self) -> bool {
        self.finished.low() < self.received
    }

    /// Holds back queued messages that have not begun, in order, because the partition is about to
    /// move.
    pub(super) fn hold(&mut self, waiting: impl Iterator<Item = (u64, Message)>) {
        let mut all: VecDeque<_> = waiting.collect();
        all.append(&mut self.held);
        self.held = all;
    }

    /// Returns whether the sender is known to have received all progress.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_closed || self.sender.is_none() || matches!(self.route, ReturnRoute::Here(_))
    }

    /// Returns whether there are notes not yet sent over this route.
    pub(super) fn has_notes(&self) -> bool {
        self.notes_sent < self.notes.len()
    }

    /// Returns whether all received messages are finished.
    pub(super) fn is_idle(&self) -> bool {
        self.orphans.is_empty() && !self.has_unfinished()
    }

    /// Takes the held messages that may begin now. `is_begun` is as for [`Inlet::receive`].
    pub(super) fn release_held(
        &mut self,
        is_begun: impl Fn(&Orphans, MessageId) -> bool,
    ) -> VecDeque<(u64, Message)> {
        if !self.is_accepting
            || self.lacks_record()
            || (!self.is_cyclic && !self.orphans.is_empty())
        {
            return VecDeque::new();
        }
        let held = std::mem::take(&mut self.held);
        let (free, held) = held.into_iter().partition(|(_, it)| !is_begun(&self.orphans, it.id));
        self.held = held;
        free
    }

    /// Returns whether a begun message is unfinished.
    pub(super) fn has_begun(&self) -> bool {
        self.begun > 0
    }

    pub(super) fn begin(&mut self) {
        self.begun += 1;
    }

    /// Records that an orphan has finished. Returns true if this inlet was waiting for it, so that
    /// held messages may be released.
    pub(super) fn finish_orphan(&mut self, generation: u64) -> bool {
        let Some(left) = self.orphans.get_mut(&generation) else { return false };
        *left -= 1;
        if *left == 0 {
            self.orphans.remove(&generation);
        }
        true
    }

    /// Records that a message of the current run has finished. Returns whether there is progress to
    /// report.
    pub(super) fn finish(&mut self, number: u64, failure: Option<Cause>) -> bool {
        self.begun -= 1;
        let failed = failure.is_some();
        self.notes.extend(failure.map(|why| (number, Note::Failed(why))));
        self.finished.insert(number) || self.is_cyclic || failed
    }

    /// Records a response to a begun message. Returns whether there is progress to report.
    pub(super) fn answer(&mut self, generation: u64, number: u64, note: Note) -> bool {
        let is_current = generation == self.generation;
        if is_current {
            self.notes.push_back((number, note));
        }
        is_current
    }

    /// Builds the progress not yet sent over this route, with about `bytes_max` bytes of notes at
    /// most. Acknowledgements go only with the last note, since the sender discards a message once
    /// it is acknowledged.
    pub(super) fn progress(&mut self, handle: Handle, bytes_max: u64) -> Progress {
        let (mut notes, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some((number, note)) = self.notes.get(self.notes_sent)
        {
            bytes += note.size();
            notes.push((*number, note.clone()));
            self.notes_sent += 1;
        }
        if self.notes_sent < self.notes.len() {
            return Progress { handle, notes, finished: 0, also: Vec::new() };
        }
        let mut also = Vec::new();
        // Also when closing: otherwise a message that finished ahead of an older one that never
        // began would be redelivered.
        if self.is_cyclic || self.is_closing && !self.hides_gaps {
            let done: Vec<u64> = self.finished.above().collect();
            also = done
                .iter()
                .filter(|it| self.selective_acks_sent.binary_search(it).is_err())
                .copied()
                .collect();
            self.selective_acks_sent = done;
        }
        Progress { handle, notes, finished: self.finished.low(), also }
    }
}
