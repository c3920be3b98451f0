//! Checkpoints: the state as of a log entry, in blocks.
//!
//! A checkpoint is a sequence of self-checking blocks. Block 0, the manifest, says what follows
//! (summary, position, membership, checksums of all blocks); the others hold records in key order,
//! then the history. They are sent to a follower in this order, as they are.
//!
//! - `block`: the form of a block
//! - `contents`: the items of a block, decoded
//! - `manifest`: the form of block 0
//! - `build`: which blocks a state needs, and which of an older checkpoint it can keep
//! - `bulk`: how blocks are put into the database and deleted
//! - `generation`: the checkpoints on disk, what is current and what can go
//! - `transfer`: collecting blocks from a peer
//!
//! ```text
//! blocks, manifest -> sync -> log barrier -> durability record -> old generations go
//! ```
//!
//! Invariants: the durability record points to a complete, synced checkpoint; an older one never
//! replaces a newer one; what is read is checked first. Must not know who sends or asks for it.

pub(crate) mod block;
mod build;
mod bulk;
mod contents;
mod generation;
mod manifest;
mod transfer;

use std::{io, sync::Arc, time::Instant};

use bytes::Bytes;
use openraft::storage::RaftSnapshotBuilder;
use quorate_core::{Level, State};

pub use transfer::CheckpointWriter;

pub(crate) use self::generation::{Generation, Generations};
use self::{build::Piece, manifest::Manifest};
use crate::{
    error::CheckpointError,
    executor::{Executor, Throttle, run, run_aside},
    format::Position,
    log::Shared,
    metrics::Metrics,
    raft_types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};

/// Bytes of blocks that are read and sent together. Each alone would cost a change of threads on both sides.
const SENT_TOGETHER: usize = 256 << 10;
/// Bytes of new blocks that are written in one step.
const WRITTEN_TOGETHER: usize = 512 << 10;

/// A complete checkpoint on disk, built here or received. As long as a handle lives, its blocks
/// stay, whatever newer checkpoints come. A clone is another handle.
#[derive(Clone)]
pub struct Checkpoint {
    generations: Arc<Generations>,
    generation: Arc<Generation>,
    executor: Executor,
    meta: SnapshotMeta,
}

impl std::fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Checkpoint({})", self.id())
    }
}

impl Checkpoint {
    fn new(home: &Checkpoints, generation: Arc<Generation>) -> Result<Self, CheckpointError> {
        let meta = generation.manifest.meta()?;
        let (generations, executor) = (home.generations.clone(), home.executor);
        Ok(Self { generations, generation, executor, meta })
    }

    /// Which log entries and which membership it covers.
    #[must_use]
    pub fn meta(&self) -> SnapshotMeta {
        self.meta.clone()
    }

    /// Names it in messages and logs.
    #[must_use]
    pub fn id(&self) -> String {
        let checksum = block::checksum(&self.generation.encoded);
        match self.generation.manifest.last {
            Some(last) => format!("{}.{}-{checksum:08x}", last.term, last.index),
            None => format!("empty-{checksum:08x}"),
        }
    }

    /// What it says of its state.
    #[must_use]
    pub fn summary(&self) -> &quorate_core::checkpoint::Summary {
        &self.generation.manifest.summary
    }

    /// How many blocks there are, the manifest included.
    #[must_use]
    pub fn blocks(&self) -> usize {
        self.generation.ids.len() + 1
    }

    /// Bytes of all blocks.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.generation.bytes()
    }

    /// One block, checked. A damaged one is never returned.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub async fn block(&self, number: usize) -> Result<Bytes, CheckpointError> {
        let this = self.clone();
        run(self.executor, move || this.generations.block(&this.generation, number)).await?
    }

    /// The blocks from this one on, checked: some hundred KiB, and at least one.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub async fn blocks_from(&self, first: usize) -> Result<Vec<Bytes>, CheckpointError> {
        let this = self.clone();
        run(self.executor, move || {
            let (mut blocks, mut bytes) = (Vec::new(), 0);
            for number in first..this.blocks() {
                let block = this.generations.block(&this.generation, number)?;
                bytes += block.len();
                blocks.push(block);
                if bytes >= SENT_TOGETHER {
                    break;
                }
            }
            Ok(blocks)
        })
        .await?
    }

    /// The whole, as a snapshot of openraft.
    #[must_use]
    pub fn into_snapshot(self) -> Snapshot {
        Snapshot { meta: self.meta(), snapshot: self }
    }
}

/// All checkpoints of a disk. A clone is another handle.
#[derive(Clone)]
pub struct Checkpoints {
    generations: Arc<Generations>,
    log: Arc<Shared>,
    metrics: Arc<Metrics>,
    executor: Executor,
    block_bytes: usize,
}

impl Checkpoints {
    pub(crate) fn new(
        generations: Arc<Generations>,
        log: Arc<Shared>,
        metrics: Arc<Metrics>,
        executor: Executor,
        block_bytes: usize,
    ) -> Self {
        Self { generations, log, metrics, executor, block_bytes }
    }

    /// The current one.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] when what is in memory of it makes no sense.
    pub fn current(&self) -> Result<Option<Checkpoint>, CheckpointError> {
        self.generations.current().map(|current| Checkpoint::new(self, current)).transpose()
    }

    /// The level that this coordinator knows.
    pub(crate) fn known(&self) -> Level {
        self.generations.known
    }

    /// Begins to receive one. Dropped without [`CheckpointWriter::finish`], its blocks go again.
    #[must_use]
    pub fn receive(&self) -> CheckpointWriter {
        CheckpointWriter::new(self.clone())
    }

    /// Builds a checkpoint of a frozen state and makes it the current one, unless that is newer by
    /// now. Returns the current one.
    pub(crate) async fn build(&self, frozen: Frozen) -> Result<Checkpoint, CheckpointError> {
        let began = Instant::now();
        if let Some(base) = &frozen.base
            && base.manifest.last == frozen.last.map(Position::from)
        {
            return Checkpoint::new(self, base.clone());
        }
        let this = self.clone();
        let generation = run_aside(self.executor, move || this.write(frozen)).await??;
        self.adopt(generation).await?;
        let this = self.clone();
        let collect = move || {
            let mut throttle = Throttle::new(this.executor, &this.metrics);
            this.generations.collect(|| throttle.step())
        };
        run_aside(self.executor, collect).await??;
        self.metrics.checkpoint.observe(began.elapsed());
        self.current()?.ok_or_else(|| block::damaged("there is no current checkpoint".into()))
    }

    /// Writes the blocks that are new, and the manifest. A failure stops the coordinator, which removes
    /// what was written after its next start.
    fn write(&self, frozen: Frozen) -> io::Result<Arc<Generation>> {
        let mut throttle = Throttle::new(self.executor, &self.metrics);
        self.generations.collect(|| throttle.step())?;
        let last = frozen.last.map(Position::from);
        // A state that did not come from the base shares nothing with it.
        let base = frozen.base.as_deref().filter(|base| base.manifest.last <= last);
        let (mut blocks, mut kept_ids, mut new_ids) = (Vec::new(), Vec::new(), Vec::new());
        let (mut unwritten, mut unwritten_bytes) = (Vec::new(), 0);
        let older = base.map(|base| &base.manifest);
        build::take_apart(&frozen.state, older, self.block_bytes, &mut |piece| {
            let (described, id) = match piece {
                Piece::Kept(at) => {
                    let base = base.expect("only blocks of a base are kept");
                    (base.manifest.blocks[at].clone(), Some(base.ids[at]))
                }
                Piece::New(described, block) => {
                    unwritten_bytes += block.len();
                    unwritten.push(block);
                    (described, None)
                }
            };
            blocks.push(described);
            kept_ids.push(id);
            if unwritten_bytes >= WRITTEN_TOGETHER {
                new_ids.extend(self.generations.write_blocks(&std::mem::take(&mut unwritten))?);
                unwritten_bytes = 0;
                throttle.step();
            }
            Ok::<_, io::Error>(())
        })?;
        let mut new_ids = new_ids.into_iter().chain(self.generations.write_blocks(&unwritten)?);
        let ids = kept_ids.into_iter().filter_map(|id| id.or_else(|| new_ids.next())).collect();
        let manifest = Manifest {
            level: frozen.state.level(),
            summary: frozen.state.summary(),
            last,
            membership: (&frozen.membership).into(),
            blocks,
        };
        let encoded = manifest.encode();
        self.generations.seal(manifest, encoded, ids)
    }

    /// Makes a generation the current one, durably, unless the current one is as new.
    async fn adopt(&self, generation: Arc<Generation>) -> io::Result<()> {
        self.log.flip(generation.pointer()).await?;
        self.generations.promote(generation);
        Ok(())
    }

    /// Takes a received checkpoint as the current one. Returns its state, checked.
    pub(crate) async fn install(&self, received: Checkpoint) -> Result<State, CheckpointError> {
        let received = if Arc::ptr_eq(&received.generations, &self.generations) {
            received
        } else {
            self.copy(&received).await?
        };
        let generation = received.generation;
        let (this, whole) = (self.clone(), generation.clone());
        let state = run(self.executor, move || this.generations.take(&whole)).await??;
        self.adopt(generation).await?;
        // Without pauses: nothing is applied meanwhile.
        let this = self.clone();
        run(self.executor, move || this.generations.collect(|| {})).await??;
        Ok(state)
    }

    /// Copies a checkpoint of another disk to this one.
    async fn copy(&self, other: &Checkpoint) -> Result<Checkpoint, CheckpointError> {
        let mut writer = self.receive();
        let mut copied = 0;
        while copied < other.blocks() {
            let blocks = other.blocks_from(copied).await?;
            copied += blocks.len();
            writer.push_all(blocks).await?;
        }
        Ok(writer.finish().await?.snapshot)
    }
}

/// What a checkpoint is built from.
pub(crate) struct Frozen {
    pub(crate) state: State,
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) base: Option<Arc<Generation>>,
}

/// Builds a checkpoint of a frozen state, for openraft.
pub struct CheckpointBuilder {
    checkpoints: Checkpoints,
    frozen: Option<Frozen>,
}

impl CheckpointBuilder {
    pub(crate) fn new(
        checkpoints: Checkpoints,
        state: State,
        last: Option<LogId>,
        membership: StoredMembership,
    ) -> Self {
        let base = checkpoints.generations.current();
        Self { checkpoints, frozen: Some(Frozen { state, last, membership, base }) }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let Some(frozen) = self.frozen.take() else {
            return Err(io::Error::other("a builder builds once"));
        };
        let built = self.checkpoints.build(frozen).await;
        let built = built.inspect_err(|error| {
            self.checkpoints.log.fail_unless_closing("building a checkpoint", error);
        });
        Ok(built?.into_snapshot())
    }
}

#[cfg(test)]
pub(crate) mod fuzz;
