//! The flusher: writes queued log operations in order, makes each batch durable with one fsync
//! (group commit), and then notifies the waiters.
//!
//! ```text
//! queue: append, append, vote, append | taken as one batch
//!        1. write the blocks and the updated record to the journal, and fsync
//!        2. run the callbacks, in order
//!        3. write the same blocks to the open database, once enough have accumulated
//! ```
//!
//! The database joins consecutive small blocks, so its blocks can be fewer than the journal's.
//!
//! If a batch does not fit in the journal, the journal is rotated instead:
//! the database is sealed, then the record is written to its slot. Truncations and purges also
//! rotate it, so that they are recorded before anything is removed.
//!
//! Invariant: `chain` and `last` describe what was passed to the database; the record describes
//! what is durable. A failure is fatal: nothing is retried.

use std::{
    io, panic,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::Instant,
};

use bytes::Bytes;
use quorate_core::store::mutation::{Mutation, planted};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    BLOCK_BYTES,
    block::{self, BlockBuilder, ENTRY_BYTES, entry_bytes},
    shared::{BlockInfo, LogView, Op, Shared, complete},
};
use crate::{
    durability::{DurabilityLog, Pointer},
    error::Fatal,
    executor::Executor,
    format::{FormatError, Position, VoteRecord},
    raft_types::{Entry, LogId},
    storage::SimulatedBarrier,
};

/// The log's single writer.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    durability: DurabilityLog,
    executor: Executor,
    tail_bytes_max: usize,
    /// The last entry passed to the database, or the last purged entry if none follows it.
    last: Option<Position>,
    /// The chained hash after `last`.
    chain: u64,
    vote: Option<VoteRecord>,
    /// The checkpoint to record as current.
    checkpoint: Option<Pointer>,
    /// The last committed entry.
    committed: Option<Position>,
    /// The block being built, with entries not yet passed to the database.
    open: Option<BlockBuilder>,
    /// The blocks passed to the database since the last frame or rotation.
    unjournaled_blocks: Vec<Bytes>,
    /// The thread that removes the last purge's databases, so that writes do not wait for it.
    remover: Option<JoinHandle<()>>,
    /// Set after a write error, which stops all further writes.
    failed: bool,
}

impl Flusher {
    /// Creates a flusher that continues from the durability record.
    pub(crate) fn new(
        shared: Arc<Shared>,
        durability: DurabilityLog,
        executor: Executor,
        tail_bytes_max: usize,
    ) -> Self {
        let record = &durability.record;
        Self {
            shared,
            executor,
            tail_bytes_max,
            last: record.last,
            chain: record.chain,
            vote: record.vote,
            checkpoint: record.checkpoint,
            committed: record.committed,
            durability,
            open: None,
            unjournaled_blocks: Vec::new(),
            remover: None,
            failed: false,
        }
    }

    /// Runs on the current thread until the log is closed.
    pub(crate) fn run(mut self) {
        while let Some(ops) = self.shared.take_blocking() {
            self.flush(ops);
        }
        self.end();
    }

    /// Runs as a task until the log is closed. `barrier` is the simulated fsync latency.
    pub(crate) async fn run_task(mut self, barrier: SimulatedBarrier) {
        while let Some(ops) = self.shared.take().await {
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

    /// Rotates the journal at shutdown, so that the next open has no journal to replay.
    fn end(&mut self) {
        if !self.failed
            && let Err(error) = self.rotate_journal()
        {
            tracing::warn!(%error, "cannot flush the log at shutdown; the journal (write-ahead log) has its entries");
        }
        self.join_remover();
    }

    /// Makes `ops` durable and notifies their waiters. Only then writes to the open database.
    fn flush(&mut self, ops: Vec<Op>) {
        self.commit_batch(ops);
        if !self.failed
            && let Err(error) = self.shared.databases.write_if_due()
        {
            self.failed = true;
            self.shared.fail(&Fatal(format!("storage failed: writing the log: {error}")));
        }
    }

    fn commit_batch(&mut self, ops: Vec<Op>) {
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
        let affordable = self.shared.databases.space.journal_bytes_max();
        self.durability.affordable_bytes = usize::try_from(affordable).unwrap_or(usize::MAX);

        for op in ops {
            match op {
                Op::Append(entries, _) => self.append(entries),
                Op::Vote(..) if planted(Mutation::ForgottenVote) => {}
                Op::Vote(vote, _) => self.save_vote(VoteRecord::from(vote)),
                Op::Truncate(from) => self.truncate(*from)?,
                Op::Purge(upto) => self.purge(*upto)?,
                Op::Committed(committed) => self.committed = committed.map(Position::from),
                // An older build never replaces a newer install.
                Op::Checkpoint(pointer, _) => self.checkpoint = self.checkpoint.max(Some(*pointer)),
                Op::Sync(_) => {}
            }
        }

        self.write_open();
        self.update_record();
        // The usual case: one frame in the journal makes the whole batch durable.
        if self.durability.write_frame(&self.unjournaled_blocks)? {
            self.unjournaled_blocks.clear();
            return Ok(());
        }

        self.shared.metrics.journal_full.fetch_add(1, Ordering::Relaxed);
        self.rotate_journal()?;
        // Add a frame, so that this acknowledgement does not depend on a single slot.
        self.durability.write_frame(&[]).map(drop)
    }

    /// Makes everything so far durable in the databases, and records that in a slot.
    fn rotate_journal(&mut self) -> io::Result<()> {
        self.write_open();
        self.shared.databases.seal()?;
        self.update_record();
        self.unjournaled_blocks.clear();
        self.durability.rotate_journal()
    }

    /// Updates the in-memory record to match what was passed to the database.
    fn update_record(&mut self) {
        debug_assert!(self.open.is_none(), "`last` and `chain` agree only between blocks");

        let record = &mut self.durability.record;
        record.last = self.last;
        record.chain = self.chain;
        record.committed = self.committed;
        record.vote = self.vote;
        record.checkpoint = self.checkpoint;
    }

    fn save_vote(&mut self, vote: VoteRecord) {
        self.write_open();
        self.vote = Some(vote);
    }

    fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            let position = Position::from(entry.log_id);
            if self.last.is_none() {
                self.durability.record.base = position.index;
                self.durability.record.base_chain = self.chain;
            }

            let full = self
                .open
                .as_ref()
                .is_some_and(|open| open.len() + ENTRY_BYTES + entry_bytes(entry) > BLOCK_BYTES);
            if full {
                self.write_open();
            }

            let chain = self.chain;
            let open = self.open.get_or_insert_with(|| BlockBuilder::new(position.index, chain));
            open.push(entry);
            self.last = Some(position);
        }
    }

    /// Finishes the open block and passes it to the database.
    fn write_open(&mut self) {
        let Some(open) = self.open.take().filter(|open| !open.is_empty()) else { return };
        let block = open.finish();
        let first = self.shared.databases.push_or_join(block.first, block.bytes.clone());

        let info = BlockInfo { last: block.last, chain_before: self.chain };
        self.change_view(|view| view.blocks.entry(first).or_insert(info).last = block.last);
        self.chain = block.chain;
        self.unjournaled_blocks.push(block.bytes);
    }

    fn change_view<T>(&self, change: impl FnOnce(&mut LogView) -> T) -> T {
        let mut view = self.shared.view();
        let changed = change(&mut view);
        self.shared.metrics.log_blocks.store(view.blocks.len() as u64, Ordering::Relaxed);
        changed
    }

    /// Removes the entries at index `from` and later.
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.write_open();
        if self.last.is_none_or(|last| last.index < from) {
            return Ok(());
        }

        // Find the new end of the log, which may be inside a block.
        let before = self.shared.view().blocks.range(..from).next_back().map(|(&at, &it)| (at, it));
        let mut shortened = None;
        if let Some((first, info)) = before {
            let kept = self.block_prefix(first, from)?;
            self.last = Some(Position { term: kept.last_term, index: kept.last });
            self.chain = kept.chain;
            shortened = (info.last >= from).then_some((kept, info));
        } else {
            let record = &mut self.durability.record;
            self.last = record.purged;
            self.chain = record.base_chain;
            record.base = from;
        }

        // Record the new end before removing anything, so that a crash leaves no gap.
        self.rotate_journal()?;
        self.change_view(|view| view.blocks.split_off(&from));
        // Remove the databases synchronously: the next one may reuse one of their names.
        let databases = &self.shared.databases;
        databases.directory.remove(&databases.retain(self.durability.record.entries()))?;

        if let Some((kept, info)) = shortened {
            self.shared.view().blocks.insert(kept.first, BlockInfo { last: kept.last, ..info });
        }
        Ok(())
    }

    /// Re-encodes the block at `first` with only its entries before `end`.
    fn block_prefix(&self, first: u64, end: u64) -> io::Result<block::Block> {
        let bytes = self.shared.databases.get(first)?.ok_or_else(|| missing(first))?;
        let decoded = block::decode(bytes).map_err(damaged)?;
        let mut builder = BlockBuilder::new(first, decoded.chain_before);
        for (entry, _) in decoded.entries.iter().take_while(|(it, _)| it.log_id.index() < end) {
            builder.push(entry);
        }
        Ok(builder.finish())
    }

    /// Purges the entries up to and including `upto`. Only whole blocks are removed; readers skip
    /// the rest.
    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.write_open();
        let upto = Position::from(upto);
        let record = &mut self.durability.record;
        if record.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }

        let kept = {
            let view = self.shared.view();
            let kept = view.blocks.iter().find(|(_, info)| info.last > upto.index);
            kept.map(|(&first, info)| (first, info.chain_before))
        };
        (record.base, record.base_chain) = kept.unwrap_or((upto.index + 1, initial_chain(upto)));
        record.purged = Some(upto);
        if kept.is_none() {
            self.last = Some(upto);
            self.chain = record.base_chain;
        }
        let base = record.base;

        // Record the new start before removing anything, so that a crash leaves no gap.
        self.rotate_journal()?;
        self.change_view(|view| view.blocks = view.blocks.split_off(&base));
        self.remove_purged()
    }

    /// Removes purged databases. After a crash, the next open removes any that remain.
    fn remove_purged(&mut self) -> io::Result<()> {
        let gone = self.shared.databases.retain(self.durability.record.entries());
        let directory = self.shared.databases.directory.clone();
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

    /// Evicts old durable entries from the in-memory tail.
    fn evict(&mut self) {
        let durable = self.last.map_or(0, |last| last.index + 1);
        let mut view = self.shared.view();
        view.evict(durable, self.tail_bytes_max);
        self.shared.metrics.tail_bytes.store(view.tail.bytes() as u64, Ordering::Relaxed);
    }
}

/// Returns the initial chained hash of a log that begins after `after`.
pub(super) fn initial_chain(after: Position) -> u64 {
    xxh3_64_with_seed(&after.term.to_le_bytes(), after.index)
}

fn missing(first: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the log block of entry {first} is gone"))
}

/// Creates the error for a corrupt block.
pub(crate) fn damaged(error: FormatError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
