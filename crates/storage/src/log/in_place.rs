//! The log in the layout of the released versions: blocks, vote and commit position in one
//! database, from which truncated and purged blocks are deleted.
//!
//! This layout is used while a member may roll back to such a version, and on disks without a
//! directory.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::Arc,
};

use bytes::Bytes;
use quorate_core::Level;

use super::{VOTE_KEY, block::Block, block_key, shared::BlockInfo};
use crate::{
    disk::{Batch, Database},
    error::OpenError,
    format::{Position, VoteRecord, decode_checked, encode_checked},
    fragment,
};

/// The key of the commit position in the in-place layout.
const COMMITTED_KEY: &[u8] = b"C";

/// Number of fsyncs per write of the commit position. A stale position only makes a
/// restart apply fewer entries until a leader reports the commit index, while a write costs time in
/// its batch.
const FSYNCS_PER_COMMITTED: u32 = 32;

/// Maximum number of purged blocks to delete between two fsyncs.
const DELETES_PER_FSYNC: usize = 4;

pub(crate) struct InPlace {
    db: Arc<dyn Database>,
    /// Number of fsyncs since the commit position was written.
    fsyncs: u32,
    /// Purged blocks that are still in the database. After a crash, the next open deletes them.
    purged: VecDeque<(u64, BlockInfo)>,
    /// Whether the log was truncated since the last rotation. This forces another rotation,
    /// because replaying the journal requires the database as it was when the frames were written.
    is_truncated: bool,
}

impl InPlace {
    pub(crate) fn new(db: Arc<dyn Database>) -> Self {
        Self { db, fsyncs: 0, purged: VecDeque::new(), is_truncated: false }
    }

    pub(super) fn database(&self) -> &dyn Database {
        &*self.db
    }

    pub(super) fn read_committed(&self) -> Result<Option<Position>, OpenError> {
        let Some(bytes) = self.db.get(COMMITTED_KEY)? else { return Ok(None) };
        decode_checked(&bytes)
            .map_err(|error| OpenError::Damaged(format!("the committed position: {error}")))
    }

    pub(super) fn read_vote(&self) -> Result<Option<VoteRecord>, OpenError> {
        let Some(bytes) = self.db.get(VOTE_KEY)? else { return Ok(None) };
        let vote = decode_checked(&bytes)
            .map_err(|error| OpenError::Damaged(format!("the vote: {error}")))?;
        Ok(Some(vote))
    }

    /// Completes recovery: deletes the `stale` blocks, adds the blocks and the vote that only the
    /// journal has, and syncs.
    pub(super) fn repair(
        &self,
        stale: Vec<(u64, u16)>,
        missing: &[(u64, Bytes)],
        vote: Option<VoteRecord>,
    ) -> io::Result<()> {
        self.delete(stale)?;
        for (first, block) in missing {
            let mut batch = Batch::default();
            fragment::put(&mut batch, &block_key(*first), block)?;
            self.db.apply(batch)?;
        }
        vote.map_or(Ok(()), |vote| self.save_vote(vote))?;
        self.db.sync()
    }

    /// Adds a block, and returns the number of its pieces. A crash may leave a partial block, which
    /// the next open drops.
    pub(super) fn put(&self, block: &Block, level: Level) -> io::Result<u16> {
        // The first release cannot read values stored in small pieces.
        let piece_bytes = if level == Level::OLDEST {
            fragment::PIECE_BYTES
        } else {
            fragment::SMALL_PIECE_BYTES
        };
        let (mut batch, key) = (Batch::default(), block_key(block.first));
        let pieces = fragment::put_in(&mut batch, &key, &block.bytes, piece_bytes)?;
        batch.apply_singly(&*self.db).map(|()| pieces)
    }

    /// Makes all writes so far durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.db.sync()?;
        self.is_truncated = false;
        Ok(())
    }

    /// Deletes the blocks in `gone`, last first, and then rewrites the block that was shortened.
    pub(super) fn truncate(
        &mut self,
        gone: BTreeMap<u64, BlockInfo>,
        shortened: Option<&mut (Block, BlockInfo)>,
    ) -> io::Result<()> {
        self.is_truncated = true;
        self.delete(gone.into_iter().rev().map(|(first, info)| (first, info.pieces)))?;
        if let Some((kept, info)) = shortened {
            info.pieces = self.replace(info.pieces, kept)?;
        }
        Ok(())
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Queues purged blocks for deletion between later fsyncs.
    pub(super) fn purge(&mut self, gone: BTreeMap<u64, BlockInfo>) {
        self.purged.extend(gone);
    }

    pub(super) fn has_no_deferred_work(&self) -> bool {
        self.purged.is_empty()
    }

    /// Atomically replaces a block that has `old` pieces, and returns the new number of pieces.
    fn replace(&self, old: u16, block: &Block) -> io::Result<u16> {
        let (mut batch, key) = (Batch::default(), block_key(block.first));
        fragment::delete(&mut batch, &key, old);
        let pieces = fragment::put(&mut batch, &key, &block.bytes)?;
        self.db.apply(batch).map(|()| pieces)
    }

    /// Deletes blocks in this order, each one atomically.
    pub(super) fn delete(&self, blocks: impl IntoIterator<Item = (u64, u16)>) -> io::Result<()> {
        blocks.into_iter().try_for_each(|(first, pieces)| {
            let mut batch = Batch::default();
            fragment::delete(&mut batch, &block_key(first), pieces);
            self.db.apply(batch)
        })
    }

    /// Deletes up to `DELETES_PER_FSYNC` purged blocks.
    pub(super) fn run_deferred_work(&mut self) -> io::Result<()> {
        let mut batch = Batch::default();
        for (first, info) in self.purged.drain(..self.purged.len().min(DELETES_PER_FSYNC)) {
            fragment::delete(&mut batch, &block_key(first), info.pieces);
        }
        batch.apply_singly(&*self.db)
    }

    pub(super) fn save_vote(&self, vote: VoteRecord) -> io::Result<()> {
        self.set(VOTE_KEY, encode_checked(&vote))
    }

    /// Counts an fsync, and writes the commit position if it is due or `now` is set. Call it after
    /// writing the entries that the position covers, since a crash keeps a prefix of the writes.
    pub(super) fn save_committed(&mut self, at: Option<Position>, now: bool) -> io::Result<()> {
        self.fsyncs += 1;
        if now || self.fsyncs >= FSYNCS_PER_COMMITTED {
            self.fsyncs = 0;
            self.set(COMMITTED_KEY, encode_checked(&at))?;
        }
        Ok(())
    }

    fn set(&self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put(key, value);
        self.db.apply(batch)
    }
}
