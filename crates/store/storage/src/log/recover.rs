//! Log recovery: reads the log at open, checks it against the durability record and the checkpoint,
//! and replays the journal.
//!
//! The databases must hold the entries that the last rotation recorded. Whatever follows those in
//! a database is ignored, and later blocks come from the journal. Anything that the newest record
//! does not cover was never acknowledged.
//!
//! A log that ends before the checkpoint is reset to begin after it. This follows a crash between
//! installing a checkpoint and purging: the log's entries are either superseded or in the
//! checkpoint. Its last entry may have a later term than the checkpoint, so openraft would
//! otherwise treat the log as newer.
//!
//! Invariant: everything is verified before anything is modified.

use std::io;

use bytes::Bytes;

use super::{
    BLOCK_PREFIX, Databases,
    block::{self, Decoded},
    block_key,
    flush::initial_chain,
    shared::{BlockInfo, LogView},
    tail::Tail,
};
use crate::{
    disk::{Database, log_name},
    durability::{DurabilityLog, Pointer, Record},
    error::OpenError,
    format::{Position, VoteRecord},
    fragment::{self, Found},
    raft_types::LogId,
};

/// The key of the vote in the `log` database of the in-place layout.
const VOTE_KEY: &[u8] = b"V";

/// A verified log, and the changes to make before it is used.
pub(crate) struct Recovery {
    view: LogView,
    /// The durability record to write.
    record: Record,
    /// The blocks that only the journal has.
    missing: Vec<(u64, Bytes)>,
}

impl Recovery {
    /// Reads the log, and checks it against the record and against the checkpoint's last entry.
    /// Modifies nothing on disk.
    ///
    /// # Errors
    /// Fails with [`OpenError`] if durable data is missing, corrupt or unreadable.
    pub(crate) fn read(
        databases: &Databases,
        durability: &mut DurabilityLog,
        tail_bytes_max: usize,
    ) -> Result<Self, OpenError> {
        let (slot_record, newest) = (durability.slot_record.clone(), durability.record.clone());
        let covered = newest.checkpoint.and_then(|pointer| pointer.last);
        let mut log = Log::new(&slot_record, &newest, covered, tail_bytes_max);
        for held in databases.holding(slot_record.entries()) {
            let copy = databases.directory.open_copy(&log_name(held.start))?;
            log.scan(&*copy, held.end)?;
        }
        log.check_end(&slot_record)?;
        log.end = u64::MAX;
        for block in std::mem::take(&mut durability.blocks) {
            log.replay(block)?;
        }
        log.check_end(&newest)?;

        let mut record = Record { last: log.last, chain: log.chain, ..newest.clone() };
        (record.base, record.base_chain) =
            if log.view.blocks.is_empty() { (log.next, log.chain) } else { log.base };
        let joined = log.joined()?;
        let mut this = Self { view: log.view, record, missing: log.missing };
        if let (Some(covered), false) = (covered, joined) {
            this.begin_after(covered);
        }
        this.finish_view();
        Ok(this)
    }

    /// Makes the new record point to a copy of the same checkpoint.
    pub(crate) fn set_checkpoint(&mut self, pointer: Pointer) {
        debug_assert_eq!(self.record.checkpoint.map(|old| old.last), Some(pointer.last));
        self.record.checkpoint = Some(pointer);
    }

    /// Removes the databases that no start reads: the one that was open, and those that were purged.
    pub(crate) fn remove_unread(
        databases: &Databases,
        durability: &DurabilityLog,
    ) -> io::Result<()> {
        databases.directory.remove(&databases.retain(durability.slot_record.entries()))
    }

    /// Resets the log to begin after `covered`.
    fn begin_after(&mut self, covered: Position) {
        self.view.blocks.clear();
        self.missing.clear();
        let record = &mut self.record;
        record.chain = initial_chain(covered);
        (record.base, record.base_chain) = (covered.index + 1, record.chain);
        (record.last, record.purged) = (Some(covered), Some(covered));
        self.view.tail = Tail::new(covered.index + 1);
    }

    fn finish_view(&mut self) {
        self.view.vote = self.record.vote.map(VoteRecord::restore);
        self.view.purged = self.record.purged.map(LogId::from);
        self.view.last = self.record.last.map(LogId::from);
        self.view.committed = self.record.committed.map(LogId::from);
        if let Some(purged) = self.view.purged {
            self.view.tail.purge(purged.index() + 1);
        }
    }

    /// Makes the recovered log durable, and updates the record. Returns the readers' view of the
    /// log.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub(crate) fn apply(
        self,
        databases: &Databases,
        durability: &mut DurabilityLog,
    ) -> io::Result<LogView> {
        let Self { view, record, missing } = self;
        Self::remove_unread(databases, durability)?;
        let rebuilt = missing.into_iter().try_for_each(|(first, block)| {
            databases.push(first, block);
            databases.write_if_due()
        });
        if let Err(error) = rebuilt.and_then(|()| databases.seal()) {
            return databases.discard_open().and(Err(error));
        }

        durability.record = record;
        durability.begin()?;
        Self::remove_unread(databases, durability)?;
        databases.space.note_start();
        Ok(view)
    }
}

/// The log as read so far during recovery.
struct Log<'a> {
    /// The record of what the databases must hold.
    slot_record: &'a Record,
    /// The record of what the databases and the journal must hold together.
    newest: &'a Record,
    /// The last entry that the checkpoint covers.
    covered: Option<Position>,
    /// The log's entry at the index of `covered`.
    entry_at_checkpoint: Option<Position>,
    view: LogView,
    /// The index of the next expected entry.
    next: u64,
    last: Option<Position>,
    chain: u64,
    /// The first index of the first block, and the chained hash before it.
    base: (u64, u64),
    tail_bytes_max: usize,
    /// Entries at or after this index in the current database were truncated, or never recorded.
    end: u64,
    /// As in [`Recovery`].
    missing: Vec<(u64, Bytes)>,
}

impl<'a> Log<'a> {
    fn new(
        slot_record: &'a Record,
        newest: &'a Record,
        covered: Option<Position>,
        tail_bytes_max: usize,
    ) -> Self {
        // Before the first rotation with entries, only the frames record where the log begins.
        let first = if slot_record.last.is_some() { slot_record } else { newest };
        Self {
            slot_record,
            newest,
            covered,
            entry_at_checkpoint: None,
            view: LogView::new(Tail::new(first.base)),
            next: first.base,
            last: slot_record.purged,
            chain: first.base_chain,
            base: (first.base, first.base_chain),
            tail_bytes_max,
            end: u64::MAX,
            missing: Vec::new(),
        }
    }

    fn scan(&mut self, db: &dyn Database, end: u64) -> Result<(), OpenError> {
        self.end = end;
        fragment::scan(db, BLOCK_PREFIX, |found| self.take(found))
    }

    fn take(&mut self, found: Found) -> Result<(), OpenError> {
        let Some(first) = found.key.get(1..).and_then(|key| key.try_into().ok()) else {
            return Err(damaged("a log block has an invalid key".into()));
        };
        let first = u64::from_be_bytes(first);
        // Blocks before the base are purged.
        if first >= self.end || first < self.slot_record.base {
            return Ok(());
        }
        let Some(bytes) = found.value else {
            return Err(damaged(format!("the log block of entry {first} is incomplete")));
        };
        let decoded = block::decode(bytes)
            .map_err(|error| damaged(format!("the log block of entry {first}: {error}")))?;
        if decoded.first != first {
            return Err(self.gap(first));
        }
        self.add(decoded)
    }

    /// Adds a block from the journal.
    fn replay(&mut self, bytes: Bytes) -> Result<(), OpenError> {
        let decoded = block::decode(bytes.clone())
            .map_err(|error| damaged(format!("a log block in the journal: {error}")))?;
        let first = decoded.first;
        self.add(decoded)?;
        self.missing.push((first, bytes));
        Ok(())
    }

    fn add(&mut self, decoded: Decoded) -> Result<(), OpenError> {
        let first = decoded.first;
        if first != self.next || decoded.chain_before != self.chain {
            return Err(self.gap(first));
        }
        let (chain_before, end) = (decoded.chain_before, self.end);
        for (entry, chain) in
            decoded.entries.into_iter().take_while(|(it, _)| it.log_id.index() < end)
        {
            let position = Position::from(entry.log_id);
            for record in [self.slot_record, self.newest] {
                if let Some(last) = record.last
                    && last.index == position.index
                    && (last != position || record.chain != chain)
                {
                    return Err(damaged(format!(
                        "the log differs from what was recorded as durable: {position} was found \
                         where {last} with another history was recorded"
                    )));
                }
            }
            if self.covered.is_some_and(|covered| covered.index == position.index) {
                self.entry_at_checkpoint = Some(position);
            }
            self.chain = chain;
            self.next = position.index + 1;
            if self.last.is_none_or(|last| last.index < position.index) {
                self.last = Some(position);
            }
            self.view.tail.push(entry);
        }
        self.view.blocks.insert(first, BlockInfo { last: self.next - 1, chain_before });
        self.view.tail.evict(self.next, self.tail_bytes_max);
        Ok(())
    }

    /// Returns true if the log contains or directly follows the checkpoint's last entry, and false
    /// if it ends before that entry. Fails on a gap or a conflict.
    fn joined(&self) -> Result<bool, OpenError> {
        let (covered, purged) = (self.covered, self.slot_record.purged);
        if let Some(purged) = purged
            && covered.is_none_or(|covered| covered.index < purged.index)
        {
            let covered = covered.map_or(0, |covered| covered.index);
            return Err(damaged(format!(
                "the log was purged up to entry {}, the checkpoint covers only {covered}",
                purged.index
            )));
        }
        let Some(covered) = covered else { return Ok(true) };
        let found =
            purged.filter(|purged| purged.index == covered.index).or(self.entry_at_checkpoint);
        match found {
            Some(found) if found == covered => Ok(true),
            Some(found) => {
                Err(damaged(format!("the log holds {found} where the checkpoint covers {covered}")))
            }
            None if self.next <= covered.index => Ok(false),
            None => Err(self.gap(self.next)),
        }
    }

    fn gap(&self, found: u64) -> OpenError {
        damaged(format!(
            "log entries from {} on are missing: the next block found begins with entry {found} or \
             does not continue the log",
            self.next
        ))
    }

    /// Checks that the log reaches the last entry in `record`.
    fn check_end(&self, record: &Record) -> Result<(), OpenError> {
        let Some(recorded) = record.last else { return Ok(()) };
        if self.next > recorded.index {
            return Ok(());
        }
        let found = match self.last {
            Some(last) => format!("the log found ends with {last}"),
            None => "no log was found".to_owned(),
        };
        Err(damaged(format!(
            "log entries {}..={} are missing: {recorded} was recorded as durable, {found}",
            self.next, recorded.index
        )))
    }
}

fn damaged(message: String) -> OpenError {
    OpenError::Damaged(message)
}

/// Returns whether a database holds any log block or vote.
pub(crate) fn holds_log(db: &dyn Database) -> io::Result<bool> {
    let some_block = db.scan(&block_key(0), &[BLOCK_PREFIX + 1], 1)?;
    Ok(!some_block.is_empty() || db.get(VOTE_KEY)?.is_some())
}
