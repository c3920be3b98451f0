//! The sled databases of the log, each named after its first entry.
//!
//! Blocks are appended to the open database. A journal rotation seals it: it is
//! synced, closed and never written again. Until then the journal holds all of its acknowledged
//! blocks, so a start discards it. A sealed database is read from a copy, and removed as a whole.
//! Truncated entries stay in it, so it is valid only up to the first index of the next database.
//!
//! Invariant: sled's recovery runs only on a copy of a database that was synced as a whole.

use std::{collections::BTreeMap, io, ops::Range, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{block, block_key};
use crate::{
    disk::{Database, Directory, Space, log_first, log_name},
    fragment,
};

/// Blocks are buffered until they reach this count or `PENDING_BYTES_MAX`, then written to sled
/// together.
const PENDING_BLOCKS_MAX: usize = 64;
const PENDING_BYTES_MAX: usize = 512 << 10;

pub(crate) struct Databases {
    pub(super) directory: Arc<dyn Directory>,
    pub(crate) space: Arc<Space>,
    open: Mutex<Option<Open>>,
    sealed: Mutex<BTreeMap<u64, Sealed>>,
}

struct Open {
    first: u64,
    /// Created when the first blocks are written to sled.
    database: Option<Arc<dyn Database>>,
    /// Buffered blocks, each with the index of its first entry.
    pending: Vec<(u64, Bytes)>,
}

/// The temporary copy of a sealed database, opened on demand for readers.
type Sealed = Arc<Mutex<Option<Arc<dyn Database>>>>;

impl Databases {
    /// Lists the databases in a directory. The durability record determines which of them are
    /// valid.
    pub(crate) fn list(directory: Arc<dyn Directory>) -> io::Result<Self> {
        let firsts = directory.list("")?.into_iter().filter_map(|name| log_first(&name));
        let sealed = Mutex::new(firsts.map(|first| (first, Sealed::default())).collect());
        Ok(Self { space: directory.space(), directory, open: Mutex::default(), sealed })
    }

    /// Returns the sealed databases that hold entries in `entries`, each as the range from its
    /// first index to the end of its valid part.
    pub(super) fn holding(&self, entries: Range<u64>) -> Vec<Range<u64>> {
        holding(&self.sealed.lock().keys().copied().collect::<Vec<_>>(), entries)
    }

    /// Stops tracking the sealed databases that hold no entry in `entries`, and returns their
    /// names.
    pub(super) fn retain(&self, entries: Range<u64>) -> Vec<String> {
        let (kept, mut gone) = (self.holding(entries), Vec::new());
        self.sealed.lock().retain(|first, _| {
            let stays = kept.iter().any(|kept| kept.start == *first);
            gone.extend((!stays).then(|| log_name(*first)));
            stays
        });
        gone
    }

    /// Appends a block, which is readable immediately.
    pub(super) fn push(&self, first: u64, block: Bytes) {
        let new = || Open { first, database: None, pending: Vec::new() };
        self.open.lock().get_or_insert_with(new).pending.push((first, block));
    }

    /// Like [`Databases::push`], but joins the block to the previous one if both fit in one value of sled, whose cost
    /// hardly depends on its size. Returns the first index of the block that holds the entries.
    pub(super) fn push_or_join(&self, first: u64, block: Bytes) -> u64 {
        if let Some(open) = &mut *self.open.lock()
            && let Some((previous_first, previous)) = open.pending.last_mut()
            && previous.len() + block.len() <= fragment::FIRST_PIECE_BYTES
        {
            *previous = block::join(previous, &block);
            return *previous_first;
        }
        self.push(first, block);
        first
    }

    /// Writes the pending blocks to sled, if enough have accumulated.
    pub(super) fn write_if_due(&self) -> io::Result<()> {
        let mut open = self.open.lock();
        let Some(open) = &mut *open else { return Ok(()) };
        let bytes: usize = open.pending.iter().map(|(_, block)| block.len()).sum();
        if open.pending.len() >= PENDING_BLOCKS_MAX || bytes >= PENDING_BYTES_MAX {
            self.write(open)?;
        }
        Ok(())
    }

    /// Writes the pending blocks. Inserts the keys with empty values first, because sled rewrites
    /// all values of a node when it splits.
    fn write(&self, open: &mut Open) -> io::Result<Arc<dyn Database>> {
        // sled can write a value twice.
        self.space
            .release_for_sled(open.pending.iter().map(|(_, block)| 2 * block.len() as u64).sum());
        let database = match &open.database {
            Some(database) => database.clone(),
            None => open.database.insert(self.directory.create(&log_name(open.first))?).clone(),
        };
        let mut pieces = Vec::new();
        for (first, block) in &open.pending {
            pieces.extend(fragment::split(&block_key(*first), block)?);
        }
        pieces.iter().try_for_each(|(key, _)| database.put(key, Bytes::new()))?;
        pieces.into_iter().try_for_each(|(key, piece)| database.put(&key, piece))?;
        open.pending.clear();
        Ok(database)
    }

    /// Seals the open database, which makes all blocks so far durable. The next block starts a new
    /// database.
    pub(super) fn seal(&self) -> io::Result<()> {
        let mut guard = self.open.lock();
        let Some(open) = &mut *guard else { return Ok(()) };
        let database = self.write(open)?;
        database.sync()?;
        database.close();
        self.sealed.lock().insert(open.first, Sealed::default());
        *guard = None;
        Ok(())
    }

    /// Returns the block that starts at index `first`, or `None` if it was removed.
    pub(super) fn get(&self, first: u64) -> io::Result<Option<Bytes>> {
        let key = block_key(first);
        if let Some(open) = self.open.lock().as_ref().filter(|open| open.first <= first) {
            let pending = open.pending.iter().find(|(pending, _)| *pending == first);
            return match (pending, &open.database) {
                (Some((_, block)), _) => Ok(Some(block.clone())),
                (None, Some(database)) => fragment::get(&**database, &key),
                (None, None) => Ok(None),
            };
        }
        let found = {
            let sealed = self.sealed.lock();
            let mut earlier = sealed.range(..=first).rev();
            let found = earlier.next().map(|(&start, copy)| (start, copy.clone()));
            found.map(|found| (found, earlier.next().map(|(_, copy)| copy.clone())))
        };
        let Some(((start, copy), previous)) = found else { return Ok(None) };
        let read = self.copy(start, &copy, previous).and_then(|copy| fragment::get(&*copy, &key));
        // The database may have been removed concurrently.
        if self.sealed.lock().contains_key(&start) { read } else { Ok(None) }
    }

    /// Returns the copy of a sealed database, creating it if needed. Readers move forward, so a new
    /// copy releases the previous database's.
    fn copy(
        &self,
        first: u64,
        copy: &Sealed,
        previous: Option<Sealed>,
    ) -> io::Result<Arc<dyn Database>> {
        if let Some(copy) = &*copy.lock() {
            return Ok(copy.clone());
        }
        drop(previous.and_then(|previous| previous.lock().take()));
        let mut copy = copy.lock();
        match &*copy {
            Some(copy) => Ok(copy.clone()),
            None => {
                let opened = self.directory.open_copy(&log_name(first));
                Ok(copy.insert(opened.map_err(io::Error::other)?).clone())
            }
        }
    }

    /// Removes the open database, which a failed start could not complete. The journal still has its entries.
    pub(super) fn discard_open(&self) -> io::Result<()> {
        let Some(open) = self.open.lock().take() else { return Ok(()) };
        open.database.iter().for_each(|database| database.close());
        self.directory.remove(&[log_name(open.first)])
    }

    /// Closes every database. Idempotent.
    pub(crate) fn close(&self) {
        let open = self.open.lock().as_ref().and_then(|open| open.database.clone());
        let sealed: Vec<Sealed> = self.sealed.lock().values().cloned().collect();
        let copies = sealed.iter().filter_map(|copy| copy.lock().take());
        copies.chain(open).for_each(|database| database.close());
    }
}

/// See [`Databases::holding`].
fn holding(firsts: &[u64], entries: Range<u64>) -> Vec<Range<u64>> {
    let ends = firsts.iter().skip(1).chain([&u64::MAX]);
    let all = firsts.iter().zip(ends).map(|(&first, &end)| first..end.min(entries.end));
    all.filter(|held| held.start.max(entries.start) < held.end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_counts_up_to_the_next_one_and_within_the_log() {
        let firsts = [0, 10, 20, 30];
        assert_eq!(holding(&firsts, 0..35), [0..10, 10..20, 20..30, 30..35]);
        assert_eq!(holding(&firsts, 10..30), [10..20, 20..30]);
        assert_eq!(holding(&firsts, 19..21), [10..20, 20..21]);
        assert_eq!(holding(&firsts, 15..15), []);
    }
}
