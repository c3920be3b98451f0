//! Cuts one page out of a list. Pure.
//!
//! A list has one section per repeated field of its response, and each section is ordered by a key.
//! Invariant: every page visits at least one item, so a listing always advances.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use prost::Message;
use quorate_core::{Key, KeyRange, Record, State, Versioned, internal::Visible};

use crate::service::keys::page::bytes_of;

/// Maximum number of items that a filter may skip in one page.
const SKIPPED_MAX: usize = 20_000;

/// The position of the first item of a page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) section: u32,
    pub(super) key: Bytes,
}

/// Collects the items of one page, section by section.
#[derive(Debug, Default)]
pub(in crate::service) struct Pager {
    start: Cursor,
    items_max: usize,
    bytes_max: usize,
    skipped_max: usize,
    sections: u32,
    items: usize,
    bytes: usize,
    skipped: usize,
    /// The start of the next page, once this one is full.
    pub(super) next: Option<Cursor>,
    /// The time of the request, for items that expire.
    pub(super) now_ms: u64,
    /// What the caller may see.
    pub(super) visible: Arc<Visible>,
}

impl Pager {
    /// An item larger than `bytes_max` gets a page of its own.
    pub(super) fn new(start: Cursor, items_max: usize, bytes_max: usize) -> Self {
        Self { start, items_max, bytes_max, skipped_max: SKIPPED_MAX, ..Self::default() }
    }

    /// Returns a pager that takes the whole list.
    pub(super) fn unbounded() -> Self {
        Self { skipped_max: usize::MAX, ..Self::new(Cursor::default(), usize::MAX, usize::MAX) }
    }

    /// Skips the records up to and including `key`.
    pub(super) fn start_after(&mut self, key: &Key) {
        self.start.key = self.start.key.clone().max([&key.bytes[..], &[0]].concat().into());
    }

    pub(super) fn is_first(&self) -> bool {
        self.start == Cursor::default()
    }

    /// Takes this page's part of the next section. `from` iterates from a key, inclusive, or from
    /// the beginning if the key is empty. It yields `None` for an item that a filter skips.
    pub(super) fn section<M: Message, I: Iterator<Item = (Bytes, Option<M>)>>(
        &mut self,
        from: impl FnOnce(Bytes) -> I,
    ) -> Vec<M> {
        let (section, mut taken) = (self.sections, Vec::new());
        self.sections += 1;
        if self.next.is_some() || section < self.start.section {
            return taken;
        }
        let start =
            if section == self.start.section { self.start.key.clone() } else { Bytes::new() };
        for (key, item) in from(start) {
            if !self.admit(item.as_ref()) {
                self.next = Some(Cursor { section, key });
                break;
            }
            taken.extend(item);
        }
        taken
    }

    /// Like [`Self::section`], for the records of a range. Callers choose the cursor, so it can
    /// only narrow the range.
    pub(super) fn records<M: Message>(
        &mut self,
        state: &State,
        range: &KeyRange,
        mut show: impl FnMut(&Key, &Arc<Versioned<Record>>) -> Option<M>,
    ) -> Vec<M> {
        let visible = Arc::clone(&self.visible);
        let mut rest = None;
        let rest = &mut rest;
        self.section(move |start| {
            let found = state.range(Option::insert(rest, from_key(range, start)));
            let found = found.take_while(|(key, _)| range.contains(key));
            // Hidden records do not count as skipped, or a page token could reveal one's key.
            let found = found.filter(move |(key, _)| visible.shows(state, key));
            found.map(move |(key, found)| (key.bytes.clone(), show(key, found)))
        })
    }

    /// Counts an item, and returns whether it belongs to this page.
    fn admit(&mut self, item: Option<&impl Message>) -> bool {
        let Some(item) = item else {
            self.skipped += 1;
            return self.skipped <= self.skipped_max;
        };
        self.items += 1;
        self.bytes += bytes_of(item);
        self.items == 1 || (self.items <= self.items_max && self.bytes <= self.bytes_max)
    }
}

/// Returns the open-ended range from `start` or from the start of `range`, whichever is later.
pub(super) fn from_key(range: &KeyRange, start: Bytes) -> KeyRange {
    let start = match range.start() {
        Bound::Included(first) | Bound::Excluded(first) => start.max(first.bytes),
        Bound::Unbounded => start,
    };
    KeyRange::Bounds { kind: range.kind(), start, end: Bytes::new() }
}

/// Drops the items before `start`, for a section that has no index to seek in.
pub(super) fn skip_to<M>(
    start: Bytes,
    sorted: impl Iterator<Item = (String, M)>,
) -> impl Iterator<Item = (Bytes, Option<M>)> {
    let rest = sorted.skip_while(move |(key, _)| key.as_bytes() < &start[..]);
    rest.map(|(key, item)| (key.into(), Some(item)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(sections: &[&[&str]], items_max: usize, bytes_max: usize) -> Vec<String> {
        let (mut pages, mut next) = (Vec::new(), Some(Cursor::default()));
        while let Some(start) = next {
            let mut pager = Pager::new(start, items_max, bytes_max);
            let page = sections.iter().flat_map(|items| {
                let items = items.iter().map(|it| (it.to_string(), it.to_string()));
                pager.section(|start| skip_to(start, items))
            });
            pages.push(page.collect::<Vec<_>>().join(" "));
            next = pager.next;
        }
        pages
    }

    #[test]
    fn pages_span_sections_and_a_full_last_page_ends_the_list() {
        assert_eq!(pages(&[&["x", "y", "z"], &[], &["a", "b", "c"]], 2, 99), ["x y", "z a", "b c"]);
        assert_eq!(pages(&[&[]], 2, 99), [""]);
    }

    #[test]
    fn an_oversized_item_gets_its_own_page() {
        assert_eq!(pages(&[&["a", "b", "considerable", "d"]], 9, 10), ["a b", "considerable", "d"]);
    }

    #[test]
    fn a_filter_that_matches_nothing_ends_the_page() {
        let mut pager = Pager::new(Cursor::default(), 1, 1);
        let endless = (0_usize..).map(|at| (at.to_string().into(), None::<String>));
        assert!(pager.section(|_| endless).is_empty());
        assert_eq!(pager.next.unwrap().key, SKIPPED_MAX.to_string());
    }
}
