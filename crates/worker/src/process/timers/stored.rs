//! Timers and the steps of expiry in the store, below `networks/NETWORK/`.
//!
//! `timers/PROCESS/SLOT` is a timer, and after its firing the outputs, until they are finished. `expiry/PROCESS/END_MS` is a
//! [step](super::expiry). Its revisions are its content, so a copy must not count: its value is its own key.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Flight, Timers,
    expiry::{Expiry, Step},
    table::{Slot, Timer},
};
use crate::{
    message::{Message, MessageId, Origin},
    problems::ProblemKind,
    process::{Sent, now_ms, output::StoredOutput},
    store::{Listing, ProcessStore, StoredEntry, decode},
};

const TIMERS: &str = "timers";
const EXPIRY: &str = "expiry";
/// A run numbers its messages from the revision that it has loaded, shifted by this. That is above
/// all numbers sent by earlier runs, since far fewer than a million messages share a commit.
const NUMBER_SHIFT: u32 = 20;
/// The revisions that fit into one sequence of numbers. A restore skips to higher ones.
const REVISIONS_PER_SOURCE: u64 = 1 << (63 - NUMBER_SHIFT);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    Set { key: Bytes, name: Bytes, at_ms: u64 },
    Fired { key: Bytes, id: u128, source: u64, number: u64, sent: Vec<StoredOutput> },
}

/// The stored timer and step entries of a process.
#[derive(Debug)]
pub(in crate::process) struct Listed {
    timers: Vec<StoredEntry>,
    steps: Vec<StoredEntry>,
}

/// Work that earlier runs have left unfinished.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// Firings whose outputs may not have arrived, oldest first. Their flights are numbered from 1.
    pub(super) fired: Vec<(Message, Vec<Sent>)>,
    /// Keys to delete.
    pub(super) garbage: Vec<String>,
    /// The step to store for values that have none.
    pub(super) step: Option<u64>,
}

impl Listed {
    pub(in crate::process) async fn read(store: &ProcessStore, ttl: Option<Duration>) -> Self {
        let steps = if ttl.is_some() { store.list(EXPIRY).await.entries } else { Vec::new() };
        Self { timers: store.list(TIMERS).await.entries, steps }
    }
}

impl Timers {
    /// Loads the timers and expiry of the keys that `store` owns. `values` are the saved values of
    /// those keys.
    pub(in crate::process) fn load(
        store: &ProcessStore,
        ttl: Option<Duration>,
        listed: Listed,
        values: &Listing,
    ) -> Self {
        let name = &store.name;
        let (source, last) = numbering(name.network.as_str(), &name.process, values.revision.get());
        let mut timers = Self { source, last, ..Self::default() };
        timers.load_timers(store, listed.timers);
        if let Some(ttl) = ttl {
            let steps = timers.leftovers.valid_steps(store, listed.steps);
            let values = values.entries.iter().map(|it| (&it.suffix, it.modified.get()));
            timers.leftovers.step =
                timers.expiry.insert(Expiry::new(ttl)).load(&steps, values, now_ms());
        }
        timers
    }

    fn load_timers(&mut self, store: &ProcessStore, mut entries: Vec<StoredEntry>) {
        let mut fired = Vec::new();
        entries.sort_unstable_by_key(|it| it.created);
        for StoredEntry { suffix, value, .. } in entries {
            match MessageId::parse(&suffix).zip(decode(&value)) {
                Some((_, Entry::Set { key, .. } | Entry::Fired { key, .. }))
                    if !store.owns(&key) => {}
                Some((slot, Entry::Set { key, name, at_ms })) => {
                    // The older timer's firing is a dead letter, and the name was set again before
                    // its entry was deleted.
                    if let Some((older, _)) = self.table.find(&key, &name) {
                        self.table.replace(older, None);
                        self.leftovers.garbage.push(slot_key(store, older));
                    }
                    self.table.replace(slot, Some(Timer { key, name, at_ms }));
                }
                Some((slot, Entry::Fired { key, id, source, number, sent })) => {
                    let (id, origin) = (MessageId(id), Origin { source, number, settled: 0 });
                    let firing = Message { id, key, data: Bytes::new(), origin, hops: 0 };
                    fired.push((slot, firing, sent.into_iter().map(Into::into).collect()));
                }
                None => {
                    let key = format!("{}/{}", store.key(TIMERS), suffix.escape_ascii());
                    let text = format!("the timer {key} is corrupt, and will not fire");
                    store.problems.note(ProblemKind::Corrupt, text);
                }
            }
        }
        fired.sort_unstable_by_key(|(_, firing, _)| firing.origin.number);
        // Below all numbers that were ever sent, so that nothing is settled before these are retired.
        for (number, (slot, firing, sent)) in (1..).zip(fired) {
            self.flights.insert(number, Flight { slot: Some(slot), has_outputs: true });
            self.leftovers.fired.push((firing, sent));
        }
    }
}

impl Leftovers {
    fn valid_steps(&mut self, store: &ProcessStore, entries: Vec<StoredEntry>) -> Vec<Step> {
        let mut steps = Vec::new();
        for StoredEntry { suffix, value, created, modified } in entries {
            let Ok(end_ms) = String::from_utf8_lossy(&suffix).parse() else { continue };
            match step_key(store, end_ms) {
                key if value == key => {
                    steps.push(Step { end_ms, created: created.get(), modified: modified.get() });
                }
                key => self.garbage.push(key),
            }
        }
        steps
    }
}

/// Returns the source of a run that has loaded `revision`, and the number before its first message. Receivers drop a number
/// that its source has settled, so a revision that does not fit begins another source instead of wrapping around.
fn numbering(network: &str, process: &impl std::fmt::Display, revision: u64) -> (u64, u64) {
    // A shard's name says which keys it has, so no other run can have unfinished messages of this source.
    let name = match revision / REVISIONS_PER_SOURCE {
        0 => format!("{process}/{TIMERS}"),
        round => format!("{process}/{TIMERS}/{round}"),
    };
    let source = Origin::of_source(network, &name, 0, 0).source;
    (source, (revision % REVISIONS_PER_SOURCE) << NUMBER_SHIFT)
}

pub(super) fn slot_key(store: &ProcessStore, slot: Slot) -> String {
    format!("{}/{slot}", store.key(TIMERS))
}

pub(super) fn step_key(store: &ProcessStore, end_ms: u64) -> String {
    format!("{}/{end_ms}", store.key(EXPIRY))
}

#[test]
fn a_later_run_has_higher_numbers_or_another_source_at_any_revision() {
    let revisions = [7, 8, (1 << 43) - 1, 1 << 43, (1 << 44) + 7, 99_158_008_000_002, 1 << 52];
    let runs = revisions.map(|revision| numbering("net", &"count", revision));
    for (at, (source, last)) in runs.iter().enumerate() {
        assert!(runs[..at].iter().all(|earlier| earlier.0 != *source || earlier.1 < *last));
    }
    assert_eq!(runs[0], (Origin::of_source("net", "count/timers", 0, 0).source, 7 << 20));
}
