//! The queue between those that submit commands and the dispatcher, and the batches taken from it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_platform::task;
use quorate_storage::EncodedRequest;
use tokio::sync::{Notify, oneshot};

use super::lanes::{Lanes, Route, Slot};
use crate::{
    outcome::{Committed, Unanswered},
    overload::{Flow, cost::Class},
};

/// The result that the submitter of a command receives.
pub(crate) type Answer = Result<Committed, Unanswered>;

/// A queued command and its response channel.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) command: EncodedRequest,
    pub(super) origin: Origin,
    /// The flow whose fair share the command counts against.
    pub(super) flow: Flow,
    pub(super) answer: oneshot::Sender<Answer>,
}

/// Where a command came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this coordinator.
    Here,
    /// Another coordinator that believes this one leads, or a task of the leader. Such a command is
    /// never forwarded.
    Forwarded,
}

/// Commands of one class that go into one log entry, or one message to the leader.
pub(super) struct Batch {
    pub(super) commands: Vec<Pending>,
    pub(super) permit: Permit,
}

/// A batch's slot in the in-flight window of its lane. Released on drop.
pub(super) struct Permit {
    pub(super) queue: Arc<Queue>,
    slot: Slot,
}

/// What callers and the dispatcher share.
#[derive(Debug)]
pub(super) struct Queue {
    /// None: the dispatcher has stopped.
    pub(super) lanes: Mutex<Option<Lanes<Pending>>>,
    /// Notifies the dispatcher that a batch may be ready.
    pub(super) changed: Notify,
}

impl Permit {
    /// The class of its batch.
    pub(super) fn class(&self) -> Class {
        self.slot.class
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let waiting = self.queue.lanes.lock().as_mut().map_or(0, |lanes| {
            lanes.settle(self.slot);
            lanes.waiting_in(self.slot.class)
        });
        if waiting > 0 {
            self.queue.changed.notify_one();
        }
    }
}

impl Queue {
    pub(super) fn waiting(&self) -> usize {
        self.lanes.lock().as_ref().map_or(0, Lanes::waiting)
    }

    /// See [`Lanes::is_gathering`].
    pub(super) fn is_gathering(&self) -> bool {
        self.lanes.lock().as_ref().is_some_and(Lanes::is_gathering)
    }

    /// Notifies the dispatcher once the caller's runtime has run its other ready tasks and polled its sockets.
    ///
    /// Requires a batch in flight in the lane. Its permit notifies too, so a blocked runtime cannot stall the lane.
    pub(super) fn notify_after_turn(self: &Arc<Self>) {
        let queue = self.clone();
        task::spawn(async move {
            tokio::task::yield_now().await;
            queue.changed.notify_one();
        });
    }

    /// Takes the next batch, if one is ready.
    pub(super) fn next(self: &Arc<Self>, route: Route) -> Option<Batch> {
        let (commands, slot) = self.lanes.lock().as_mut()?.next(route)?;
        Some(Batch { commands, permit: Permit { queue: self.clone(), slot } })
    }

    /// Waits until the dispatcher has stopped.
    pub(super) async fn closed(&self) {
        while self.lanes.lock().is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Fails all queued commands with `reason`.
    pub(super) fn refuse(&self, reason: &Unanswered) {
        let waiting = self.lanes.lock().as_mut().map(Lanes::drain);
        waiting.into_iter().flatten().for_each(|pending| fail(pending, reason.clone()));
    }
}

/// How long a caller should pause after a command of this class was shed.
pub(super) fn retry_after(class: Class) -> Duration {
    Duration::from_millis(if class == Class::Heavy { 250 } else { 50 })
}

/// Fails a queued command with `reason`.
pub(super) fn fail(pending: Pending, reason: Unanswered) {
    drop(pending.answer.send(Err(reason)));
}
