//! Scans the history for a filter's next message. Pure.

use quorate_core::{
    AccountName, Change, Event, Filter, Key, MemberId, Record, Revision, State,
    internal::is_visible,
    mutation::{Mutation, planted},
};
use quorate_proto::encoded::EncodedEvent;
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
        Self { filter, with_previous, event_bytes_max, viewer: None }
    }

    /// Whether a record belongs in the subscriber's snapshot.
    pub(super) fn shows(&self, key: &Key, record: &Record, state: &State) -> bool {
        self.filter.matches_record(key, record)
            && self.viewer.as_ref().is_none_or(|viewer| is_visible(state, viewer, key, record))
    }

    fn shows_change(&self, change: &Change, state: &State) -> bool {
        let is_shown_to = |viewer| {
            let mut records = change.current.iter().chain(&change.previous);
            records.any(|record| is_visible(state, viewer, &change.key, &record.value))
        };
        self.filter.matches(change) && self.viewer.as_ref().is_none_or(is_shown_to)
    }

    /// Encodes the visible part of an event. `None`: nothing is visible.
    fn see(&self, event: &Event, state: &State) -> Option<EncodedEvent> {
        let encode = |with_previous| {
            EncodedEvent::changes(event, with_previous, |change| self.shows_change(change, state))
        };
        let seen = encode(self.with_previous)?;
        if !self.with_previous || seen.encoded_len() <= self.event_bytes_max {
            return Some(seen);
        }
        encode(false).map(EncodedEvent::leaving_previous_out)
    }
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

/// Builds the slice that starts at revision `from`, which must be in the view's history.
pub(super) fn slice(
    stream_filter: &StreamFilter,
    from: Revision,
    view: &View,
    member: MemberId,
) -> Slice {
    let (mut events, mut bytes, mut scanned) = (Vec::new(), 0, 0);
    let mut through = from;
    for event in view.state.history().from(from) {
        if let Some(matching) = stream_filter.see(event, &view.state) {
            let len = matching.encoded_len();
            if !events.is_empty() && bytes + len > FRAME_BYTES {
                break;
            }
            bytes += len;
            events.push(matching);
        }
        through = event.revision;
        scanned += event.changes.len();
        if bytes >= FRAME_BYTES || scanned >= SCANNED_MAX {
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
