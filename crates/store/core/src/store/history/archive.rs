//! Keeps the history of ownership when writes of keys push its revisions out.
//!
//! From feature level 11 on, an event that leaves the contiguous history moves to the archive, without its
//! changes of keys and measurements. The archive takes at most a quarter of the history's size limit, and
//! has the same age limit.
//!
//! ```text
//!  archive_start         first
//!    | 7 |  | 12 |  | 31 | 40 | 41 | 42 |      partitions can be read from 7, keys from 40
//! ```
//!
//! Invariant: the archive has every change of the archived kinds from its first event on, or a gap in its
//! place. That event may have no changes: it then only marks the start, which thus survives a checkpoint.

use std::sync::Arc;

use super::{History, RetainedEvent, event_hash, gaps::is_gap};
use crate::{
    base::{
        id::Revision,
        key::{KeyRange, Kind},
    },
    store::command::Origin,
    streams::{event::Event, watch::overlaps},
};

/// The archive takes at most the history's size limit divided by this.
pub(super) const HISTORY_PER_ARCHIVE_BYTE: u64 = 4;

/// Returns whether the archive keeps the changes of a kind.
pub(super) fn is_archived(kind: Kind) -> bool {
    !matches!(kind, Kind::Entry | Kind::Load | Kind::Throughput)
}

impl History {
    /// Returns the revision from which the history has every change of a kind, except in gaps.
    pub(crate) fn first_of(&self, kind: Kind) -> Revision {
        if is_archived(kind) { self.archive_start() } else { self.first }
    }

    /// Returns `revision`, or the oldest one at which records of this kind can be read if that is later.
    pub(crate) fn readable(&self, kind: Kind, revision: Revision) -> Revision {
        revision.max(Revision(self.first_of(kind).0 - 1))
    }

    /// Returns the number of events, including the archived ones.
    pub(crate) fn event_count(&self) -> u64 {
        (self.archive.len() + self.events.len()) as u64
    }

    /// Archives what must be kept of an event that leaves the contiguous history, and forgets the rest.
    pub(super) fn archive(&mut self, left: &RetainedEvent) {
        let RetainedEvent { event, bytes, hash, .. } = left;
        let start = || self.archive.is_empty().then(|| start_marker(event.revision));
        match archived_part(event).or_else(start) {
            // The totals and indexes stay as they are, except that an archived event cannot become a gap.
            Some(whole) if Arc::ptr_eq(&whole, event) => {
                self.by_size.remove(&(*bytes, event.revision));
                self.archive_bytes += bytes;
                self.archive.push_back(RetainedEvent::new(whole, *hash));
            }
            part => {
                self.forget(left);
                part.into_iter().for_each(|part| self.push_archived(part));
            }
        }
    }

    /// Appends an event to the archive.
    pub(crate) fn push_archived(&mut self, event: Arc<Event>) {
        let kept = self.note_archived(event);
        self.archive.push_back(kept);
    }

    /// Trims the archive to the age limit, and to its share of a history of `bytes_max`.
    pub(crate) fn trim_archive(&mut self, now_ms: u64, age_ms_max: u64, bytes_max: u64) {
        let share = bytes_max / HISTORY_PER_ARCHIVE_BYTE;
        while let Some(oldest) = self.oldest_archived_change() {
            // After the clock was set back, an event can lie far in the future.
            if self.archive_bytes <= share && now_ms.abs_diff(oldest.time_ms) <= age_ms_max {
                return;
            }
            self.start_archive_at(oldest.revision.next());
        }
        if self.archive_bytes > share {
            self.start_archive_at(self.first);
        }
    }

    /// Returns the position of a revision in the archive, or else that of the next later one.
    pub(super) fn search_archive(&self, revision: Revision) -> Result<usize, usize> {
        if revision >= self.first {
            return Err(self.archive.len());
        }
        self.archive.binary_search_by_key(&revision, |it| it.event.revision)
    }

    /// Returns the revision of the first event, archived or not.
    pub(crate) fn archive_start(&self) -> Revision {
        self.archive.front().map_or(self.first, |it| it.event.revision)
    }

    fn oldest_archived_change(&self) -> Option<&Event> {
        let front = self.archive.front().filter(|it| !it.event.changes.is_empty());
        front.or_else(|| self.archive.get(1)).map(|it| &*it.event)
    }

    fn start_archive_at(&mut self, start: Revision) {
        while self.archive_start() < start
            && let Some(dropped) = self.archive.pop_front()
        {
            self.forget(&dropped);
            self.archive_bytes -= dropped.bytes;
        }
        if self.archive_start() > start {
            let marker = self.note_archived(start_marker(start));
            self.archive.push_front(marker);
        }
    }

    fn note_archived(&mut self, event: Arc<Event>) -> RetainedEvent {
        let hash = event_hash(&event);
        let kept = RetainedEvent::new(event, hash);
        self.note(&kept);
        self.archive_bytes += kept.bytes;
        kept
    }
}

/// Returns an event with only the changes that the archive keeps, if it has any.
fn archived_part(event: &Arc<Event>) -> Option<Arc<Event>> {
    if is_gap(event) {
        let mut ranges = Kind::ALL.into_iter().filter(|it| is_archived(*it)).map(KeyRange::all);
        return ranges.any(|it| overlaps(event.changes.iter(), &it)).then(|| Arc::clone(event));
    }

    let kept = event.changes.iter().filter(|it| is_archived(it.key.kind));
    match kept.clone().count() {
        0 => None,
        count if count == event.changes.len() => Some(Arc::clone(event)),
        _ => {
            let changes = kept.cloned().collect();
            Some(Arc::new(Event { changes, origin: event.origin.clone(), ..**event }))
        }
    }
}

fn start_marker(revision: Revision) -> Arc<Event> {
    Arc::new(Event { revision, time_ms: 0, changes: Vec::new(), origin: Origin::default() })
}
