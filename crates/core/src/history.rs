//! The newest changes, kept so that subscribers can resume: bounded by bytes and age, trimmed in
//! apply by the state's clock, so that every replica keeps the same history.
//!
//! Times rise with the revisions, until the clock is set back: then older events can have later
//! times. They are too old with the first event after them that is.
//!
//! Invariants: the revisions are contiguous and end at the state's revision; the newest event is
//! kept whatever its size and age; bytes and hash are those of the events that are kept; what is
//! dropped follows from the events and the clock alone, however the history came to be here.

use std::sync::Arc;

use crate::{
    command::Origin,
    etcd::chosen_id,
    event::Event,
    hash,
    id::{Revision, SessionId},
    record::Record,
    size,
};

/// The newest changes, without a gap. A clone is cheap.
#[derive(Debug, Clone)]
pub struct History {
    events: imbl::Vector<Kept>,
    oldest: Revision,
    bytes: u64,
    sum: u64,
    /// Revision and time of each event that is earlier than the one before it.
    falls: imbl::Vector<(Revision, u64)>,
    /// The ids that clients chose for the leases which end in these events: their past keys still show them.
    ended_leases: imbl::OrdMap<SessionId, i64>,
}

/// An event with what it adds to the history's totals.
#[derive(Debug, Clone)]
struct Kept {
    event: Arc<Event>,
    bytes: u64,
    hash: u64,
}

impl History {
    /// No events yet; the first will be at this revision.
    pub(crate) fn starting_at(oldest: Revision) -> Self {
        let (events, falls, ended_leases) = Default::default();
        Self { events, oldest, bytes: 0, sum: 0, falls, ended_leases }
    }

    /// The oldest revision from which a stream can start: every change at or after it is here.
    #[must_use]
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    /// How many revisions are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Whether no revision is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// What the events count for against `history_bytes_max`.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The event of one revision, if it is kept.
    #[must_use]
    pub fn get(&self, revision: Revision) -> Option<&Arc<Event>> {
        let index = revision.0.checked_sub(self.oldest.0)?;
        self.events.get(usize::try_from(index).ok()?).map(|kept| &kept.event)
    }

    /// The events from this revision on, in order. The caller checked `from >= oldest()`. Costs
    /// what is taken, not what is skipped.
    pub fn from(&self, from: Revision) -> impl Iterator<Item = &Arc<Event>> {
        let skipped = usize::try_from(from.0.saturating_sub(self.oldest.0)).unwrap_or(usize::MAX);
        let skipped = skipped.min(self.events.len());
        self.events.focus().narrow(skipped..).into_iter().map(|kept| &kept.event)
    }

    pub(crate) fn ended_lease(&self, session: SessionId) -> Option<i64> {
        self.ended_leases.get(&session).copied()
    }

    /// The sum of the events' hashes.
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Bytes and sum as they are kept.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.bytes, self.sum)
    }

    /// Bytes and sum as they should be.
    pub(crate) fn recomputed_totals(&self) -> (u64, u64) {
        self.events.iter().fold((0, 0), |(bytes, sum): (u64, u64), kept| {
            (bytes + size::event(&kept.event), sum.wrapping_add(event_hash(&kept.event)))
        })
    }

    /// Adds the next event, whose hash is known.
    pub(crate) fn push(&mut self, event: Arc<Event>, hash: u64) {
        let bytes = size::event(&event);
        if self.events.back().is_some_and(|last| event.time_ms < last.event.time_ms) {
            self.falls.push_back((event.revision, event.time_ms));
        }
        self.ended_leases.extend(ended_leases(&event));
        self.bytes += bytes;
        self.sum = self.sum.wrapping_add(hash);
        self.events.push_back(Kept { event, bytes, hash });
    }

    /// Drops what is too old or too much, but for the newest event.
    pub(crate) fn trim(&mut self, time_ms: u64, age_ms_max: u64, bytes_max: u64) {
        let born = time_ms.saturating_sub(age_ms_max);
        while self.events.len() > 1
            && (self.bytes > bytes_max
                || self.events.front().is_some_and(|kept| kept.event.time_ms < born)
                || self.falls.iter().any(|(_, time_ms)| *time_ms < born))
            && let Some(dropped) = self.events.pop_front()
        {
            if !self.ended_leases.is_empty() {
                ended_leases(&dropped.event).for_each(|(id, _)| _ = self.ended_leases.remove(&id));
            }
            self.bytes -= dropped.bytes;
            self.sum = self.sum.wrapping_sub(dropped.hash);
            self.oldest = self.oldest.next();
            if self.falls.front().is_some_and(|(revision, _)| *revision <= self.oldest) {
                self.falls.pop_front();
            }
        }
    }
}

fn ended_leases(event: &Event) -> impl Iterator<Item = (SessionId, i64)> {
    event.changes.iter().filter(|it| it.current.is_none()).filter_map(|change| {
        let Record::Session(session) = &change.previous.as_ref()?.value else { return None };
        let id = chosen_id(session)?;
        Some((change.key.as_session()?, id))
    })
}

/// The hash of an event: of its revision, its time and its changes in order.
pub(crate) fn event_hash(event: &Event) -> u64 {
    let seed = event_seed(event.revision, event.time_ms, &event.origin);
    event.changes.iter().fold(seed, |seed, change| {
        let before = hash::optional(&change.key, change.previous.as_deref());
        let after = hash::optional(&change.key, change.current.as_deref());
        hash::fold(seed, [before, after])
    })
}

/// Where the hash of an event begins, for who knows the hashes of its records.
pub(crate) fn event_seed(revision: Revision, time_ms: u64, origin: &Origin) -> u64 {
    let seed = hash::fold(hash::domain("event"), [revision.0, time_ms]);
    hash::text(hash::text(seed, &origin.label), &origin.reason)
}
