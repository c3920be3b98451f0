//! Keeps a shard's task from changing the state during a save.
//!
//! A task that waits in `Shard::leaving` has finished a piece of work, so it is held there. To end it and start it again would
//! restart its timers, and a task that works once a minute would never work. Only a task that asks `Shard::is_leaving` is told
//! to return, and is started again after the save.
//!
//! ```text
//!   Free --a save is due--> Wanted --the task waits or has returned--> Held --the save ends--> Free
//! ```

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use tokio::{sync::watch, time::timeout};

/// How long a task that could continue is held. Then it is told to return, since it may have a lock that the save needs.
const HELD_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Hold {
    #[default]
    Free,
    Wanted,
    Held,
    /// The save goes on, and the task is to return.
    Dismissed,
}

#[derive(Debug, Default)]
struct Status {
    hold: Hold,
    is_running: bool,
    /// Whether a thread is executing the task.
    is_polled: bool,
    /// The number of its calls of `leaving` that are waiting.
    waits: usize,
    /// Whether it was told to return because of a save.
    was_told: bool,
}

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskGate(watch::Sender<Status>);

/// Changes the status when it is dropped.
pub(super) struct GateGuard {
    gate: TaskGate,
    on_drop: fn(&mut Status),
}

impl TaskGate {
    /// Holds the task from its next rest, until the result is dropped.
    pub(super) fn hold(&self) -> GateGuard {
        self.change(|status| status.hold = Hold::Wanted);
        self.guard(|status| status.hold = Hold::Free)
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.0.borrow().hold, Hold::Held | Hold::Dismissed)
    }

    pub(super) async fn held(&self) {
        self.until(|hold| hold != Hold::Wanted).await;
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.borrow().is_running
    }

    /// Waits until no save needs the task to rest. It counts as running until the result is dropped.
    pub(super) async fn start(&self) -> GateGuard {
        let start = |status: &mut Status| {
            status.is_running = status.hold == Hold::Free;
            status.is_polled = false;
            status.was_told = false;
            status.is_running
        };
        while !self.change(start) {
            self.until(|hold| hold == Hold::Free).await;
        }
        self.guard(|status| status.is_running = false)
    }

    /// Runs the task, but not while it is held.
    pub(super) async fn run<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        loop {
            let output = poll_fn(|context| {
                let may_run = self.change(|status| {
                    status.is_polled = status.hold != Hold::Held;
                    status.is_polled
                });
                if !may_run {
                    return Poll::Ready(None);
                }
                let polled = task.as_mut().poll(context);
                self.change(|status| status.is_polled = false);
                polled.map(Some)
            });
            if let Some(output) = output.await {
                return output;
            }

            if timeout(HELD_MAX, self.released()).await.is_err() {
                self.change(|status| {
                    if status.hold == Hold::Held {
                        status.hold = Hold::Dismissed;
                    }
                });
            }
        }
    }

    /// Waits until the task is not held.
    pub(super) async fn released(&self) {
        self.until(|hold| hold != Hold::Held).await;
    }

    /// Counts the task as resting while this waits. It completes if the task is to return.
    pub(super) async fn rest(&self) {
        self.change(|status| {
            status.waits += 1;
            status.was_told = false;
        });
        let _waiting = self.guard(|status| status.waits -= 1);
        self.until(|hold| hold == Hold::Dismissed).await;
        self.change(|status| status.was_told = true);
    }

    /// Answers a task that asks whether it is to return.
    pub(super) fn tells_to_return(&self) -> bool {
        self.change(|status| {
            let tells = status.hold != Hold::Free;
            status.was_told |= tells;
            tells
        })
    }

    /// Returns whether the task has returned only because of a save.
    pub(super) fn was_told(&self) -> bool {
        self.0.borrow().was_told
    }

    fn guard(&self, on_drop: fn(&mut Status)) -> GateGuard {
        GateGuard { gate: self.clone(), on_drop }
    }

    async fn until(&self, is_reached: impl Fn(Hold) -> bool) {
        // Cannot fail: `self` has the sender.
        drop(self.0.subscribe().wait_for(|status| is_reached(status.hold)).await);
    }

    /// Holds the task in the same step in which it comes to rest, so that even the shortest rest counts.
    fn change<T: Default>(&self, change: impl FnOnce(&mut Status) -> T) -> T {
        let mut result = T::default();
        self.0.send_if_modified(|status| {
            let before = status.hold;
            result = change(status);
            let rests = !status.is_running || (status.waits > 0 && !status.is_polled);
            if status.hold == Hold::Wanted && rests {
                status.hold = Hold::Held;
            }
            status.hold != before
        });
        result
    }
}

impl Drop for GateGuard {
    fn drop(&mut self) {
        self.gate.change(self.on_drop);
    }
}
