//! The next piece of history for a filter. Pure.

use quorate_core::{
    AccountName, Change, Event, Filter, Key, MemberId, Record, Revision, State,
    internal::is_visible,
    mutation::{Mutation, planted},
};
use quorate_proto::encoded::EncodedEvent;
use quorate_storage::View;

use super::frame::{AROUND_EVENT_BYTES, Frame, MESSAGE_BYTES_DEFAULT};

/// The size at which a message is sent, bytes. A revision is never split, so one that goes alone may be
/// larger.
pub(super) const FRAME_BYTES: usize = 128 << 10;

/// Maximum number of changes, about, that are looked at in one go, so that a filter that matches little
/// does not keep its thread from others.
const SCANNED_MAX: usize = 8_192;

/// What a subscriber sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lens {
    /// The changes it wants.
    pub(super) filter: Filter,
    /// Whether they come with the record before them.
    pub(super) with_previous: bool,
    /// The largest event that comes with the records before, bytes.
    pub(super) event_bytes_max: usize,
    /// Only what this account may read. None: the subscriber may read all that the filter can match.
    pub(super) viewer: Option<AccountName>,
}

impl Lens {
    /// What a subscriber sees that accepts messages of so many bytes, or of gRPC's default.
    pub(super) fn new(filter: Filter, with_previous: bool, message_bytes_max: usize) -> Self {
        // Of no meaning without the records before: all who do without them see the same.
        let accepted = if with_previous { message_bytes_max } else { 0 };
        let event_bytes_max = accepted.max(MESSAGE_BYTES_DEFAULT) - AROUND_EVENT_BYTES;
        Self { filter, with_previous, event_bytes_max, viewer: None }
    }

    /// Whether it sees a record of a snapshot.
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

    /// What it sees of an event; None: nothing.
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

/// A piece of history as seen through a lens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slice {
    /// Its first revision.
    pub(super) from: Revision,
    /// Its last revision.
    pub(super) through: Revision,
    /// What matches; None: nothing does.
    pub(super) frame: Option<Frame>,
}

/// Takes the slice from revision `from` on, which the view's history holds.
pub(super) fn slice(lens: &Lens, from: Revision, view: &View, member: MemberId) -> Slice {
    let (mut events, mut bytes, mut scanned) = (Vec::new(), 0, 0);
    let mut through = from;
    for event in view.state.history().from(from) {
        if let Some(matching) = lens.see(event, &view.state) {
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

/// An event for each change: the fault [`Mutation::SplitRevision`].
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
