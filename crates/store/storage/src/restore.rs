//! Initializes a new disk for a member of a cluster that starts from a given state.
//!
//! Afterwards, the disk looks like that of a member that has applied one entry, checkpointed it and
//! purged its log:
//!
//! ```text
//! log purged up to entry 1 of term 1 | vote: the first member leads term 1 | identity
//! | checkpoint of entry 1: the state, and the membership
//! ```
//!
//! All members get the same data, so any of them can be elected, in term 2 at the earliest.
//! Invariant: a partially restored disk is rejected at startup, because the purge is recorded first
//! and requires a checkpoint. Must not know where the state comes from.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use openraft::storage::RaftLogStorage;
use quorate_core::{MemberId, State};

use crate::{
    checkpoint::Frozen,
    disk::Disk,
    error::{CheckpointError, OpenError},
    executor::Executor,
    identity::NodeIdentity,
    raft_types::{LogId, MemberAddress, Membership, StoredMembership, Vote},
    storage::{Options, Started, Storage},
};

/// Term and index of the entry that the checkpoint covers.
const TERM: u64 = 1;
const INDEX: u64 = 1;

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The disk already holds data.
    #[error("the data directory already belongs to a member")]
    Taken,
    /// The voters do not form a valid membership.
    #[error("invalid members: {0}")]
    Members(String),
    /// The disk cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The checkpoint cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The disk failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Initializes a new disk for the member `identity`, in a cluster of `voters` that starts from
/// `state`. The state must belong to the identity's cluster. Durable when it returns. Requires a
/// tokio runtime.
///
/// # Errors
/// Fails if the disk holds data, the arguments are invalid, or a write fails. A partially written
/// disk is rejected by [`Storage::open`] or [`Storage::start`].
pub async fn restore(
    disk: Arc<dyn Disk>,
    options: Options,
    executor: Executor,
    identity: &NodeIdentity,
    voters: &BTreeMap<MemberId, MemberAddress>,
    state: State,
) -> Result<(), RestoreError> {
    let membership = membership(voters)?;
    let storage = Storage::open(disk, options, executor)?;
    let filled = fill(&storage, identity, membership, state).await;
    storage.close().await;
    filled
}

async fn fill(
    storage: &Storage,
    identity: &NodeIdentity,
    membership: StoredMembership,
    state: State,
) -> Result<(), RestoreError> {
    if storage.identity().is_some() || storage.has_data() {
        return Err(RestoreError::Taken);
    }
    if state.identity() != identity.cluster() {
        let (is, wanted) = (state.identity().cluster_id, identity.cluster_id);
        let message =
            format!("the state belongs to cluster {is}, but the member to cluster {wanted}");
        return Err(OpenError::WrongIdentity(message).into());
    }
    let Started { mut log, checkpoints, .. } = storage.start(identity.cluster())?;
    let last = LogId::new_term_index(TERM, INDEX);
    let first = membership.voter_ids().min().unwrap_or_default();
    // The vote's fsync also covers the purge.
    log.purge(last).await?;
    log.save_vote(&Vote::new_committed(TERM, first)).await?;
    storage.record_identity(identity)?;
    checkpoints.build(Frozen { state, last: Some(last), membership, base: None }).await?;
    Ok(())
}

fn membership(
    voters: &BTreeMap<MemberId, MemberAddress>,
) -> Result<StoredMembership, RestoreError> {
    let ids: BTreeSet<u64> = voters.keys().map(|id| id.get()).collect();
    let nodes: BTreeMap<u64, MemberAddress> =
        voters.iter().map(|(id, address)| (id.get(), address.clone())).collect();
    if ids.is_empty() {
        return Err(RestoreError::Members("at least one is required".into()));
    }
    let membership = Membership::new(vec![ids], nodes)
        .map_err(|error| RestoreError::Members(error.to_string()))?;
    Ok(StoredMembership::new(Some(LogId::new_term_index(TERM, INDEX)), membership))
}
