//! Limits how many callbacks run concurrently, by how responsive their event loop is.
//!
//! Callbacks that compute would starve the loop and each other's timeouts if all started together. Those that only wait
//! should all start. So a few start, and their number doubles for as long as the loop responds promptly.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout_at},
};

use crate::host::Host;

const RUNNING_MIN: usize = 4;
const RUNNING_MAX: usize = 1_024;
const PROBE_EVERY: Duration = Duration::from_millis(20);
/// A loop that responds later is busy.
const PROMPT: Duration = Duration::from_millis(50);

/// A queue of callbacks that wait to start.
pub(super) struct Admission {
    host: Host,
    /// Locked by the first in the queue.
    window: Mutex<Window>,
    running: Arc<watch::Sender<usize>>,
}

struct Window {
    size: usize,
    probe_at: Instant,
}

/// Counts as a running callback until it is dropped.
pub(super) struct Permit(Arc<watch::Sender<usize>>);

impl Admission {
    pub(super) fn new(host: Host) -> Self {
        Self { host, window: Mutex::new(Window::new(RUNNING_MIN)), running: Arc::default() }
    }

    /// Waits until another callback may start. Cancel safe.
    pub(super) async fn admit(&self) -> Permit {
        let mut window = self.window.lock().await;
        let mut running = self.running.subscribe();
        // Cannot fail: `self` has the sender.
        drop(running.wait_for(|it| *it < RUNNING_MAX).await);

        // What the last burst has measured says nothing about this one.
        if window.probe_at.elapsed() > PROMPT {
            *window = Window::new(RUNNING_MIN);
        }
        let size = window.size;
        if timeout_at(window.probe_at, running.wait_for(|it| *it < size)).await.is_err() {
            // Each probe admits at least one, so callbacks that hang cannot starve the others.
            let asked_at = Instant::now();
            self.host.responds().await;
            let size = if asked_at.elapsed() <= PROMPT { 2 * *running.borrow() } else { 0 };
            *window = Window::new(size.max(RUNNING_MIN));
        }
        self.running.send_modify(|it| *it += 1);
        Permit(self.running.clone())
    }
}

impl Window {
    fn new(size: usize) -> Self {
        Self { size, probe_at: Instant::now() + PROBE_EVERY }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.send_modify(|it| *it -= 1);
    }
}
