//! Makes a new cluster offline, from a backup or from the data of a surviving member.
//!
//! ```text
//! configurations: of one cluster, ids and directories of their own, without a member's data
//!   -> backup: read whole and checked
//!   -> running members: none has a quorum or newer data, unless the operator forces it
//!   -> state: new cluster id, larger restore epoch, sessions ended or expiring; for etcd's API, a raised revision
//!   -> staged in each directory -> committed in each
//! ```
//!
//! Invariants: nothing is written until everything has been checked. All members get the same state
//! and the same, previously unused, cluster id. Members that are restored separately must be given
//! the same backup, cluster id and restore epoch, and must all raise the revision or all keep it;
//! the cluster id is checked against these. This module must not know about command lines.

mod choose;
#[doc(hidden)]
pub mod internal;
mod source;
mod survivor;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use futures::future::BoxFuture;
use quorate_core::{
    ClusterId, Command, Identity, Kind, MemberId, RestoreEpoch, Revision, Stamp, State,
    Transaction, apply,
    internal::restore::RESTORE_EPOCH_MAX,
    internal::{
        etcd::with_raised_revision,
        restore::{has_bound_keys, restored_with_keys},
    },
};
use quorate_proto::v1::Lineage;
use quorate_storage::{
    Backup, BackupError, Disk, Executor, MemberAddress, NodeIdentity, RestoreError, SledDisk,
    SledOptions, backup,
    internal::{DataDir, is_vacant},
};

use self::internal::{Created, Numbering, Options, Prober, Source};
use crate::{
    bootstrap::lineage,
    clock::{Clock as _, SystemClock},
    config::Config,
    seeds::FOUNDING_FILE,
};
use quorate_platform::log;

/// Optional overrides of the restored cluster's identity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Choice {
    /// The new cluster id. `None`: generated at random. Its upper bits are a fingerprint of the
    /// backup.
    pub cluster_id: Option<ClusterId>,
    /// The new restore epoch. `None`: the larger of the backup's plus 1 and the current Unix time
    /// in seconds.
    pub restore_epoch: Option<RestoreEpoch>,
}

/// The summary of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The identity of the new cluster.
    pub identity: Identity,
    /// The revision at which the cluster continues.
    pub revision: Revision,
    /// Number of records restored.
    pub records: usize,
    /// Number of accounts restored, with their roles and tokens.
    pub accounts: usize,
    /// The members that were restored, in the order in which they were given.
    pub members: Vec<MemberId>,
    /// Initial members that were not given, and must be restored separately.
    pub missing: Vec<MemberId>,
}

/// Why a cluster was not restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreFailure {
    /// The backup is unreadable or invalid.
    #[error("{}: {source}", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: BackupError,
    },
    /// The configurations or the `Choice` do not describe a valid cluster.
    #[error("{0}")]
    Configuration(String),
    /// A data directory is not empty. Nothing was written.
    #[error("{} is not empty: a backup can be restored only into an empty data directory", .0.display())]
    NotEmpty(PathBuf),
    /// Members of the former cluster run, with a quorum or with newer data. Nothing was written.
    #[error("{reason}")]
    #[non_exhaustive]
    ClusterRuns {
        /// Which members run.
        reason: String,
        /// What to do instead.
        remedy: &'static str,
    },
    /// A directory cannot be read. Nothing was written.
    #[error("{}: {source}", path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A directory cannot be locked or written.
    #[error("restoring member {member} into {}: {source}", dir.display())]
    Write {
        /// The member.
        member: MemberId,
        /// Its directory.
        dir: PathBuf,
        /// The underlying error.
        source: RestoreError,
        /// The directories that now hold data, and must be deleted before a retry.
        written: Vec<PathBuf>,
    },
}

/// Reads a backup and verifies all of it.
///
/// # Errors
/// [`RestoreFailure::Backup`].
pub fn read_backup(path: &Path) -> Result<Backup, RestoreFailure> {
    let opened = File::open(path).map_err(BackupError::Io);
    let read = opened.and_then(|file| backup::read(io::BufReader::with_capacity(1 << 20, file)));
    read.map_err(|source| RestoreFailure::Backup { path: path.to_owned(), source })
}

/// Restores the members with these configurations, atomically as far as the disks allow. Must run
/// within a tokio runtime, and blocks at times. Contacts no coordinator: the members do that when
/// they start, and fail if the former cluster still has a quorum.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore(
    path: &Path,
    configs: &[Config],
    choice: Choice,
) -> Result<Restored, RestoreFailure> {
    restore_file(path, (configs, choice), Numbering::Kept).await
}

/// Like [`restore`], for a cluster that serves etcd's API: it continues a billion revisions after
/// the backup, so that no client resumes in a diverged history. Keys keep their revisions.
///
/// # Errors
/// [`RestoreFailure`].
#[doc(hidden)]
pub async fn restore_raised(
    path: &Path,
    configs: &[Config],
    choice: Choice,
) -> Result<Restored, RestoreFailure> {
    restore_file(path, (configs, choice), Numbering::Raised).await
}

async fn restore_file(
    path: &Path,
    members: (&[Config], Choice),
    numbering: Numbering,
) -> Result<Restored, RestoreFailure> {
    let (prober, options) = (Prober::default(), Options { numbering, ..Options::default() });
    Ok(internal::restore_members(|| read_backup(path), members, &prober, options).await?.restored)
}

/// Moves the state's clock to the restore epoch, a Unix time that all members agree on. With the backup's time, the first write
/// would drop the raised revision from the history for its age, and watches could not resume there.
fn at_restore(mut state: State) -> State {
    let seconds = u32::try_from(state.identity().restore_epoch.get()).unwrap_or(0);
    let nothing = Command::Transaction(Transaction::default());
    apply(&mut state, Stamp::at(u64::from(seconds) * 1_000), &nothing);
    state
}

/// A cluster that is about to be written.
struct NewCluster {
    name: String,
    members_hash: u64,
    voters: BTreeMap<MemberId, MemberAddress>,
    lineage: Lineage,
    state: State,
    warnings: Vec<String>,
}

impl NewCluster {
    /// A cluster without members that continues from `source`.
    fn of(source: Source, choice: Choice) -> Result<Self, RestoreFailure> {
        let (identity, keeps_keys) = identity(&source, choice)?;
        Ok(Self::named(source, identity, keeps_keys))
    }

    fn named(source: Source, identity: Identity, keeps_keys: bool) -> Self {
        let Source { state, name, options, mut lineage, warnings } = source;
        let state = if keeps_keys {
            restored_with_keys(&state, identity)
        } else {
            state.restored(identity)
        };
        let state = match options.numbering {
            Numbering::Kept => state,
            Numbering::Raised => with_raised_revision(at_restore(state)),
        };
        (lineage.cluster_id, lineage.first_revision) =
            (identity.cluster_id.get(), state.revision().get());
        Self { name, members_hash: 0, voters: BTreeMap::new(), lineage, state, warnings }
    }

    /// Writes these members into vacant directories. None is committed before all are staged.
    fn restore<'a>(
        &'a self,
        members: &'a [(MemberId, &Path)],
    ) -> BoxFuture<'a, Result<Created, RestoreFailure>> {
        Box::pin(self.write_directories(members))
    }

    async fn write_directories(
        &self,
        members: &[(MemberId, &Path)],
    ) -> Result<Created, RestoreFailure> {
        let failed = |&(member, dir): &(MemberId, &Path), source, written: &[PathBuf]| {
            RestoreFailure::Write { member, dir: dir.to_owned(), source, written: written.to_vec() }
        };
        let mut locked = Vec::new();
        for member in members {
            locked.push(DataDir::lock(member.1).map_err(|it| failed(member, it.into(), &[]))?);
            // Reading the backup takes time, in which a coordinator may have run.
            check_empty(member.1)?;
        }
        for (member, dir) in members.iter().zip(&locked) {
            self.stage(member.0, dir).await.map_err(|error| failed(member, error, &[]))?;
        }
        let mut written = Vec::new();
        for (member, dir) in members.iter().zip(locked) {
            written.push(member.1.to_owned());
            dir.commit().map_err(|error| failed(member, error.into(), &written))?;
            let cluster = self.state.identity().cluster_id;
            log::info!(member = %member.0, %cluster, "restored");
        }
        Ok(self.summary(members.iter().map(|(id, _)| *id).collect()))
    }

    async fn stage(&self, member_id: MemberId, dir: &DataDir) -> Result<(), RestoreError> {
        let disk = Arc::new(SledDisk::new(dir.staging(), SledOptions::default())?);
        self.write(member_id, disk, Executor::Threads).await
    }

    async fn write(
        &self,
        member_id: MemberId,
        disk: Arc<dyn Disk>,
        executor: Executor,
    ) -> Result<(), RestoreError> {
        let Identity { cluster_id, restore_epoch } = self.state.identity();
        let identity = NodeIdentity {
            member_id,
            cluster_id,
            restore_epoch,
            cluster_name: self.name.clone(),
            members_hash: self.members_hash,
            initialized: true,
        };
        lineage::write(&*disk, &self.lineage)?;
        let (options, state) = (quorate_storage::Options::default(), self.state.clone());
        quorate_storage::restore(disk, options, executor, &identity, &self.voters, state).await
    }

    fn summary(&self, members: Vec<MemberId>) -> Created {
        let state = &self.state;
        let restored = Restored {
            identity: state.identity(),
            revision: state.revision(),
            records: state.len(),
            accounts: state.records_of(Kind::Account).count(),
            missing: self.voters.keys().copied().filter(|id| !members.contains(id)).collect(),
            members,
        };
        let Lineage { lock_wait_ms, partition_wait_ms, .. } = self.lineage;
        Created { restored, lock_wait_ms, partition_wait_ms, warnings: self.warnings.clone() }
    }
}

/// Checks that all configurations are members of one cluster, with distinct ids and directories.
fn check_configs(configs: &[Config]) -> Result<(), RestoreFailure> {
    let wrong = |message: String| Err(RestoreFailure::Configuration(message));
    let Some(first) = configs.first() else {
        return wrong("give the configuration of at least one member".into());
    };
    for (at, config) in configs.iter().enumerate() {
        let id = config.node.id;
        if config.cluster != first.cluster {
            return wrong(format!(
                "members {} and {id} differ in [cluster]: its name and initial_members must be the \
                 same in all configurations",
                first.node.id
            ));
        }
        if !config.cluster.initial_members.iter().any(|member| member.id == id) {
            return wrong(format!("member {id} is not in cluster.initial_members"));
        }
        for other in &configs[..at] {
            if other.node.id == id {
                return wrong(format!("member {id} is given twice"));
            }
            if other.node.data_dir == config.node.data_dir {
                let dir = config.node.data_dir.display();
                let other = other.node.id;
                return wrong(format!("members {other} and {id} have the same data_dir, {dir}"));
            }
        }
    }
    Ok(())
}

fn check_empty(dir: &Path) -> Result<(), RestoreFailure> {
    match is_vacant(dir, &[FOUNDING_FILE]) {
        Ok(true) => Ok(()),
        Ok(false) => Err(RestoreFailure::NotEmpty(dir.to_owned())),
        Err(source) => Err(RestoreFailure::Unreadable { path: dir.to_owned(), source }),
    }
}

/// Returns the new cluster's identity, and whether it keeps the keys that are bound to sessions. A chosen id decides
/// that, since its first member may have been restored with other options, or by a release before 0.4.0.
fn identity(source: &Source, choice: Choice) -> Result<(Identity, bool), RestoreFailure> {
    let (state, Options { numbering, lease_wait, .. }) = (&source.state, source.options);
    let before = state.identity();
    let smallest = RestoreEpoch(before.restore_epoch.get().saturating_add(1));
    let seconds = RestoreEpoch(SystemClock.unix_ms() / 1_000);
    let restore_epoch = choice.restore_epoch.unwrap_or(smallest.max(seconds));
    if restore_epoch < smallest {
        return Err(RestoreFailure::Configuration(format!(
            "the restore epoch must be at least {smallest}: the backup's is {}",
            before.restore_epoch
        )));
    }
    if restore_epoch > RESTORE_EPOCH_MAX {
        return Err(RestoreFailure::Configuration(format!(
            "the restore epoch must be at most {RESTORE_EPOCH_MAX}, or fencing tokens would overflow"
        )));
    }
    let fingerprint = |numbering, keeps| fingerprint(state, restore_epoch, numbering, keeps);
    let keeps_keys = |id, numbering| {
        [false, true].into_iter().find(|keeps| is_drawn_for(id, fingerprint(numbering, *keeps)))
    };
    let (other, first_restore) = match numbering {
        Numbering::Kept => (Numbering::Raised, "raised the revision, but this one would not"),
        Numbering::Raised => (Numbering::Kept, "kept the revision, but this one would raise it"),
    };
    let keeps = lease_wait.is_none() && has_bound_keys(state);
    let cluster_id = match choice.cluster_id {
        None => draw(fingerprint(numbering, keeps), before.cluster_id),
        Some(id) if keeps_keys(id, numbering).is_some() && id != before.cluster_id => id,
        Some(id) if keeps_keys(id, other).is_some() => {
            return Err(RestoreFailure::Configuration(format!(
                "the first restore of cluster {id} {first_restore}: listen.etcd and \
                 --raise-revision must be the same for all members"
            )));
        }
        Some(id) => {
            return Err(RestoreFailure::Configuration(format!(
                "cluster id {id} was not generated for this backup and restore epoch \
                 {restore_epoch}: give both as the first restore of the same backup printed them"
            )));
        }
    };
    Ok((Identity { cluster_id, restore_epoch }, keeps_keys(cluster_id, numbering) == Some(true)))
}

/// Returns the upper bits of a new cluster id, which identify the restored state. Members that are
/// restored separately must begin with the same state, or they would diverge permanently.
fn fingerprint(
    state: &State,
    restore_epoch: RestoreEpoch,
    numbering: Numbering,
    keeps_keys: bool,
) -> u64 {
    // 2^64 / the golden ratio: every bit of both numbers reaches the upper half.
    let mixed = state.hash().0 ^ restore_epoch.get().rotate_left(32);
    fingerprint_of(ClusterId(mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        ^ u64::from(numbering == Numbering::Raised)
        ^ (u64::from(keeps_keys) << 1)
}

/// The bits of a fingerprint that go into a newly generated id.
const FINGERPRINT_BITS: u64 = (1 << 21) - 1;

fn fingerprint_of(id: ClusterId) -> u64 {
    id.get() >> 32
}

/// Whether `id` carries `fingerprint`. The first release generated 64-bit ids with the whole
/// fingerprint.
fn is_drawn_for(id: ClusterId, fingerprint: u64) -> bool {
    [fingerprint, fingerprint & FINGERPRINT_BITS].contains(&fingerprint_of(id))
}

/// Generates an id of 53 bits, the limit of JavaScript's integers.
fn draw(fingerprint: u64, other_than: ClusterId) -> ClusterId {
    loop {
        let random = u64::from(rand::random::<u32>());
        let id = ClusterId((fingerprint & FINGERPRINT_BITS) << 32 | random);
        if id.get() != 0 && id != other_than {
            return id;
        }
    }
}

fn voters(configs: &[Config]) -> BTreeMap<MemberId, MemberAddress> {
    let members = configs.iter().flat_map(|config| &config.cluster.initial_members);
    members
        .map(|member| {
            let (peer, client) = (member.peer.clone(), member.client.clone());
            (member.id, MemberAddress { peer, client })
        })
        .collect()
}

/// The addresses that a configuration states. An empty one is unknown: the member records it when it starts.
fn stated_address(config: &Config) -> MemberAddress {
    let own = config.own_address();
    let (peer, client) = own.listens.unwrap_or_default();
    MemberAddress { peer: own.peer.unwrap_or(peer), client: own.client.unwrap_or(client) }
}
