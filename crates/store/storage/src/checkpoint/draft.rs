//! Writes the blocks of a generation that has no manifest yet. If the draft is dropped, its blocks
//! become garbage.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;

use super::{
    Checkpoints, Frozen,
    block::Kind,
    build::{Piece, split_into_blocks},
    generation::{Generation, Location},
    manifest::Manifest,
    packing::{self, Usage},
    store::Name,
};
use crate::{error::CheckpointError, executor::Throttle, format::Position};

/// Bytes of blocks to encode between two throttling pauses.
const STEP_BYTES: usize = 256 << 10;
/// The first position for event blocks, which are written before the records but listed after them.
const EVENTS_AT: usize = usize::MAX / 2;

/// Buffered blocks that are written as one batch. Their positions determine their order in the
/// manifest.
#[derive(Default)]
pub(super) struct Unwritten {
    positions: Vec<usize>,
    blocks: Vec<Bytes>,
    pub(super) bytes: usize,
}

impl Unwritten {
    pub(super) fn push(&mut self, position: usize, block: Bytes) {
        self.bytes += block.len();
        self.positions.push(position);
        self.blocks.push(block);
    }
}

/// An unfinished generation: the locations of the blocks written so far, by position.
pub(super) struct Draft {
    checkpoints: Checkpoints,
    locations: BTreeMap<usize, Location>,
}

impl Draft {
    pub(super) fn new(checkpoints: Checkpoints) -> Self {
        Self { checkpoints, locations: BTreeMap::new() }
    }

    /// Writes buffered blocks as one file.
    pub(super) fn write(&mut self, unwritten: Unwritten) -> io::Result<()> {
        let Unwritten { positions, blocks, bytes } = unwritten;
        if blocks.is_empty() {
            return Ok(());
        }
        let Checkpoints { generations, metrics, .. } = &self.checkpoints;
        let object = generations.store.write(Name::Blocks, &blocks)?;
        self.locations.extend(positions.into_iter().zip(Location::all_in(object, &blocks)));
        metrics.checkpoint_bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the manifest, after all blocks. The generation is then durable, but not yet current.
    pub(super) fn seal(self, manifest: Manifest, encoded: Bytes) -> io::Result<Arc<Generation>> {
        assert_eq!(self.locations.len(), manifest.blocks.len(), "every block is written");
        let locations = self.locations.into_values().collect();
        Generation::seal(&self.checkpoints.generations.store, manifest, encoded, locations)
    }

    /// Writes a frozen state: the blocks that changed since its base, and those of files that are repacked.
    pub(super) fn build(mut self, frozen: Frozen) -> Result<Arc<Generation>, CheckpointError> {
        let Frozen { state, last, membership, base } = frozen;
        let (checkpoints, last) = (self.checkpoints.clone(), last.map(Position::from));
        // Blocks are shared only with a base that is not newer.
        let base = base.filter(|base| base.manifest.last <= last);
        let (level, summary) = (state.level(), state.summary());
        let mut throttle = Throttle::new(checkpoints.executor, &checkpoints.metrics);
        let mut unwritten = Unwritten::default();
        let mut add = |draft: &mut Self, position, block| {
            let steps = unwritten.bytes / STEP_BYTES;
            unwritten.push(position, block);
            if unwritten.bytes / STEP_BYTES > steps {
                throttle.step();
            }
            let is_full = unwritten.bytes >= checkpoints.file_bytes();
            if !is_full {
                return Ok(());
            }
            checkpoints.space().note_draft(unwritten.bytes as u64);
            draft.write(std::mem::take(&mut unwritten))
        };
        let (mut blocks, mut shared) = (Vec::new(), Vec::new());
        let older = base.as_ref().map(|base| &base.manifest);
        split_into_blocks(state, older, checkpoints.block_bytes, &mut |piece| {
            let described = match &piece {
                Piece::Kept(at) => &older.expect("only blocks of a base are kept").blocks[*at],
                Piece::New(described, _) => described,
            };
            let position =
                blocks.len() + if described.kind() == Kind::Events { EVENTS_AT } else { 0 };
            blocks.push(described.clone());
            match piece {
                Piece::Kept(at) => shared.push((position, at)),
                Piece::New(_, block) => add(&mut self, position, block)?,
            }
            Ok::<_, io::Error>(())
        })?;
        blocks.sort_by_key(|block| block.kind() == Kind::Events);
        if let Some(base) = base {
            let bytes = blocks.iter().map(|block| u64::from(block.bytes)).sum();
            let repacked =
                packing::repacked(&usage(&base, &shared), bytes, checkpoints.file_bytes() as u64);
            for (position, at) in shared {
                let location = &base.locations[at];
                if repacked.contains(&location.object.name) {
                    let read = base.read(at..at + 1);
                    let mut read =
                        read.inspect_err(|error| checkpoints.read_errors().record(error))?;
                    add(&mut self, position, read.remove(0))?;
                } else {
                    self.locations.insert(position, location.clone());
                }
            }
        }
        self.write(unwritten)?;
        let manifest = Manifest { level, summary, last, membership: (&membership).into(), blocks };
        let encoded = manifest.encode();
        Ok(self.seal(manifest, encoded)?)
    }
}

/// Returns how much of each of the base's files the shared blocks use.
fn usage(base: &Generation, shared: &[(usize, usize)]) -> BTreeMap<Name, Usage> {
    let mut files = BTreeMap::new();
    for &(_, at) in shared {
        let object = &base.locations[at].object;
        let usage = files.entry(object.name).or_insert(Usage { used: 0, size: object.bytes });
        usage.used += u64::from(base.manifest.blocks[at].bytes);
    }
    files
}
