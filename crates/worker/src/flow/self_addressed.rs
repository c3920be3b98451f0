//! Messages that a process sends to itself, such as the firings of its timers.
//!
//! They wait in the same queue as all others, so they are ordered with the messages of their key. Their results arrive as
//! [`RootEvent`](super::RootEvent)s. A move holds back those that have not begun, and waits until the others are retired.

use std::task::Waker;

use bytes::Bytes;

use super::{
    Flow, Outgoing, ProcessId, Work, begin_one,
    process::{Arrival, Process, Waiting},
    process_mut,
};
use crate::message::{Message, MessageId};

/// The placeholder inlet index of a self-addressed message.
pub(super) const SELF_ADDRESSED: usize = usize::MAX;

/// The state of a process's self-addressed messages outside its queue.
#[derive(Debug, Default)]
pub(super) struct SelfAddressed {
    /// Messages held back during a move, and released if it is cancelled.
    held: Vec<Waiting>,
    /// The number of messages that have begun and are not retired.
    pub(super) unretired: usize,
}

impl Flow {
    /// Queues a self-addressed message. Its result is reported under the sequence number of its
    /// origin.
    pub(crate) fn queue_own(&mut self, process: ProcessId, message: Message) {
        let Some(it) = process_mut(&mut self.processes, process) else { return };
        let waiting = Waiting {
            inlet: SELF_ADDRESSED,
            generation: 0,
            number: message.origin.number,
            message,
        };
        if it.is_moving {
            it.self_addressed.held.push(waiting);
        } else {
            self.wakers.extend(it.queue.push(waiting));
        }
    }

    /// Dispatches the self-addressed messages whose keys `claim` accepts, ahead of all others.
    pub(crate) fn begin_own(
        &mut self,
        process: ProcessId,
        instance: usize,
        claim: impl Fn(&Bytes) -> bool,
    ) -> Vec<Work> {
        let Some(it) = process_mut(&mut self.processes, process) else { return Vec::new() };
        let self_addressed =
            it.queue.take_of(instance, |it| it.inlet == SELF_ADDRESSED && claim(&it.message.key));
        self_addressed.into_iter().map(|waiting| begin_one(it, &mut self.inlets, waiting)).collect()
    }

    /// Resends the outputs of a self-addressed message that an earlier run has handled.
    pub(crate) fn resend_own(&mut self, process: ProcessId, number: u64, outputs: Vec<Outgoing>) {
        let Some(it) = process_mut(&mut self.processes, process) else { return };
        it.self_addressed.unretired += 1;
        let ticket = it.begin(Arrival::Root(number), MessageId::default());
        self.handled(process, ticket, Ok(outputs));
    }

    /// Retires `count` finished self-addressed messages, so that a move no longer waits for them.
    pub(crate) fn retire_own(&mut self, process: ProcessId, count: usize) {
        let Some(it) = process_mut(&mut self.processes, process) else { return };
        it.self_addressed.unretired -= count;
        if it.is_moving && it.is_idle() {
            self.wakers.append(&mut self.move_wakers);
        }
    }
}

impl Process {
    /// Holds back or releases the self-addressed messages that have not begun.
    pub(super) fn set_moving(&mut self, is_moving: bool, wakers: &mut Vec<Waker>) {
        self.is_moving = is_moving;
        if is_moving {
            self.self_addressed
                .held
                .extend(self.queue.take_all(|it| it.inlet == SELF_ADDRESSED).into_values());
        } else {
            wakers.extend(self.self_addressed.held.drain(..).filter_map(|it| self.queue.push(it)));
        }
    }
}
