//! What readers have found out about one event. Each part is computed on first use, and shared by all readers on a member.

use std::sync::OnceLock;

use super::{
    changed_rows::ChangedRows,
    subject::{BySubject, Facet},
};
use crate::{
    base::key::{Key, PartitionId},
    store::{history::versions::Shortcuts, state::State},
    streams::{event::Event, view::join::View},
};

/// Events with fewer changes are scanned.
const CHANGES_MIN: usize = 16;

/// The indexes of an event.
#[derive(Debug, Default)]
pub(crate) struct EventIndex {
    by_key: OnceLock<Box<[usize]>>,
    records: OnceLock<BySubject>,
    measurements: OnceLock<BySubject>,
    rows: [OnceLock<ChangedRows>; View::ALL.len()],
    pub(crate) deleted_by_partition: OnceLock<Box<[(PartitionId, usize)]>>,
    pub(crate) shortcuts: Shortcuts,
}

impl EventIndex {
    /// Returns whether an event is too large to be scanned by each reader.
    pub(crate) fn is_needed(event: &Event) -> bool {
        event.changes.len() >= CHANGES_MIN
    }

    /// Returns the positions of the changes whose keys are at or after `first`, in key order.
    pub(crate) fn positions_from(&self, event: &Event, first: &Key) -> &[usize] {
        let sorted = self.by_key.get_or_init(|| {
            let mut positions: Box<[_]> = (0..event.changes.len()).collect();
            positions.sort_unstable_by_key(|at| &event.changes[*at].key);
            positions
        });
        &sorted[sorted.partition_point(|at| event.changes[*at].key < *first)..]
    }

    /// Returns the stored changes by the subjects of a facet.
    pub(super) fn by_subject(&self, state: &State, event: &Event, facet: Facet) -> &BySubject {
        let known = if facet == Facet::Measurements { &self.measurements } else { &self.records };
        known.get_or_init(|| facet.sort(state, event))
    }

    pub(super) fn rows(&self, view: View) -> &OnceLock<ChangedRows> {
        &self.rows[view as usize]
    }
}
