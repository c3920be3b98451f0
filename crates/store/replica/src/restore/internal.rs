//! What the `quorate` command and the simulation need for restores, recoveries and offline backups. Not part of the
//! public API.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_core::{Account, AccountName, Identity, MemberId, internal::restore::RestoreNumbers};
pub use quorate_storage::internal::{DataDir, read_disk};
use quorate_storage::{Backup, Disk, Executor, MemberAddress, RestoreError};

use super::{
    Beginning, Choice, NewCluster, RestoreFailure, Restored, check_configs, check_directory,
    stated_address, voters,
};
pub use super::{
    choose::{Chosen, SilentRival, choose},
    source::{Prober, Refusal, Source},
    survivor::{Survivor, SurvivorError},
};
pub use crate::seeds::FOUNDING_FILE;
use crate::{bootstrap::members_hash, config::Config};

/// The operator's choices for a new cluster.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Options {
    /// Whether it replaces the former cluster even if that serves, or has newer data.
    pub is_forced: bool,
    /// How long it delays all grants. `None`: as long as the known sessions require.
    pub lease_wait: Option<Duration>,
}

/// A cluster that was written.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Created {
    /// Its summary.
    pub restored: Restored,
    /// Whether it skips revisions. It always does, unless an earlier release has restored its first member.
    pub is_revision_raised: bool,
    /// Its accounts, which include any that the former cluster has deleted or changed since.
    pub accounts: Vec<(AccountName, Account)>,
    /// The directories that hold the old data.
    pub set_aside: Vec<PathBuf>,
    /// How long after its start it grants no locks, in milliseconds.
    pub lock_wait_ms: u64,
    /// How long after its start it grants no partitions, in milliseconds.
    pub partition_wait_ms: u64,
    /// See [`Source::warnings`].
    pub warnings: Vec<String>,
}

/// Restores some or all of the initial members, which are the new cluster's voters. Calls `read` after the first checks.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore_members(
    read: impl FnOnce() -> Result<Backup, RestoreFailure>,
    (configs, choice): (&[Config], Choice),
    prober: &Prober,
    options: Options,
) -> Result<Created, RestoreFailure> {
    check_configs(configs)?;
    for config in configs {
        check_directory(&config.node.data_dir)?;
    }
    let first = &configs[0].cluster;
    let backup = (read()?.state, first.name.to_string());
    let source =
        Source::of_backup(backup, choice.cluster_id, prober, options).await.map_err(refused)?;
    let cluster = NewCluster {
        members_hash: members_hash(&first.initial_members),
        voters: voters(configs),
        ..NewCluster::of(source, choice)?
    };
    let members: Vec<_> = configs.iter().map(|it| (it.node.id, &*it.node.data_dir)).collect();
    cluster.restore(&members, &[]).await
}

/// Restores a cluster whose only member is in `dir`. Without a configuration, as for an embedded node, it keeps the backup's
/// cluster name. The configurations after the first are those of coordinators that will join: their data is set aside.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore_alone(
    read: impl FnOnce() -> Result<Backup, RestoreFailure>,
    (dir, configs): (&Path, &[Config]),
    prober: &Prober,
    options: Options,
) -> Result<Created, RestoreFailure> {
    check_directory(dir)?;
    let mut joiners = Vec::new();
    for config in configs {
        // The files of several machines may name the same path.
        let other = &*config.node.data_dir;
        let is_new = other != dir && joiners.iter().all(|(_, known)| *known != other);
        if is_new && check_directory(other)? {
            joiners.push((config.node.id, other));
        }
    }

    let (Backup { state, origin, .. }, config) = (read()?, configs.first());
    let name = config.map_or(origin.cluster_name, |config| config.cluster.name.to_string());
    let source = Source::of_backup((state, name), None, prober, options).await.map_err(refused)?;
    // With seeds, the configuration has id 0.
    let id = MemberId(config.map_or(0, |config| config.node.id.get()).max(1));
    let address = config.map_or_else(MemberAddress::default, stated_address);
    let voters = [(id, address)].into();
    let cluster = NewCluster { voters, ..NewCluster::of(source, Choice::default())? };
    cluster.restore(&[(id, dir)], &joiners).await
}

/// Writes the only member of a new cluster to an empty simulated disk.
///
/// # Errors
/// Fails if the disk does.
pub async fn write_simulated(
    source: Source,
    identity: Identity,
    (id, address): (MemberId, MemberAddress),
    disk: Arc<dyn Disk>,
) -> Result<(), RestoreError> {
    let revision = RestoreNumbers::of_epoch(&source.state, identity.restore_epoch).revision;
    let beginning = Beginning { identity, revision, keeps_keys: true };
    let cluster =
        NewCluster { voters: [(id, address)].into(), ..NewCluster::named(source, beginning) };
    cluster.write(id, disk, Executor::Tasks).await
}

fn refused(Refusal { reason, remedy }: Refusal) -> RestoreFailure {
    RestoreFailure::ClusterRuns { reason, remedy }
}
