//! Generations: the checkpoints in the state database, which share blocks.
//!
//! Owns the numbering of generations and blocks, which generation is current, who holds which, and
//! the removal of what nobody refers to. Keys:
//!
//! ```text
//! m <generation u64> -> ids of its blocks, and its manifest as it is sent
//! b <block id u64>   -> a block
//! c                  -> nothing: keeps the two apart
//! ```
//!
//! Invariants: a block stays as long as a generation refers to it, a generation as long as it is
//! current or held; what the durability record points to is complete and synced. Removal happens
//! after the pointer that replaced it is durable.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{Arc, atomic::Ordering, mpsc},
    thread,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::{Level, State};
use serde::{Deserialize, Serialize};

use super::{
    block::{self, damaged},
    bulk::{self, Extent},
    contents::{Contents, mismatch},
    manifest::Manifest,
};
use crate::{
    disk::Database,
    durability::Pointer,
    error::CheckpointError,
    format::{seal, unseal},
    fragment,
    metrics::Metrics,
};

const BLOCK_PREFIX: u8 = b'b';
const SEPARATOR: &[u8] = b"c";
const MANIFEST_PREFIX: u8 = b'm';

/// Values that are deleted in one step.
const DELETES_PER_STEP: usize = 64;

/// Blocks that are read ahead of what is put together.
const READ_AHEAD: usize = 1_024;

/// A generation as it is on disk, next to its blocks.
#[derive(Serialize, Deserialize)]
struct Stored {
    ids: Vec<u64>,
    manifest: Bytes,
}

/// A complete checkpoint on disk.
#[derive(Debug)]
pub(crate) struct Generation {
    pub(crate) number: u64,
    pub(crate) manifest: Manifest,
    /// The encoded manifest: block 0.
    pub(crate) encoded: Bytes,
    /// The ids of the other blocks.
    pub(crate) ids: Vec<u64>,
    /// Its state, from when it was checked until somebody takes it.
    loaded: Mutex<Option<State>>,
}

impl Generation {
    /// Names it in the durability record.
    pub(crate) fn pointer(&self) -> Pointer {
        let checksum = block::checksum(&self.encoded);
        Pointer { last: self.manifest.last, generation: self.number, checksum }
    }

    /// Keeps its state, which was checked, for who takes it.
    pub(crate) fn hold(&self, state: State) {
        *self.loaded.lock() = Some(state);
    }

    /// Bytes of all blocks.
    pub(crate) fn bytes(&self) -> u64 {
        let blocks = self.manifest.blocks.iter().map(|block| u64::from(block.bytes));
        self.encoded.len() as u64 + blocks.sum::<u64>()
    }
}

/// All generations of a state database.
pub(crate) struct Generations {
    db: Arc<dyn Database>,
    metrics: Arc<Metrics>,
    /// The level that this coordinator knows.
    pub(super) known: Level,
    inner: Mutex<Inner>,
    /// Whether nothing is left of what a crash left behind.
    is_tidy: Mutex<bool>,
}

#[derive(Default)]
struct Inner {
    current: Option<Arc<Generation>>,
    /// No longer, or not yet, current.
    others: Vec<Arc<Generation>>,
    /// Of each block: how many generations refer to it, and its pieces.
    blocks: BTreeMap<u64, (u32, u16)>,
    /// Blocks that no generation came of, with their pieces.
    garbage: Vec<(u64, u16)>,
    next_generation: u64,
    next_block: u64,
}

impl Generations {
    /// Loads the generation that the durability record points to, with its state, and checks it.
    /// Changes nothing.
    pub(crate) fn load(
        db: Arc<dyn Database>,
        metrics: Arc<Metrics>,
        pointer: Option<Pointer>,
        known: Level,
    ) -> Result<Self, CheckpointError> {
        let (inner, is_tidy) = (Mutex::default(), Mutex::default());
        let this = Self { db, metrics, known, inner, is_tidy };
        let current = pointer.map(|pointer| this.read(pointer)).transpose()?;
        let mut inner = Inner {
            next_generation: pointer.map_or(0, |pointer| pointer.generation) + 1,
            next_block: 1,
            ..Inner::default()
        };
        if let Some(current) = current {
            inner.refer(&current);
            inner.current = Some(Arc::new(current));
        }
        *this.inner.lock() = inner;
        this.report();
        Ok(this)
    }

    fn read(&self, pointer: Pointer) -> Result<Generation, CheckpointError> {
        let number = pointer.generation;
        let name = || match pointer.last {
            Some(last) => format!("checkpoint generation {number} up to {last}"),
            None => format!("checkpoint generation {number}"),
        };
        let Some(bytes) = fragment::get(&*self.db, &key(MANIFEST_PREFIX, number))? else {
            return Err(damaged(format!(
                "{} was recorded as durable, its manifest is missing",
                name()
            )));
        };
        let stored: Stored = unseal(&bytes)
            .map_err(|error| damaged(format!("the manifest of {}: {error}", name())))?;
        let manifest = Manifest::decode(&stored.manifest, self.known)?;
        let same = block::checksum(&stored.manifest) == pointer.checksum
            && manifest.last == pointer.last
            && manifest.blocks.len() == stored.ids.len();
        if !same {
            return Err(damaged(format!("{} is not the one that was recorded", name())));
        }
        let (encoded, ids) = (stored.manifest, stored.ids);
        let loaded = Mutex::default();
        let generation = Generation { number, manifest, encoded, ids, loaded };
        match self.assemble(&generation).map(|state| generation.hold(state)) {
            Ok(()) => Ok(generation),
            Err(CheckpointError::Damaged(error)) => Err(damaged(format!("{}: {error}", name()))),
            Err(error @ (CheckpointError::Newer(_) | CheckpointError::Io(_))) => Err(error),
        }
    }

    /// Removes what a crash left behind: everything that the current generation does not refer to. Once,
    /// before anything is written, which gets numbers that are free then; not at open, since it reads all
    /// there is.
    fn tidy(&self) -> io::Result<()> {
        let mut is_tidy = self.is_tidy.lock();
        if !*is_tidy {
            let mut strangers = self.strangers(BLOCK_PREFIX)?;
            strangers.extend(self.strangers(MANIFEST_PREFIX)?);
            self.delete(&strangers, || {})?;
            bulk::separate(&*self.db, SEPARATOR)?;
            *is_tidy = true;
        }
        Ok(())
    }

    /// What does not belong to the current generation: keys and pieces. Numbers of what is written next
    /// come after all that is there.
    fn strangers(&self, prefix: u8) -> io::Result<Vec<Extent>> {
        let mut found = Vec::new();
        fragment::scan::<io::Error>(&*self.db, prefix, |value| {
            found.push((value.key.to_vec(), value.pieces));
            Ok(())
        })?;
        let inner = &mut *self.inner.lock();
        let current = inner.current.as_ref().map(|current| current.number);
        found.retain(|(key, _)| {
            let id = key.get(1..).and_then(|id| id.try_into().ok());
            let id = id.map_or(0, u64::from_be_bytes);
            let (next, belongs) = match prefix {
                BLOCK_PREFIX => (&mut inner.next_block, inner.blocks.contains_key(&id)),
                _ => (&mut inner.next_generation, current == Some(id)),
            };
            *next = (*next).max(id + 1);
            !belongs
        });
        Ok(found)
    }

    /// The current generation.
    pub(crate) fn current(&self) -> Option<Arc<Generation>> {
        self.inner.lock().current.clone()
    }

    /// Writes blocks that no generation refers to yet, and gives their ids.
    pub(crate) fn write_blocks(&self, blocks: &[Bytes]) -> io::Result<Range<u64>> {
        self.tidy()?;
        let first = {
            let mut inner = self.inner.lock();
            let first = inner.next_block;
            inner.next_block += blocks.len() as u64;
            first
        };
        let keys = (first..).map(|id| key(BLOCK_PREFIX, id).to_vec());
        bulk::write(&*self.db, &keys.zip(blocks).collect::<Vec<_>>())?;
        let bytes: usize = blocks.iter().map(Bytes::len).sum();
        self.metrics.checkpoint_bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(first..first + blocks.len() as u64)
    }

    /// Gives up blocks that were written and that no generation refers to.
    pub(crate) fn abandon(&self, blocks: impl IntoIterator<Item = (u64, u16)>) {
        self.inner.lock().garbage.extend(blocks);
    }

    /// Writes the manifest of a new generation, whose blocks are written, and syncs it all. Not
    /// current yet.
    pub(crate) fn seal(
        &self,
        manifest: Manifest,
        encoded: Bytes,
        ids: Vec<u64>,
    ) -> io::Result<Arc<Generation>> {
        self.tidy()?;
        let number = {
            let mut inner = self.inner.lock();
            inner.next_generation += 1;
            inner.next_generation - 1
        };
        let stored = Stored { ids, manifest: encoded };
        bulk::write(&*self.db, &[(key(MANIFEST_PREFIX, number).to_vec(), &seal(&stored).into())])?;
        self.db.sync()?;
        let Stored { ids, manifest: encoded } = stored;
        let loaded = Mutex::default();
        let generation = Arc::new(Generation { number, manifest, encoded, ids, loaded });
        let mut inner = self.inner.lock();
        inner.refer(&generation);
        inner.others.push(generation.clone());
        Ok(generation)
    }

    /// Makes a generation the current one, after the durability record points to it. One that is
    /// not newer than the current one is left aside.
    pub(crate) fn promote(&self, generation: Arc<Generation>) {
        {
            let mut inner = self.inner.lock();
            let newer = inner
                .current
                .as_ref()
                .is_none_or(|current| current.pointer() < generation.pointer());
            if newer {
                inner.others.retain(|other| other.number != generation.number);
                if let Some(old) = inner.current.replace(generation) {
                    inner.others.push(old);
                }
            }
        }
        self.report();
    }

    fn report(&self) {
        if let Some(current) = self.current() {
            let blocks = current.ids.len() as u64 + 1;
            self.metrics.checkpoint_blocks.store(blocks, Ordering::Relaxed);
            self.metrics.checkpoint_bytes.store(current.bytes(), Ordering::Relaxed);
        }
    }

    /// Removes what nobody refers to any more. Calls `step` after each part of that.
    pub(crate) fn collect(&self, step: impl FnMut()) -> io::Result<()> {
        let mut gone = Vec::new();
        {
            let mut inner = self.inner.lock();
            let others = std::mem::take(&mut inner.others);
            for other in others {
                if Arc::strong_count(&other) > 1 {
                    inner.others.push(other);
                    continue;
                }
                let pieces = fragment::pieces(stored_bytes(&other));
                gone.push((key(MANIFEST_PREFIX, other.number).to_vec(), pieces));
                for id in &other.ids {
                    if let Some((refs, pieces)) = inner.blocks.get_mut(id) {
                        *refs -= 1;
                        if *refs == 0 {
                            gone.push((key(BLOCK_PREFIX, *id).to_vec(), *pieces));
                            inner.blocks.remove(id);
                        }
                    }
                }
            }
            let garbage = std::mem::take(&mut inner.garbage);
            gone.extend(garbage.into_iter().map(|(id, n)| (key(BLOCK_PREFIX, id).to_vec(), n)));
        }
        gone.sort_unstable();
        self.delete(&gone, step)
    }

    fn delete(&self, gone: &[Extent], mut step: impl FnMut()) -> io::Result<()> {
        for some in gone.chunks(DELETES_PER_STEP) {
            bulk::delete(&*self.db, some)?;
            step();
        }
        Ok(())
    }

    /// Reads one block of a generation and checks it. 0 is the manifest.
    pub(crate) fn block(
        &self,
        generation: &Generation,
        number: usize,
    ) -> Result<Bytes, CheckpointError> {
        let Some(at) = number.checked_sub(1) else { return Ok(generation.encoded.clone()) };
        let (Some(described), Some(&id)) =
            (generation.manifest.blocks.get(at), generation.ids.get(at))
        else {
            return Err(damaged(format!("there is no block {number}")));
        };
        let block = fragment::get(&*self.db, &key(BLOCK_PREFIX, id))?
            .ok_or_else(|| damaged(format!("block {number} is missing")))?;
        described.check(&block).map_err(|error| damaged(format!("block {number}: {error}")))?;
        Ok(block)
    }

    /// Takes the state of a generation, checked.
    pub(crate) fn take(&self, generation: &Generation) -> Result<State, CheckpointError> {
        let loaded = generation.loaded.lock().take();
        loaded.map_or_else(|| self.assemble(generation), Ok)
    }

    /// Puts a state together and checks it. Another thread reads ahead.
    fn assemble(&self, generation: &Generation) -> Result<State, CheckpointError> {
        let mut builder = generation.manifest.builder();
        thread::scope(|scope| {
            let (sender, read) = mpsc::sync_channel(READ_AHEAD);
            scope.spawn(move || {
                let blocks = generation.manifest.blocks.iter().zip(1..);
                let mut all = blocks
                    .map(|(it, number)| Contents::decode(it, &self.block(generation, number)?));
                // Nobody waits any more after the first error.
                all.try_for_each(|contents| sender.send(contents))
            });
            read.into_iter().try_for_each(|contents| contents?.add_to(&mut builder))
        })?;
        builder.finish().map_err(mismatch)
    }
}

impl Inner {
    fn refer(&mut self, generation: &Generation) {
        for (id, block) in generation.ids.iter().zip(&generation.manifest.blocks) {
            let pieces = fragment::pieces(block.bytes as usize);
            self.blocks.entry(*id).or_insert((0, pieces)).0 += 1;
        }
    }
}

/// Bytes of a generation's own value.
fn stored_bytes(generation: &Generation) -> usize {
    let (ids, manifest) = (generation.ids.clone(), generation.encoded.clone());
    seal(&Stored { ids, manifest }).len()
}

fn key(prefix: u8, id: u64) -> [u8; 9] {
    let mut key = [prefix; 9];
    key[1..].copy_from_slice(&id.to_be_bytes());
    key
}
