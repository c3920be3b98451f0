//! Pauses the instances of a process between calls, so that a move keeps the results that they have.
//!
//! A paused instance commits and reports what it has handled, and begins no call. The pause ends if the move is cancelled.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::watch;

/// The pause flag and activity counters shared by the instances of one process.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    is_set: watch::Sender<bool>,
    /// Whether batches start without waiting for more messages, because something waits for them.
    flushes: watch::Sender<bool>,
    /// How many instances hold messages and are not waiting for the pause to end.
    working: AtomicUsize,
    calls: Mutex<Vec<Weak<AtomicU64>>>,
}

/// Incremented when a call begins and when it ends, so that a long call can be detected without
/// reading a clock per message.
#[derive(Debug, Clone)]
pub(crate) struct CallCounter(Arc<AtomicU64>);

/// Counts as a working instance until it is dropped.
#[derive(Debug)]
pub(super) struct Working(Arc<Pause>);

impl Drop for Working {
    fn drop(&mut self) {
        self.0.working.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Pause {
    pub(crate) fn set(&self, is_set: bool) {
        self.is_set.send_replace(is_set);
    }

    pub(crate) fn set_flushing(&self, flushes: bool) {
        self.flushes.send_if_modified(|it| std::mem::replace(it, flushes) != flushes);
    }

    pub(super) async fn until_flushing(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.flushes.subscribe().wait_for(|it| *it).await;
    }

    /// Whether an instance may have results that it has not reported.
    pub(crate) fn is_working(&self) -> bool {
        self.working.load(Ordering::SeqCst) > 0
    }

    /// Whether a call of the component is in progress.
    pub(crate) fn is_calling(&self) -> bool {
        let calls = self.calls.lock();
        calls.iter().filter_map(Weak::upgrade).any(|it| CallCounter(it).current().is_some())
    }

    pub(super) fn new_counter(&self) -> CallCounter {
        let (counter, mut calls) = (Arc::default(), self.calls.lock());
        calls.retain(|it| it.strong_count() > 0);
        calls.push(Arc::downgrade(&counter));
        CallCounter(counter)
    }

    pub(super) fn is_set(&self) -> bool {
        *self.is_set.borrow()
    }

    pub(super) async fn until_set(&self) {
        self.until(true).await;
    }

    pub(super) fn hold(self: &Arc<Self>) -> Working {
        self.working.fetch_add(1, Ordering::SeqCst);
        Working(self.clone())
    }

    /// Counts an instance as working during `work`. An instance is cancelled only with its whole
    /// process, so cancellation needs no cleanup.
    pub(super) async fn working(&self, work: impl Future<Output = ()>) {
        self.working.fetch_add(1, Ordering::SeqCst);
        work.await;
        self.working.fetch_sub(1, Ordering::SeqCst);
    }

    /// Waits while the process is paused. Call it inside [`Pause::working`], after reporting all
    /// results.
    pub(super) async fn wait(&self) {
        while self.is_set() {
            self.working.fetch_sub(1, Ordering::SeqCst);
            self.until(false).await;
            self.working.fetch_add(1, Ordering::SeqCst);
        }
    }

    async fn until(&self, wanted: bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.is_set.subscribe().wait_for(|is_set| *is_set == wanted).await;
    }
}

impl CallCounter {
    /// Identifies the call in progress, if there is one.
    pub(crate) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }

    pub(super) fn step(&self) {
        // There is one writer.
        self.0.store(self.0.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }
}
