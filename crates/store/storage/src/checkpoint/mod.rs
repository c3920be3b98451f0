//! Checkpoints (Raft snapshots): the state as of a log entry, stored in blocks.
//!
//! A checkpoint is a sequence of checksummed blocks. Block 0, the manifest, describes the rest
//! (summary, log position, membership, checksums of all blocks). The others hold the records in key
//! order, then the history. Blocks are sent to a follower unchanged, in this order.
//!
//! - `block`: the block format
//! - `contents`: the decoded items of a block
//! - `manifest`: the format of block 0
//! - `build`: splitting a state into blocks, and reusing those of an older checkpoint
//! - `store`: objects on disk and their removal; `files`: their names
//! - `database`: reading a checkpoint of the in-place layout
//! - `draft`: writing blocks; `packing`: which files are rewritten
//! - `generation`: one checkpoint on disk; `generations`: the current one
//! - `backlog`: how much log was applied
//! - `transfer`: receiving blocks from a peer
//!
//! ```text
//! blocks, manifest -> sync -> log fsync -> durability record -> old generations are removed
//! ```
//!
//! Invariants: the durability record points to a complete, synced checkpoint; an older one never
//! replaces a newer one; data is verified before use. Must not know who sends or requests a
//! checkpoint.

mod backlog;
pub(crate) mod block;
mod build;
mod contents;
mod database;
mod draft;
mod files;
mod generation;
mod generations;
mod manifest;
mod packing;
mod store;
mod transfer;

use std::{
    io,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use openraft::storage::RaftSnapshotBuilder;
use quorate_core::{Level, State};

pub use transfer::CheckpointWriter;

use self::{backlog::Backlog, draft::Draft, generation::Generation};
pub(crate) use self::{database::DatabaseCheckpoint, files::is_in_files, generations::Generations};
use crate::{
    disk::Space,
    error::CheckpointError,
    executor::{Executor, Throttle, run, run_in_background},
    format::Position,
    log::Shared,
    metrics::Metrics,
    raft_types::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
    read_errors::ReadErrors,
    view::{Published, View},
};

/// Bytes of blocks to read and send per batch. Single blocks would each cost a thread switch on
/// both sides.
const SENT_TOGETHER: usize = 512 << 10;
/// Number of target-size blocks per file. The fsync of a larger file would delay the log's fsync
/// for longer.
const FILE_BLOCKS: usize = 64;
/// Maximum number of log databases after the checkpoint. Each restart and truncation adds one.
const LOG_DATABASES_MAX: usize = 32;
/// Minimum delay before retrying a checkpoint that did not fit on the disk.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);

/// A handle to a complete checkpoint on disk, built locally or received from a peer. Its blocks
/// stay on disk while any clone is alive, even if newer checkpoints replace it.
#[derive(Clone)]
pub struct Checkpoint {
    generations: Arc<Generations>,
    generation: Arc<Generation>,
    executor: Executor,
    read_errors: Arc<ReadErrors>,
    meta: SnapshotMeta,
}

impl std::fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Checkpoint({})", self.id())
    }
}

impl Checkpoint {
    fn new(
        checkpoints: &Checkpoints,
        generation: Arc<Generation>,
    ) -> Result<Self, CheckpointError> {
        let meta = generation.manifest.meta()?;
        Ok(Self {
            generations: checkpoints.generations.clone(),
            generation,
            executor: checkpoints.executor,
            read_errors: checkpoints.read_errors().clone(),
            meta,
        })
    }

    /// Returns the last log entry and the membership that the checkpoint covers.
    #[must_use]
    pub fn meta(&self) -> SnapshotMeta {
        self.meta.clone()
    }

    /// Returns an identifier for messages and logs.
    #[must_use]
    pub fn id(&self) -> String {
        let checksum = block::checksum(&self.generation.encoded);
        match self.generation.manifest.last {
            Some(last) => format!("{}.{}-{checksum:08x}", last.term, last.index),
            None => format!("empty-{checksum:08x}"),
        }
    }

    /// Returns the summary of the checkpoint's state.
    #[must_use]
    pub fn summary(&self) -> &quorate_core::store::checkpoint::Summary {
        &self.generation.manifest.summary
    }

    /// Returns the number of blocks, including the manifest.
    #[must_use]
    pub fn blocks(&self) -> usize {
        self.generation.locations.len() + 1
    }

    /// Returns the total size of all blocks in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.generation.bytes()
    }

    /// Reads and verifies one block. Never returns a corrupt block.
    ///
    /// # Errors
    /// Fails with [`CheckpointError`] if the block is missing, corrupt or unreadable.
    pub async fn block(&self, number: usize) -> Result<Bytes, CheckpointError> {
        let generation = &self.generation;
        let Some(at) = number.checked_sub(1) else { return Ok(generation.encoded.clone()) };
        if number >= self.blocks() {
            return Err(block::damaged(format!("there is no block {number}")));
        }
        Ok(self.read(at..number).await?.remove(0))
    }

    /// Reads and verifies a batch of blocks starting at `first`: about 512 KiB, and at least one
    /// block if any remain.
    ///
    /// # Errors
    /// Fails with [`CheckpointError`] if a block is missing, corrupt or unreadable.
    pub async fn blocks_from(&self, first: usize) -> Result<Vec<Bytes>, CheckpointError> {
        let generation = &self.generation;
        let Some(at) = first.checked_sub(1) else { return Ok(vec![generation.encoded.clone()]) };
        let mut bytes = 0;
        let described = generation.manifest.blocks.iter().skip(at);
        let sent = described.take_while(|block| {
            let has_capacity = bytes < SENT_TOGETHER;
            bytes += block.bytes as usize;
            has_capacity
        });
        let end = at + sent.count();
        self.read(at..end).await
    }

    async fn read(&self, positions: Range<usize>) -> Result<Vec<Bytes>, CheckpointError> {
        let generation = self.generation.clone();
        let errors = self.read_errors.clone();
        // Recorded by the job, since its caller may be cancelled.
        let read = move || {
            let verified = if positions.start == 0 { generation.verify_index() } else { Ok(()) };
            verified
                .and_then(|()| generation.read(positions))
                .inspect_err(|error| errors.record(error))
        };
        run(self.executor, read).await?
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.generation.is_corrupt()
    }

    /// Wraps the checkpoint as an openraft snapshot.
    #[must_use]
    pub fn into_snapshot(self) -> Snapshot {
        Snapshot { meta: self.meta(), snapshot: self }
    }
}

/// A cloneable handle to all checkpoints of a disk.
#[derive(Clone)]
pub struct Checkpoints {
    generations: Arc<Generations>,
    log: Arc<Shared>,
    metrics: Arc<Metrics>,
    backlog: Arc<Backlog>,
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
        Self { generations, log, metrics, backlog: Arc::default(), executor, block_bytes }
    }

    /// Returns the current checkpoint, if there is one.
    ///
    /// # Errors
    /// [`CheckpointError::Damaged`] if the membership in its manifest is invalid.
    pub fn current(&self) -> Result<Option<Checkpoint>, CheckpointError> {
        self.generations.current().map(|current| Checkpoint::new(self, current)).transpose()
    }

    /// Returns the newest feature level that this coordinator supports.
    pub(crate) fn known(&self) -> Level {
        self.generations.known
    }

    /// Starts receiving a checkpoint. If the writer is dropped without
    /// [`CheckpointWriter::finish`], its blocks are removed.
    #[must_use]
    pub fn receive(&self) -> CheckpointWriter {
        CheckpointWriter::new(self.clone())
    }

    /// Returns the tracker of the applied log.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Returns the free-space tracker of the disk.
    #[doc(hidden)]
    #[must_use]
    pub fn space(&self) -> &Arc<Space> {
        &self.log.databases.space
    }

    pub(crate) fn log(&self) -> &Shared {
        &self.log
    }

    pub(crate) fn read_errors(&self) -> &Arc<ReadErrors> {
        &self.log.read_errors
    }

    /// Returns whether the disk needs a checkpoint of `view` regardless of the log's length: to
    /// replace corrupt files, or because the log consists of too many databases.
    #[doc(hidden)]
    #[must_use]
    pub fn is_wanted(&self, view: &View) -> bool {
        let current = self.generations.current();
        let last = current.as_ref().and_then(|current| current.manifest.last);
        let covered = last.map_or(0, |last| last.index);
        let log_needs_it = self.log.databases_after(covered) > LOG_DATABASES_MAX
            || self.read_errors().log_upto() > Some(covered);
        current.is_some_and(|current| current.is_corrupt())
            || view.index.get() > covered && log_needs_it
    }

    /// Waits until a transfer or a build has left garbage, and removes it. A failure stops the coordinator.
    #[doc(hidden)]
    pub async fn remove_garbage(&self) {
        self.generations.has_garbage.notified().await;
        if let Err(error) = self.collect().await {
            self.log.fail_unless_closing("removing an old checkpoint", &error);
        }
    }

    /// Returns the target size of a block file, in bytes.
    fn file_bytes(&self) -> usize {
        self.block_bytes.saturating_mul(FILE_BLOCKS)
    }

    /// Builds a checkpoint of a frozen state and makes it current, unless a newer one became
    /// current meanwhile. Returns the current checkpoint.
    pub(crate) async fn build(&self, frozen: Frozen) -> Result<Checkpoint, CheckpointError> {
        let began = Instant::now();
        if let Some(base) = &frozen.base
            && base.manifest.last == frozen.last.map(Position::from)
        {
            return Checkpoint::new(self, base.clone());
        }
        let draft = Draft::new(self.clone());
        let adopted = match run_in_background(self.executor, move || draft.build(frozen)).await? {
            Ok(generation) => self.adopt(generation).await.map_err(CheckpointError::from),
            Err(error) => Err(error),
        };
        // Collect after a failure too, to free space on a full disk.
        let collected = self.collect().await;
        adopted?;
        collected?;
        self.metrics.checkpoint.observe(began.elapsed());
        self.current()?.ok_or_else(|| block::damaged("there is no current checkpoint".into()))
    }

    /// Removes garbage, throttled in favor of writes.
    async fn collect(&self) -> io::Result<()> {
        let this = self.clone();
        let collect = move || {
            let mut throttle = Throttle::new(this.executor, &this.metrics);
            this.generations.collect(|| throttle.step())
        };
        run_in_background(self.executor, collect).await?
    }

    /// Durably makes a generation current, unless the current one is at least as new.
    async fn adopt(&self, generation: Arc<Generation>) -> io::Result<()> {
        self.generations.propose(generation.clone());
        self.log.set_checkpoint(generation.pointer()).await?;
        self.generations.promote(generation);
        Ok(())
    }

    /// Makes a received checkpoint current, and returns its verified state.
    pub(crate) async fn install(&self, received: Checkpoint) -> Result<State, CheckpointError> {
        let received = if Arc::ptr_eq(&received.generations, &self.generations) {
            received
        } else {
            self.copy(&received).await?
        };
        let generation = received.generation;
        let whole = generation.clone();
        let state = run(self.executor, move || whole.take()).await??;
        self.adopt(generation).await?;
        // No throttling: nothing is applied until this finishes.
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

/// The immutable inputs of a checkpoint build.
pub(crate) struct Frozen {
    pub(crate) state: State,
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) base: Option<Arc<Generation>>,
}

/// Builds a checkpoint of a frozen state for openraft. If the checkpoint does not fit on the disk,
/// waits and retries with the newest state, which deletes may have shrunk. If the previous checkpoint turns out
/// to be corrupt, retries without it.
pub struct CheckpointBuilder {
    checkpoints: Checkpoints,
    published: Arc<Published>,
    frozen: Option<Frozen>,
}

impl CheckpointBuilder {
    /// Freezes the published view, whose last applied entry is `last`.
    pub(crate) fn new(
        checkpoints: Checkpoints,
        published: Arc<Published>,
        last: Option<LogId>,
    ) -> Self {
        let mut this = Self { checkpoints, published, frozen: None };
        this.frozen = Some(Frozen { last, ..this.freeze() });
        this
    }

    fn freeze(&self) -> Frozen {
        // After one corrupt file, the others are not trusted either.
        let base = self.checkpoints.generations.current().filter(|base| !base.is_corrupt());
        let View { state, membership, index, term, .. } = View::clone(&self.published.load());
        let last = Some(Position { term: term.0, index: index.get() }.into());
        Frozen { state, last, membership, base }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let Some(mut frozen) = self.frozen.take() else {
            return Err(io::Error::other("a builder builds once"));
        };
        let (log, mut is_first) = (&self.checkpoints.log, true);
        loop {
            let began = Instant::now();
            let base = frozen.base.as_ref().map(Arc::downgrade);
            let built = self.checkpoints.build(frozen).await;
            let is_base_corrupt =
                base.and_then(|it| it.upgrade()).is_some_and(|it| it.is_corrupt());
            let is_blocked = built.as_ref().is_err_and(CheckpointError::is_out_of_space);
            self.checkpoints.space().note_checkpoint(is_blocked);
            match built {
                Ok(checkpoint) => return Ok(checkpoint.into_snapshot()),
                Err(_) if is_base_corrupt && !log.has_ended() => {}
                Err(error) if is_blocked && !log.has_ended() => {
                    if std::mem::take(&mut is_first) {
                        tracing::warn!(%error, "retrying until data is deleted or space is freed");
                    }
                }
                Err(error) => {
                    log.fail_unless_closing("building a checkpoint", &error);
                    return Err(error.into());
                }
            }
            tokio::time::sleep(RETRY_PAUSE_MIN.max(began.elapsed())).await;
            frozen = self.freeze();
        }
    }
}

#[cfg(test)]
pub(crate) mod fuzz;
