//! Proves that a subscriber missed nothing in the compacted part of the history.
//!
//! A put leaves its revision in the record. A deletion leaves nothing, so the state summarizes those
//! that leave the history: disjoint intervals of keys, each with the revision of its last deletion.
//! They are records of an internal kind, so the proof holds on every member and after a restart.
//!
//! At the limit, a new interval merges the two most similar of its neighbors. So keys with much churn
//! lose precision, and the gaps around quiet prefixes stay.
//!
//! Invariant: every compacted deletion from the horizon's revision on lies in an interval whose
//! revision is not older. Lost precision can only make a proof fail.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::past::records_at;
use crate::{
    base::{
        id::Revision,
        key::{Key, KeyRange, Kind},
    },
    store::{
        history::gaps::is_gap,
        kind::RecordValue as _,
        record::{Record, Versioned},
        state::State,
    },
    streams::event::{Change, Event},
};

pub(super) const INTERVALS_MAX: usize = 1_024;
/// Keys are cut to this length, which keeps their order.
const KEY_BYTES_MAX: usize = 128;
/// How many intervals on each side of a new one may be merged for it.
const NEIGHBORS: usize = 8;
/// An event with more deletions than this adds only [`RUNS_MAX`] intervals.
const SINGLE_KEYS_MAX: usize = 256;
const RUNS_MAX: usize = 64;
/// A proof gives up on more records than this, since it does not yield its thread.
const RECORDS_MAX: usize = 100_000;
/// The key of the record that has the first summarized revision. No kind has the number 0.
static HORIZON: Key = Key { kind: Kind::Deletions, bytes: Bytes::from_static(&[0]) };

/// An interval of keys in which records were deleted. Its record's key is its first point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletions {
    last: Bytes,
    revision: Revision,
}

/// Returns whether it is certain that the history has every change in `ranges` from revision `from` on.
pub fn missed_nothing(
    state: &State,
    ranges: impl IntoIterator<Item = KeyRange>,
    from: Revision,
) -> bool {
    let history = &state.history;
    if from >= history.oldest() {
        return true;
    }
    let horizon = state.deletions.get(&HORIZON).and_then(Deletions::of);
    let mut budget = 0..RECORDS_MAX;
    let is_complete = |range: KeyRange| {
        if from >= history.first_of(range.kind()) {
            return history.last_gap(&range, from).is_none();
        }
        if horizon.is_none_or(|it| it.revision > from) {
            return false;
        }

        let before_history = history.readable(range.kind(), from);
        let Some(records) = records_at(state, &range, before_history) else { return false };
        let mut records = records.peekable();
        // A key that is as it was needs no summary.
        let is_present = matches!(range, KeyRange::Single(_)) && records.peek().is_some();
        (is_present || !may_have_deletions(state, &range, from))
            && records.all(|(_, record)| record.modified < from && budget.next().is_some())
    };
    ranges.into_iter().all(is_complete)
}

/// Returns at most [`RUNS_MAX`] intervals that cover all keys of an event, as keys and records.
pub(crate) fn intervals_of(event: &Event) -> impl Iterator<Item = (Key, Record)> {
    let keys = event.changes.iter().map(|it| &it.key).collect();
    runs(keys, RUNS_MAX).into_iter().map(|(first, last)| {
        let interval = Deletions { last: point(last).bytes, revision: event.revision };
        (point(first), Record::Deletions(Arc::new(interval)))
    })
}

/// Returns whether the intervals of a placeholder may contain a key of `range`.
pub(crate) fn overlaps<'a>(intervals: impl Iterator<Item = &'a Change>, range: &KeyRange) -> bool {
    let first = point(&range.first());
    intervals.filter_map(interval_in).any(|(start, it)| {
        it.last >= first.bytes && (*start <= first || is_within(start, range, &first))
    })
}

fn interval_in(change: &Change) -> Option<Interval<'_>> {
    Some((&change.key, Deletions::of(&change.current.as_ref()?.value)?))
}

fn may_have_deletions(state: &State, range: &KeyRange, from: Revision) -> bool {
    let first = point(&range.first());
    let (before, after) = around(state, &first);
    let covering = before.take(1).filter(|(_, it)| it.last >= first.bytes);
    let within = after.take_while(|(start, _)| is_within(start, range, &first));
    covering.chain(within).any(|(_, it)| it.revision >= from)
}

/// Returns whether a point after the range's `first` one may belong to it.
fn is_within(start: &Key, range: &KeyRange, first: &Key) -> bool {
    match range {
        KeyRange::Single(_) => false,
        KeyRange::Prefix(..) => start.bytes.starts_with(&first.bytes),
        KeyRange::Bounds { end, .. } => {
            start.bytes[0] == first.bytes[0] && (end.is_empty() || start.bytes[1..] < end[..])
        }
    }
}

/// Maps the keys of all kinds into one ordered space.
fn point(key: &Key) -> Key {
    let cut = &key.bytes[..key.bytes.len().min(KEY_BYTES_MAX)];
    Key { kind: Kind::Deletions, bytes: [&[key.kind as u8], cut].concat().into() }
}

/// Groups keys of one event, and returns the first and last key of each group. More than `single_max`
/// keys are split where neighbors differ most, since adding them one by one would stall apply.
fn runs(mut keys: Vec<&Key>, single_max: usize) -> Vec<(&Key, &Key)> {
    if keys.len() <= single_max {
        return keys.into_iter().map(|key| (key, key)).collect();
    }
    keys.sort_unstable();
    let likeness = |a: &Key, b: &Key| (a.kind == b.kind).then(|| shared(&a.bytes, &b.bytes));
    let mut gaps: Vec<_> =
        (1..keys.len()).map(|at| (likeness(keys[at - 1], keys[at]), at)).collect();
    let widest = gaps.select_nth_unstable(RUNS_MAX - 1).0.iter().map(|(_, at)| *at);
    let mut bounds: Vec<_> = widest.chain([0, keys.len()]).collect();
    bounds.sort_unstable();
    bounds.windows(2).map(|it| (keys[it[0]], keys[it[1] - 1])).collect()
}

/// Returns the length of the common prefix.
fn shared(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

type Interval<'a> = (&'a Key, &'a Deletions);

/// Returns the intervals that start at or before a point, and those after it, each nearest first.
fn around<'a>(
    state: &'a State,
    point: &'a Key,
) -> (impl Iterator<Item = Interval<'a>>, impl Iterator<Item = Interval<'a>>) {
    let interval = |(key, record): (&'a Key, &'a Record)| {
        Some((key, Deletions::of(record).filter(|_| *key != HORIZON)?))
    };
    let (before, after) = state.deletions.around(point);
    (before.filter_map(interval), after.filter_map(interval))
}

impl State {
    /// Adds the deletions of an event that leaves the history. Any key of a gap may have been deleted.
    pub(crate) fn summarize(&mut self, event: &Event) {
        let revision = event.revision;
        if self.deletions.count() == 0 {
            self.set_interval(HORIZON.clone(), Deletions { last: Bytes::new(), revision });
        }
        if is_gap(event) {
            for (start, it) in event.changes.iter().filter_map(interval_in) {
                self.add_interval(start, it.last.clone(), revision);
            }
            return;
        }
        let deleted = event.changes.iter().filter(|it| it.current.is_none()).map(|it| &it.key);
        for (first, last) in runs(deleted.collect(), SINGLE_KEYS_MAX) {
            self.add_interval(&point(first), point(last).bytes, revision);
        }
    }

    /// Adds an interval with the newest revision. It absorbs those that it overlaps.
    fn add_interval(&mut self, first: &Key, last: Bytes, revision: Revision) {
        let overlapping: Vec<_> = {
            let (before, after) = around(self, first);
            let covering = before.take(1).filter(|(_, it)| it.last >= first.bytes);
            let all = covering.chain(after.take_while(|(start, _)| start.bytes <= last));
            all.map(|(start, it)| (start.clone(), it.last.clone())).collect()
        };
        let start = overlapping.first().map_or(first, |it| first.min(&it.0)).clone();
        let last = overlapping.last().map_or(&last, |it| (&last).max(&it.1)).clone();
        for (absorbed, _) in overlapping.into_iter().filter(|it| it.0 != start) {
            self.deletions.write(absorbed, None);
        }
        self.set_interval(start, Deletions { last, revision });
        if self.deletions.count() > INTERVALS_MAX {
            self.merge_near(first);
        }
    }

    /// Adds a record from a checkpoint.
    pub(crate) fn restore_deletions(
        &mut self,
        key: &Key,
        record: &Arc<Versioned<Record>>,
    ) -> Result<(), String> {
        if key.bytes.is_empty() || record.value.kind() != Kind::Deletions {
            return Err("is no interval of deletions".into());
        }
        self.deletions.write(key.clone(), Some(Arc::clone(record)));
        Ok(())
    }

    fn merge_near(&mut self, point: &Key) {
        let (before, after) = around(self, point);
        let mut near: Vec<_> = before.take(NEIGHBORS).collect();
        near.reverse();
        near.extend(after.take(NEIGHBORS));
        let closest = near.windows(2).max_by_key(|it| shared(&it[0].1.last, &it[1].0.bytes));
        let Some(&[(start, left), (absorbed, right)]) = closest else { return };
        let (last, revision) = (right.last.clone(), left.revision.max(right.revision));
        let (start, absorbed) = (start.clone(), absorbed.clone());
        self.deletions.write(absorbed, None);
        self.set_interval(start, Deletions { last, revision });
    }

    fn set_interval(&mut self, start: Key, interval: Deletions) {
        let (at, value) = (self.revision, Record::Deletions(Arc::new(interval)));
        let record = Versioned { created: at, modified: at, version: 1, value };
        self.deletions.write(start, Some(Arc::new(record)));
    }
}
