//! Takes a frozen state apart into blocks, keeping those of an older checkpoint that have not
//! changed.
//!
//! Records: every block of the older checkpoint that holds a changed key is encoded again from the
//! new state, together with changed neighbours; what gets larger than the target is split. A rest
//! that is smaller than a quarter of it is put together with the next block, which is not split
//! again then: or the rests would push each other through all blocks to the end. Events: whole
//! blocks are kept, the front is trimmed, the end grows.
//!
//! What has changed follows from the revisions of the records. That reads all of them, but needs no
//! older state in memory to compare with.

use std::{hint::black_box, iter};

use bytes::Bytes;
use quorate_core::{Key, Kind as RecordKind, Record, Revision, State, checkpoint::RecordRef};

use super::{
    block::{Encoder, Kind},
    manifest::{BlockRef, Manifest, Span},
};

/// Where all keys begin.
static LOWEST: Key = Key { kind: RecordKind::ALL[0], bytes: Bytes::new() };

/// Records that are fetched from memory together.
const FETCHED_TOGETHER: usize = 32;

/// A block of the new checkpoint.
pub(crate) enum Piece {
    /// One of the older checkpoint, by its number there.
    Kept(usize),
    /// A new one.
    New(BlockRef, Bytes),
}

/// Takes a state apart; `emit` gets the blocks in their order. The state evolved from that of `base`.
pub(crate) fn take_apart<E>(
    state: &State,
    base: Option<&Manifest>,
    block_bytes: usize,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    records(state, base, block_bytes, emit)?;
    events(state, base, block_bytes, emit)
}

/// The first key of a block of records.
fn first_key(block: &BlockRef) -> Option<&Key> {
    match &block.span {
        Span::Records { first } => Some(first),
        Span::Events { .. } => None,
    }
}

fn records<E>(
    state: &State,
    base: Option<&Manifest>,
    block_bytes: usize,
    emit: &mut impl FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    let old: Vec<&Key> =
        base.map(|base| base.blocks.iter().map_while(first_key).collect()).unwrap_or_default();
    let mut run = RecordRun { state, block_bytes, open: None };
    // Without an older block, one run covers everything.
    let Some(base) = base.filter(|_| !old.is_empty()) else {
        run.encode(&LOWEST, None, block_bytes, emit)?;
        return run.close(emit);
    };
    for (number, &first) in old.iter().enumerate() {
        let end = old.get(number + 1).copied();
        let from = if number == 0 { &LOWEST } else { first };
        if !is_unchanged(
            state.records_between(from, end),
            &base.blocks[number],
            base.summary.revision,
        ) {
            run.encode(from, end, block_bytes, emit)?;
        } else if run.is_small() {
            run.encode(from, end, block_bytes * 2, emit)?;
        } else {
            run.close(emit)?;
            emit(Piece::Kept(number))?;
        }
    }
    run.close(emit)
}

/// Whether these are the records that a block held at a revision: none is newer, and none is gone.
fn is_unchanged<'a>(
    records: impl Iterator<Item = RecordRef<'a>>,
    block: &BlockRef,
    at: Revision,
) -> bool {
    // Internal records change without a revision of their own: one of that very revision may be newer.
    let is_old = |(key, record): RecordRef<'_>| match key.kind.is_internal() {
        true => record.modified < at,
        false => record.modified <= at,
    };
    records.map(|item| is_old(item).then_some(1)).sum::<Option<u32>>() == Some(block.count)
}

/// Encodes consecutive ranges of records.
struct RecordRun<'a> {
    state: &'a State,
    block_bytes: usize,
    open: Option<(Key, Encoder)>,
}

impl RecordRun<'_> {
    /// Whether there is a rest that is too small to be a block.
    fn is_small(&self) -> bool {
        self.open.as_ref().is_some_and(|(_, open)| open.len() < self.block_bytes / 4)
    }

    fn encode<E>(
        &mut self,
        from: &Key,
        to: Option<&Key>,
        block_bytes_max: usize,
        emit: &mut impl FnMut(Piece) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut records = self.state.records_between(from, to).fuse();
        let fetched = iter::repeat_with(|| fetch(&mut records)).take_while(|some| !some.is_empty());
        for (key, record) in fetched.flatten() {
            let new = || Encoder::new(Kind::Records, self.state.level());
            let (_, open) = self.open.get_or_insert_with(|| (Key::clone(&key), new()));
            open.push(&(key, record));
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

/// Takes the next records and reads a byte of each cache line of theirs. They lie all over the memory, and
/// this way the processor waits for them at once and not in turn.
fn fetch<'a>(records: impl Iterator<Item = RecordRef<'a>>) -> Vec<RecordRef<'a>> {
    let mut some = Vec::with_capacity(FETCHED_TOGETHER);
    some.extend(records.take(FETCHED_TOGETHER));
    for (key, record) in &some {
        black_box((key.bytes.first().copied(), record.created, record.value.kind()));
    }
    for (_, record) in &some {
        if let Record::Entry(entry) = &record.value {
            entry.value.iter().step_by(64).take(8).for_each(|byte| _ = black_box(*byte));
        }
    }
    some
}

/// The revisions of a block of events.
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
    let history = state.history();
    let mut all = history.from(history.oldest()).peekable();
    let Some(first) = all.peek().map(|event| event.revision) else { return Ok(()) };
    let blocks = base.map_or(&[][..], |base| &base.blocks).iter().enumerate();
    let mut kept: Vec<(usize, Revision, Revision)> = blocks
        .filter_map(|(number, block)| revisions(block).map(|(from, to)| (number, block, from, to)))
        // The newest block grows until it is large enough.
        .filter(|(_, block, from, _)| *from >= first && block.bytes as usize >= block_bytes / 2)
        .map(|(number, _, from, to)| (number, from, to))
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
