//! The Raft log and the vote.
//!
//! Owns the log on disk, its newest entries in memory and the one thread that writes it.
//!
//! ```text
//! purged | blocks on disk ............................. | queue
//!        |                      | tail in memory ............... | last
//! ```
//!
//! - `block`: the on-disk format of runs of entries
//! - `tail`: the newest entries in memory
//! - `shared`: the log as readers see it, and the queue to the flusher
//! - `databases`: the sled databases that hold the blocks
//! - `flush`: writes the queue, with one fsync per batch
//! - `reader`: reads entries for apply and replication
//! - `recover`: reads the log at open, and checks it against the durability record
//!
//! Invariants: votes and entries go through one queue, in order; entries are readable as soon as
//! `append` returns; nothing is reported durable before its fsync. Must not know what an entry
//! means.

mod block;
mod databases;
mod flush;
mod reader;
mod recover;
mod shared;
mod tail;

use std::{io, sync::Arc};

use openraft::{
    OptionalSend,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use tokio::sync::oneshot;

pub use reader::LogReader;

use self::shared::{Op, wait};
pub(crate) use self::{
    block::entry_bytes,
    databases::Databases,
    flush::Flusher,
    recover::{Recovery, holds_log},
    shared::Shared,
};
use crate::raft_types::{Entry, LogId, TypeConfig, Vote};

/// Maximum size of a block, unless a single entry is larger. With its length, it fills whole
/// database values.
const BLOCK_BYTES: usize = (64 << 10) - crate::fragment::LENGTH_BYTES;

/// Maximum size of an entry. Requests and batches of them are far smaller.
const ENTRY_BYTES_MAX: usize = 64 << 20;

/// Maximum bytes of entries queued for the disk. At the limit, `append` waits (backpressure).
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The key prefix of blocks.
const BLOCK_PREFIX: u8 = b'b';

/// Returns the key of the block that starts at index `first`.
fn block_key(first: u64) -> [u8; 9] {
    let mut key = [BLOCK_PREFIX; 9];
    key[1..].copy_from_slice(&first.to_be_bytes());
    key
}

/// The Raft log and the vote, for openraft.
pub struct LogStore {
    reader: LogReader,
    shared: Arc<Shared>,
}

impl LogStore {
    pub(crate) fn new(reader: LogReader) -> Self {
        Self { shared: reader.shared.clone(), reader }
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let view = self.shared.view();
        Ok(LogState { last_purged_log_id: view.purged, last_log_id: view.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, saved) = oneshot::channel();
        let vote = *vote;
        self.shared.submit(|view| {
            view.vote = Some(vote);
            Ok(Op::Vote(vote, done))
        })?;
        wait(saved).await
    }

    /// Saves the commit position in memory. It reaches the disk with the next fsync, or at close.
    /// Losing it only makes a restart apply fewer entries until a leader reports the commit index.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.save_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.view().committed_in_log())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.shared.wait_for_capacity().await;
        self.shared.append(entries, callback)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index() + 1);
        self.shared.submit(|view| {
            if view.next().is_some_and(|next| from < next) {
                view.tail.truncate(from);
                view.last = last.or(view.purged);
            }
            Ok(Op::Truncate(from))
        })
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.shared.submit(|view| {
            view.purged = view.purged.max(Some(upto));
            view.tail.purge(upto.index() + 1);
            if view.last.is_none_or(|last| last.index() <= upto.index()) {
                view.last = Some(upto);
            }
            Ok(Op::Purge(upto))
        })
    }
}

#[cfg(test)]
mod fuzz;
