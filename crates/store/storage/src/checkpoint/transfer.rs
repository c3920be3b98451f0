//! Receives the blocks of a checkpoint from a peer, and writes them to disk as they arrive.
//!
//! Invariant: a disk error during a transfer stops this coordinator. Earlier writes may have been
//! lost silently, so the peer's retry must not find a disk that appears healthy. A checkpoint that
//! only lacks space is rejected, and the peer retries.

use std::{io, sync::Arc};

use bytes::Bytes;
use quorate_core::store::checkpoint::Builder;

use super::{
    Checkpoint, Checkpoints,
    block::damaged,
    contents::{Contents, mismatch},
    draft::{Draft, Unwritten},
    manifest::Manifest,
};
use crate::{
    disk::NoSpace,
    error::CheckpointError,
    executor::{Job, run},
    raft_types::Snapshot,
};

const RECEIVING: &str = "receiving a checkpoint";

/// Receives the blocks of a checkpoint in order, writes them to disk, and builds the state
/// concurrently. Holds the manifest and two files' worth of blocks in memory.
pub struct CheckpointWriter {
    checkpoints: Checkpoints,
    head: Option<(Arc<Manifest>, Bytes)>,
    /// Number of blocks received, excluding the manifest.
    received: usize,
    unwritten: Unwritten,
    /// The write in progress. None before the manifest, and after a failure.
    writing: Option<Job<io::Result<Draft>>>,
    /// `None` before the manifest, and after a failure to process blocks.
    builder: Option<Builder>,
}

impl CheckpointWriter {
    pub(super) fn new(checkpoints: Checkpoints) -> Self {
        let unwritten = Unwritten::default();
        Self { checkpoints, head: None, received: 0, unwritten, writing: None, builder: None }
    }

    /// Adds the next block. The first block is the manifest.
    ///
    /// # Errors
    /// Same as [`CheckpointWriter::push_all`].
    pub async fn push(&mut self, block: Bytes) -> Result<(), CheckpointError> {
        self.push_all(vec![block]).await
    }

    /// Adds the next blocks, in order.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] when one is not the block that the manifest describes,
    /// [`CheckpointError::Newer`] when it is of a level that is not known here, [`CheckpointError::Io`]
    /// when the disk failed.
    pub async fn push_all(&mut self, blocks: Vec<Bytes>) -> Result<(), CheckpointError> {
        let written = self.write(blocks).await;
        written.inspect_err(|error| self.fail_if_unrecoverable(error))
    }

    async fn write(&mut self, mut blocks: Vec<Bytes>) -> Result<(), CheckpointError> {
        if self.head.is_none() && !blocks.is_empty() {
            let block = blocks.remove(0);
            let manifest = Manifest::decode(&block, self.checkpoints.generations.known)?;
            self.checkpoints
                .space()
                .check_fits(manifest.blocks.iter().map(|it| u64::from(it.bytes)).sum())?;
            self.writing = Some(Job::Done(Ok(Draft::new(self.checkpoints.clone()))));
            self.builder = Some(manifest.builder());
            self.head = Some((Arc::new(manifest), block));
        }
        let Some((manifest, _)) = self.head.clone().filter(|_| !blocks.is_empty()) else {
            return Ok(());
        };
        let at = self.received;
        let described = manifest.blocks.get(at..at + blocks.len());
        let described = described.ok_or_else(|| damaged("there are too many blocks".into()))?;
        described.iter().zip(&blocks).try_for_each(|(known, block)| known.check(block))?;
        let mut builder = self.builder.take().ok_or_else(interrupted)?;
        for block in &blocks {
            self.unwritten.push(self.received, block.clone());
            self.received += 1;
            if self.unwritten.bytes >= self.checkpoints.file_bytes() {
                self.begin_write().await?;
            }
        }
        let add = run(self.checkpoints.executor, move || {
            Contents::decode(&manifest.blocks[at..], &blocks)?.add_to(&mut builder)?;
            Ok::<_, CheckpointError>(builder)
        });
        self.builder = Some(add.await??);
        Ok(())
    }

    /// Waits for the write in progress and begins the next.
    async fn begin_write(&mut self) -> Result<(), CheckpointError> {
        let mut draft = self.written().await?;
        let (unwritten, log) = (std::mem::take(&mut self.unwritten), self.checkpoints.log.clone());
        self.writing = Some(Job::start(self.checkpoints.executor, move || {
            // Report the error here, since the transfer may be aborted before the result is
            // awaited.
            let written = draft.write(unwritten);
            if let Some(error) = written.as_ref().err().filter(|error| !NoSpace::caused(error)) {
                log.fail_unless_closing(RECEIVING, error);
            }
            written.map(|()| draft)
        }));
        Ok(())
    }

    async fn written(&mut self) -> Result<Draft, CheckpointError> {
        Ok(self.writing.take().ok_or_else(interrupted)?.result().await??)
    }

    /// Completes the transfer after the last block. Verifies the state, so that openraft never gets
    /// a snapshot that cannot be installed. The snapshot metadata comes from the manifest.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] when blocks are missing, or when they do not make the state that
    /// the manifest describes, [`CheckpointError::Io`] when the disk failed.
    pub async fn finish(mut self) -> Result<Snapshot, CheckpointError> {
        let sealed = self.seal().await;
        sealed.inspect_err(|error| self.fail_if_unrecoverable(error))
    }

    /// Stops the coordinator if a retry cannot succeed: the disk failed, or the cluster's feature
    /// level is unsupported.
    fn fail_if_unrecoverable(&self, error: &CheckpointError) {
        match error {
            error if error.is_out_of_space() => {}
            CheckpointError::Io(_) | CheckpointError::Newer(_) => {
                self.checkpoints.log.fail_unless_closing(RECEIVING, error);
            }
            CheckpointError::Damaged(_) => {}
        }
    }

    async fn seal(&mut self) -> Result<Snapshot, CheckpointError> {
        let Some((manifest, encoded)) = self.head.clone() else {
            return Err(damaged("there is no manifest".into()));
        };
        if manifest.blocks.len() != self.received {
            let (is, should) = (self.received, manifest.blocks.len());
            return Err(damaged(format!("received {is} of {should} blocks")));
        }
        let builder = self.builder.take().ok_or_else(interrupted)?;
        self.begin_write().await?;
        let state = run(self.checkpoints.executor, || builder.finish()).await?.map_err(mismatch)?;
        let draft = self.written().await?;
        let seal = move || draft.seal(Manifest::clone(&manifest), encoded);
        let generation = run(self.checkpoints.executor, seal).await??;
        generation.hold(state);
        Ok(Checkpoint::new(&self.checkpoints, generation)?.into_snapshot())
    }
}

fn interrupted() -> CheckpointError {
    damaged("earlier blocks were not accepted".into())
}
