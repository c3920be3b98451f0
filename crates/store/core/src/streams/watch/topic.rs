//! What a subscriber follows, in a form that can be indexed.
//!
//! Invariant: everything here selects a superset of the matching changes. The subscriber's own
//! filter decides what is sent.

use std::sync::Arc;

use super::{
    event_index::EventIndex,
    subject::{Facet, Subject},
};
use crate::{
    base::{id::Revision, key::KeyRange, name::Name},
    store::{history::gaps::is_gap, state::State, work},
    streams::event::{Change, Event},
};

/// A subscriber that has more changes to read than this is catching up. It is also the most records that a light list visits.
const LIGHT_CHANGES_MAX: usize = 256;

/// The changes that may concern a subscriber: those of the keys in some ranges, and those about some subjects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topic {
    /// Disjoint.
    pub(super) ranges: Vec<KeyRange>,
    pub(super) subjects: Vec<Subject>,
}

/// The revisions at which a topic may have changed: those in `spans`, and all after `through`. The
/// default rules out none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidates {
    /// First and last revisions, ascending, disjoint and not after `through`.
    pub spans: Vec<(Revision, Revision)>,
    /// The last revision that was examined.
    pub through: Revision,
}

impl Topic {
    /// The changes of the keys in a range.
    #[must_use]
    pub fn of_range(range: KeyRange) -> Self {
        Self { ranges: vec![range], subjects: Vec::new() }
    }

    /// The changes of a worker and of its partitions, without their measurements.
    #[must_use]
    pub fn of_worker(worker: &Name) -> Self {
        Self { ranges: Vec::new(), subjects: vec![Subject::new(Facet::Records, worker.as_bytes())] }
    }

    /// Returns its ranges of keys.
    #[must_use]
    pub fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    /// Returns its subjects.
    #[must_use]
    pub fn subjects(&self) -> &[Subject] {
        &self.subjects
    }

    /// Returns the stored changes that may belong to this topic, in order. The event must be in the
    /// state's history. A gap has none.
    pub fn changes<'a>(
        &self,
        state: &State,
        event: &'a Event,
    ) -> impl Iterator<Item = &'a Change> + use<'a> {
        let found = match is_gap(event) {
            true => Some(Vec::new()),
            false => state.history.index_of(event).and_then(|it| self.positions(state, event, it)),
        };
        let all = if found.is_some() { &[][..] } else { &event.changes };
        let found = found.into_iter().flatten().map(|at| &event.changes[at]);
        all.iter().chain(found).inspect(|_| work::visit())
    }

    /// `None`: so many changes may match that a scan is cheaper.
    fn positions(&self, state: &State, event: &Event, index: &EventIndex) -> Option<Vec<usize>> {
        if self.ranges.iter().any(|range| *range == KeyRange::all(range.kind())) {
            return None;
        }

        let mut found = Vec::new();
        for range in &self.ranges {
            let later = index.positions_from(event, &range.first());
            found.extend(later.iter().take_while(|at| range.contains(&event.changes[**at].key)));
        }
        for subject in self.subjects.iter().filter(|it| !matches!(it.facet, Facet::Rows(_))) {
            found.extend(index.by_subject(state, event, subject.facet).positions(subject.hash));
        }
        found.sort_unstable();
        found.dedup();
        Some(found)
    }

    /// Returns a bound on the changes that a subscriber visits in an event. `None` if it may have to compute the changed rows.
    fn weight(&self, state: &State, event: &Event) -> Option<usize> {
        let mut weight = event.changes.len();
        for subject in &self.subjects {
            if let Facet::Rows(view) = subject.facet
                && let Some(index) = state.history.index_for_views(event)
            {
                weight += index.rows(view).get()?.count()?;
            }
        }
        Some(weight)
    }
}

impl Candidates {
    /// Creates the candidates from their parts. The spans are cut at `through`, since all later revisions are candidates anyway.
    #[must_use]
    pub fn new(mut spans: Vec<(Revision, Revision)>, through: Revision) -> Self {
        spans.retain(|(first, _)| *first <= through);
        if let Some((_, last)) = spans.last_mut() {
            *last = through.min(*last);
        }
        Self { spans, through }
    }

    /// Returns the first candidate at or after `from`.
    #[must_use]
    pub fn first_from(&self, from: Revision) -> Revision {
        let span = self.spans.iter().find(|(_, last)| *last >= from);
        from.max(span.map_or(self.through.next(), |(first, _)| *first))
    }

    /// Returns the events of the candidates from `from` to `to`, which the history must cover.
    pub fn events<'a>(
        &self,
        state: &'a State,
        from: Revision,
        to: Revision,
    ) -> impl Iterator<Item = &'a Arc<Event>> {
        let spans = self.spans.iter().copied().chain([(self.through.next(), to)]);
        let spans = spans.map(move |(first, last)| (first.max(from), last.min(to)));
        spans.filter(|(first, last)| first <= last).flat_map(|(first, last)| {
            state.history.from(first).take_while(move |event| event.revision <= last)
        })
    }

    /// Returns whether a subscriber of `topic` has little to read from `from` to `to`, and no gap or compaction to examine.
    #[must_use]
    pub fn is_light(&self, state: &State, topic: &Topic, from: Revision, to: Revision) -> bool {
        let from = self.first_from(from);
        if from > to {
            return true;
        }
        if from < state.history.oldest() {
            return false;
        }

        let mut changes = 0;
        for event in self.events(state, from, to) {
            let Some(weight) = topic.weight(state, event) else { return false };
            changes += weight;
            if changes > LIGHT_CHANGES_MAX {
                return false;
            }
        }
        true
    }
}
