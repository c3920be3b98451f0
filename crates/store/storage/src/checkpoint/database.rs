//! Reads a checkpoint from the `state` database of the in-place layout, and copies it to files.
//! See [`crate::conversion`].
//!
//! ```text
//! b <number u64> -> one block
//! m <number u64> -> the numbers of a generation's blocks, and its manifest
//! ```
//!
//! Invariant: only a temporary copy of the database is opened.

use std::{slice, sync::Arc};

use bytes::Bytes;
use quorate_core::{Level, State};
use serde::Deserialize;

use super::{
    block::damaged,
    contents::{Contents, mismatch},
    generation::{Generation, Location, recorded_manifest},
    manifest::Manifest,
    store::{Name, Store},
};
use crate::{
    disk::{Database, Directory, STATE},
    durability::Pointer,
    error::{CheckpointError, OpenError},
    format::decode_checked,
    fragment,
};

const BLOCK_PREFIX: u8 = b'b';
const MANIFEST_PREFIX: u8 = b'm';

/// A verified checkpoint in the `state` database.
pub(crate) struct DatabaseCheckpoint {
    database: Arc<dyn Database>,
    pub(crate) manifest: Manifest,
    stored: Stored,
}

/// The value under a manifest's key.
#[derive(Deserialize)]
struct Stored {
    block_numbers: Vec<u64>,
    manifest: Bytes,
}

impl DatabaseCheckpoint {
    /// Reads and verifies the checkpoint that `pointer` names, and returns it with its state.
    pub(crate) fn load(
        directory: &dyn Directory,
        pointer: Pointer,
        known: Level,
    ) -> Result<(Self, State), OpenError> {
        let database = directory.open_copy(STATE)?;
        let Some(bytes) = fragment::get(&*database, &key(MANIFEST_PREFIX, pointer.generation))?
        else {
            let why = format!("{pointer} was recorded as durable, its manifest is missing");
            return Err(OpenError::Damaged(why));
        };
        let stored: Stored = decode_checked(&bytes)
            .map_err(|error| OpenError::Damaged(format!("the manifest of {pointer}: {error}")))?;
        let blocks = stored.block_numbers.len();
        let manifest = recorded_manifest(&stored.manifest, blocks, pointer, known)?;
        let this = Self { database, manifest, stored };

        let mut builder = this.manifest.builder();
        for at in 0..blocks {
            let block = this.block(at)?;
            Contents::decode(&this.manifest.blocks[at..], slice::from_ref(&block))?
                .add_to(&mut builder)?;
        }
        let state = builder.finish().map_err(mismatch)?;
        Ok((this, state))
    }

    /// Writes the same blocks and manifest to files of about `file_bytes`. Durable when it returns.
    pub(super) fn copy_to(
        self,
        store: &Arc<Store>,
        file_bytes: usize,
    ) -> Result<Arc<Generation>, CheckpointError> {
        let count = self.manifest.blocks.len();
        let mut locations = Vec::with_capacity(count);
        while locations.len() < count {
            let mut blocks = Vec::new();
            let mut bytes = 0;
            for at in locations.len()..count {
                let block = self.block(at)?;
                bytes += block.len();
                blocks.push(block);
                if bytes >= file_bytes {
                    break;
                }
            }
            locations.extend(Location::all_in(store.write(Name::Blocks, &blocks)?, &blocks));
        }
        Ok(Generation::seal(store, self.manifest, self.stored.manifest, locations)?)
    }

    /// Reads and verifies the block at position `at` of the manifest.
    fn block(&self, at: usize) -> Result<Bytes, CheckpointError> {
        let corrupt = |why| damaged(format!("block {} in the {STATE} database: {why}", at + 1));
        let key = key(BLOCK_PREFIX, self.stored.block_numbers[at]);
        let block = fragment::get(&*self.database, &key)?;
        let block = block.ok_or_else(|| corrupt("it is missing".to_owned()))?;
        self.manifest.blocks[at].check(&block).map_err(|error| corrupt(error.to_string()))?;
        Ok(block)
    }
}

fn key(prefix: u8, number: u64) -> Vec<u8> {
    [&[prefix][..], &number.to_be_bytes()].concat()
}
