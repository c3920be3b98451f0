//! Writes the log in the layout of the released versions: blocks, vote and commit position in one
//! database, from which what was truncated or purged is deleted.
//!
//! It is kept up while a member may go back to such a version, and on disks without a directory.

use std::{collections::VecDeque, io, sync::Arc};

use super::{COMMITTED_KEY, VOTE_KEY, block::Block, block_key, shared::BlockInfo};
use crate::{
    disk::{Batch, Database},
    format::{Position, VoteRecord, seal},
    fragment,
};

/// How many barriers share one write of the commit position. One that is old costs a restart that
/// it applies a little less until a leader says what is committed; writing it costs every barrier.
const BARRIERS_PER_COMMITTED: u32 = 32;

/// Purged blocks that are deleted between two barriers.
const DELETES_PER_BARRIER: usize = 4;

pub(crate) struct InPlace {
    pub(super) db: Arc<dyn Database>,
    /// Barriers since the commit position was written.
    barriers: u32,
    /// Blocks before the beginning of the log that are still in the database. A crash leaves them to the
    /// next open.
    pub(super) purged: VecDeque<(u64, BlockInfo)>,
    /// Set when the end of the log was cut off since the last settlement: what the journal adds to the
    /// database at open must meet it as it was.
    pub(super) is_cut: bool,
}

impl InPlace {
    pub(crate) fn new(db: Arc<dyn Database>) -> Self {
        Self { db, barriers: 0, purged: VecDeque::new(), is_cut: false }
    }

    /// Adds a block, and gives the number of its pieces. A crash may leave a part of it, which the next
    /// open drops.
    pub(super) fn put(&self, block: &Block, piece_bytes: usize) -> io::Result<u16> {
        let (mut batch, key) = (Batch::default(), block_key(block.first));
        let pieces = fragment::put_in(&mut batch, &key, &block.bytes, piece_bytes)?;
        batch.apply_singly(&*self.db).map(|()| pieces)
    }

    /// Replaces a block of so many pieces atomically, and gives the number of the new pieces.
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

    /// Deletes some of the blocks that were purged.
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

    /// Counts a barrier, and writes the commit position if that is due or `now`. To be called after the
    /// entries that it speaks of were put: what a crash leaves of the database is a prefix.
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
