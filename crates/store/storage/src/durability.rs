//! The durability record, which says what the log must hold after a crash, and the journal
//! (write-ahead log) with the newest entries.
//!
//! sled can silently lose its newest writes if its file is corrupt, and each sync costs it several
//! writes and a file metadata update. So acknowledgements rely on two operations outside sled, a
//! commit (one journal write and fsync) and a journal rotation:
//!
//! ```text
//! commit:   write one journal frame: the updated record, and the log blocks since the last frame
//! rotation: seal the log database, write the record to the older of two slots, restart the journal
//! ```
//!
//! The record holds the last vote, the last durable entry and a chained hash of the log up to that
//! entry. A rotation happens when the journal is full, and for changes that a frame cannot
//! express, such as a truncation or a purge. At open, the databases must hold everything that the
//! newest slot describes; the journal has the rest. The record identifies its journal by a random
//! id and by the last frame written, so a foreign journal or an older copy is rejected.
//!
//! Invariants: slots and frames share one sequence counter; nothing is acknowledged before its
//! frame or slot is durable; a slot is written after the sync that it describes, except that a
//! truncation or purge is recorded before the entries are removed. A crash during a write corrupts
//! only that slot or frame, whose contents were never acknowledged. An acknowledged rotation is
//! followed by a frame, so that if its slot is corrupted later, the frame reveals the loss.

use std::{
    fmt,
    hash::{BuildHasher, Hasher, RandomState},
    io,
    ops::Range,
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};
use quorate_core::store::mutation::{Mutation, planted};
use serde::{Deserialize, Serialize};

use crate::{
    disk::{Disk, SLOT_BYTES, Slot},
    error::OpenError,
    format::{self, FormatError, Position, VoteRecord, decode_checked_as, encode_checked_as},
    journal::{self, JournalRef},
};

/// The journal grows to this multiple of its initial size, but at most to [`GROWN_BYTES_MAX`].
const GROWTH_FACTOR: usize = 32;
/// The maximum journal size, which is also roughly the size of a sealed log database.
const GROWN_BYTES_MAX: usize = 32 << 20;
/// The most that the journal grows in one step, unless a frame needs more. Writes wait while it
/// grows.
const GROWTH_STEP_BYTES: usize = 2 << 20;

/// The layout of the directory that a record describes. The discriminants are the record's format
/// versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Two databases that were updated in place. It is only read: see [`crate::conversion`].
    InPlace = 2,
    /// Sealed log databases and checkpoint files.
    AppendOnly = 3,
}

/// The durability record: what the log must hold after a crash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Sequence number, incremented by each frame and rotation. The slot with the higher one
    /// wins.
    pub(crate) sequence: u64,
    /// The last durable vote.
    pub(crate) vote: Option<VoteRecord>,
    /// The last durable entry, or the last purged entry if none follows it.
    pub(crate) last: Option<Position>,
    /// The chained hash of the log up to and including `last`.
    pub(crate) chain: u64,
    /// The index of the first block's first entry, or of the next entry if there is no block.
    pub(crate) base: u64,
    /// The chained hash before `base`.
    pub(crate) base_chain: u64,
    /// The last entry that was purged.
    pub(crate) purged: Option<Position>,
    /// The current checkpoint.
    pub(crate) checkpoint: Option<Pointer>,
    /// The journal's id, size and last frame.
    pub(crate) journal: JournalRef,
    /// The last committed entry. The in-place layout has it in its database instead.
    #[serde(skip)]
    pub(crate) committed: Option<Position>,
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        encode_checked_as(Layout::AppendOnly as u8, &(self, self.committed))
    }

    fn decode(bytes: &[u8]) -> Result<(Self, Layout), FormatError> {
        if format::version(bytes) == Some(Layout::InPlace as u8) {
            return Ok((decode_checked_as(Layout::InPlace as u8, bytes)?, Layout::InPlace));
        }
        let (record, committed) = decode_checked_as(Layout::AppendOnly as u8, bytes)?;
        Ok((Self { committed, ..record }, Layout::AppendOnly))
    }

    /// Returns the range of indices that the log's blocks cover.
    pub(crate) fn entries(&self) -> Range<u64> {
        self.base..self.last.map_or(0, |last| last.index.saturating_add(1))
    }
}

/// Identifies a checkpoint generation. Newer checkpoints compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Pointer {
    /// The last entry that the checkpoint covers.
    pub(crate) last: Option<Position>,
    /// The generation number.
    pub(crate) generation: u64,
    /// The checksum of the checkpoint's manifest.
    pub(crate) checksum: u32,
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "checkpoint generation {}", self.generation)?;
        self.last.map_or(Ok(()), |last| write!(f, " up to {last}"))
    }
}

/// Reads and writes the durability record and the journal.
pub(crate) struct DurabilityLog {
    disk: Arc<dyn Disk>,
    /// The slot for the next rotation: the one that does not hold the newest record.
    next: Slot,
    /// Journal offset of the next frame.
    at: usize,
    /// Bytes to which the journal may grow.
    grown_bytes: usize,
    /// How much of the journal a small disk can afford to use.
    pub(crate) affordable_bytes: usize,
    /// The layout that the newest slot describes.
    pub(crate) layout: Layout,
    /// The record to write next. Callers modify it freely; it becomes durable with `rotate_journal` or
    /// [`DurabilityLog::write_frame`].
    pub(crate) record: Record,
    /// The record of the last rotation: what the databases must hold.
    pub(crate) slot_record: Record,
    /// The log blocks recovered from the journal at open, in order: those between `slot_record` and
    /// `record`.
    pub(crate) blocks: Vec<Bytes>,
    /// Whether a record was found.
    pub(crate) found: bool,
}

impl DurabilityLog {
    /// Reads the newest record and the journal. Modifies nothing.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, OpenError> {
        let newest = newest_slot(&*disk)?;
        let found = newest.is_some();
        let (slot_record, layout, slot) =
            newest.unwrap_or((Record::default(), Layout::AppendOnly, Slot::B));
        let (mut record, mut blocks) = (slot_record.clone(), Vec::new());
        let journal = disk.read_journal()?;
        if found {
            let mark = slot_record.journal;
            // The file is longer than recorded after a crash during its growth.
            let Some(journal) = journal.as_ref().and_then(|bytes| bytes.get(..mark.bytes())) else {
                return Err(OpenError::Damaged("the journal is missing or truncated".into()));
            };
            for frame in journal::scan(journal, &mark, slot_record.sequence)? {
                let next = record.sequence + 1;
                record = read_frame(frame.into(), &record, &mut blocks)?;
                if (record.sequence, record.journal.id) != (next, mark.id) {
                    return Err(unreadable());
                }
            }
            record.journal.bytes = mark.bytes;
        } else if journal.is_some_and(|bytes| journal::holds_frames(&bytes)) {
            let why = "the durability record is missing, but the journal exists";
            return Err(OpenError::Damaged(why.into()));
        }
        // Treat the journal as full until the first rotation.
        let at = record.journal.bytes();
        let next = other(slot);
        Ok(Self {
            disk,
            next,
            at,
            grown_bytes: 0,
            affordable_bytes: usize::MAX,
            layout,
            record,
            slot_record,
            blocks,
            found,
        })
    }

    /// Lets the journal grow beyond its initial size `first_bytes`.
    pub(crate) fn allow_growth(&mut self, first_bytes: usize) {
        let first = JournalRef::new(0, first_bytes).bytes();
        self.grown_bytes = (first * GROWTH_FACTOR).min(GROWN_BYTES_MAX);
    }

    /// Creates the journal and writes the first record. Durable when it returns.
    pub(crate) fn create(&mut self, journal_bytes: usize) -> io::Result<()> {
        self.record.journal = JournalRef::new(random_id(), journal_bytes);
        self.disk.create_journal(&self.record.journal.blank(0))?;
        self.rotate_journal()
    }

    /// Writes the record of the last rotation to both slots, in today's format. The journal's
    /// frames still follow it. Durable when it returns.
    pub(crate) fn rewrite_slots(&mut self) -> io::Result<()> {
        self.layout = Layout::AppendOnly;
        self.write_slot()?;
        self.write_slot()
    }

    /// Records the rotation at startup. Afterwards, the record always refers to a frame that is
    /// in the journal.
    pub(crate) fn begin(&mut self) -> io::Result<()> {
        self.rotate_journal()?;
        if self.record.journal.frame == 0 {
            self.write_frame(&[])?;
            self.rotate_journal()?;
        }
        Ok(())
    }

    /// Records a rotation: writes the record to a slot and restarts the journal. The databases
    /// must hold everything that the record describes. Durable when it returns.
    pub(crate) fn rotate_journal(&mut self) -> io::Result<()> {
        self.record.sequence += 1;
        self.slot_record = self.record.clone();
        self.at = 0;
        self.write_slot()
    }

    fn write_slot(&mut self) -> io::Result<()> {
        debug_assert_eq!(self.layout, Layout::AppendOnly, "the conversion comes first");
        let bytes = self.slot_record.encode();
        debug_assert!(bytes.len() <= SLOT_BYTES);
        self.disk.write_slot(self.next, &bytes)?;
        self.next = other(self.next);
        Ok(())
    }

    /// Grows the journal if needed and allowed. Returns whether it then extends to offset `end`.
    fn grow_to(&mut self, end: usize) -> io::Result<bool> {
        // The limit also applies to a journal that grew when the disk had more space, because it
        // bounds the open database.
        if self.at > 0 && end > self.affordable_bytes {
            return Ok(false);
        }
        let (old, max) = (self.record.journal.bytes(), self.grown_bytes.min(self.affordable_bytes));
        if end <= old || end > max {
            return Ok(end <= old);
        }
        let new = (old + old.min(GROWTH_STEP_BYTES)).clamp(end, max);
        self.record.journal.bytes = u32::try_from(new).map_err(io::Error::other)?;
        self.disk.write_journal(old, &self.record.journal.blank(old))?;
        // Write both slots: if one were corrupted later, the old size in the other would hide the
        // frames in the new part.
        self.slot_record.journal.bytes = self.record.journal.bytes;
        self.rewrite_slots()?;
        Ok(true)
    }

    /// Writes a frame with the record and the log blocks since the last frame or rotation.
    /// Returns true once it is durable, or false if it does not fit, in which case the caller must
    /// rotate the journal.
    pub(crate) fn write_frame(&mut self, blocks: &[Bytes]) -> io::Result<bool> {
        if planted(Mutation::SkippedSync) {
            return Ok(true);
        }
        let bytes: usize = blocks.iter().map(|block| LENGTH_BYTES + block.len()).sum();
        let frame_bytes = journal::frame_bytes(RECORD_BYTES_MAX + bytes);
        if frame_bytes > journal::FRAME_BYTES_MAX || !self.grow_to(self.at + frame_bytes)? {
            return Ok(false);
        }
        self.record.sequence += 1;
        self.record.journal.frame = self.record.sequence;
        let mut payload = Vec::with_capacity(RECORD_BYTES_MAX + bytes);
        let record = self.record.encode();
        debug_assert!(LENGTH_BYTES + record.len() <= RECORD_BYTES_MAX);
        for part in std::iter::once(&Bytes::from(record)).chain(blocks) {
            payload.put_u32_le(u32::try_from(part.len()).map_err(io::Error::other)?);
            payload.put_slice(part);
        }
        let frame = self.record.journal.encode(self.record.sequence, &payload);
        self.disk.write_journal(self.at, &frame)?;
        self.at += frame.len();
        Ok(true)
    }
}

/// Size of the length prefix of each part of a frame.
const LENGTH_BYTES: usize = 4;

/// Maximum size of a record in a frame.
const RECORD_BYTES_MAX: usize = 512;

/// Returns the newest valid record in the two slots, or `None` if there is none.
fn newest_slot(disk: &dyn Disk) -> Result<Option<(Record, Layout, Slot)>, OpenError> {
    let mut newest: Option<(Record, Layout, Slot)> = None;
    let mut damaged = Vec::new();
    // Of two equal records the one in the old format wins, so that a conversion which has rewritten
    // only one slot is repeated.
    let age = |record: &Record, layout: Layout| {
        (record.sequence, record.journal.bytes, layout == Layout::InPlace)
    };
    for slot in [Slot::A, Slot::B] {
        let Some(bytes) = disk.read_slot(slot)? else { continue };
        // A slot without a readable version is corrupt, which decoding reports.
        if let Some(version @ (..2 | 4..)) = format::version(&bytes) {
            return Err(OpenError::Format(format!(
                "the durability record is of version {version}, this build reads versions 2 and 3"
            )));
        }
        match Record::decode(&bytes) {
            Ok((record, layout)) => {
                let found = age(&record, layout);
                if newest.as_ref().is_none_or(|(other, layout, _)| age(other, *layout) < found) {
                    newest = Some((record, layout, slot));
                }
            }
            Err(error) => damaged.push(format!("slot {slot:?}: {error}")),
        }
    }
    let details = damaged.join(", ");
    if damaged.len() > 1 {
        return Err(OpenError::Damaged(format!("the durability record cannot be read: {details}")));
    }
    if !damaged.is_empty() {
        // This includes a torn first write of a slot, which had no earlier contents.
        tracing::warn!(damaged = details, "a slot of the durability record was being written");
    }
    Ok(newest)
}

/// Decodes the frame that follows the record `previous`. Returns its record, and adds its blocks to
/// `blocks`.
fn read_frame(
    mut frame: Bytes,
    previous: &Record,
    blocks: &mut Vec<Bytes>,
) -> Result<Record, OpenError> {
    let record = next_part(&mut frame).and_then(|record| Record::decode(&record).ok());
    let Some((mut record, layout)) = record else { return Err(unreadable()) };
    if layout == Layout::InPlace {
        record.committed = previous.committed;
    }
    while !frame.is_empty() {
        blocks.push(next_part(&mut frame).ok_or_else(unreadable)?);
    }
    Ok(record)
}

fn next_part(frame: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(frame.try_get_u32_le().ok()?).ok()?;
    (length <= frame.len()).then(|| frame.split_to(length))
}

fn unreadable() -> OpenError {
    OpenError::Damaged("a journal frame is corrupt".into())
}

/// Returns a random journal id. `RandomState` is seeded by the operating system, and has different
/// keys on each call.
fn random_id() -> u64 {
    RandomState::new().build_hasher().finish()
}

fn other(slot: Slot) -> Slot {
    match slot {
        Slot::A => Slot::B,
        Slot::B => Slot::A,
    }
}

#[cfg(test)]
mod fuzz;

#[cfg(test)]
mod tests;
