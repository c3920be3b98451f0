//! Splits a frozen state into blocks, reusing the unchanged blocks of an older checkpoint.
//!
//! Records: each old block that holds a changed key is re-encoded from the new state, together with
//! adjacent changed blocks, and split at the target size. A remainder below 25% of the target is
//! merged into the next block, which may then exceed the target: otherwise remainders would cascade
//! through all later blocks. Events: whole blocks are reused unless one of their events has become a
//! gap, the front is trimmed, and the end grows.
//!
//! Changes are detected from the records' revisions. That scans all records, but needs no older
//! state in memory for comparison. The state is freed as it is read, starting with the history.

use std::{hint::black_box, iter};

use bytes::Bytes;
use quorate_core::{Key, Level, Record, Revision, State, internal::gaps};

use super::{
    block::{Encoder, Item, Kind},
    manifest::{BlockRef, Manifest, Span},
};

/// Number of records per prefetch batch.
const FETCHED_TOGETHER: usize = 32;

/// A block of the new checkpoint.
pub(crate) enum Piece {
    /// A block reused from the older checkpoint, identified by its index there.
    Kept(usize),
    /// A newly encoded block.
    New(BlockRef, Bytes),
}

/// Splits `state` into blocks and passes them to `emit` in order: events first, then records.
/// `state` must descend from the state of `base`.
pub(crate) fn split_into_blocks<E>(
    state: State,
    base: Option<&Manifest>,
    block_bytes: usize,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    events(&state, base, block_bytes, emit)?;
    records(state, base, block_bytes, emit)
}

/// The first key of a block of records.
fn first_key(block: &BlockRef) -> Option<&Key> {
    match &block.span {
        Span::Records { first } => Some(first),
        Span::Events { .. } => None,
    }
}

fn records<E>(
    state: State,
    base: Option<&Manifest>,
    block_bytes: usize,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    let mut run = RecordRun { level: state.level(), block_bytes, open: None };
    let mut all = prefetched(state.into_records(), touch_record).peekable();
    let (old, revision) =
        base.map_or((&[][..], Revision(0)), |base| (&base.blocks, base.summary.revision));
    let mut head = Vec::new();
    for (number, block) in old.iter().take_while(|block| first_key(block).is_some()).enumerate() {
        let end = old.get(number + 1).and_then(first_key);
        let mut within = iter::from_fn(|| all.next_if(|(key, _)| end.is_none_or(|end| key < end)));
        head.clear();
        head.extend(within.by_ref().take(block.count as usize + 1));
        if !is_unchanged(&head, block, revision) {
            run.encode(head.drain(..).chain(within), block_bytes, emit)?;
        } else if run.is_small() {
            run.encode(head.drain(..), block_bytes * 2, emit)?;
        } else {
            run.close(emit)?;
            emit(Piece::Kept(number))?;
        }
    }
    // Encodes all records if the base has no record blocks.
    run.encode(all, block_bytes, emit)?;
    run.close(emit)
}

/// Returns whether `records` are exactly what `block` held at revision `at`: none is newer and none
/// was deleted.
fn is_unchanged(records: &[Item], block: &BlockRef, at: Revision) -> bool {
    // Internal records change without advancing the revision, so one at exactly `at` may be newer.
    let is_old = |(key, record): &Item| match key.kind.is_internal() {
        true => record.modified < at,
        false => record.modified <= at,
    };
    records.len() == block.count as usize && records.iter().all(is_old)
}

/// Encodes consecutive ranges of records.
struct RecordRun {
    level: Level,
    block_bytes: usize,
    open: Option<(Key, Encoder)>,
}

impl RecordRun {
    /// Returns whether the open block is too small to be emitted on its own.
    fn is_small(&self) -> bool {
        self.open.as_ref().is_some_and(|(_, open)| open.len() < self.block_bytes / 4)
    }

    fn encode<E>(
        &mut self,
        records: impl Iterator<Item = Item>,
        block_bytes_max: usize,
        emit: &mut impl FnMut(Piece) -> Result<(), E>,
    ) -> Result<(), E> {
        for item in prefetched(records, touch_value) {
            let new = || (item.0.clone(), Encoder::new(Kind::Records, self.level));
            let (_, open) = self.open.get_or_insert_with(new);
            open.push(&item);
            if open.len() >= block_bytes_max {
                self.close(emit)?;
            }
        }
        Ok(())
    }

    fn close<E>(&mut self, emit: &mut impl FnMut(Piece) -> Result<(), E>) -> Result<(), E> {
        let Some((first, open)) = self.open.take() else { return Ok(()) };
        let count = open.count();
        let block = open.finish();
        emit(Piece::New(BlockRef::new(Span::Records { first }, count, &block), block))
    }
}

/// Touches records in batches before yielding them. They are scattered in memory, and batching lets
/// the CPU overlap their cache misses.
fn prefetched(
    records: impl Iterator<Item = Item>,
    touch: impl Fn(&Item),
) -> impl Iterator<Item = Item> {
    let mut records = records.fuse();
    let fetch = move || {
        let mut some = Vec::with_capacity(FETCHED_TOGETHER);
        some.extend(records.by_ref().take(FETCHED_TOGETHER));
        some.iter().for_each(&touch);
        (!some.is_empty()).then_some(some)
    };
    iter::from_fn(fetch).flatten()
}

fn touch_record((key, record): &Item) {
    black_box((key.bytes.first().copied(), record.modified, record.value.kind()));
}

fn touch_value((_, record): &Item) {
    if let Record::Entry(entry) = &record.value {
        entry.value.iter().step_by(64).take(8).for_each(|byte| _ = black_box(*byte));
    }
}

/// Returns the first and last revision in a block of events.
fn revisions(block: &BlockRef) -> Option<(Revision, Revision)> {
    match &block.span {
        Span::Records { .. } => None,
        Span::Events { first, last } => Some((*first, *last)),
    }
}

fn events<E>(
    state: &State,
    base: Option<&Manifest>,
    block_bytes: usize,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    let mut all = state.history().from(Revision(0)).peekable();
    let blocks = base.map_or(&[][..], |base| &base.blocks).iter().enumerate();
    let changed: Vec<_> =
        base.into_iter().flat_map(|base| gaps::gaps_since(state, base.summary.revision)).collect();
    // Events lose changes when they are archived, so the archive's blocks are not reused.
    let first = gaps::first_retained(state);
    let mut kept: Vec<(usize, Revision, Revision)> = blocks
        .filter_map(|(number, block)| revisions(block).map(|(from, to)| (number, block, from, to)))
        // Re-encode small blocks, so that the newest one grows until it is large enough.
        .filter(|(_, block, from, _)| *from >= first && block.bytes as usize >= block_bytes / 2)
        .map(|(number, _, from, to)| (number, from, to))
        .filter(|(_, from, to)| !changed.iter().any(|gap| (from..=to).contains(&gap)))
        .collect();
    kept.reverse();
    let mut open: Option<(Revision, Revision, Encoder)> = None;
    while let Some(event) = all.next() {
        if let Some(&(number, from, to)) = kept.last()
            && event.revision == from
        {
            kept.pop();
            close_events(&mut open, emit)?;
            emit(Piece::Kept(number))?;
            while all.next_if(|event| event.revision <= to).is_some() {}
            continue;
        }
        let new = || Encoder::new(Kind::Events, state.level());
        let (_, last, encoder) =
            open.get_or_insert_with(|| (event.revision, event.revision, new()));
        *last = event.revision;
        encoder.push(event);
        if encoder.len() >= block_bytes {
            close_events(&mut open, emit)?;
        }
    }
    close_events(&mut open, emit)
}

fn close_events<E>(
    open: &mut Option<(Revision, Revision, Encoder)>,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    let Some((first, last, encoder)) = open.take() else { return Ok(()) };
    let count = encoder.count();
    let block = encoder.finish();
    emit(Piece::New(BlockRef::new(Span::Events { first, last }, count, &block), block))
}
