//! Decides when a source has replayed all that an earlier run left unfinished.
//!
//! Such messages may have changed saved state already, and keep their ids only while the network is
//! unchanged. So a drain must replay them. How far a killed run got is not known exactly, but it
//! always stored a new bound before passing the previous one. The replay ends at that bound, or
//! when the input is exhausted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::internal::deployment::counted_up_to;
use quorate_core::internal::network_key;

use crate::store::{ProcessStore, read_prefix};

/// The minimum lead of a bound. A drain after a crash handles at most this many messages more than
/// it must.
pub(super) const BOUND_AHEAD_MIN: u64 = 256;
/// A source without `has_caught_up` counts as exhausted once it has blocked for this long in total.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(2);

/// The progress of a source's replay after a takeover.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// No earlier run has sent a higher number. 0 once the replay has ended.
    pub(super) bound: u64,
    /// The highest number that saved state has counted, loaded on demand. That message certainly
    /// exists.
    counted: Option<u64>,
    /// How long this run has waited for the source since its last failure, in microseconds.
    pub(super) waited_us: Arc<AtomicU64>,
}

impl Replay {
    /// Begins a replay. `bound` is `None` after an older worker that stores none.
    pub(super) async fn begin(store: &ProcessStore, source: u64, bound: Option<u64>) -> Self {
        match bound {
            Some(bound) => Self { bound, ..Self::default() },
            None => {
                let counted = highest_counted(store, source).await;
                Self { bound: counted, counted: Some(counted), ..Self::default() }
            }
        }
    }

    /// Ends the replay if the source is exhausted. `number` is that of its last message.
    pub(super) async fn check(
        &mut self,
        store: &ProcessStore,
        (source, number): (u64, u64),
        has_caught_up: Option<bool>,
    ) {
        let waited = Duration::from_micros(self.waited_us.load(Ordering::Relaxed));
        if number >= self.bound || has_caught_up == Some(true) {
            self.bound = 0;
        } else if has_caught_up.is_none() && waited >= EXHAUSTED_AFTER {
            if self.counted.is_none() {
                self.counted = Some(highest_counted(store, source).await);
            }
            self.bound = self.counted.unwrap_or(0).min(self.bound);
        }
    }
}

async fn highest_counted(store: &ProcessStore, source: u64) -> u64 {
    let prefix = network_key(&store.name.network, "commits/");
    let records = store.read(&prefix, || read_prefix(&store.client, &prefix)).await.entries;
    let counted = records.iter().filter_map(|it| counted_up_to(&it.value));
    counted.filter(|(of, _)| *of == source).map(|(_, number)| number).max().unwrap_or(0)
}
