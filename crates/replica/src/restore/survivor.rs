//! The data of a stopped member, as the source of a backup or of a new cluster after quorum loss.
//!
//! Invariant: the directory stays locked from the moment it was read, so no coordinator can change
//! it in the meantime.

use std::{
    io,
    path::{Path, PathBuf},
};

use futures::future::BoxFuture;
use quorate_core::{ClusterId, MemberId, Revision};
use quorate_proto::v1;
use quorate_storage::{
    BackupPieces, NodeIdentity, OpenError, RestoreError, SledDisk, SledOptions,
    backup::Origin,
    internal::{Contents, DataDir, holds_member, read_contents},
};
use quorate_tls_core::TlsError;

use super::{Choice, NewCluster, Restored, identity, internal::Numbering, stated_address};
use crate::{
    bootstrap::former_clusters,
    clock::{Clock as _, SystemClock},
    config::{self, Config, ServerConfig},
    security::Security,
    transport::{
        Lane, Transport as _,
        grpc::{GrpcTransport, GrpcTransportExt, Timing},
    },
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
    /// The certificates of the configuration cannot be used.
    #[error("security: {0}")]
    Security(#[from] TlsError),
    /// The new data cannot be written. The old data is unchanged.
    #[error("cannot write the new cluster: {0}")]
    Stage(RestoreError),
    /// The new data is written, but may not be in place yet.
    #[error("cannot move the new data into place: {0}")]
    Commit(io::Error),
}

/// A coordinator that responds at the address of one of the survivor's peers.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RunningMember {
    /// Its id.
    pub id: MemberId,
    /// Its peer address.
    pub address: String,
    /// The survivor's cluster, or one that has replaced it.
    pub cluster: ClusterId,
    /// The revision that it has applied.
    pub revision: Revision,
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

    /// Probes the member's peers, and returns those that are running. Peers with TLS respond only
    /// to the certificate in `server`.
    ///
    /// # Errors
    /// [`SurvivorError::Security`].
    pub fn running_members<'a>(
        &'a self,
        server: Option<&'a ServerConfig>,
    ) -> BoxFuture<'a, Result<Vec<RunningMember>, SurvivorError>> {
        Box::pin(async move {
            let security = server.map(Security::open).transpose()?.unwrap_or_default();
            let raft = server.map_or_else(config::Raft::default, |it| it.config.raft.clone());
            let transport = &GrpcTransport::secured(Timing::of(raft.election_max()), &security);
            let (from, cluster_id) =
                (self.identity().member_id.get(), self.identity().cluster_id.get());
            let (timeout, peers) = (raft.call_max(), self.contents.membership.nodes());
            let asked = peers.filter(|(id, _)| **id != from).map(|(id, address)| async move {
                let peer = transport.peer(MemberId(*id), &address.peer, Lane::Control);
                let request = v1::IdentifyRequest { from, cluster_id, ..Default::default() };
                let found =
                    tokio::time::timeout(timeout, peer.identify(request)).await.ok()?.ok()?;
                (found.cluster_id == cluster_id || found.removed_sender).then(|| RunningMember {
                    id: MemberId(found.member_id),
                    address: address.peer.clone(),
                    cluster: ClusterId(found.cluster_id),
                    revision: Revision(found.marks.last().map_or(0, |mark| mark.revision)),
                })
            });
            Ok(futures::future::join_all(asked).await.into_iter().flatten().collect())
        })
    }

    /// Whether the cluster would have a quorum if this member restarted and joined the `running`
    /// ones.
    #[must_use]
    pub fn has_quorum_with(&self, running: &[RunningMember]) -> bool {
        let me = self.removal().is_none().then_some(self.identity().member_id);
        let is_up = |id: &&u64| {
            me == Some(MemberId(**id)) || running.iter().any(|member| member.id.get() == **id)
        };
        let mut configs = self.contents.membership.get_joint_config().iter();
        configs.all(|voters| 2 * voters.iter().filter(is_up).count() > voters.len())
    }

    /// Makes this member the only one of a new cluster, under the same member id. Also returns the
    /// archive of the old data.
    ///
    /// # Errors
    /// [`SurvivorError`].
    pub async fn recover(
        self,
        config: Option<&Config>,
        numbering: Numbering,
    ) -> Result<(Restored, Option<PathBuf>), SurvivorError> {
        let Self { dir, contents: Contents { identity: old, state, membership, .. } } = self;
        let id = old.member_id;
        let recorded = membership.get_node(&id.get()).cloned();
        let address = recorded.or(config.map(stated_address)).unwrap_or_default();
        let identity = identity(&state, Choice::default(), numbering)
            .expect("only a chosen cluster id or restore epoch is refused");
        let mut cluster = NewCluster::of(state, old.cluster_name, identity, numbering);
        cluster.voters.insert(id, address);
        let disk = SledDisk::new(dir.path(), SledOptions::default()).map_err(OpenError::Io)?;
        cluster.former.extend(former_clusters::read(&disk));
        cluster.stage(id, &dir).await.map_err(SurvivorError::Stage)?;
        let archive = dir.commit().map_err(SurvivorError::Commit)?;
        Ok((cluster.summary(vec![id]), archive))
    }
}
