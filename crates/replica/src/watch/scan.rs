//! Scans the history for a filter's next message. Pure.

use quorate_core::{
    AccountName, Change, Event, Filter, Holder, Key, KeyRange, Kind, MemberId, Record, Revision,
    State,
    internal::{
        gaps, is_visible,
        watch::{Candidates, Topic, WorkerFilter, missed_nothing},
    },
    mutation::{Mutation, planted},
};
use quorate_proto::encoded::{EncodedEvent, encode_change};
use quorate_storage::View;

use super::frame::{AROUND_EVENT_BYTES, Frame, MESSAGE_BYTES_DEFAULT};

/// Target size of a message, in bytes. A revision is never split, so a message with a single one
/// may be larger.
pub(super) const FRAME_BYTES: usize = 128 << 10;

/// Approximate limit on the changes scanned in one step, so that a selective filter does not
/// monopolize its thread.
const SCANNED_MAX: usize = 8_192;

/// A subscriber's filter and options, which determine what it receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamFilter {
    /// Selects the changes.
    pub filter: Filter,
    /// Adds the allocations and connections of a worker's partitions.
    pub related: Option<WorkerFilter>,
    /// Whether changes include the previous record.
    pub with_previous: bool,
    /// Maximum size of an event with previous records, in bytes. A larger one is sent without them.
    pub event_bytes_max: usize,
    /// Only what this account may read. None: the subscriber may read all that the filter can match.
    pub viewer: Option<AccountName>,
}

impl StreamFilter {
    /// Creates the lens of a subscriber that accepts messages of `message_bytes_max` bytes, or of
    /// gRPC's default if that is larger.
    pub fn new(filter: Filter, with_previous: bool, message_bytes_max: usize) -> Self {
        // The limit matters only with previous records, so subscribers without them can share a
        // group.
        let accepted = if with_previous { message_bytes_max } else { 0 };
        let event_bytes_max = accepted.max(MESSAGE_BYTES_DEFAULT) - AROUND_EVENT_BYTES;
        Self { filter, related: None, with_previous, event_bytes_max, viewer: None }
    }

    /// Whether a record belongs in the subscriber's snapshot.
    pub(super) fn shows(&self, key: &Key, record: &Record, state: &State) -> bool {
        let is_related = |it: &WorkerFilter| it.matches_at(state, key, record, state.revision());
        (self.filter.matches_record(key, record) || self.related.as_ref().is_some_and(is_related))
            && self.viewer.as_ref().is_none_or(|viewer| is_readable(state, viewer, key, record))
    }

    /// Whether the history has every matching change from this revision on.
    #[must_use]
    pub fn can_start_at(&self, from: Revision, state: &State) -> bool {
        missed_nothing(state, self.ranges(), from)
    }

    /// Returns the oldest revision from which the history itself has every matching change.
    #[must_use]
    pub fn oldest(&self, state: &State) -> Revision {
        gaps::oldest_in(state, self.ranges())
    }

    /// Returns the ranges of all records on which the subscriber's events depend.
    fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        let related = self.related.iter().flat_map(WorkerFilter::ranges);
        let own =
            self.filter.ranges().filter_map(|range| match (&self.filter.worker, range.kind()) {
                (None, _) | (_, Kind::Partition | Kind::Link | Kind::Replicas) => Some(range),
                (Some(worker), Kind::Worker) => Some(KeyRange::Single(Key::worker(worker))),
                _ => None,
            });
        own.chain(related)
    }

    fn may_read(&self, change: &Change, state: &State) -> bool {
        self.viewer.as_ref().is_none_or(|viewer| {
            let mut records = change.current.iter().chain(&change.previous);
            records.any(|record| is_readable(state, viewer, &change.key, &record.value))
        })
    }

    /// Encodes the visible part of an event. `None`: nothing is visible.
    fn see(&self, topic: &Topic, event: &Event, state: &State) -> Option<EncodedEvent> {
        let (related, revision) = (self.related.as_ref(), event.revision);
        let gained = related.map(|it| it.gained(state, topic.changes(state, event), revision));
        let matching = topic.changes(state, event).filter(|change| {
            self.filter.matches(change)
                || related.is_some_and(|it| it.matches(state, change, revision))
        });
        let all = matching.chain(gained.iter().flatten());
        let shown: Vec<_> = all.filter(|it| self.may_read(it, state)).collect();
        let encode = |with_previous| EncodedEvent::Changes {
            revision,
            changes: shown.iter().map(|it| encode_change(it, revision, with_previous)).collect(),
            origin: event.origin.clone(),
            time_ms: event.time_ms,
            previous_left_out: with_previous != self.with_previous,
        };
        let seen = (!shown.is_empty()).then(|| encode(self.with_previous))?;
        let fits = !self.with_previous || seen.encoded_len() <= self.event_bytes_max;
        Some(if fits { seen } else { encode(false) })
    }
}

/// An allocation in a worker's stream reveals who owns its partition, so that must be visible too.
fn is_readable(state: &State, viewer: &AccountName, key: &Key, record: &Record) -> bool {
    if let Record::Allocation(allocation) = record
        && let Holder::Partition(id) = &allocation.holder
        && !is_visible(state, viewer, &Key::partition(id), record)
    {
        return false;
    }
    is_visible(state, viewer, key, record)
}

/// A range of revisions, filtered and encoded for one lens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slice {
    /// Its first revision.
    pub(super) from: Revision,
    /// Its last revision.
    pub(super) through: Revision,
    /// The matching changes. `None`: nothing matches.
    pub(super) frame: Option<Frame>,
}

/// Builds the slice that starts at revision `from`: a dispatched candidate in the view's history.
pub(super) fn slice(
    stream_filter: &StreamFilter,
    (from, candidates): (Revision, &Candidates),
    view: &View,
    member: MemberId,
) -> Slice {
    let (mut events, mut bytes, mut scanned) = (Vec::new(), 0, 0);
    let topic = Topic::of(&stream_filter.filter);
    let mut through = candidates.through.min(view.state.revision());
    for event in candidates.events(&view.state, from, through) {
        if let Some(matching) = stream_filter.see(&topic, event, &view.state) {
            let len = matching.encoded_len();
            if !events.is_empty() && bytes + len > FRAME_BYTES {
                through = Revision(event.revision.get() - 1);
                break;
            }
            bytes += len;
            events.push(matching);
        }
        scanned += event.changes.len();
        if bytes >= FRAME_BYTES || scanned >= SCANNED_MAX {
            through = event.revision;
            break;
        }
    }
    if planted(Mutation::SplitRevision) {
        events = events.into_iter().flat_map(one_by_one).collect();
    }
    let frame = (!events.is_empty()).then(|| Frame::new(member, view, events, Some(through)));
    Slice { from, through, frame }
}

/// Splits an event into one per change, for the injected fault [`Mutation::SplitRevision`].
fn one_by_one(event: EncodedEvent) -> Vec<EncodedEvent> {
    let EncodedEvent::Changes { revision, changes, origin, time_ms, previous_left_out } = event
    else {
        return vec![event];
    };
    let alone = |change| {
        let (changes, origin) = (vec![change], origin.clone());
        EncodedEvent::Changes { revision, changes, origin, time_ms, previous_left_out }
    };
    changes.into_iter().map(alone).collect()
}
