//! Writes the log in the layout of the released versions: blocks, vote and commit position in one
//! database, from which truncated and purged blocks are deleted.
//!
//! This layout is used while a member may roll back to such a version, and on disks without a
//! directory.

use std::{collections::VecDeque, io, sync::Arc};

use super::{COMMITTED_KEY, VOTE_KEY, block::Block, block_key, shared::BlockInfo};
use crate::{
    disk::{Batch, Database},
    format::{Position, VoteRecord, seal},
    fragment,
};

/// Number of barriers (fsyncs) per write of the commit position. A stale position only makes a
/// restart apply fewer entries until a leader reports the commit index, while a write costs time in
/// its barrier.
const BARRIERS_PER_COMMITTED: u32 = 32;

/// Maximum number of purged blocks to delete between two barriers.
const DELETES_PER_BARRIER: usize = 4;

pub(crate) struct InPlace {
    pub(super) db: Arc<dyn Database>,
    /// Barriers since the commit position was written.
    barriers: u32,
    /// Purged blocks that are still in the database. After a crash, the next open deletes them.
    pub(super) purged: VecDeque<(u64, BlockInfo)>,
    /// Whether the log was truncated since the last settlement. This forces another settlement,
    /// because replaying the journal requires the database as it was when the frames were written.
    pub(super) is_cut: bool,
}

impl InPlace {
    pub(crate) fn new(db: Arc<dyn Database>) -> Self {
        Self { db, barriers: 0, purged: VecDeque::new(), is_cut: false }
    }

    /// Adds a block, and returns the number of its pieces. A crash may leave a partial block, which
    /// the next open drops.
    pub(super) fn put(&self, block: &Block, piece_bytes: usize) -> io::Result<u16> {
        let (mut batch, key) = (Batch::default(), block_key(block.first));
        let pieces = fragment::put_in(&mut batch, &key, &block.bytes, piece_bytes)?;
        batch.apply_singly(&*self.db).map(|()| pieces)
    }

    /// Atomically replaces a block that has `old` pieces, and returns the new number of pieces.
    pub(super) fn replace(&self, old: u16, block: &Block) -> io::Result<u16> {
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

    /// Deletes up to `DELETES_PER_BARRIER` purged blocks.
    pub(super) fn tidy(&mut self) -> io::Result<()> {
        let mut batch = Batch::default();
        for (first, info) in self.purged.drain(..self.purged.len().min(DELETES_PER_BARRIER)) {
            fragment::delete(&mut batch, &block_key(first), info.pieces);
        }
        batch.apply_singly(&*self.db)
    }

    pub(super) fn save_vote(&self, vote: VoteRecord) -> io::Result<()> {
        self.set(VOTE_KEY, seal(&vote))
    }

    /// Counts a barrier, and writes the commit position if it is due or `now` is set. Call it after
    /// writing the entries that the position covers, since a crash keeps a prefix of the writes.
    pub(super) fn save_committed(&mut self, at: Option<Position>, now: bool) -> io::Result<()> {
        self.barriers += 1;
        if now || self.barriers >= BARRIERS_PER_COMMITTED {
            self.barriers = 0;
            self.set(COMMITTED_KEY, seal(&at))?;
        }
        Ok(())
    }

    fn set(&self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put(key, value);
        self.db.apply(batch)
    }
}
