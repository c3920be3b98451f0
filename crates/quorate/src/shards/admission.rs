//! Limits how many callbacks run concurrently: by how responsive their event loop is, and by their [`Pace`] if they have a deadline.
//!
//! Callbacks that compute would starve the loop and each other's timeouts if all started together. Those that only wait
//! should all start. So a few start, and their number doubles for as long as the loop responds promptly.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout_at},
};

use super::pace::{Pace, Started, Urgency};
use crate::host::Host;

const RUNNING_MIN: usize = 4;
const RUNNING_MAX: usize = 1_024;
const PROBE_EVERY: Duration = Duration::from_millis(20);
/// A loop that responds later is busy.
const PROMPT: Duration = Duration::from_millis(50);
/// A longer deadline means never, and could overflow the clock.
const DEADLINE_MAX: Duration = Duration::from_secs(24 * 3_600);

/// A queue of callbacks that wait to start.
pub(super) struct Admission {
    host: Host,
    /// Locked by the first in the queue.
    window: Mutex<Window>,
    running: Arc<watch::Sender<Running>>,
}

struct Running {
    count: usize,
    /// `None` if the callbacks have no deadline.
    pace: Option<Pace>,
}

struct Window {
    size: usize,
    probe_at: Instant,
}

/// Counts as a running callback until it is dropped.
pub(super) struct Permit {
    running: Arc<watch::Sender<Running>>,
    started: Option<Started>,
    has_succeeded: bool,
}

impl Admission {
    /// `deadline` is how long the callbacks may go without any of them completing.
    pub(super) fn new(host: Host, deadline: Option<Duration>) -> Self {
        let pace = deadline.map(|deadline| Pace::new(deadline.min(DEADLINE_MAX), Instant::now()));
        let running = Arc::new(watch::Sender::new(Running { count: 0, pace }));
        Self { host, window: Mutex::new(Window::new(RUNNING_MIN)), running }
    }

    /// Waits until the pace allows another callback. It takes no place in the queue. Cancel safe.
    pub(super) async fn keep_pace(&self, urgency: Urgency) {
        let mut running = self.running.subscribe();
        loop {
            let next_start =
                running.borrow_and_update().pace.as_ref().and_then(|pace| pace.next_start(urgency));
            let Some(at) = next_start else { return };
            if timeout_at(at, running.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Waits until another callback may start. Cancel safe.
    pub(super) async fn admit(&self) -> Permit {
        let mut window = self.window.lock().await;
        let mut running = self.running.subscribe();
        // Cannot fail: `self` has the sender.
        drop(running.wait_for(|it| it.count < RUNNING_MAX).await);
        self.keep_pace(Urgency::Handoff).await;

        // What the last burst has measured says nothing about this one.
        if window.probe_at.elapsed() > PROMPT {
            *window = Window::new(RUNNING_MIN);
        }
        let size = window.size;
        if timeout_at(window.probe_at, running.wait_for(|it| it.count < size)).await.is_err() {
            // Each probe admits at least one, so callbacks that hang cannot starve the others.
            let asked_at = Instant::now();
            self.host.responds().await;
            let size = if asked_at.elapsed() <= PROMPT { 2 * running.borrow().count } else { 0 };
            *window = Window::new(size.max(RUNNING_MIN));
        }

        let mut started = None;
        self.running.send_modify(|running| {
            running.count += 1;
            started = running.pace.as_mut().map(|pace| pace.start(Instant::now()));
        });
        Permit { running: self.running.clone(), started, has_succeeded: false }
    }
}

impl Permit {
    /// Says that the callback has returned.
    pub(super) fn finish(mut self, has_succeeded: bool) {
        self.has_succeeded = has_succeeded;
    }
}

impl Window {
    fn new(size: usize) -> Self {
        Self { size, probe_at: Instant::now() + PROBE_EVERY }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.running.send_modify(|running| {
            running.count -= 1;
            if let Some((pace, started)) = running.pace.as_mut().zip(self.started) {
                pace.end(started, self.has_succeeded, Instant::now());
            }
        });
    }
}
