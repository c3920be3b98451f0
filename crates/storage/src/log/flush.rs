//! The flusher: writes what was submitted to the log, in order, with one barrier for all that
//! waits, and then tells everybody.
//!
//! ```text
//! queue: append, append, vote, append | taken together
//!        blocks and the record after them to the journal: the barrier
//!        callbacks, in order
//!        the same blocks to the open database, when enough have come together
//! ```
//!
//! A barrier for which the journal has no room is a settlement instead: the database is sealed, then
//! the record written to its slot. So is a truncation and a purge, which are recorded before anything
//! is removed.
//!
//! Invariant: `chain` and `last` describe what was given to the database; the record describes
//! what is durable. A failure is final: nothing is retried.

use std::{
    io, panic,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::Instant,
};

use bytes::Bytes;
use quorate_core::{
    Level,
    mutation::{Mutation, planted},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    BLOCK_BYTES, InPlace,
    block::{self, BlockBuilder, ENTRY_BYTES, entry_bytes},
    shared::{BlockInfo, LogView, Op, Shared, complete},
};
use crate::{
    durability::{Keeper, Layout, Pointer},
    error::Fatal,
    executor::Executor,
    format::{FormatError, Position, VoteRecord},
    fragment,
    layout::APPEND_ONLY_LEVEL,
    raft_types::{Entry, LogId},
    storage::SimulatedBarrier,
};

/// Writes what was submitted.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    keeper: Keeper,
    executor: Executor,
    tail_bytes_max: usize,
    /// Some while the log has that layout.
    in_place: Option<InPlace>,
    /// The last entry given to the database, or what was purged when there is none after it.
    last: Option<Position>,
    /// The chain after it.
    chain: u64,
    vote: Option<VoteRecord>,
    /// The checkpoint that is to be current.
    checkpoint: Option<Pointer>,
    /// How far the log is committed.
    committed: Option<Position>,
    /// Entries that are not given to the database yet.
    open: Option<BlockBuilder>,
    /// The blocks given to the database since the last barrier.
    fresh: Vec<Bytes>,
    /// Removes the databases of the last purge, so that no write waits for that.
    remover: Option<JoinHandle<()>>,
    /// Set when a write failed: nothing is written any more.
    failed: bool,
}

impl Flusher {
    /// Goes on after what the keeper's record describes.
    pub(crate) fn new(
        shared: Arc<Shared>,
        keeper: Keeper,
        in_place: Option<InPlace>,
        executor: Executor,
        tail_bytes_max: usize,
    ) -> Self {
        let record = &keeper.record;
        Self {
            shared,
            executor,
            tail_bytes_max,
            in_place,
            last: record.last,
            chain: record.chain,
            vote: record.vote,
            checkpoint: record.checkpoint,
            committed: record.committed,
            keeper,
            open: None,
            fresh: Vec::new(),
            remover: None,
            failed: false,
        }
    }

    /// Runs on the current thread until the log is closed.
    pub(crate) fn run(mut self) {
        while let Some(ops) = self.shared.take_blocking(self.is_tidy()) {
            self.flush(ops);
        }
        self.end();
    }

    /// Runs as a task until the log is closed; each barrier takes so long.
    pub(crate) async fn run_task(mut self, barrier: SimulatedBarrier) {
        while let Some(ops) = self.shared.take(self.is_tidy()).await {
            let barrier = barrier.get();
            if barrier.is_zero() {
                tokio::task::yield_now().await;
            } else {
                tokio::time::sleep(barrier).await;
            }
            self.flush(ops);
        }
        self.end();
    }

    fn is_tidy(&self) -> bool {
        self.failed || self.in_place.as_ref().is_none_or(|log| log.purged.is_empty())
    }

    /// Leaves nothing to the journal, so that the next open is quick.
    fn end(&mut self) {
        while !self.is_tidy() {
            self.tidy();
        }
        if !self.failed
            && let Err(error) = self.save_committed(true).and_then(|()| self.settle())
        {
            tracing::warn!(%error, "cannot flush the log at shutdown; the journal (write-ahead log) has its entries");
        }
        self.join_remover();
    }

    /// Writes and syncs, and tells everybody. Then does what nobody waits for.
    fn flush(&mut self, ops: Vec<Op>) {
        if !ops.is_empty() {
            self.barrier(ops);
        }
        if !self.failed {
            self.tidy();
        }
    }

    fn tidy(&mut self) {
        let tidied = match &mut self.in_place {
            Some(log) => log.tidy(),
            None => self.shared.databases.write_if_due(),
        };
        if let Err(error) = tidied {
            self.failed = true;
            self.shared.fail(&Fatal(format!("storage failed: writing the log: {error}")));
        }
    }

    fn barrier(&mut self, ops: Vec<Op>) {
        let began = Instant::now();
        let result = panic::catch_unwind(AssertUnwindSafe(|| self.write_all(&ops)))
            .unwrap_or_else(|_| Err(io::Error::other("the flusher of the log panicked")));
        let result =
            result.map_err(|error| Fatal(format!("storage failed: writing the log: {error}")));
        self.shared.metrics.barrier.observe(began.elapsed());
        match &result {
            Ok(()) => self.evict(),
            Err(fatal) => {
                self.failed = true;
                self.shared.fail(fatal);
            }
        }
        complete(ops, &result);
    }

    fn write_all(&mut self, ops: &[Op]) -> io::Result<()> {
        self.migrate()?;
        let affordable = self.shared.databases.space.journal_bytes_max();
        self.keeper.affordable_bytes = usize::try_from(affordable).unwrap_or(usize::MAX);
        for op in ops {
            match op {
                Op::Append(entries, _) => self.append(entries)?,
                Op::Vote(..) if planted(Mutation::ForgottenVote) => {}
                Op::Vote(vote, _) => self.save_vote(VoteRecord::from(vote))?,
                Op::Truncate(from) => self.truncate(*from)?,
                Op::Purge(upto) => self.purge(*upto)?,
                Op::Committed(committed) => self.committed = committed.map(Position::from),
                // An older build never replaces a newer install.
                Op::Checkpoint(pointer, _) => self.checkpoint = self.checkpoint.max(Some(*pointer)),
            }
        }
        self.write_open()?;
        self.save_committed(false)?;
        self.describe();
        if self.in_place.as_ref().is_none_or(|log| !log.is_cut) {
            if self.keeper.journal(&self.fresh)? {
                self.fresh.clear();
                return Ok(());
            }
            self.shared.metrics.journal_full.fetch_add(1, Ordering::Relaxed);
        }
        self.settle()?;
        // What is told of now must not depend on one slot alone.
        self.keeper.journal(&[]).map(drop)
    }

    /// Leaves the in-place layout once no member can go back to a release that needs it. Its database
    /// becomes the first sealed one, so one write of a slot changes the layout.
    fn migrate(&mut self) -> io::Result<()> {
        if self.in_place.is_some()
            && self.shared.level() >= APPEND_ONLY_LEVEL
            && self.shared.databases.directory().is_ok()
        {
            (self.in_place, self.keeper.layout) = (None, Layout::AppendOnly);
            self.settle()?;
            self.remove_purged()?;
            tracing::info!("the log has the append-only layout now");
        }
        Ok(())
    }

    /// Makes the databases durable with everything so far, and records it.
    fn settle(&mut self) -> io::Result<()> {
        self.write_open()?;
        match &mut self.in_place {
            Some(log) => {
                log.db.sync()?;
                log.is_cut = false;
            }
            None => self.shared.databases.seal()?,
        }
        self.describe();
        self.fresh.clear();
        self.keeper.settle()
    }

    /// Brings the record up to what was given to the database.
    fn describe(&mut self) {
        let record = &mut self.keeper.record;
        (record.last, record.chain, record.committed) = (self.last, self.chain, self.committed);
        (record.vote, record.checkpoint) = (self.vote, self.checkpoint);
    }

    fn save_vote(&mut self, vote: VoteRecord) -> io::Result<()> {
        self.write_open()?;
        self.vote = Some(vote);
        self.in_place.as_ref().map_or(Ok(()), |log| log.save_vote(vote))
    }

    fn save_committed(&mut self, now: bool) -> io::Result<()> {
        self.in_place.as_mut().map_or(Ok(()), |log| log.save_committed(self.committed, now))
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            let position = Position::from(entry.log_id);
            if self.last.is_none() {
                self.keeper.record.base = position.index;
                self.keeper.record.base_chain = self.chain;
            }
            let full = self
                .open
                .as_ref()
                .is_some_and(|open| open.len() + ENTRY_BYTES + entry_bytes(entry) > BLOCK_BYTES);
            if full {
                self.write_open()?;
            }
            let chain = self.chain;
            let open = self.open.get_or_insert_with(|| BlockBuilder::new(position.index, chain));
            open.push(entry);
            self.last = Some(position);
        }
        Ok(())
    }

    /// Gives the open block to the database.
    fn write_open(&mut self) -> io::Result<()> {
        let Some(open) = self.open.take().filter(|open| !open.is_empty()) else { return Ok(()) };
        let block = open.finish();
        let pieces = match &self.in_place {
            // The first release finds no values in small pieces.
            Some(log) if self.shared.level() == Level::RELEASED => {
                log.put(&block, fragment::PIECE_BYTES)?
            }
            Some(log) => log.put(&block, fragment::SMALL_PIECE_BYTES)?,
            None => {
                self.shared.databases.push(block.first, block.bytes.clone());
                0
            }
        };
        let info = BlockInfo { last: block.last, chain_before: self.chain, pieces };
        self.change_view(|view| view.blocks.insert(block.first, info));
        self.chain = block.chain;
        self.fresh.push(block.bytes);
        Ok(())
    }

    fn change_view<T>(&self, change: impl FnOnce(&mut LogView) -> T) -> T {
        let mut view = self.shared.view();
        let changed = change(&mut view);
        self.shared.metrics.log_blocks.store(view.blocks.len() as u64, Ordering::Relaxed);
        changed
    }

    /// Removes the entries from `from` on.
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.write_open()?;
        if self.last.is_none_or(|last| last.index < from) {
            return Ok(());
        }
        let before = self.shared.view().blocks.range(..from).next_back().map(|(&at, &it)| (at, it));
        let mut shortened = None;
        if let Some((first, info)) = before {
            let kept = self.beginning(first, from)?;
            self.last = Some(Position { term: kept.last_term, index: kept.last });
            self.chain = kept.chain;
            shortened = (info.last >= from).then_some((kept, info));
        } else {
            let record = &mut self.keeper.record;
            (self.last, self.chain, record.base) = (record.purged, record.base_chain, from);
        }
        self.settle()?;
        let gone = self.change_view(|view| view.blocks.split_off(&from));
        if let Some(log) = &mut self.in_place {
            log.is_cut = true;
            log.delete(gone.into_iter().rev().map(|(first, info)| (first, info.pieces)))?;
            if let Some((kept, info)) = &mut shortened {
                info.pieces = log.replace(info.pieces, kept)?;
            }
        } else {
            // At once: the next database may get the name of one of these.
            let databases = &self.shared.databases;
            databases.directory()?.remove(&databases.retain(self.keeper.record.entries()))?;
        }
        if let Some((kept, info)) = shortened {
            self.shared.view().blocks.insert(kept.first, BlockInfo { last: kept.last, ..info });
        }
        Ok(())
    }

    /// A block with its entries before `end` only.
    fn beginning(&self, first: u64, end: u64) -> io::Result<block::Block> {
        let bytes = self.shared.databases.get(first)?.ok_or_else(|| missing(first))?;
        let decoded = block::decode(bytes).map_err(damaged)?;
        let mut builder = BlockBuilder::new(first, decoded.chain_before);
        for (entry, _) in decoded.entries.iter().take_while(|(it, _)| it.log_id.index() < end) {
            builder.push(entry);
        }
        Ok(builder.finish())
    }

    /// Removes the entries up to `upto`: whole blocks only, the rest is skipped by readers.
    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.write_open()?;
        let upto = Position::from(upto);
        let record = &mut self.keeper.record;
        if record.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        let kept = {
            let view = self.shared.view();
            let kept = view.blocks.iter().find(|(_, info)| info.last > upto.index);
            kept.map(|(&first, info)| (first, info.chain_before))
        };
        (record.base, record.base_chain) = kept.unwrap_or((upto.index + 1, restart(upto)));
        record.purged = Some(upto);
        if kept.is_none() {
            (self.last, self.chain) = (Some(upto), record.base_chain);
        }
        let base = record.base;
        self.settle()?;
        let gone = self.change_view(|view| {
            let kept = view.blocks.split_off(&base);
            std::mem::replace(&mut view.blocks, kept)
        });
        match &mut self.in_place {
            Some(log) => log.purged.extend(gone),
            None => self.remove_purged()?,
        }
        Ok(())
    }

    /// A crash leaves what is not removed yet to the next open.
    fn remove_purged(&mut self) -> io::Result<()> {
        let gone = self.shared.databases.retain(self.keeper.record.entries());
        let directory = self.shared.databases.directory()?.clone();
        if self.executor == Executor::Tasks || gone.is_empty() {
            return directory.remove(&gone);
        }
        self.join_remover();
        let shared = self.shared.clone();
        self.remover =
            Some(thread::Builder::new().name("quorate-purge".into()).spawn(move || {
                if let Err(error) = directory.remove(&gone) {
                    shared.fail_unless_closing("purging the log", &error);
                }
            })?);
        Ok(())
    }

    fn join_remover(&mut self) {
        if self.remover.take().is_some_and(|remover| remover.join().is_err()) {
            tracing::error!("the thread that purges the log panicked");
        }
    }

    /// Forgets old entries that are durable.
    fn evict(&mut self) {
        let durable = self.last.map_or(0, |last| last.index + 1);
        let mut view = self.shared.view();
        view.evict(durable, self.tail_bytes_max);
        self.shared.metrics.tail_bytes.store(view.tail.bytes() as u64, Ordering::Relaxed);
    }
}

/// The chain of a log that begins after this position.
pub(super) fn restart(after: Position) -> u64 {
    xxh3_64_with_seed(&after.term.to_le_bytes(), after.index)
}

fn missing(first: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the log block of entry {first} is gone"))
}

/// A block that is not what was written.
pub(crate) fn damaged(error: FormatError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
