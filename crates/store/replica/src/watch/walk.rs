//! A walk over the records of one state, in chunks: the snapshot at the start of a stream. Pure.
//!
//! Invariant: a walk reads a single state from start to end, whatever is applied meanwhile. It
//! scans only the ranges that the filter can match.

use std::{collections::VecDeque, sync::Arc};

use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_core::{
    Key, KeyRange, KeyedRecord, Kind, MemberId, Record, Revision,
    internal::{view::stored_range, watch::Projection},
};
use quorate_proto::encoded::EncodedEvent;
use quorate_storage::View;

use super::{frame::Frame, pins::Pin, scan::StreamFilter};

/// Approximate size of a chunk, in bytes of keys and values. A larger record is sent alone.
const CHUNK_BYTES: u64 = 128 << 10;

/// Maximum number of records scanned for one chunk.
const SCANNED_MAX: usize = 4_096;

/// A walk over a view's records.
#[derive(Debug, Clone)]
pub(super) struct Walk {
    pin: Arc<Pin>,
    /// What is left. `None` before the first step, since finding the ranges is part of the work.
    ranges: Option<VecDeque<KeyRange>>,
    /// Where the paths of sets continue, which are in no range and come last. `None` after them.
    set_paths: Option<Key>,
    resync: bool,
}

/// The result of one step of a walk.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Chunk {
    /// A message; more follow.
    Part(Frame),
    /// None of the scanned records matched; more follow.
    Nothing,
    /// The last message: it carries the end marker. Changes after this revision follow.
    Last(Frame, Revision),
    /// The pinned state was released before the walk ended.
    Released,
}

impl Walk {
    /// Starts a walk. With `resync`, the first message reports that the subscriber lost history.
    pub(super) fn new(pin: Pin, resync: bool) -> Self {
        let set_paths = Some(Key { kind: Kind::Path, bytes: Bytes::new() });
        Self { pin: Arc::new(pin), ranges: None, set_paths, resync }
    }

    /// Returns whether the whole walk is one small step.
    pub(super) fn is_light(&self, stream_filter: &StreamFilter) -> bool {
        self.pin.view().is_some_and(|view| stream_filter.selection.has_small_snapshot(&view.state))
    }

    /// The next chunk.
    pub(super) fn next(&mut self, stream_filter: &StreamFilter, member: MemberId) -> Chunk {
        let Some(view) = self.pin.view() else { return Chunk::Released };
        let revision = view.state.revision();
        let mut events = Vec::new();
        if std::mem::take(&mut self.resync) {
            events.push(EncodedEvent::resync(revision));
        }
        let all = || stream_filter.selection.snapshot_ranges(&view.state).into();
        let ranges = self.ranges.get_or_insert_with(all);
        let projection = Projection::new(&stream_filter.selection, &view.state);
        let mut records = take(ranges, &view, &projection);
        if ranges.is_empty()
            && let Some(start) = self.set_paths.take()
        {
            self.set_paths = take_set_paths(&start, &projection, revision, &mut records);
        }
        if !records.is_empty() {
            events.push(EncodedEvent::snapshot(revision, &records));
        }
        if self.set_paths.is_none() {
            events.push(EncodedEvent::snapshot_end(revision));
            let frame = Frame::new(member, &view, events, Some(revision));
            return Chunk::Last(frame, revision);
        }
        if events.is_empty() {
            return Chunk::Nothing;
        }
        Chunk::Part(Frame::new(member, &view, events, None))
    }
}

/// Collects records up to the limits of a chunk, and removes the scanned part from the ranges.
fn take(
    ranges: &mut VecDeque<KeyRange>,
    view: &View,
    projection: &Projection<'_>,
) -> Vec<KeyedRecord> {
    let (mut records, mut bytes, mut scanned) = (Vec::new(), 0, 0);
    while let Some(range) = ranges.pop_front() {
        for (key, record) in view.state.range(&stored_range(&range)) {
            scanned += 1;
            if let Some((key, record)) = projection.item(range.kind(), key, record) {
                bytes += size(&key, &record.value);
                if bytes > CHUNK_BYTES && !records.is_empty() {
                    ranges.push_front(from(&range, key.bytes.clone()));
                    return records;
                }
                records.push((key, record));
            }
            if bytes >= CHUNK_BYTES || scanned >= SCANNED_MAX {
                if let Some(rest) = after(&range, key) {
                    ranges.push_front(rest);
                }
                return records;
            }
        }
    }
    records
}

/// Adds paths of sets up to the limits of a chunk. Returns the key at which they continue.
fn take_set_paths(
    start: &Key,
    projection: &Projection<'_>,
    revision: Revision,
    records: &mut Vec<KeyedRecord>,
) -> Option<Key> {
    let mut bytes: u64 = records.iter().map(|(key, record)| size(key, &record.value)).sum();
    for (scanned, key) in projection.rows().set_paths(start, revision).enumerate() {
        if bytes >= CHUNK_BYTES || scanned >= SCANNED_MAX {
            return Some(key);
        }
        if let Some(row) = projection.rows().get(&key, revision) {
            bytes += size(&key, &row.value);
            records.push((key, row));
        }
    }
    None
}

fn size(key: &Key, record: &Record) -> u64 {
    key.bytes.len() as u64 + record.size()
}

/// Returns the rest of `range` after `key`. `None` if it is a single key.
fn after(range: &KeyRange, key: &Key) -> Option<KeyRange> {
    if matches!(range, KeyRange::Single(_)) {
        return None;
    }
    let mut start = BytesMut::with_capacity(key.bytes.len() + 1);
    start.put_slice(&key.bytes);
    start.put_u8(0);
    Some(from(range, start.freeze()))
}

/// Returns the rest of `range`, beginning at `start`.
fn from(range: &KeyRange, start: Bytes) -> KeyRange {
    let end = match range {
        KeyRange::Single(_) => return range.clone(),
        KeyRange::Prefix(_, prefix) => successor(prefix),
        KeyRange::Bounds { end, .. } => end.clone(),
    };
    KeyRange::Bounds { kind: range.kind(), start, end }
}

/// Returns the first key after all keys with `prefix`. Empty if there is none.
fn successor(prefix: &Bytes) -> Bytes {
    let kept = prefix.iter().rposition(|&byte| byte != u8::MAX).map_or(0, |last| last + 1);
    let mut end = prefix[..kept].to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_is_the_first_key_after_a_prefix() {
        let end = |prefix: &'static [u8]| successor(&Bytes::from_static(prefix));
        assert_eq!(end(b"ab"), "ac");
        assert_eq!(end(b"a\xff"), "b");
        assert_eq!(end(b"\xff\xff"), "");
        assert_eq!(end(b""), "");
    }

    #[test]
    fn what_is_left_begins_right_after_the_key() {
        let prefix = KeyRange::Prefix(Kind::Entry, "a".into());
        let rest = after(&prefix, &Key::entry("ab")).unwrap();
        for (key, left) in [("ab", false), ("ab\0", true), ("az", true), ("b", false)] {
            assert_eq!(rest.contains(&Key::entry(key)), left, "{key:?}");
        }
        assert_eq!(after(&KeyRange::Single(Key::entry("a")), &Key::entry("a")), None);
    }
}
