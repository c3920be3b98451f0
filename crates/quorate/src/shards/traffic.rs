//! The requests of one loaded shard: which are in flight, whether new ones may enter, and whether any has entered since a save.
//!
//! Invariant: the gate closes only while no request is in flight.

use parking_lot::Mutex;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// Whether requests may enter a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Gate {
    #[default]
    Open,
    /// A save waits for the requests in flight. Only those may enter again.
    Closing,
    /// A save runs.
    Closed,
}

/// Who asks to enter a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entrant {
    /// A request that can wait.
    New,
    /// A request that a save or a handoff is waiting for, and that routes another key.
    Awaited,
}

#[derive(Debug, Default)]
pub(super) struct Traffic(Mutex<Requests>);

#[derive(Debug, Default)]
struct Requests {
    gate: Gate,
    /// The requests that have entered since the last [`Traffic::in_flight`], and the groups before.
    latest: TaskTracker,
    earlier: Vec<TaskTracker>,
    /// Counts what may have changed the state, and how much of that a save has covered.
    changes: u64,
    saved: u64,
}

/// The requests that were in flight at one moment.
pub(super) struct InFlight(Vec<TaskTracker>);

/// The changes that a save covers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Changes(u64);

impl Traffic {
    /// Counts a request as in flight until the result is dropped. Returns `None` if it must wait for a save.
    pub(super) fn enter(&self, entrant: Entrant) -> Option<TaskTrackerToken> {
        let mut requests = self.0.lock();
        match (requests.gate, entrant) {
            (Gate::Open, _) | (Gate::Closing, Entrant::Awaited) => {
                requests.changes += 1;
                Some(requests.latest.token())
            }
            _ => None,
        }
    }

    pub(super) fn in_flight(&self) -> InFlight {
        let mut requests = self.0.lock();
        let group = std::mem::take(&mut requests.latest);
        group.close();
        requests.earlier.push(group);
        requests.earlier.retain(|group| !group.is_empty());
        InFlight(requests.earlier.clone())
    }

    /// Admits no new requests, and waits for those in flight. [`Traffic::open`] must follow, also if it is cancelled.
    pub(super) async fn close(&self) {
        loop {
            {
                let mut requests = self.0.lock();
                if requests.latest.is_empty() && requests.earlier.iter().all(TaskTracker::is_empty)
                {
                    requests.gate = Gate::Closed;
                    return;
                }
                requests.gate = Gate::Closing;
            }
            self.in_flight().ended().await;
        }
    }

    pub(super) fn open(&self) {
        self.0.lock().gate = Gate::Open;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.0.lock().gate != Gate::Open
    }

    /// Records that something other than a request may have changed the state.
    pub(super) fn note_change(&self) {
        self.0.lock().changes += 1;
    }

    pub(super) fn changes(&self) -> Changes {
        Changes(self.0.lock().changes)
    }

    pub(super) fn note_saved(&self, changes: Changes) {
        self.0.lock().saved = changes.0;
    }

    pub(super) fn has_unsaved_changes(&self) -> bool {
        let requests = self.0.lock();
        requests.saved < requests.changes
    }
}

impl InFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) async fn ended(self) {
        for group in self.0 {
            group.wait().await;
        }
    }
}
