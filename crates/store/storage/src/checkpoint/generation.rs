//! A generation: one complete checkpoint on disk. Generations share the objects that hold their blocks.
//!
//! Invariants: a generation's objects stay on disk while it is alive; every block is verified when
//! it is read.

use std::{
    collections::BTreeMap,
    num::NonZero,
    ops::Range,
    sync::{Arc, atomic::Ordering, mpsc},
    thread,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::{Level, State};

use super::{
    block::{self, damaged},
    contents::{Contents, mismatch},
    manifest::Manifest,
    store::{Index, Name, Object, Store},
};
use crate::{
    durability::Pointer,
    error::CheckpointError,
    format::{decode_checked, encode_checked},
};

/// Number of blocks that a thread reads and decodes per batch.
const DECODED_TOGETHER: usize = 16;
/// Maximum number of decoder threads. More would only wait for the thread that builds the state.
const DECODERS_MAX: usize = 4;

/// The location of a block on disk.
#[derive(Clone)]
pub(super) struct Location {
    pub(super) object: Arc<Object>,
    pub(super) offset: u64,
}

impl Location {
    /// Returns the location of each of the `blocks` that `object` consists of.
    pub(super) fn all_in(object: Object, blocks: &[Bytes]) -> Vec<Self> {
        let object = Arc::new(object);
        let mut locations = Vec::with_capacity(blocks.len());
        let mut offset = 0;
        for block in blocks {
            locations.push(Self { object: object.clone(), offset });
            offset += block.len() as u64;
        }
        locations
    }
}

/// A complete checkpoint on disk.
pub(crate) struct Generation {
    pub(crate) manifest: Manifest,
    /// The encoded manifest: block 0.
    pub(super) encoded: Bytes,
    /// The locations of the blocks after the manifest.
    pub(super) locations: Vec<Location>,
    store: Arc<Store>,
    index: Object,
    /// The verified state, cached until `take` is called.
    loaded: Mutex<Option<State>>,
}

impl Generation {
    /// Writes the manifest for blocks that are already written, which makes the generation durable.
    pub(super) fn seal(
        store: &Arc<Store>,
        manifest: Manifest,
        encoded: Bytes,
        locations: Vec<Location>,
    ) -> std::io::Result<Arc<Self>> {
        let blocks = locations.iter().map(|at| (at.object.name.number(), at.offset)).collect();
        let sizes = locations.iter().map(|at| (at.object.name.number(), at.object.bytes));
        let sizes = sizes.collect::<BTreeMap<_, _>>().into_iter().collect();
        let index = encode_checked(&Index { blocks, sizes, manifest: encoded.clone() });
        let index = store.write(Name::Manifest, &[index.into()])?;
        let store = store.clone();
        Ok(Arc::new(Self { manifest, encoded, locations, store, index, loaded: Mutex::default() }))
    }

    /// Loads and verifies the generation that the durability record points to, including its state.
    pub(super) fn load(
        store: Arc<Store>,
        pointer: Pointer,
        known: Level,
    ) -> Result<Arc<Self>, CheckpointError> {
        let number = pointer.generation;
        let missing =
            || damaged(format!("{pointer} was recorded as durable, its manifest is missing"));
        let bytes = store.files.read(Name::Manifest(number), None)?.ok_or_else(missing)?;
        let Index { blocks, sizes, manifest: encoded } = decode_checked(&bytes)
            .map_err(|error| damaged(format!("the manifest of {pointer}: {error}")))?;
        let manifest = recorded_manifest(&encoded, blocks.len(), pointer, known)?;
        let (sizes, mut objects) = (BTreeMap::from_iter(sizes), BTreeMap::new());
        let locate = |(number, offset)| {
            let bytes = sizes.get(&number).copied().unwrap_or_default();
            let existing = || Arc::new(store.existing(Name::Blocks(number), bytes));
            Location { object: objects.entry(number).or_insert_with(existing).clone(), offset }
        };
        let locations = blocks.into_iter().map(locate).collect();
        let index = store.existing(Name::Manifest(number), bytes.len() as u64);
        let this = Self { manifest, encoded, locations, store, index, loaded: Mutex::default() };
        match this.assemble().map(|state| this.hold(state)) {
            Ok(()) => Ok(Arc::new(this)),
            Err(CheckpointError::Damaged(error)) => Err(damaged(format!("{pointer}: {error}"))),
            Err(error @ (CheckpointError::Newer(_) | CheckpointError::Io(_))) => Err(error),
        }
    }

    /// Returns the pointer that identifies this generation in the durability record.
    pub(super) fn pointer(&self) -> Pointer {
        let checksum = block::checksum(&self.encoded);
        Pointer { last: self.manifest.last, generation: self.index.name.number(), checksum }
    }

    /// Returns the total size of all blocks, including the manifest.
    pub(super) fn bytes(&self) -> u64 {
        let blocks = self.manifest.blocks.iter().map(|block| u64::from(block.bytes));
        self.encoded.len() as u64 + blocks.sum::<u64>()
    }

    /// Caches the verified state for [`Self::take`].
    pub(super) fn hold(&self, state: State) {
        *self.loaded.lock() = Some(state);
    }

    /// Takes the cached state, or else loads and verifies it from disk.
    pub(crate) fn take(&self) -> Result<State, CheckpointError> {
        let loaded = self.loaded.lock().take();
        loaded.map_or_else(|| self.assemble(), Ok)
    }

    /// Reads and verifies blocks by their positions in the manifest. Adjacent blocks share one
    /// read.
    pub(super) fn read(&self, positions: Range<usize>) -> Result<Vec<Bytes>, CheckpointError> {
        let (described, locations) = (&self.manifest.blocks, &self.locations);
        let end = |at: usize| locations[at].offset.saturating_add(described[at].bytes.into());
        let is_adjacent = |before: &usize, at: &usize| {
            let (one, other) = (&locations[*before], &locations[*at]);
            one.object.name == other.object.name && end(*before) == other.offset
        };
        let mut blocks = Vec::with_capacity(positions.len());
        for run in positions.collect::<Vec<_>>().chunk_by(is_adjacent) {
            let Location { object, offset } = &locations[run[0]];
            let read = self.read_run(object.name, *offset..end(run[run.len() - 1]), run);
            blocks.extend(read.inspect_err(|_| object.is_corrupt.store(true, Ordering::Relaxed))?);
        }
        Ok(blocks)
    }

    /// Reads and verifies the adjacent blocks at `positions`, which fill `range` of an object.
    fn read_run(
        &self,
        name: Name,
        range: Range<u64>,
        positions: &[usize],
    ) -> Result<Vec<Bytes>, CheckpointError> {
        let read = self.store.files.read(name, Some(range))?;
        let mut rest = read.ok_or_else(|| damaged(format!("{name} is missing")))?;
        let verified = positions.iter().map(|&at| {
            let described = &self.manifest.blocks[at];
            let block = rest.split_to(rest.len().min(described.bytes as usize));
            match described.check(&block) {
                Ok(()) => Ok(block),
                Err(error) => Err(damaged(format!("block {} in {name}: {error}", at + 1))),
            }
        });
        verified.collect()
    }

    /// Verifies the stored manifest, which otherwise only a start reads.
    pub(super) fn verify_index(&self) -> Result<(), CheckpointError> {
        let name = self.index.name;
        let files = &self.store.files;
        let verify = || {
            let bytes =
                files.read(name, None)?.ok_or_else(|| damaged(format!("{name} is missing")))?;
            decode_checked::<Index>(&bytes)
                .map(drop)
                .map_err(|error| damaged(format!("{name}: {error}")))
        };
        verify().inspect_err(|_| self.index.is_corrupt.store(true, Ordering::Relaxed))
    }

    /// Returns whether a read of one of its objects has failed.
    pub(super) fn is_corrupt(&self) -> bool {
        let mut objects = self.locations.iter().map(|at| &*at.object).chain([&self.index]);
        objects.any(|object| object.is_corrupt.load(Ordering::Relaxed))
    }

    /// Builds and verifies the state. Helper threads read and decode ahead, round-robin.
    fn assemble(&self) -> Result<State, CheckpointError> {
        let mut builder = self.manifest.builder();
        let count = self.locations.len();
        let firsts = (0..count).step_by(DECODED_TOGETHER);
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let decoders = cores.min(DECODERS_MAX).min(firsts.len());
        let decode = |first: usize| {
            let blocks = self.read(first..count.min(first + DECODED_TOGETHER))?;
            Contents::decode(&self.manifest.blocks[first..], &blocks)
        };
        thread::scope(|scope| {
            let spawn = |turn| {
                let (sender, decoded) = mpsc::sync_channel(4);
                let mut turns = firsts.clone().skip(turn).step_by(decoders);
                // The receiver is dropped after the first error.
                scope.spawn(move || turns.try_for_each(|it| sender.send(decode(it)).map_err(drop)));
                decoded
            };
            let decoded: Vec<_> = (0..decoders).map(spawn).collect();
            let mut in_order = decoded.iter().cycle().map_while(|next| next.recv().ok());
            in_order.try_for_each(|contents| contents?.add_to(&mut builder))
        })?;
        builder.finish().map_err(mismatch)
    }
}

/// Decodes a stored manifest, and checks that `pointer` names it and that it lists `blocks` blocks.
pub(super) fn recorded_manifest(
    encoded: &Bytes,
    blocks: usize,
    pointer: Pointer,
    known: Level,
) -> Result<Manifest, CheckpointError> {
    let manifest = Manifest::decode(encoded, known)?;
    let same = block::checksum(encoded) == pointer.checksum
        && manifest.last == pointer.last
        && manifest.blocks.len() == blocks;
    if !same {
        return Err(damaged(format!("{pointer} is not the one that was recorded")));
    }
    Ok(manifest)
}
