//! The data of a stopped member, as the source of a backup or of a new cluster after quorum loss.
//!
//! Invariant: the directory stays locked from the moment it was read, so no coordinator can change
//! it in the meantime.

use std::{io, path::Path};

use futures::future::BoxFuture;
use quorate_core::Revision;
use quorate_storage::{
    BackupPieces, NodeIdentity, OpenError, RestoreError, SledDisk, SledOptions,
    backup::Origin,
    internal::{Contents, DataDir, holds_member, read_contents},
};

use super::{
    Choice, NewCluster, RestoreFailure,
    internal::{Created, Options, Prober, Refusal, Source},
    stated_address,
};
use crate::{
    clock::{Clock as _, SystemClock},
    config::Config,
};

/// Why a stopped member's data cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SurvivorError {
    /// The directory is missing or empty, or its coordinator never received any data.
    #[error("it holds no member's data")]
    Empty,
    /// The directory is in use, corrupt or inaccessible.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Members that run make a recovery needless or harmful.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The clock is so far ahead that fencing tokens would overflow.
    #[error(transparent)]
    Clock(Box<RestoreFailure>),
    /// The new data cannot be written. The old data is unchanged.
    #[error("cannot write the new cluster: {0}")]
    Stage(RestoreError),
    /// The new data is written, but may not be in place yet.
    #[error("cannot move the new data into place: {0}")]
    Commit(io::Error),
}

/// The locked data directory of a stopped member, and its contents.
#[derive(Debug)]
pub struct Survivor {
    dir: DataDir,
    contents: Contents,
}

impl Survivor {
    /// Reads the checkpoint and the whole log, including entries that are not known to be committed.
    ///
    /// # Errors
    /// [`SurvivorError`].
    pub async fn open(path: &Path) -> Result<Self, SurvivorError> {
        if !holds_member(path).map_err(OpenError::Io)? {
            return Err(SurvivorError::Empty);
        }
        // Fails early if it is in use or not writable. Storage then takes the lock itself.
        drop(DataDir::lock(path)?);
        let contents = read_contents(path).await?.ok_or(SurvivorError::Empty)?;
        Ok(Self { dir: DataDir::lock(path)?, contents })
    }

    /// Returns the member's stored identity.
    #[must_use]
    pub fn identity(&self) -> &NodeIdentity {
        &self.contents.identity
    }

    /// Returns the revision after the member's last log entry.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.contents.state.revision()
    }

    /// Returns the term and index of the member's last log entry.
    #[must_use]
    pub fn last_log(&self) -> (u64, u64) {
        (self.contents.last.committed_leader_id().term, self.contents.last.index())
    }

    /// Returns the recorded reason why the member may not restart, if it was removed.
    #[must_use]
    pub fn removal(&self) -> Option<&str> {
        self.contents.removal.as_deref()
    }

    /// Converts the member's state into a backup.
    #[must_use]
    pub fn into_backup(self) -> BackupPieces {
        let origin = Origin {
            cluster_name: self.contents.identity.cluster_name,
            taken_ms: SystemClock.unix_ms(),
            software: env!("CARGO_PKG_VERSION").to_owned(),
        };
        BackupPieces::new(self.contents.state, origin)
    }

    /// Compares this member with those that run.
    ///
    /// # Errors
    /// [`SurvivorError::Refused`].
    pub fn check<'a>(
        &'a self,
        prober: &'a Prober,
        options: Options,
    ) -> BoxFuture<'a, Result<Source, SurvivorError>> {
        Box::pin(async move {
            let disk =
                SledDisk::new(self.dir.path(), SledOptions::default()).map_err(OpenError::Io)?;
            Ok(Source::of_survivor((&self.contents, &disk), prober, options).await?)
        })
    }

    /// Makes this member the only one of a new cluster, under the same member id. `source` is the result of
    /// [`Survivor::check`].
    ///
    /// # Errors
    /// [`SurvivorError`].
    pub async fn recover(
        self,
        source: Source,
        config: Option<&Config>,
    ) -> Result<Created, SurvivorError> {
        let Self { dir, contents: Contents { identity, membership, .. } } = self;
        let id = identity.member_id;
        let recorded = membership.get_node(&id.get()).cloned();
        let address = recorded.or(config.map(stated_address)).unwrap_or_default();
        let mut cluster = NewCluster::of(source, Choice::default())
            .map_err(|error| SurvivorError::Clock(Box::new(error)))?;
        cluster.voters.insert(id, address);
        cluster.stage(id, &dir).await.map_err(SurvivorError::Stage)?;
        cluster.await_epoch().await;
        let archive = dir.commit().map_err(SurvivorError::Commit)?;
        Ok(cluster.summary(vec![id], archive.into_iter().collect()))
    }
}
