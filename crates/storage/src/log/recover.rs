//! Log recovery: reads the log at open, checks it against the durability record and the checkpoint,
//! and replays the journal.
//!
//! The databases must hold exactly the entries that the last rotation recorded. Later blocks come
//! from the journal. In the in-place layout the database may have them too: complete ones are kept,
//! and torn ones are dropped. Anything that the newest record does not cover was never
//! acknowledged.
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
    BLOCK_PREFIX, Databases, InPlace, VOTE_KEY,
    block::{self, Decoded},
    block_key,
    flush::initial_chain,
    shared::{BlockInfo, LogView},
    tail::Tail,
};
use crate::{
    disk::{Database, log_name},
    durability::{DurabilityLog, Record},
    error::OpenError,
    format::{Position, VoteRecord},
    fragment::{self, Found},
    raft_types::LogId,
};

/// A verified log, and the changes to make before it is used.
pub(crate) struct Recovery {
    view: LogView,
    /// The durability record to write.
    record: Record,
    /// Blocks left behind by a purge or a crash: first index and piece count.
    stale: Vec<(u64, u16)>,
    /// The blocks that only the journal has.
    missing: Vec<(u64, Bytes)>,
    /// The vote, when only the journal has it.
    vote: Option<VoteRecord>,
    /// Blocks to delete after the record is written.
    gone: Vec<(u64, u16)>,
}

impl Recovery {
    /// Reads the log, and checks it against the record and against `covered`, the checkpoint's last
    /// entry. Modifies nothing on disk.
    ///
    /// # Errors
    /// Fails with [`OpenError`] if durable data is missing, corrupt or unreadable.
    pub(crate) fn read(
        databases: &Databases,
        in_place: Option<&InPlace>,
        durability: &mut DurabilityLog,
        covered: Option<Position>,
        tail_bytes_max: usize,
    ) -> Result<Self, OpenError> {
        let (slot_record, newest) = (durability.slot_record.clone(), durability.record.clone());
        let mut log = Log::new(&slot_record, &newest, covered, tail_bytes_max);
        let (found, committed) = match in_place {
            Some(in_place) => {
                log.scan(in_place.database(), u64::MAX)?;
                (in_place.read_vote()?, in_place.read_committed()?)
            }
            None => {
                for held in databases.holding(slot_record.entries()) {
                    let copy = databases.directory()?.open_copy(&log_name(held.start))?;
                    log.scan(&*copy, held.end)?;
                }
                (newest.vote, newest.committed)
            }
        };
        log.check_end(&slot_record)?;
        check_vote(found, &slot_record)?;
        let vote = found.max(newest.vote);
        (log.is_torn, log.end) = (false, u64::MAX);
        for block in std::mem::take(&mut durability.blocks) {
            log.replay(block)?;
        }
        log.check_end(&newest)?;

        let mut record = Record { committed, ..newest.clone() };
        (record.vote, record.last, record.chain) = (vote, log.last, log.chain);
        (record.base, record.base_chain) =
            if log.view.blocks.is_empty() { (log.next, log.chain) } else { log.base };
        let joined = log.joined()?;
        let Log { view, stale, missing, .. } = log;
        let vote = vote.filter(|_| vote != found);
        let mut this = Self { view, record, stale, missing, vote, gone: Vec::new() };
        if let (Some(covered), false) = (covered, joined) {
            this.begin_after(covered);
        }
        this.finish_view();
        Ok(this)
    }

    /// Removes the databases that no start reads: the one that was open, and those that were purged.
    pub(crate) fn remove_unread(
        databases: &Databases,
        durability: &DurabilityLog,
    ) -> io::Result<()> {
        databases.directory()?.remove(&databases.retain(durability.slot_record.entries()))
    }

    /// Resets the log to begin after `covered`.
    fn begin_after(&mut self, covered: Position) {
        let blocks = std::mem::take(&mut self.view.blocks);
        self.missing.clear();
        self.gone = blocks.into_iter().map(|(first, info)| (first, info.pieces)).collect();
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
        in_place: Option<&InPlace>,
        durability: &mut DurabilityLog,
    ) -> io::Result<LogView> {
        let Self { view, record, stale, missing, vote, gone } = self;
        if let Some(log) = in_place {
            log.repair(stale, &missing, vote)?;
        } else {
            Self::remove_unread(databases, durability)?;
            let rebuilt = missing.into_iter().try_for_each(|(first, block)| {
                databases.push(first, block);
                databases.write_if_due()
            });
            if let Err(error) = rebuilt.and_then(|()| databases.seal()) {
                return databases.discard_open().and(Err(error));
            }
        }
        durability.record = record;
        durability.begin()?;
        match in_place {
            Some(log) => log.delete(gone)?,
            None => {
                Self::remove_unread(databases, durability)?;
                databases.space.note_start();
            }
        }
        Ok(view)
    }
}

/// Checks that the vote found is at least as new as the recorded one.
fn check_vote(found: Option<VoteRecord>, record: &Record) -> Result<(), OpenError> {
    if found >= record.vote {
        return Ok(());
    }
    let describe = |vote: Option<VoteRecord>| match vote {
        Some(vote) => format!("a vote in term {} for member {}", vote.term, vote.voted_for),
        None => "no vote".to_owned(),
    };
    Err(damaged(format!(
        "the vote is missing: {} was recorded as durable, {} was found",
        describe(record.vote),
        describe(found)
    )))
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
    /// Whether the log's first index is known. If the record does not give it, the log never held
    /// an acknowledged entry, and the first block found determines it.
    begun: bool,
    tail_bytes_max: usize,
    /// Set after a torn block, which no other block may follow.
    is_torn: bool,
    /// Entries at or after this index in the current database were truncated.
    end: u64,
    /// As in [`Recovery`].
    stale: Vec<(u64, u16)>,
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
            begun: first.last.is_some(),
            tail_bytes_max,
            is_torn: false,
            end: u64::MAX,
            stale: Vec::new(),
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
        if first >= self.end {
            return Ok(());
        }
        if self.slot_record.last.is_some() && first < self.slot_record.base {
            // Purged before the crash, but not yet deleted.
            self.stale.push((first, found.pieces));
            return Ok(());
        }
        let Some(bytes) = found.value else {
            if self.recorded(first) {
                return Err(damaged(format!("the log block of entry {first} is incomplete")));
            }
            self.is_torn = true;
            self.stale.push((first, found.pieces));
            return Ok(());
        };
        let decoded = block::decode(bytes)
            .map_err(|error| damaged(format!("the log block of entry {first}: {error}")))?;
        if decoded.first != first {
            return Err(self.gap(first));
        }
        self.add(decoded, found.pieces)
    }

    /// Adds a block from the journal, unless the database already has it.
    fn replay(&mut self, bytes: Bytes) -> Result<(), OpenError> {
        let decoded = block::decode(bytes.clone())
            .map_err(|error| damaged(format!("a log block in the journal: {error}")))?;
        let first = decoded.first;
        if self.begun && self.base.0 <= first && first < self.next {
            return Ok(());
        }
        self.add(decoded, fragment::pieces(bytes.len()))?;
        self.missing.push((first, bytes));
        Ok(())
    }

    fn add(&mut self, decoded: Decoded, pieces: u16) -> Result<(), OpenError> {
        let first = decoded.first;
        if !self.begun {
            self.begun = true;
            (self.next, self.base.0) = (first, first);
        }
        if self.is_torn || first != self.next || decoded.chain_before != self.chain {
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
        self.view.blocks.insert(first, BlockInfo { last: self.next - 1, chain_before, pieces });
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

    /// Returns whether the databases must hold the entry at `index`.
    fn recorded(&self, index: u64) -> bool {
        self.slot_record.last.is_some_and(|last| index <= last.index)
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
