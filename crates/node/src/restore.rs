//! Makes a new cluster offline, from a backup or from the data of a surviving member.
//!
//! ```text
//! configurations: of one cluster, ids and directories of their own, without a member's data
//!   -> backup: read whole and checked
//!   -> state: new cluster id, larger restore epoch, sessions ended; for etcd's API, a raised revision
//!   -> staged in each directory -> committed in each
//! ```
//!
//! Invariants: nothing is written before everything was checked; all members are given the same
//! cluster id, which was never used before, and the same state. Members that are restored apart
//! from the others must be given the same backup, cluster id and restore epoch, and must all raise
//! the revision or all keep it; the cluster id is checked against these. Must not know about command lines.

#[doc(hidden)]
pub mod internal;
mod survivor;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_core::{
    ClusterId, Command, Identity, Kind, MemberId, RestoreEpoch, Revision, Stamp, State,
    Transaction, apply, internal::etcd::with_raised_revision,
};
use quorate_storage::{
    Backup, BackupError, Executor, MemberAddress, NodeIdentity, Options, RestoreError, SledDisk,
    SledOptions, backup,
    internal::{DataDir, is_vacant},
};

use self::internal::Numbering;
use crate::{
    bootstrap::former_clusters,
    clock::{Clock as _, SystemClock},
    config::Config,
    seeds::FOUNDING_FILE,
};

/// What the restored cluster is called, beyond what the configurations say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Choice {
    /// None: drawn at random. The upper part says which backup it was drawn for.
    pub cluster_id: Option<ClusterId>,
    /// None: the larger one of the backup's + 1 and the seconds since 1970.
    pub restore_epoch: Option<RestoreEpoch>,
}

/// What was restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster.
    pub identity: Identity,
    /// The revision at which it goes on.
    pub revision: Revision,
    /// How many records it has.
    pub records: usize,
    /// How many accounts go on, with their roles and tokens.
    pub accounts: usize,
    /// The members that were restored, in the order in which they were given.
    pub members: Vec<MemberId>,
    /// Initial members that were not given: they must be restored apart.
    pub missing: Vec<MemberId>,
}

/// Why a cluster was not restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreFailure {
    /// The backup.
    #[error("{}: {source}", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: BackupError,
    },
    /// The configurations, or what was chosen, make no cluster.
    #[error("{0}")]
    Configuration(String),
    /// There is something where data would be written. Nothing was.
    #[error("{} is not empty: a backup can be restored only into an empty data directory", .0.display())]
    NotEmpty(PathBuf),
    /// A directory cannot be read. Nothing was written.
    #[error("{}: {source}", path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// A directory cannot be locked or written.
    #[error("restoring member {member} into {}: {source}", dir.display())]
    Write {
        /// The member.
        member: MemberId,
        /// Its directory.
        dir: PathBuf,
        /// What happened.
        source: RestoreError,
        /// The directories that hold something now and must be deleted before another try.
        written: Vec<PathBuf>,
    },
}

/// Reads a backup and checks all of it.
///
/// # Errors
/// [`RestoreFailure::Backup`].
pub fn read_backup(path: &Path) -> Result<Backup, RestoreFailure> {
    let opened = File::open(path).map_err(BackupError::Io);
    let read = opened.and_then(|file| backup::read(io::BufReader::with_capacity(1 << 20, file)));
    read.map_err(|source| RestoreFailure::Backup { path: path.to_owned(), source })
}

/// Restores the members with these configurations, all or nothing as far as the disks allow.
/// Within a tokio runtime; blocks now and then.
///
/// # Errors
/// [`RestoreFailure`].
pub async fn restore(
    path: &Path,
    configs: &[Config],
    choice: Choice,
) -> Result<Restored, RestoreFailure> {
    internal::restore_members(|| read_backup(path), configs, choice, Numbering::Kept).await
}

/// Like [`restore`], for a cluster that serves etcd's API: it continues a billion revisions after the
/// backup, so that no client resumes in a different past. Keys keep their revisions.
///
/// # Errors
/// [`RestoreFailure`].
#[doc(hidden)]
pub async fn restore_raised(
    path: &Path,
    configs: &[Config],
    choice: Choice,
) -> Result<Restored, RestoreFailure> {
    internal::restore_members(|| read_backup(path), configs, choice, Numbering::Raised).await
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
    /// The clusters that it replaces.
    former: Vec<ClusterId>,
    state: State,
}

impl NewCluster {
    /// A cluster without members that continues from `state`.
    fn of(state: State, name: String, identity: Identity, numbering: Numbering) -> Self {
        let former = vec![state.identity().cluster_id];
        let state = match numbering {
            Numbering::Kept => state.restored(identity),
            Numbering::Raised => with_raised_revision(at_restore(state.restored(identity))),
        };
        Self { name, members_hash: 0, voters: BTreeMap::new(), former, state }
    }

    /// Writes these members into vacant directories. None is committed before all are staged.
    async fn restore(&self, members: &[(MemberId, &Path)]) -> Result<Restored, RestoreFailure> {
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
            tracing::info!(member = %member.0, %cluster, "restored");
        }
        Ok(self.summary(members.iter().map(|(id, _)| *id).collect()))
    }

    async fn stage(&self, member_id: MemberId, dir: &DataDir) -> Result<(), RestoreError> {
        let Identity { cluster_id, restore_epoch } = self.state.identity();
        let identity = NodeIdentity {
            member_id,
            cluster_id,
            restore_epoch,
            cluster_name: self.name.clone(),
            members_hash: self.members_hash,
            initialized: true,
        };
        let disk = Arc::new(SledDisk::new(dir.staging(), SledOptions::default())?);
        former_clusters::write(&*disk, &self.former)?;
        let (options, state) = (Options::default(), self.state.clone());
        quorate_storage::restore(disk, options, Executor::Threads, &identity, &self.voters, state)
            .await
    }

    fn summary(&self, members: Vec<MemberId>) -> Restored {
        let state = &self.state;
        Restored {
            identity: state.identity(),
            revision: state.revision(),
            records: state.len(),
            accounts: state.records_of(Kind::Account).count(),
            missing: self.voters.keys().copied().filter(|id| !members.contains(id)).collect(),
            members,
        }
    }
}

/// All must be members of one cluster, each with an id and a directory of its own.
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

fn identity(
    state: &State,
    choice: Choice,
    numbering: Numbering,
) -> Result<Identity, RestoreFailure> {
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
    let drawn_for = fingerprint(state, restore_epoch, numbering);
    let (other, first_restore) = match numbering {
        Numbering::Kept => (Numbering::Raised, "raised the revision, but this one would not"),
        Numbering::Raised => (Numbering::Kept, "kept the revision, but this one would raise it"),
    };
    let cluster_id = match choice.cluster_id {
        None => draw(drawn_for, before.cluster_id),
        Some(id) if is_drawn_for(id, drawn_for) && id != before.cluster_id => id,
        Some(id) if is_drawn_for(id, fingerprint(state, restore_epoch, other)) => {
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
    Ok(Identity { cluster_id, restore_epoch })
}

/// The upper part of a new cluster's id, which says of what it was restored: members that are restored
/// apart from each other must begin with the same state, or they would never agree again.
fn fingerprint(state: &State, restore_epoch: RestoreEpoch, numbering: Numbering) -> u64 {
    // 2^64 / the golden ratio: every bit of both numbers reaches the upper half.
    let mixed = state.hash().0 ^ restore_epoch.get().rotate_left(32);
    fingerprint_of(ClusterId(mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        ^ u64::from(numbering == Numbering::Raised)
}

/// What of a fingerprint is in an id that is drawn now.
const FINGERPRINT_BITS: u64 = (1 << 21) - 1;

fn fingerprint_of(id: ClusterId) -> u64 {
    id.get() >> 32
}

/// The first release drew ids of 64 bits, with the whole fingerprint.
fn is_drawn_for(id: ClusterId, fingerprint: u64) -> bool {
    [fingerprint, fingerprint & FINGERPRINT_BITS].contains(&fingerprint_of(id))
}

/// An id of 53 bits: JavaScript has no larger whole numbers.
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
