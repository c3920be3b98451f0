//! Pagination of a range, bounded in records and bytes. Pure.

use prost::Message;
use quorate_core::{
    Key, KeyRange, Record, Revision, State, Versioned,
    internal::{Visible, etcd::newest_until},
};
use quorate_proto::{
    convert::record::{record, record_without_value},
    v1,
};

/// The limits of one page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Maximum number of records.
    pub(crate) records_max: usize,
    /// Maximum bytes of records in the response ([`room`]). A larger record is returned on its own.
    pub(crate) bytes_max: usize,
    /// Whether records beyond the page are counted too.
    pub(crate) counts_all: bool,
    /// If set, the page has the entries that were created up to this revision, newest first.
    pub(crate) created_max: Option<Revision>,
}

/// Size of a gRPC frame's prefix.
const PREFIX_BYTES: usize = 5;

/// Returns the bytes left for records in a response of at most `bytes_max`. `rest` is the response
/// without records, at its largest.
pub(crate) fn room(bytes_max: usize, rest: &impl Message) -> usize {
    bytes_max.saturating_sub(PREFIX_BYTES + rest.encoded_len())
}

/// Returns the encoded size of a record within a response.
pub(crate) fn bytes_of(record: &impl Message) -> usize {
    let len = record.encoded_len();
    // Responses hold their records in a low-numbered field, whose tag is a single byte.
    1 + prost::length_delimiter_len(len) + len
}

/// Returns the caller's limit capped by the setting `most`. A limit of 0 means the setting.
pub(crate) fn records_max(asked: u32, most: u64) -> usize {
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    match usize::try_from(asked) {
        Ok(0) | Err(_) => most,
        Ok(asked) => asked.min(most),
    }
}

/// How much of each record to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// The whole record.
    Full,
    /// The record without its value.
    KeysOnly,
    /// No records, only their count.
    CountOnly,
}

/// One page of a range.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Page {
    /// The records, in key order unless the bounds have `created_max`.
    pub(crate) records: Vec<v1::Record>,
    /// Whether the bounds left records out.
    pub(crate) more: bool,
    /// Number of records in the range, or 0 if they were not all counted.
    pub(crate) count: u64,
}

/// Returns the first page of a range.
pub(crate) fn page(
    state: &State,
    range: &KeyRange,
    detail: Detail,
    bounds: Bounds,
    visible: &Visible,
) -> Page {
    let mut page = Page::default();
    if let KeyRange::Single(key) = range {
        if let Some(found) = state.get(key) {
            page.count = 1;
            if bounds.created_max.is_none_or(|max| found.created <= max) {
                page.records.extend(show(detail, key, found));
            }
        }
        return page;
    }
    if bounds.counts_all {
        page.count = visible.count(state, range) as u64;
    }
    if detail == Detail::CountOnly {
        return page;
    }

    let records: Box<dyn Iterator<Item = _>> = match bounds.created_max {
        Some(revision) => Box::new(newest_until(state, range, revision)),
        None => Box::new(state.range(range)),
    };
    let mut bytes = 0;
    for (key, found) in records.filter(|(key, _)| visible.shows(state, key)) {
        let first = page.records.is_empty();
        let shown = show(detail, key, found).filter(|shown| {
            bytes += bytes_of(shown);
            first || (page.records.len() < bounds.records_max && bytes <= bounds.bytes_max)
        });
        let Some(shown) = shown else {
            page.more = true;
            break;
        };
        page.records.push(shown);
    }
    page
}

fn show(detail: Detail, key: &Key, found: &Versioned<Record>) -> Option<v1::Record> {
    match detail {
        Detail::Full => Some(record(key, found)),
        Detail::KeysOnly => Some(record_without_value(key, found)),
        Detail::CountOnly => None,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use quorate_core::{
        ClusterId, Command, Identity, Kind, Operation, RestoreEpoch, Stamp, Transaction, apply,
    };

    use super::*;

    fn page(state: &State, range: &KeyRange, detail: Detail, bounds: Bounds) -> Page {
        super::page(state, range, detail, bounds, &Visible::default())
    }

    pub(crate) fn state(values: &[(&'static str, usize)]) -> State {
        let identity = Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) };
        let mut state = State::new(identity);
        for (key, len) in values {
            let put = Operation::Put {
                key: Key::entry(*key),
                record: Record::Entry(vec![b'x'; *len].into()),
                return_previous: false,
            };
            let command =
                Command::Transaction(Transaction { success: vec![put], ..Transaction::default() });
            apply(&mut state, Stamp::at(0), &command).outcome.result.unwrap();
        }
        state
    }

    fn keys(page: &Page) -> Vec<&[u8]> {
        page.records.iter().map(|record| record.key.as_ref().unwrap().key.as_ref()).collect()
    }

    const ALL: KeyRange = KeyRange::all(Kind::Entry);
    const WIDE: Bounds =
        Bounds { records_max: 100, bytes_max: 1 << 20, counts_all: true, created_max: None };

    #[test]
    fn a_limit_is_within_the_setting() {
        assert_eq!(records_max(0, 10), 10);
        assert_eq!(records_max(3, 10), 3);
        assert_eq!(records_max(30, 10), 10);
    }

    #[test]
    fn records_are_bounded_and_counted() {
        let state = state(&[("a", 1), ("b", 1), ("c", 1)]);
        let whole = page(&state, &ALL, Detail::Full, Bounds { records_max: 3, ..WIDE });
        assert_eq!((keys(&whole).len(), whole.more, whole.count), (3, false, 3));
        let part = page(&state, &ALL, Detail::Full, Bounds { records_max: 2, ..WIDE });
        assert_eq!(keys(&part), [b"a", b"b"]);
        assert_eq!((part.more, part.count), (true, 3));
        let uncounted = Bounds { records_max: 2, counts_all: false, ..WIDE };
        assert_eq!(page(&state, &ALL, Detail::Full, uncounted), Page { count: 0, ..part });
    }

    #[test]
    fn bytes_are_bounded_but_one_record_always_goes() {
        let state = state(&[("a", 500), ("b", 400), ("c", 1)]);
        let tight = Bounds { bytes_max: 600, ..WIDE };
        let part = page(&state, &ALL, Detail::Full, tight);
        assert_eq!((keys(&part), part.more, part.count), (vec![&b"a"[..]], true, 3));
        let tiny = page(&state, &ALL, Detail::Full, Bounds { bytes_max: 1, ..WIDE });
        assert_eq!((keys(&tiny), tiny.more), (vec![&b"a"[..]], true));
        let bare = page(&state, &ALL, Detail::KeysOnly, tight);
        assert_eq!((bare.records.len(), bare.more), (3, false));
        assert!(bare.records.iter().all(|record| record.value.is_none() && record.version == 1));
    }

    #[test]
    fn a_count_has_no_records() {
        let state = state(&[("a", 1), ("b", 1)]);
        let count = page(&state, &ALL, Detail::CountOnly, WIDE);
        assert_eq!(count, Page { count: 2, ..Page::default() });
        let single = KeyRange::Single(Key::entry("a"));
        assert_eq!(page(&state, &single, Detail::CountOnly, WIDE).count, 1);
    }

    #[test]
    fn a_single_key_is_there_or_not() {
        let state = state(&[("a", 1)]);
        let get = |key: &'static str| {
            page(&state, &KeyRange::Single(Key::entry(key)), Detail::Full, WIDE)
        };
        assert_eq!(keys(&get("a")), [b"a"]);
        assert_eq!(get("b"), Page::default());
    }
}
