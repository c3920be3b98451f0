//! What the `quorate` command needs for restores, recoveries and offline backups. Not part of the released API.

use std::path::Path;

use quorate_core::MemberId;
pub use quorate_storage::internal::DataDir;
use quorate_storage::{Backup, MemberAddress};

pub use super::survivor::{RunningMember, Survivor, SurvivorError};
use super::{
    Choice, NewCluster, RestoreFailure, Restored, check_configs, check_empty, identity,
    stated_address, voters,
};
use crate::{bootstrap::members_hash, config::Config};

/// The revision at which the new cluster continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbering {
    /// The saved revision.
    Kept,
    /// The saved revision plus one billion, for etcd's clients.
    Raised,
}

/// Restores some or all of the initial members, which are the new cluster's voters. Calls `read` after the first checks.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore_members(
    read: impl FnOnce() -> Result<Backup, RestoreFailure>,
    configs: &[Config],
    choice: Choice,
    numbering: Numbering,
) -> Result<Restored, RestoreFailure> {
    check_configs(configs)?;
    configs.iter().try_for_each(|config| check_empty(&config.node.data_dir))?;
    let (state, first) = (read()?.state, &configs[0].cluster);
    let identity = identity(&state, choice, numbering)?;
    let cluster = NewCluster {
        members_hash: members_hash(&first.initial_members),
        voters: voters(configs),
        ..NewCluster::of(state, first.name.to_string(), identity, numbering)
    };
    let members: Vec<_> = configs.iter().map(|it| (it.node.id, &*it.node.data_dir)).collect();
    cluster.restore(&members).await
}

/// Restores a cluster whose only member is in `dir`. Without a configuration, as for an embedded node, it keeps the backup's
/// cluster name. The directories of the `joining` members are only checked.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore_alone(
    read: impl FnOnce() -> Result<Backup, RestoreFailure>,
    (dir, config): (&Path, Option<&Config>),
    joining: &[Config],
    numbering: Numbering,
) -> Result<Restored, RestoreFailure> {
    check_empty(dir)?;
    joining.iter().try_for_each(|config| check_empty(&config.node.data_dir))?;
    let Backup { state, origin, .. } = read()?;
    let identity = identity(&state, Choice::default(), numbering)?;
    let name = config.map_or(origin.cluster_name, |config| config.cluster.name.to_string());
    // With seeds, the configuration has id 0.
    let id = MemberId(config.map_or(0, |config| config.node.id.get()).max(1));
    let address = config.map_or_else(MemberAddress::default, stated_address);
    let voters = [(id, address)].into();
    NewCluster { voters, ..NewCluster::of(state, name, identity, numbering) }
        .restore(&[(id, dir)])
        .await
}
