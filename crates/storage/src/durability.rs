//! The durability record: what the log must still hold after a crash, and the newest of it.
//!
//! sled can lose its newest writes without a word when its file is damaged, and takes several
//! writes and a change of its file's metadata for each barrier. So an acknowledgement rests on two
//! things that are kept apart from sled:
//!
//! ```text
//! barrier:    frame of the journal: record after it, the log blocks since the last barrier
//! settlement: log database sealed, then the record into the older of two slots, journal empty
//! ```
//!
//! The record names the last vote, the last durable entry and a chained hash of the log up to it.
//! A settlement is made when the journal is full, and for everything that is more than an append
//! or a vote. At open the databases must hold all that the newest slot says; the journal has the
//! rest. The record names the journal that goes with it, by a drawn id, and the last frame that was
//! written to it: another journal, or an older copy of this one, is refused.
//!
//! Invariants: slots and frames share one sequence; nobody is told of a barrier before its frame
//! or its slot is durable; a slot is written after the sync that it describes, except that what is
//! going to be removed from the log (truncated, purged) is recorded as gone before it goes. A crash
//! during a write damages that slot or frame only, and what it would have said was told to nobody.
//! A settlement that is told of is followed by a frame: should its slot be damaged later, the frame
//! shows that one is missing.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    io,
    ops::Range,
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};
use quorate_core::mutation::{Mutation, planted};
use serde::{Deserialize, Serialize};

use crate::{
    disk::{Disk, SLOT_BYTES, Slot},
    error::OpenError,
    format::{self, FormatError, Position, VoteRecord, seal_as, unseal_as},
    journal::{self, Mark},
};

/// The journal grows to this multiple of its first size, and to [`GROWN_BYTES_MAX`] at most.
const GROWTH_FACTOR: usize = 32;
/// About the size of a sealed log database.
const GROWN_BYTES_MAX: usize = 32 << 20;
/// Bytes by which the journal grows at once, unless a frame needs more. Writes wait for that.
const GROWTH_STEP_BYTES: usize = 2 << 20;

/// How log and checkpoints are kept. The numbers are the versions of the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// As the released versions keep them: two databases that are overwritten and deleted from.
    InPlace = 2,
    /// Sealed log databases and checkpoint files.
    AppendOnly = 3,
}

impl Layout {
    fn encode(self, record: &Record) -> Vec<u8> {
        match self {
            Self::InPlace => seal_as(self as u8, record),
            Self::AppendOnly => seal_as(self as u8, &(record, record.committed)),
        }
    }

    fn decode(self, bytes: &[u8]) -> Result<Record, FormatError> {
        match self {
            Self::InPlace => unseal_as(self as u8, bytes),
            Self::AppendOnly => unseal_as(self as u8, bytes)
                .map(|(record, committed)| Record { committed, ..record }),
        }
    }
}

/// What the log must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Grows with every write; the larger one of two slots counts.
    pub(crate) sequence: u64,
    /// The last durable vote.
    pub(crate) vote: Option<VoteRecord>,
    /// The last durable entry, or what was purged when there is none after it.
    pub(crate) last: Option<Position>,
    /// The chained hash of the log up to and including `last`.
    pub(crate) chain: u64,
    /// The first entry of the first block, or the first entry to come when there is none.
    pub(crate) base: u64,
    /// The chained hash before `base`.
    pub(crate) base_chain: u64,
    /// The last entry that was purged.
    pub(crate) purged: Option<Position>,
    /// The current checkpoint.
    pub(crate) checkpoint: Option<Pointer>,
    /// The journal.
    pub(crate) journal: Mark,
    /// How far the log is committed. The in-place layout keeps that in its database.
    #[serde(skip)]
    pub(crate) committed: Option<Position>,
}

impl Record {
    /// The indices that the blocks of the log cover.
    pub(crate) fn entries(&self) -> Range<u64> {
        self.base..self.last.map_or(0, |last| last.index.saturating_add(1))
    }
}

/// Names a generation of the checkpoint. Ordered by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Pointer {
    /// The last entry it covers.
    pub(crate) last: Option<Position>,
    /// The generation.
    pub(crate) generation: u64,
    /// The checksum of its manifest.
    pub(crate) checksum: u32,
}

/// Keeps the record and the journal.
pub(crate) struct Keeper {
    disk: Arc<dyn Disk>,
    /// Where the next settlement goes: the slot that does not hold the newest record.
    next: Slot,
    /// Where the next frame goes.
    at: usize,
    /// Bytes to which the journal may grow in the append-only layout.
    grown_bytes: usize,
    /// How much of the journal a small disk can afford to use.
    pub(crate) affordable_bytes: usize,
    /// Changed only right before a settlement.
    pub(crate) layout: Layout,
    /// The record as it is written next. Changed freely, durable after [`Keeper::settle`] or
    /// [`Keeper::journal`].
    pub(crate) record: Record,
    /// The record of the last settlement: what the databases must hold.
    pub(crate) settled: Record,
    /// At open: the log blocks from there to the record, in order.
    pub(crate) blocks: Vec<Bytes>,
    /// Whether a record was found.
    pub(crate) found: bool,
}

impl Keeper {
    /// Reads the newest record and the journal. Changes nothing.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, OpenError> {
        let newest = newest_slot(&*disk)?;
        let found = newest.is_some();
        let (settled, layout, slot) =
            newest.unwrap_or((Record::default(), Layout::InPlace, Slot::B));
        let (mut record, mut blocks) = (settled.clone(), Vec::new());
        let journal = disk.read_journal()?;
        if found {
            let mark = settled.journal;
            // It is longer after a crash while it grew.
            let Some(journal) = journal.as_ref().and_then(|bytes| bytes.get(..mark.bytes())) else {
                return Err(OpenError::Damaged("the journal is missing or truncated".into()));
            };
            for frame in journal::scan(journal, &mark, settled.sequence)? {
                let next = record.sequence + 1;
                (record, blocks) = read_frame(layout, frame.into(), blocks)?;
                if (record.sequence, record.journal.id) != (next, mark.id) {
                    return Err(unreadable());
                }
            }
            record.journal.bytes = mark.bytes;
        } else if journal.is_some_and(|bytes| journal::holds_frames(&bytes)) {
            let why = "the durability record is missing, but the journal exists";
            return Err(OpenError::Damaged(why.into()));
        }
        // No room before a settlement.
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
            settled,
            blocks,
            found,
        })
    }

    /// Lets the journal grow beyond this first size, once the layout is append-only.
    pub(crate) fn allow_growth(&mut self, first_bytes: usize) {
        let first = Mark::new(0, first_bytes).bytes();
        self.grown_bytes = (first * GROWTH_FACTOR).min(GROWN_BYTES_MAX);
    }

    /// Creates the journal and writes the first record. Durable when it returns.
    pub(crate) fn create(&mut self, layout: Layout, journal_bytes: usize) -> io::Result<()> {
        self.layout = layout;
        self.record.journal = Mark::new(draw(), journal_bytes);
        self.disk.create_journal(&self.record.journal.blank(0))?;
        self.settle()
    }

    /// Records a settlement at open. From then on the record names a frame that is in the journal.
    pub(crate) fn begin(&mut self) -> io::Result<()> {
        self.settle()?;
        if self.record.journal.frame == 0 {
            self.journal(&[])?;
            self.settle()?;
        }
        Ok(())
    }

    /// Records a settlement: the databases hold all that the record says. Durable when it returns.
    pub(crate) fn settle(&mut self) -> io::Result<()> {
        self.record.sequence += 1;
        self.settled = self.record.clone();
        self.at = 0;
        self.write_slot()
    }

    fn write_slot(&mut self) -> io::Result<()> {
        let bytes = self.layout.encode(&self.settled);
        debug_assert!(bytes.len() <= SLOT_BYTES);
        self.disk.write_slot(self.next, &bytes)?;
        self.next = other(self.next);
        Ok(())
    }

    /// Whether the journal reaches up to this byte, after it grew if it may.
    fn make_room(&mut self, end: usize) -> io::Result<bool> {
        // Also in a journal that grew while the disk had more space: this bounds the open database.
        if self.at > 0 && end > self.affordable_bytes {
            return Ok(false);
        }
        let (old, max) = (self.record.journal.bytes(), self.grown_bytes.min(self.affordable_bytes));
        if end <= old || end > max || self.layout == Layout::InPlace {
            return Ok(end <= old);
        }
        let new = (old + old.min(GROWTH_STEP_BYTES)).clamp(end, max);
        self.record.journal.bytes = u32::try_from(new).map_err(io::Error::other)?;
        self.disk.write_journal(old, &self.record.journal.blank(old))?;
        // Both slots: if one were damaged later, the other would hide the frames in the new part.
        self.settled.journal.bytes = self.record.journal.bytes;
        self.write_slot()?;
        self.write_slot()?;
        Ok(true)
    }

    /// Writes a frame with the record and the log blocks since the last frame or settlement.
    /// Durable when it returns true; false: there is no room, settle.
    pub(crate) fn journal(&mut self, blocks: &[Bytes]) -> io::Result<bool> {
        if planted(Mutation::SkippedSync) {
            return Ok(true);
        }
        let bytes: usize = blocks.iter().map(|block| LENGTH_BYTES + block.len()).sum();
        let frame_bytes = journal::frame_bytes(RECORD_BYTES_MAX + bytes);
        if frame_bytes > journal::FRAME_BYTES_MAX || !self.make_room(self.at + frame_bytes)? {
            return Ok(false);
        }
        self.record.sequence += 1;
        self.record.journal.frame = self.record.sequence;
        let mut payload = Vec::with_capacity(RECORD_BYTES_MAX + bytes);
        let record = self.layout.encode(&self.record);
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

/// Bytes in front of each part of a frame.
const LENGTH_BYTES: usize = 4;

/// Bytes that a record takes in a frame at most.
const RECORD_BYTES_MAX: usize = 512;

/// The newest record in a slot; None: none was ever written.
fn newest_slot(disk: &dyn Disk) -> Result<Option<(Record, Layout, Slot)>, OpenError> {
    let mut newest: Option<(Record, Layout, Slot)> = None;
    let mut damaged = Vec::new();
    let age = |record: &Record| (record.sequence, record.journal.bytes);
    for slot in [Slot::A, Slot::B] {
        let Some(bytes) = disk.read_slot(slot)? else { continue };
        let layout = match format::version(&bytes) {
            Some(2) => Layout::InPlace,
            // Without a version it is damaged, which decoding tells.
            Some(3) | None => Layout::AppendOnly,
            Some(version) => {
                return Err(OpenError::Format(format!(
                    "the durability record is of version {version}, this build reads versions 2 and 3"
                )));
            }
        };
        match layout.decode(&bytes) {
            Ok(record) => {
                if newest.as_ref().is_none_or(|(other, ..)| age(other) < age(&record)) {
                    newest = Some((record, layout, slot));
                }
            }
            Err(error) => damaged.push(format!("slot {slot:?}: {error}")),
        }
    }
    let say = damaged.join(", ");
    if damaged.len() > 1 {
        return Err(OpenError::Damaged(format!("the durability record cannot be read: {say}")));
    }
    if !damaged.is_empty() {
        // Also the very first write of a slot, before which there was nothing.
        tracing::warn!(damaged = say, "a slot of the durability record was being written");
    }
    Ok(newest)
}

/// The record of a frame, and the blocks so far with those of the frame.
fn read_frame(
    layout: Layout,
    mut frame: Bytes,
    mut blocks: Vec<Bytes>,
) -> Result<(Record, Vec<Bytes>), OpenError> {
    let record = next_part(&mut frame).and_then(|record| layout.decode(&record).ok());
    let Some(record) = record else { return Err(unreadable()) };
    while !frame.is_empty() {
        blocks.push(next_part(&mut frame).ok_or_else(unreadable)?);
    }
    Ok((record, blocks))
}

fn next_part(frame: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(frame.try_get_u32_le().ok()?).ok()?;
    (length <= frame.len()).then(|| frame.split_to(length))
}

fn unreadable() -> OpenError {
    OpenError::Damaged("a journal frame is corrupt".into())
}

/// An id that no other journal has. `RandomState` has keys from the operating system's randomness,
/// other ones each time.
fn draw() -> u64 {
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
