//! Scans the history for a filter's next message. Pure.

use quorate_core::{
    Change, Event, KeyRange, Kind, MemberId, Name, Revision,
    internal::watch::{Candidates, Projection, Selection},
    store::mutation::{Mutation, planted},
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
    pub selection: Selection,
    /// Whether changes include the previous record.
    pub with_previous: bool,
    /// Maximum size of an event with previous records, in bytes. A larger one is sent without them.
    pub event_bytes_max: usize,
    /// The only set or network for which changes of partitions and their statuses are sent.
    pub partitions_of: Option<Name>,
}

impl StreamFilter {
    /// Creates the lens of a subscriber that accepts messages of `message_bytes_max` bytes, or of
    /// gRPC's default if that is larger.
    pub fn new(selection: Selection, with_previous: bool, message_bytes_max: usize) -> Self {
        // The limit matters only with previous records, so subscribers without them can share a
        // group.
        let accepted = if with_previous { message_bytes_max } else { 0 };
        let event_bytes_max = accepted.max(MESSAGE_BYTES_DEFAULT) - AROUND_EVENT_BYTES;
        Self { selection, with_previous, event_bytes_max, partitions_of: None }
    }

    /// Encodes the visible part of an event. `None`: nothing is visible.
    fn see<'a>(&self, projection: &Projection<'a>, event: &'a Event) -> Option<EncodedEvent> {
        let revision = event.revision;
        let mut shown = projection.changes(event);
        if let Some(network) = &self.partitions_of {
            let own = [Kind::Partition, Kind::PartitionStatus]
                .map(|kind| KeyRange::in_network(kind, network));
            let is_foreign = |Change { key, .. }: &Change| {
                own.iter().any(|range| range.kind() == key.kind && !range.contains(key))
            };
            shown.retain(|change| !is_foreign(change));
        }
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

/// A range of revisions, filtered and encoded for one lens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slice {
    /// Its first revision.
    pub(super) from: Revision,
    /// Its last revision.
    pub(super) through: Revision,
    /// Identifies the roles that it was filtered by: the `access_changed` of its state.
    pub(super) access_changed: Revision,
    /// The matching changes. `None`: nothing matches.
    pub(super) frame: Option<Frame>,
    /// Whether its last revision changes too many rows for a message. It has no frame then, and the subscriber is lost.
    pub(super) overflows: bool,
}

/// Builds the slice that starts at revision `from`: a dispatched candidate in the view's history.
pub(super) fn slice(
    stream_filter: &StreamFilter,
    (from, candidates): (Revision, &Candidates),
    view: &View,
    member: MemberId,
) -> Slice {
    let (mut events, mut bytes, mut scanned) = (Vec::new(), 0, 0);
    let projection = Projection::new(&stream_filter.selection, &view.state);
    let mut through = candidates.through.min(view.state.revision());
    let mut overflows = false;
    for event in candidates.events(&view.state, from, through) {
        if projection.rows().overflows(event) {
            // What came before it is sent first.
            overflows = events.is_empty();
            through = Revision(event.revision.get() - u64::from(!overflows));
            break;
        }
        if let Some(matching) = stream_filter.see(&projection, event) {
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
    Slice { from, through, access_changed: view.state.access_changed(), frame, overflows }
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
