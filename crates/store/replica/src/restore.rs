//! Makes a new cluster offline, from a backup or from the data of a surviving member.
//!
//! ```text
//! configurations: of one cluster, with ids and directories of their own
//!   -> backup: read whole and checked
//!   -> running members: none has a quorum or newer data, unless the operator forces it
//!   -> state: new cluster id, higher restore epoch and revision, sessions ended or expiring
//!   -> staged in each directory -> committed in each, which sets its old data aside
//! ```
//!
//! Invariants: nothing is written until everything has been checked, and nothing is deleted. All members get
//! the same state and the same, previously unused, cluster id. Members that are restored separately must be
//! given the same backup, cluster id and restore epoch. This module must not know about command lines.

mod choose;
mod identity;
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
    Account, ClusterId, Command, Identity, MemberId, RestoreEpoch, Revision, Stamp, State,
    Transaction, apply,
    internal::restore::{restored_with_keys, wait_for_epoch, with_raised_revision},
};
use quorate_proto::v1::Lineage;
use quorate_storage::{
    Backup, BackupError, Disk, Executor, MemberAddress, NodeIdentity, RestoreError, SledDisk,
    SledOptions, backup,
    internal::{DataDir, holds_member, is_vacant},
};

use self::{
    identity::Beginning,
    internal::{Created, Options, Prober, Source},
};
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
    /// The new restore epoch. `None`: the Unix time of the next second, and at least the backup's plus 1.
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
    /// A directory holds other files, but no coordinator's data, so it may be the wrong one. Nothing was written.
    #[error("{} is not empty, and is no coordinator's data directory", .0.display())]
    NotEmpty(PathBuf),
    /// A directory holds a member of the new cluster, which would forget its votes and writes. Nothing was written.
    #[error("{} was already restored with this cluster id", .0.display())]
    AlreadyRestored(PathBuf),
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
        /// The directories that may hold the new data already.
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
    let prober = Prober::default();
    let read = || read_backup(path);
    let created = internal::restore_members(read, (configs, choice), &prober, Options::default());
    Ok(created.await?.restored)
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
    is_revision_raised: bool,
    warnings: Vec<String>,
}

impl NewCluster {
    /// A cluster without members that continues from `source`.
    fn of(source: Source, choice: Choice) -> Result<Self, RestoreFailure> {
        let beginning = Beginning::of(&source, choice, SystemClock.unix_ms())?;
        Ok(Self::named(source, beginning))
    }

    fn named(source: Source, beginning: Beginning) -> Self {
        let Source { state, name, mut lineage, warnings, .. } = source;
        let Beginning { identity, revision, keeps_keys } = beginning;
        let mut state = if keeps_keys {
            restored_with_keys(&state, identity)
        } else {
            state.restored(identity)
        };
        let is_revision_raised = revision > state.revision();
        if is_revision_raised {
            state = with_raised_revision(at_restore(state), revision);
        }

        lineage.cluster_id = identity.cluster_id.get();
        lineage.first_revision = state.revision().get();
        let voters = BTreeMap::new();
        Self { name, members_hash: 0, voters, lineage, state, is_revision_raised, warnings }
    }

    /// Writes these members, and sets the old data of their directories and of `joiners` aside. Nothing is moved before all
    /// members are staged.
    fn restore<'a>(
        &'a self,
        members: &'a [(MemberId, &Path)],
        joiners: &'a [(MemberId, &Path)],
    ) -> BoxFuture<'a, Result<Created, RestoreFailure>> {
        Box::pin(self.write_directories(members, joiners))
    }

    async fn write_directories(
        &self,
        members: &[(MemberId, &Path)],
        joiners: &[(MemberId, &Path)],
    ) -> Result<Created, RestoreFailure> {
        let failed = |&(member, dir): &(MemberId, &Path), source, written: &[PathBuf]| {
            RestoreFailure::Write { member, dir: dir.to_owned(), source, written: written.to_vec() }
        };
        let cluster = self.state.identity().cluster_id;
        let mut locked = Vec::new();
        for member in members.iter().chain(joiners) {
            let dir = DataDir::lock(member.1).map_err(|it| failed(member, it.into(), &[]))?;
            if dir.identity().is_some_and(|found| found.cluster_id == cluster) {
                return Err(RestoreFailure::AlreadyRestored(member.1.to_owned()));
            }
            locked.push(dir);
        }
        let locked_joiners = locked.split_off(members.len());

        for (member, dir) in members.iter().zip(&locked) {
            self.stage(member.0, dir).await.map_err(|error| failed(member, error, &[]))?;
        }
        self.await_epoch().await;

        let mut written = Vec::new();
        let mut set_aside = Vec::new();
        for (member, dir) in members.iter().zip(locked) {
            written.push(member.1.to_owned());
            set_aside.extend(dir.commit().map_err(|error| failed(member, error.into(), &written))?);
            log::info!(member = %member.0, %cluster, "restored");
        }
        for (joiner, dir) in joiners.iter().zip(locked_joiners) {
            // With its founding record, it could found the former cluster again.
            let archive = dir.archive(&[FOUNDING_FILE]);
            set_aside.extend(archive.map_err(|error| failed(joiner, error.into(), &written))?);
        }
        Ok(self.summary(members.iter().map(|(id, _)| *id).collect(), set_aside))
    }

    /// Waits until the clock has reached the new numbers, so that the next restore takes higher ones.
    async fn await_epoch(&self) {
        let restore_epoch = self.state.identity().restore_epoch;
        tokio::time::sleep(wait_for_epoch(restore_epoch, SystemClock.unix_ms())).await;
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

    fn summary(&self, members: Vec<MemberId>, set_aside: Vec<PathBuf>) -> Created {
        let state = &self.state;
        let accounts: Vec<_> =
            state.all::<Account>().map(|(name, account)| (name, account.clone())).collect();
        let restored = Restored {
            identity: state.identity(),
            revision: state.revision(),
            records: state.len(),
            accounts: accounts.len(),
            missing: self.voters.keys().copied().filter(|id| !members.contains(id)).collect(),
            members,
        };
        Created {
            restored,
            is_revision_raised: self.is_revision_raised,
            accounts,
            set_aside,
            lock_wait_ms: self.lineage.lock_wait_ms,
            partition_wait_ms: self.lineage.partition_wait_ms,
            warnings: self.warnings.clone(),
        }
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

/// Checks that `dir` is a data directory, or can become one. Returns whether it holds a member's data.
fn check_directory(dir: &Path) -> Result<bool, RestoreFailure> {
    let unreadable = |source| RestoreFailure::Unreadable { path: dir.to_owned(), source };
    let has_data = holds_member(dir).map_err(unreadable)?;
    if !has_data && !is_vacant(dir, &[FOUNDING_FILE]).map_err(unreadable)? {
        return Err(RestoreFailure::NotEmpty(dir.to_owned()));
    }
    Ok(has_data)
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
