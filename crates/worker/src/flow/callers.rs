//! What a process knows about its callers, so that they can be recorded in the store (`host::callers`).
//!
//! Invariant: where callers are recorded, a message begins only while its caller has a record.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    task::{Poll, Waker},
};

use super::{
    Flow, LinkId, Note, ProcessId, RunId, Sender,
    inlet::{Inlet, ReturnRoute},
    process_mut,
};
use crate::message::{Message, MessageId, OUTCOME_UNKNOWN};

/// Identifies a caller's message by its origin's number and its id. Unlike an edge's sequence
/// number, this survives a reshard.
pub(crate) type Submission = (u64, MessageId);

/// Finished messages whose acknowledgement a caller may have missed, with their responses and failures.
pub(crate) type Receipts = BTreeMap<Submission, Vec<Note>>;

/// A process's view of one caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CallerState {
    pub(crate) run: RunId,
    /// Where the caller last connected from.
    pub(crate) address: Arc<str>,
    pub(crate) is_connected: bool,
    /// Whether messages are held until the caller is recorded.
    pub(crate) needs_record: bool,
    pub(crate) redelivery: Redelivery,
}

/// The progress of the messages that a caller retained when it opened its edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Redelivery {
    /// The caller has not yet said which messages it retains.
    Unknown,
    Arriving,
    Received,
    Finished,
}

/// The part of a process that concerns the records of its callers.
#[derive(Debug, Default)]
pub(super) struct Recording {
    pub(super) is_on: bool,
    has_news: bool,
    waker: Option<Waker>,
}

/// The part of an inlet that exists only if its sender is a caller that is to be recorded.
#[derive(Debug, Default)]
pub(super) struct CallerEdge {
    pub(super) address: Arc<str>,
    pub(super) is_recorded: bool,
    /// The highest sequence number that the caller retained when it opened the edge.
    pub(super) retained_to: Option<u64>,
    /// The received messages that the caller may still retain, by ascending sequence number.
    pub(super) unconfirmed: VecDeque<(u64, Submission)>,
    /// What earlier runs of the process have finished.
    earlier: Receipts,
    /// Messages up to this sequence number are refused: an earlier run may have begun them on other paths.
    refused_to: u64,
}

impl Recording {
    pub(super) fn notify(&mut self, wakers: &mut Vec<Waker>) {
        self.has_news = true;
        wakers.extend(self.waker.take());
    }
}

impl CallerEdge {
    /// Remembers a received message. The caller retains no more than `window` that it has sent.
    pub(super) fn receive(&mut self, number: u64, message: &Message, window: u64) {
        if self.unconfirmed.len() as u64 >= window {
            self.unconfirmed.pop_front();
        }
        self.unconfirmed.push_back((number, (message.origin.number, message.id)));
    }

    pub(super) fn forget_below(&mut self, first: u64) {
        while self.unconfirmed.front().is_some_and(|(number, _)| *number < first) {
            self.unconfirmed.pop_front();
        }
    }

    /// Returns the results of a message that must not be handled.
    pub(super) fn take_results(&mut self, number: u64, message: &Message) -> Option<Vec<Note>> {
        let refusal = || vec![Note::Failed(OUTCOME_UNKNOWN.into())];
        self.take_receipt(message).or_else(|| (number <= self.refused_to).then(refusal))
    }

    /// Returns the results of a message that an earlier run has finished.
    fn take_receipt(&mut self, message: &Message) -> Option<Vec<Note>> {
        if self.earlier.is_empty() {
            return None;
        }
        while let Some(oldest) = self.earlier.first_entry()
            && oldest.key().0 < message.origin.settled
        {
            oldest.remove();
        }
        self.earlier.remove(&(message.origin.number, message.id))
    }
}

impl Flow {
    /// From now on, holds each caller's messages until [`Flow::set_recorded`]. Call it before the
    /// first [`Flow::wire`].
    pub(crate) fn record_callers(&mut self, id: ProcessId) {
        if let Some(process) = process_mut(&mut self.processes, id) {
            process.recording.is_on = true;
        }
    }

    /// Sets the address that an inbound link comes from.
    pub(crate) fn set_address(&mut self, link: LinkId, address: Arc<str>) {
        if let Some(index) = self.index_of(link) {
            self.links[index].address = address;
        }
    }

    /// Is ready when a caller has disconnected, or needs a record.
    pub(crate) fn poll_callers(&mut self, id: ProcessId, waker: &Waker) -> Poll<()> {
        let Some(process) = process_mut(&mut self.processes, id) else { return Poll::Pending };
        if std::mem::take(&mut process.recording.has_news) {
            return Poll::Ready(());
        }
        process.recording.waker = Some(waker.clone());
        Poll::Pending
    }

    /// Returns the callers that a process knows.
    pub(crate) fn callers(&mut self, id: ProcessId) -> Vec<CallerState> {
        let Some(process) = process_mut(&mut self.processes, id) else { return Vec::new() };
        process.inlets.values().filter_map(|index| state_of(&self.inlets[*index])).collect()
    }

    /// Lets a caller's messages begin. Those in `earlier` are acknowledged without being handled.
    pub(crate) fn set_recorded(&mut self, id: ProcessId, run: RunId, earlier: Receipts) {
        let Some(index) = self.inlet_of_caller(id, run) else { return };
        if let Some(caller) = &mut self.inlets[index].caller {
            caller.is_recorded = true;
            caller.earlier = earlier;
        }
        self.begin_held(index);
        self.run_steps();
    }

    /// Refuses the messages that a caller retained when it connected. Call it before [`Flow::set_recorded`].
    pub(crate) fn refuse_redelivery(&mut self, id: ProcessId, run: RunId) {
        let Some(index) = self.inlet_of_caller(id, run) else { return };
        let received = self.inlets[index].received();
        if let Some(caller) = &mut self.inlets[index].caller {
            caller.refused_to = caller.retained_to.unwrap_or(received);
        }
    }

    /// Returns the finished messages whose acknowledgement a caller may have missed so far.
    pub(crate) fn receipts(&mut self, id: ProcessId, run: RunId) -> Receipts {
        self.inlet_of_caller(id, run).map(|index| self.inlets[index].receipts()).unwrap_or_default()
    }

    /// Ends a caller's need for a record, if it is disconnected or held and nothing that it sent is
    /// in progress. Returns the receipts that replace the record.
    pub(crate) fn release_caller(&mut self, id: ProcessId, run: RunId) -> Option<Receipts> {
        // A process that has stopped may have left messages unfinished.
        process_mut(&mut self.processes, id)?;
        let Some(index) = self.inlet_of_caller(id, run) else { return Some(Receipts::new()) };
        let inlet = &mut self.inlets[index];
        let is_at_rest = if inlet.is_accepting {
            inlet.route == ReturnRoute::Closed && inlet.is_idle()
        } else {
            let mut queue = self.processes[inlet.to].queue.iter();
            !inlet.has_begun() && !queue.any(|waiting| waiting.inlet == index)
        };
        if !is_at_rest {
            return None;
        }

        let mut receipts = inlet.receipts();
        let caller = inlet.caller.as_mut()?;
        caller.is_recorded = false;
        receipts.append(&mut caller.earlier);
        Some(receipts)
    }

    fn inlet_of_caller(&mut self, id: ProcessId, run: RunId) -> Option<usize> {
        process_mut(&mut self.processes, id)?.inlets.get(&Sender::Caller(run)).copied()
    }

    /// Wakes the task that records the callers of an inlet's process, if the inlet has one.
    pub(super) fn notify_of_caller(&mut self, index: usize) {
        let inlet = &self.inlets[index];
        if inlet.caller.is_some() {
            self.processes[inlet.to].recording.notify(&mut self.wakers);
        }
    }
}

fn state_of(inlet: &Inlet) -> Option<CallerState> {
    let Sender::Caller(run) = inlet.from else { return None };
    let caller = inlet.caller.as_ref()?;
    let redelivery = match caller.retained_to {
        None => Redelivery::Unknown,
        Some(last) if inlet.received() < last => Redelivery::Arriving,
        Some(last) if inlet.finished_to() < last => Redelivery::Received,
        Some(_) => Redelivery::Finished,
    };
    Some(CallerState {
        run,
        address: caller.address.clone(),
        is_connected: inlet.route != ReturnRoute::Closed,
        needs_record: !caller.is_recorded && inlet.is_accepting && !inlet.is_idle(),
        redelivery,
    })
}
