//! Collects the blocks of a checkpoint from a peer, on disk as they come.
//!
//! Invariant: a disk that fails meanwhile stops this coordinator. What was written before may be
//! lost without a further word, so another try of the peer must not find a disk that seems well.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::checkpoint::Builder;

use super::{
    Checkpoint, Checkpoints,
    block::damaged,
    contents::{Contents, mismatch},
    manifest::Manifest,
};
use crate::{error::CheckpointError, executor::run, fragment, raft_types::Snapshot};

/// Collects the blocks of a checkpoint from a peer, in order, on disk, and puts its state together
/// meanwhile. Holds no block in memory but the manifest.
pub struct CheckpointWriter {
    home: Checkpoints,
    head: Option<(Arc<Manifest>, Bytes)>,
    ids: Vec<u64>,
    /// None before the manifest, and after blocks that could not be taken in.
    builder: Option<Builder>,
}

impl CheckpointWriter {
    pub(super) fn new(home: Checkpoints) -> Self {
        Self { home, head: None, ids: Vec::new(), builder: None }
    }

    /// Takes the next block; the first is the manifest.
    ///
    /// # Errors
    /// As [`CheckpointWriter::push_all`].
    pub async fn push(&mut self, block: Bytes) -> Result<(), CheckpointError> {
        self.push_all(vec![block]).await
    }

    /// Takes the next blocks, which are written together: less than a MiB.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] when one is not the block that the manifest describes,
    /// [`CheckpointError::Newer`] when it is of a level that is not known here, [`CheckpointError::Io`]
    /// when the disk failed.
    pub async fn push_all(&mut self, blocks: Vec<Bytes>) -> Result<(), CheckpointError> {
        let written = self.write(blocks).await;
        written.inspect_err(|error| self.stop_if_useless(error))
    }

    async fn write(&mut self, mut blocks: Vec<Bytes>) -> Result<(), CheckpointError> {
        if self.head.is_none() && !blocks.is_empty() {
            let block = blocks.remove(0);
            let manifest = Manifest::decode(&block, self.home.generations.known)?;
            self.builder = Some(manifest.builder());
            self.head = Some((Arc::new(manifest), block));
        }
        let Some((manifest, _)) = self.head.clone().filter(|_| !blocks.is_empty()) else {
            return Ok(());
        };
        let at = self.ids.len();
        let described = manifest.blocks.get(at..at + blocks.len());
        let described = described.ok_or_else(|| damaged("there are too many blocks".into()))?;
        described.iter().zip(&blocks).try_for_each(|(known, block)| known.check(block))?;
        let (mut builder, home, written) =
            (self.take_builder()?, self.home.clone(), blocks.clone());
        let write = run(home.executor, move || home.generations.write_blocks(&written));
        let add = run(self.home.executor, move || {
            let mut all = manifest.blocks[at..].iter().zip(&blocks);
            all.try_for_each(|(it, block)| Contents::decode(it, block)?.add_to(&mut builder))?;
            Ok::<_, CheckpointError>(builder)
        });
        let (ids, builder) = futures::future::join(write, add).await;
        self.ids.extend(ids??);
        self.builder = Some(builder??);
        Ok(())
    }

    fn take_builder(&mut self) -> Result<Builder, CheckpointError> {
        self.builder.take().ok_or_else(|| damaged("earlier blocks were not taken in".into()))
    }

    /// Ends: all blocks are there. Checks the state, so that nothing is handed to openraft
    /// that could not be installed. The meta comes from the manifest.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] when blocks are missing, or when they do not make the state that
    /// the manifest describes, [`CheckpointError::Io`] when the disk failed.
    pub async fn finish(mut self) -> Result<Snapshot, CheckpointError> {
        let sealed = self.seal().await;
        sealed.inspect_err(|error| self.stop_if_useless(error))
    }

    /// Another try is of no use when the disk failed, or when the cluster is at a level that is not
    /// known here.
    fn stop_if_useless(&self, error: &CheckpointError) {
        match error {
            CheckpointError::Io(_) | CheckpointError::Newer(_) => {
                self.home.log.fail_unless_closing("receiving a checkpoint", error);
            }
            CheckpointError::Damaged(_) => {}
        }
    }

    async fn seal(&mut self) -> Result<Snapshot, CheckpointError> {
        let Some((manifest, encoded)) = self.head.clone() else {
            return Err(damaged("there is no manifest".into()));
        };
        if manifest.blocks.len() != self.ids.len() {
            let (is, should) = (self.ids.len(), manifest.blocks.len());
            return Err(damaged(format!("{is} of {should} blocks came")));
        }
        let builder = self.take_builder()?;
        // They belong to the generation from now on, also when it turns out to be damaged.
        let (home, ids) = (self.home.clone(), std::mem::take(&mut self.ids));
        let sealed = run(self.home.executor, move || {
            let manifest = Manifest::clone(&manifest);
            let generation = home.generations.seal(manifest, encoded, ids)?;
            generation.hold(builder.finish().map_err(mismatch)?);
            Ok::<_, CheckpointError>(generation)
        });
        let generation = sealed.await??;
        Ok(Checkpoint::new(&self.home, generation)?.into_snapshot())
    }
}

impl Drop for CheckpointWriter {
    fn drop(&mut self) {
        if let Some((manifest, _)) = &self.head {
            let pieces = manifest.blocks.iter().map(|block| fragment::pieces(block.bytes as usize));
            self.home.generations.abandon(self.ids.drain(..).zip(pieces));
        }
    }
}
