//! What `node` needs for direct reads, and to work on the data directory of a stopped coordinator.

use std::{io, path::Path, sync::Arc, time::Duration};

use futures::TryStreamExt as _;
use openraft::{
    EntryPayload,
    storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _},
};
use quorate_core::{Revision, Stamp, State, Term, apply_request};

pub use crate::disk::aside::{DataDir, FORMER_CLUSTERS, LINEAGE, RIVALRY, holds_member, is_vacant};
pub use crate::read_errors::{ReadError, ReadErrors};
pub use crate::view_cache::ViewCache;
use crate::{
    Checkpoint, Checkpoints, Disk, Executor, LogId, Membership, NodeIdentity, OpenError, Options,
    Proposal, Published, SledDisk, SledOptions, Started, Storage, View,
};

/// Returns the read errors of the disk that holds these checkpoints.
#[must_use]
pub fn read_errors(checkpoints: &Checkpoints) -> &Arc<ReadErrors> {
    checkpoints.read_errors()
}

/// Returns how long the log of that disk has been waiting for its current fsync. Zero: it is idle.
#[must_use]
pub fn fsync_wait(checkpoints: &Checkpoints) -> Duration {
    checkpoints.log().view().busy_since.map_or(Duration::ZERO, |since| since.elapsed())
}

/// Makes the log of that disk run an fsync, and waits for it.
///
/// # Errors
/// Fails if the log has failed or is closed.
pub async fn fsync(checkpoints: &Checkpoints) -> io::Result<()> {
    checkpoints.log().sync().await
}

/// Lets the log evict the entries before `index` from memory, with its next write. They stay readable from disk.
pub fn release_entries(storage: &Storage, index: u64) {
    if let Some(log) = storage.log_reader() {
        log.shared.view().needed_from = index;
    }
}

/// Returns whether the log has neither evicted nor purged the entry at `index`.
#[must_use]
pub fn is_in_memory(storage: &Storage, index: u64) -> bool {
    storage.log_reader().is_some_and(|log| log.shared.view().tail.first() <= index)
}

/// Returns whether a read of one of the checkpoint's files has failed.
#[must_use]
pub fn is_corrupt(checkpoint: &Checkpoint) -> bool {
    checkpoint.is_corrupt()
}

/// The data of a stopped member.
#[derive(Debug)]
#[non_exhaustive]
pub struct Contents {
    /// The member's identity.
    pub identity: NodeIdentity,
    /// The state after the last log entry, committed or not. A member learns of commits late, so
    /// entries that it does not know to be committed may have been acknowledged.
    pub state: State,
    /// The last log entry.
    pub last: LogId,
    /// The last membership in the log.
    pub membership: Membership,
    /// The recorded reason why the member must not start, if any.
    pub removal: Option<String>,
}

/// Opens a data directory as startup does, and applies its whole log to a copy of the state.
/// Returns `None` if it holds no member's data.
///
/// # Errors
/// Fails with [`OpenError`] if the directory is locked, corrupt or unreadable.
pub async fn read_contents(dir: &Path) -> Result<Option<Contents>, OpenError> {
    read_disk(Arc::new(SledDisk::new(dir, SledOptions::default())?), Executor::Threads).await
}

/// Like [`read_contents`], for any disk.
///
/// # Errors
/// Fails with [`OpenError`] if the disk is locked, corrupt or unreadable.
pub async fn read_disk(
    disk: Arc<dyn Disk>,
    executor: Executor,
) -> Result<Option<Contents>, OpenError> {
    let storage = Storage::open(disk, Options::default(), executor)?;
    let contents = replay(&storage).await;
    storage.close().await;
    contents.map_err(OpenError::unwrapped)
}

async fn replay(storage: &Storage) -> Result<Option<Contents>, OpenError> {
    let Some(identity) = storage.identity() else { return Ok(None) };
    let Started { mut log, mut machine, published, .. } = storage.start(identity.cluster())?;
    let (mut last, membership) = machine.applied_state().await?;
    let (mut state, mut membership) =
        (published.load().state.clone(), membership.membership().clone());
    let mut reader = log.get_log_reader().await;
    let entries = reader.entries_stream(last.map_or(0, |last| last.index() + 1)..).await;
    let mut entries = std::pin::pin!(entries);
    while let Some(entry) = entries.try_next().await? {
        let (id, next) = (entry.log_id, last.map_or(0, |last| last.index() + 1));
        if Some(id) < last {
            // Entries of an older term, superseded by a checkpoint from the leader.
            break;
        }
        if id.index() != next {
            return Err(OpenError::Damaged(format!("log entry {next} is missing")));
        }
        last = Some(id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(newer) => membership = newer,
            EntryPayload::Normal(proposal) => apply_entry(&mut state, id, &proposal)?,
        }
    }
    Ok(last.map(|last| Contents { identity, state, last, membership, removal: storage.removal() }))
}

/// Returns the state of a running member after its last log entry, committed or not. `view` is what it has applied.
///
/// # Errors
/// Fails if the log cannot be read, or no longer continues `view`.
pub async fn state_after_log(storage: &Storage, view: &View) -> io::Result<State> {
    let mut reader = storage.log_reader().ok_or_else(|| io::Error::other("the log is closed"))?;
    let mut state = view.state.clone();
    let mut next = view.index.get() + 1;

    let mut entries = std::pin::pin!(reader.entries_stream(next..).await);
    while let Some(entry) = entries.try_next().await? {
        if entry.log_id.committed_leader_id().term < view.term.get() {
            // Superseded by a checkpoint from the leader.
            break;
        }
        if entry.log_id.index() != next {
            return Err(io::Error::other(format!("log entry {next} was purged")));
        }
        if let EntryPayload::Normal(proposal) = &entry.payload {
            apply_entry(&mut state, entry.log_id, proposal)?;
        }
        next += 1;
        // A long log must not block consensus, which shares the thread.
        tokio::task::yield_now().await;
    }
    Ok(state)
}

fn apply_entry(state: &mut State, id: LogId, proposal: &Proposal) -> io::Result<()> {
    let unreadable = |error| io::Error::other(format!("log entry {}: {error}", id.index()));
    let batch = proposal.decode().map_err(unreadable)?;
    let at = Stamp { time_ms: batch.time_ms, term: Term(id.committed_leader_id().term) };
    for request in &batch.requests {
        apply_request(state, at, request);
    }
    Ok(())
}

/// Returns revisions that were published, oldest first, each with the time that has passed since.
#[must_use]
pub fn timeline(published: &Published) -> Vec<(Revision, Duration)> {
    published.timeline.lock().ages(tokio::time::Instant::now())
}
