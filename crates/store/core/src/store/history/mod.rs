//! The most recent events, kept so that subscribers can resume. The history is bounded by bytes and
//! age, and apply trims it by the state's clock, so every replica keeps the same events.
//!
//! Event times are monotonic unless the clock is set back; then older events can have later times.
//! Such events expire together with the first later event that expires.
//!
//! A large event can leave a gap behind, so that it does not displace the others (`gaps`).
//! Changes of ownership outlive those of keys (`archive`).
//!
//! Invariants: the revisions after the archive are contiguous and end at the state's revision; the newest event is
//! kept regardless of its size and age; the byte count and hash cover exactly the retained events;
//! trimming depends only on the events and the clock, not on how the replica obtained its history.

mod archive;
mod deleted;
pub(crate) mod gaps;
pub(crate) mod of_key;
pub(crate) mod versions;

use std::sync::{Arc, OnceLock};

use self::{archive::is_archived, deleted::DeletedRecords, gaps::is_gap};
use crate::{
    base::{
        id::{Revision, SessionId},
        key::{Key, Kind},
        level::{Level, WITH_ARCHIVE},
    },
    keys::etcd::chosen_id,
    store::{command::Origin, hash, record::Record, size, work},
    streams::{
        event::{Change, Event},
        watch::EventIndex,
    },
};

/// An event with this many changes takes too long to remove while readers wait.
const SLOW_CHANGES_MIN: usize = 8_192;

/// The most recent events. Cheap to clone.
#[derive(Debug, Clone)]
pub struct History {
    events: imbl::Vector<RetainedEvent>,
    /// The revision of the first of `events`.
    first: Revision,
    /// What is kept of the events before `first`. The totals and indexes include it.
    archive: imbl::Vector<RetainedEvent>,
    archive_bytes: u64,
    bytes: u64,
    sum: u64,
    /// The revision and time of each event whose time is earlier than its predecessor's.
    clock_regressions: imbl::Vector<(Revision, u64)>,
    /// The client-chosen ids of leases that end in these events. Past versions of their keys still
    /// report them.
    ended_leases: imbl::OrdMap<SessionId, i64>,
    deleted: DeletedRecords,
    /// The bytes of all events that were ever appended here.
    appended: u64,
    /// For each event that is slow to remove, its revision, its time and the value of `appended` before it.
    slow: imbl::Vector<(Revision, u64, u64)>,
    /// The bytes and revision of each event that may count as large.
    by_size: imbl::OrdSet<(u64, Revision)>,
    /// The revisions whose events are placeholders.
    gaps: imbl::OrdSet<Revision>,
}

/// An event with what it adds to the history's totals.
#[derive(Debug, Clone)]
struct RetainedEvent {
    event: Arc<Event>,
    bytes: u64,
    hash: u64,
    index: OnceLock<Arc<EventIndex>>,
    /// Whether it changes archived records other than sessions, which also end with the keys of a lease.
    changes_registry: bool,
}

impl RetainedEvent {
    fn new(event: Arc<Event>, hash: u64) -> Self {
        let mut kinds = event.changes.iter().map(|it| it.key.kind);
        let changes_registry = kinds.any(|it| is_archived(it) && it != Kind::Session);
        // A later state may copy this value, so an index that readers are likely to fill must exist already.
        let index = match changes_registry || EventIndex::is_needed(&event) {
            true => OnceLock::from(Arc::default()),
            false => OnceLock::new(),
        };
        Self { bytes: size::event(&event), event, hash, index, changes_registry }
    }

    fn index(&self) -> &EventIndex {
        self.index.get_or_init(Arc::default)
    }

    /// Returns the position of a key's change.
    fn position(&self, key: &Key) -> Option<usize> {
        let changes = &self.event.changes;
        if !EventIndex::is_needed(&self.event) {
            return changes.iter().position(|change| change.key == *key);
        }
        let first = self.index().positions_from(&self.event, key).first().copied();
        first.filter(|at| changes[*at].key == *key)
    }
}

impl History {
    /// Creates an empty history whose first event will have revision `first`.
    pub(crate) fn starting_at(first: Revision) -> Self {
        let (events, clock_regressions, ended_leases, deleted, slow, by_size, gaps) =
            Default::default();
        Self {
            events,
            first,
            archive: imbl::Vector::new(),
            archive_bytes: 0,
            bytes: 0,
            sum: 0,
            clock_regressions,
            ended_leases,
            deleted,
            appended: 0,
            slow,
            by_size,
            gaps,
        }
    }

    /// The oldest revision from which a stream can start: every change at or after it is here. If it
    /// follows a large change, streams of other keys can start earlier. So can streams without keys and measurements.
    #[must_use]
    pub fn oldest(&self) -> Revision {
        self.gaps.get_max().map_or(self.first, |gap| gap.next().max(self.first))
    }

    /// Returns the revision of the first event after the archive, which may be a gap or precede one.
    pub(crate) fn first(&self) -> Revision {
        self.first
    }

    /// Returns the number of retained revisions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns whether no revision is retained.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the accounted size of the events, which `history_bytes_max` limits.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the event of one revision, if it is retained.
    #[must_use]
    pub fn get(&self, revision: Revision) -> Option<&Arc<Event>> {
        let event = &self.retained(revision)?.event;
        (revision >= self.first && !is_gap(event)).then_some(event)
    }

    /// Returns the events from this revision on, in order. The caller must check
    /// `from >= oldest()`, since earlier events are incomplete. The cost depends on the events consumed, not on those skipped.
    pub fn from(&self, from: Revision) -> impl Iterator<Item = &Arc<Event>> {
        let skipped = usize::try_from(from.0.saturating_sub(self.first.0)).unwrap_or(usize::MAX);
        let skipped = skipped.min(self.events.len());
        let (Ok(start) | Err(start)) = self.search_archive(from);
        let archived = (start..self.archive.len()).map(|at| &self.archive[at]);
        let events = archived.chain(self.events.focus().narrow(skipped..));
        events.map(|kept| &kept.event).inspect(|_| work::visit())
    }

    fn retained(&self, revision: Revision) -> Option<&RetainedEvent> {
        work::visit();
        match revision.0.checked_sub(self.first.0) {
            Some(position) => self.events.get(usize::try_from(position).ok()?),
            None => self.archive.get(self.search_archive(revision).ok()?),
        }
    }

    /// Returns the index of a retained event, if it is large enough to have one.
    pub(crate) fn index_of(&self, event: &Event) -> Option<&EventIndex> {
        EventIndex::is_needed(event).then(|| Some(self.retained(event.revision)?.index()))?
    }

    /// Returns the index of a retained event, if it may change the rows of views.
    pub(crate) fn index_for_views(&self, event: &Event) -> Option<&EventIndex> {
        let retained = self.retained(event.revision)?;
        (retained.changes_registry && !is_gap(event)).then(|| retained.index())
    }

    pub(crate) fn ended_lease(&self, session: SessionId) -> Option<i64> {
        self.ended_leases.get(&session).copied()
    }

    /// Returns the time of the oldest event that is slow to remove, and the history's size once that event is first.
    pub(crate) fn oldest_slow(&self) -> Option<(u64, u64)> {
        let (_, time_ms, before) = self.slow.front()?;
        Some((*time_ms, self.archive_bytes + self.appended - before))
    }

    /// The sum of the events' hashes.
    pub(crate) fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the incrementally maintained byte count and hash sum.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.bytes, self.sum)
    }

    /// Recomputes the byte count and hash sum from the events.
    pub(crate) fn recomputed_totals(&self) -> (u64, u64) {
        self.archive.iter().chain(&self.events).fold((0, 0), |(bytes, sum): (u64, u64), kept| {
            (bytes + size::event(&kept.event), sum.wrapping_add(event_hash(&kept.event)))
        })
    }

    /// Appends the next event with its precomputed hash.
    pub(crate) fn push(&mut self, event: Arc<Event>, hash: u64) {
        if self.events.back().is_some_and(|last| event.time_ms < last.event.time_ms) {
            self.clock_regressions.push_back((event.revision, event.time_ms));
        }
        if event.changes.len() >= SLOW_CHANGES_MIN {
            self.slow.push_back((event.revision, event.time_ms, self.appended));
        }
        let kept = RetainedEvent::new(event, hash);
        self.appended += kept.bytes;
        self.by_size.extend(kept.may_be_large().then_some((kept.bytes, kept.event.revision)));
        self.note(&kept);
        self.events.push_back(kept);
    }

    /// Removes the oldest event if it exceeds the age or size limit, unless it is the newest. Archives it if the
    /// feature level has an archive.
    pub(crate) fn pop_expired(
        &mut self,
        born_ms: u64,
        bytes_max: u64,
        level: Level,
    ) -> Option<Arc<Event>> {
        let is_expired = self.events.len() > 1
            && (self.bytes > bytes_max
                || self.events.front().is_some_and(|kept| kept.event.time_ms < born_ms)
                || self.clock_regressions.iter().any(|(_, time_ms)| *time_ms < born_ms));
        let dropped = is_expired.then(|| self.events.pop_front())??;
        match level >= WITH_ARCHIVE {
            true => self.archive(&dropped),
            false => self.forget(&dropped),
        }
        if self.slow.front().is_some_and(|(revision, ..)| *revision == self.first) {
            self.slow.pop_front();
        }
        self.first = self.first.next();
        if self.clock_regressions.front().is_some_and(|(revision, _)| *revision <= self.first) {
            self.clock_regressions.pop_front();
        }
        Some(dropped.event)
    }

    /// Adds an event to the totals and indexes.
    fn note(&mut self, kept: &RetainedEvent) {
        let RetainedEvent { event, bytes, hash, .. } = kept;
        self.bytes += bytes;
        self.sum = self.sum.wrapping_add(*hash);
        self.ended_leases.extend(event.changes.iter().filter_map(ended_lease));
        self.deleted.add(event);
        self.gaps.extend(is_gap(event).then_some(event.revision));
    }

    /// Removes an event from the totals and indexes.
    fn forget(&mut self, kept: &RetainedEvent) {
        let RetainedEvent { event, bytes, hash, .. } = kept;
        self.bytes -= bytes;
        self.sum = self.sum.wrapping_sub(*hash);
        self.deleted.remove(event);
        if !self.ended_leases.is_empty() {
            let ended = event.changes.iter().filter_map(ended_lease);
            ended.for_each(|(id, _)| _ = self.ended_leases.remove(&id));
        }
        if kept.may_be_large() {
            self.by_size.remove(&(*bytes, event.revision));
        } else if is_gap(event) {
            self.gaps.remove(&event.revision);
        }
    }
}

/// Returns the session and the client-chosen id of the lease that a change ends.
fn ended_lease(change: &Change) -> Option<(SessionId, i64)> {
    let deleted = change.previous.as_ref().filter(|_| change.current.is_none())?;
    let Record::Session(session) = &deleted.value else { return None };
    Some((change.key.as_session()?, chosen_id(session)?))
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

/// Returns the seed of an event's hash, for callers that already have the hashes of its records.
pub(crate) fn event_seed(revision: Revision, time_ms: u64, origin: &Origin) -> u64 {
    let seed = hash::fold(hash::domain("event"), [revision.0, time_ms]);
    hash::text(hash::text(seed, &origin.label), &origin.reason)
}
