//! Keeps one large change from pushing the changes of other keys out of the history.
//!
//! From feature level 10 on, large events together displace at most half of the history. Beyond that,
//! the oldest of them becomes a gap: a placeholder that lists only the intervals of keys that it
//! changed. A gap counts as compacted for the ranges that overlap it, and as unrelated for all others.
//!
//! ```text
//!  first                 oldest
//!    | b/1 | b/2 | a/.. |  b/3 | a/1 |      b/ can be read from `first`, a/ from `oldest`
//!                  gap
//! ```
//!
//! A placeholder is an event whose first changes are records of the kind `Deletions`, so it is stored,
//! hashed and trimmed like any other. Invariant: its intervals cover every key that the event changed.

use std::sync::Arc;

use super::{History, RetainedEvent, archive::HISTORY_PER_ARCHIVE_BYTE, ended_lease, event_hash};
use crate::{
    access::quota::disk::disk_history_bytes_max,
    base::{
        id::Revision,
        key::{KeyRange, Kind},
        level::{WITH_ARCHIVE, WITH_GAPS},
    },
    store::{record::Versioned, state::State},
    streams::{
        event::{Change, Event},
        watch::{intervals_of, overlaps},
    },
};

/// An event of several keys is large if it exceeds the history's limit divided by this. That includes the
/// batches of `kv delete --prefix`. A change of one key never is, or a store of large values would get only
/// half of its history.
const HISTORY_PER_LARGE_BYTE: u64 = 64;
/// A smaller event is never large, since its placeholder could be as big.
const LARGE_BYTES_MIN: u64 = 32 << 10;
/// How long the newest large event is kept in addition to the limit, so that its watchers can read it.
const GRACE_MS: u64 = 5_000;

/// Returns the oldest revision from which the history has every change in `ranges`.
#[must_use]
pub fn oldest_in(state: &State, ranges: impl IntoIterator<Item = KeyRange>) -> Revision {
    let oldest = |range: KeyRange| {
        let first = state.history.first_of(range.kind());
        state.history.last_gap(&range, first).map_or(first, Revision::next)
    };
    ranges.into_iter().map(oldest).max().unwrap_or(state.history.first)
}

/// Returns the revision of the first event after the archive, which may be a gap or precede one.
#[must_use]
pub fn first_retained(state: &State) -> Revision {
    state.history.first
}

/// Returns the revisions that may still have had their events in the state at `revision`, and are
/// gaps now.
pub fn gaps_since(state: &State, revision: Revision) -> impl Iterator<Item = Revision> {
    let is_newer = move |gap: &Revision| {
        let mut intervals = state.history.intervals(*gap).flat_map(|it| &it.current);
        intervals.next().is_some_and(|it| it.modified >= revision)
    };
    state.history.gaps.iter().copied().filter(is_newer)
}

/// Returns whether an event is the placeholder of a gap.
pub(crate) fn is_gap(event: &Event) -> bool {
    event.changes.first().is_some_and(|it| it.key.kind == Kind::Deletions)
}

/// Returns the placeholder for an event, in a state at revision `now`. It keeps the ends of leases, whose
/// ids the past versions of other keys report.
pub(crate) fn placeholder(event: &Event, now: Revision) -> Arc<Event> {
    let intervals = intervals_of(event).map(|(start, value)| {
        let record = Versioned { created: now, modified: now, version: 1, value };
        Change::new(start, Some(Arc::new(record)), None)
    });
    let leases = event.changes.iter().filter(|it| ended_lease(it).is_some()).cloned();
    let Event { revision, time_ms, ref origin, .. } = *event;
    let changes = intervals.chain(leases).collect();
    Arc::new(Event { revision, time_ms, changes, origin: origin.clone() })
}

impl RetainedEvent {
    /// Returns whether the event is large under some limit of the history.
    pub(super) fn may_be_large(&self) -> bool {
        self.bytes > LARGE_BYTES_MIN && self.event.changes.len() > 1 && !is_gap(&self.event)
    }
}

impl History {
    /// Returns the last gap at or after `from` that may hide a change in `range`.
    pub(crate) fn last_gap(&self, range: &KeyRange, from: Revision) -> Option<Revision> {
        let mut later = self.gaps.iter().rev().copied().take_while(|gap| *gap >= from);
        later.find(|gap| overlaps(self.intervals(*gap), range))
    }

    /// Returns whether any event after a revision has become a gap.
    pub(crate) fn has_gap_after(&self, revision: Revision) -> bool {
        self.gaps.get_max().is_some_and(|gap| *gap > revision)
    }

    /// Returns the bytes and revisions of the events that are large in a history of `bytes_max`.
    pub(crate) fn large(&self, bytes_max: u64) -> impl Iterator<Item = (u64, Revision)> {
        self.by_size.range((bytes_max / HISTORY_PER_LARGE_BYTE + 1, Revision(0))..).copied()
    }

    fn intervals(&self, gap: Revision) -> impl Iterator<Item = &Change> {
        let changes = self.retained(gap).into_iter().flat_map(|it| &it.event.changes);
        changes.take_while(|it| it.key.kind == Kind::Deletions)
    }

    /// Removes the newest changes of the registry from `large`, as far as they fit into the archive, so that
    /// batches of keys cannot erase a large failover. The newest event stays too, for its watchers.
    fn exempt_from_gaps(&self, large: &mut Vec<(u64, Revision)>, bytes_max: u64) {
        let mut bytes_left = bytes_max / HISTORY_PER_ARCHIVE_BYTE;
        large.pop_if(|(bytes, _)| *bytes <= bytes_max / 2);
        for at in (0..large.len()).rev() {
            let (bytes, revision) = large[at];
            if bytes <= bytes_left && self.retained(revision).is_some_and(|it| it.changes_registry)
            {
                bytes_left -= bytes;
                large.remove(at);
            }
        }
    }

    /// Replaces a retained event by its placeholder.
    fn make_gap(&mut self, revision: Revision, now: Revision) {
        let old = self.retained(revision).expect("large events are retained").clone();
        let event = placeholder(&old.event, now);
        let new = RetainedEvent::new(Arc::clone(&event), event_hash(&event));
        self.forget(&old);
        self.note(&new);
        let resized = |bytes: u64| bytes + new.bytes - old.bytes;
        self.appended = resized(self.appended);
        self.slow.retain(|(at, ..)| *at != revision);
        for (.., before) in self.slow.iter_mut().filter(|(at, ..)| *at > revision) {
            *before = resized(*before);
        }
        let position = usize::try_from(revision.0 - self.first.0).expect("it indexes the events");
        self.events.set(position, new);
    }
}

impl State {
    /// Turns large events into gaps where they would displace more than half of a history of
    /// `bytes_max`. Returns the size to which the history must then be trimmed.
    pub(crate) fn bound_large_events(&mut self, bytes_max: u64) -> u64 {
        if self.level < WITH_GAPS || self.history.bytes <= bytes_max {
            return bytes_max;
        }
        let mut large: Vec<_> = self.history.large(bytes_max).collect();
        large.sort_unstable_by_key(|(_, revision)| *revision);
        let spared = large.pop_if(|it| it.0 > bytes_max / 2 && self.has_grace(*it));
        let limit = bytes_max + spared.map_or(0, |(bytes, _)| bytes);
        // One that exceeds the share alone goes first, so that the others can stay.
        large.sort_by_key(|(bytes, _)| *bytes <= bytes_max / 2);
        let mut large_bytes: u64 = large.iter().map(|(bytes, _)| bytes).sum();
        if self.level >= WITH_ARCHIVE && large_bytes > bytes_max / 2 {
            self.history.exempt_from_gaps(&mut large, bytes_max);
        }
        for (bytes, revision) in large {
            // The first event displaces nothing, and is trimmed as usual.
            let displaces = revision > self.history.first;
            if !displaces || self.history.bytes <= limit || large_bytes <= bytes_max / 2 {
                break;
            }
            self.history.make_gap(revision, self.revision);
            large_bytes -= bytes;
        }
        limit
    }

    /// Returns whether the newest large event may exceed the history's limit. It gets no time if the
    /// disks need its space.
    fn has_grace(&self, (bytes, revision): (u64, Revision)) -> bool {
        let is_recent = |event: &Arc<Event>| self.time_ms.abs_diff(event.time_ms) < GRACE_MS;
        revision == self.revision
            || self.history.get(revision).is_some_and(is_recent)
                && disk_history_bytes_max(self).is_none_or(|max| bytes <= max)
    }
}
