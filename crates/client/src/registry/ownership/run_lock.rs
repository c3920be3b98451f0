//! The file lock that proves to others on this machine that a holder is dead (guarantee 38).
//!
//! A holder locks a file of its own for as long as it may act, and writes its session there. A new run looks for free locks when
//! it starts, and [`super::witness`] while it runs. The proof has three parts:
//!
//! - The lock is free, so the holder has stopped. The file names itself: the kernel's boot id, with its device and inode. So a
//!   copy, another machine and a reboot all prove nothing. A clone of a running virtual machine cannot be told from the original.
//! - No process that the holder has started is running ([`Family`]). While one is, or if that is unknown, the session expires.
//! - The session has declared the same lock, which the cluster checks. So a file that names another session ends nothing.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_core::{ClusterId, SessionId, internal::status::Abilities};
use quorate_platform::{
    family::{Descendants, Family},
    lock_identity, log, private, try_lock,
};
use serde::{Deserialize, Serialize};

use super::{
    Ownership,
    calls::{declare, end_dead},
    witness::witness,
};
use crate::client::Client;

const EXTENSION: &str = "holder";
const SCOPE_CHARS_MAX: usize = 200;
/// Files of this age are examined whatever their scope, so that those of programs that never return do not pile up.
const OLD: Duration = Duration::from_secs(24 * 3_600);

/// The content of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The holder's [`RunLock::id`].
    pub(super) lock: String,
    pub(super) cluster: ClusterId,
    pub(super) session: SessionId,
}

/// The lock of one holder. Keep it until the holder can no longer act.
#[derive(Debug)]
pub struct RunLock {
    path: PathBuf,
    /// How the names of the files begin whose holders do the same work.
    prefix: String,
    file: File,
    /// The identity of the file, a space, and the family of this process.
    pub(super) id: String,
}

impl RunLock {
    /// Locks a new file in `dir`, or else in this user's directory for such files. `scope` names the holder's work.
    /// Returns `None` where that proves nothing, and after logging a failure.
    #[must_use]
    pub fn acquire(client: &Client, dir: Option<&Path>, scope: &str) -> Option<Arc<Self>> {
        let dir = match dir {
            Some(dir) => Ok(Some(dir.to_owned())),
            // A simulated program has no files.
            None if client.link().embedding.in_process.is_some() => Ok(None),
            None => private::run_dir(),
        };
        let lock = dir.and_then(|dir| dir.map_or(Ok(None), |dir| Self::create(&dir, scope)));
        let lock = lock.inspect_err(|error| {
            log::warn!(scope, %error, "cannot lock a file, so a restart after a crash waits for the TTL; set QUORATE_RUN_DIR");
        });
        lock.ok().flatten().map(Arc::new)
    }

    fn create(dir: &Path, scope: &str) -> io::Result<Option<Self>> {
        let plain =
            |it: char| if it.is_ascii_alphanumeric() || "._-".contains(it) { it } else { '-' };
        let prefix: String = scope.chars().take(SCOPE_CHARS_MAX).map(plain).chain(['@']).collect();
        let path = dir.join(format!("{prefix}{:016x}.{EXTENSION}", rand::random::<u64>()));
        let Some(family) = Family::of_this_process() else {
            log::info!(
                scope,
                "cannot track the child processes, so a failover after a crash waits for the TTL"
            );
            return Ok(None);
        };
        let file = private::options().create_new(true).open(&path)?;
        let mut lock = Self { path, prefix, file, id: String::new() };
        let Some(identity) = lock_identity(&lock.file) else { return Ok(None) };
        lock.id = format!("{identity} {family}");
        Ok(try_lock(&lock.file)?.then_some(lock))
    }

    /// Makes this the lock of a session that is no worker's. Call it before the session holds anything.
    pub async fn declare(&self, client: &Client, session: SessionId) {
        self.record(client, session);
        let mut abilities = Abilities::default();
        abilities.run_lock.clone_from(&self.id);
        if let Err(error) = declare(client, session, &abilities).await {
            log::info!(%session, %error, "cannot declare the lock file, so a failover after a crash waits for the TTL");
        }
    }

    /// Writes the holder's session to the file. The session must also declare [`RunLock::id`].
    pub(super) fn record(&self, client: &Client, session: SessionId) {
        let Some(cluster) = client.watermark().cluster_id() else { return };
        let claim = Claim { lock: self.id.clone(), cluster, session };
        let claim = serde_json::to_vec(&claim).expect("it has no map");
        // No fsync: the claim is void after a reboot.
        if let Err(error) = self.file.set_len(0).and_then(|()| self.file.write_all_at(&claim, 0)) {
            log::warn!(path = %self.path.display(), %error, "cannot write the lock file, so a restart after a crash waits for the TTL");
        }
    }

    /// Says that the holder's session has ended, so that the file is deleted with this value.
    pub fn clear(&self) {
        // A claim that stays is cleaned up by the next run.
        drop(self.file.set_len(0));
    }

    /// Ends the sessions of dead holders of this scope. The client must have had a response. A session that cannot be
    /// ended expires.
    pub async fn end_dead_sessions(&self, client: &Client) {
        let Some(cluster) = client.watermark().cluster_id() else { return };
        for Orphan { path, claim, is_old, _lock } in self.orphans() {
            let is_done = match claim {
                Some((Claim { lock, session, cluster: of }, family))
                    if of == cluster && family.descendants() == Descendants::Gone =>
                {
                    log::info!(%session, "an earlier run is dead; ending its session");
                    let ended = end_dead(client, session, lock).await;
                    ended.inspect_err(|error| log::warn!(%session, %error, "cannot end the session of a dead run")).is_ok()
                }
                other => other.is_none(),
            };
            if is_done || is_old {
                drop(fs::remove_file(path));
            }
        }
    }

    /// Ends the session of any holder of the client's cluster that dies in this directory from now on.
    pub async fn witness(&self, client: &Client) -> ! {
        let Some((dir, cluster)) = self.path.parent().zip(client.watermark().cluster_id()) else {
            std::future::pending::<!>().await
        };
        witness(dir, cluster, |session, lock| end_dead(client, session, lock)).await
    }

    /// Locks the files whose holders are dead, one at a time.
    fn orphans(&self) -> impl Iterator<Item = Orphan> {
        let files = self.path.parent().into_iter().flat_map(holder_files);
        files.filter_map(|path| {
            let name = path.file_name()?.to_str()?;
            let is_peer = name.starts_with(&self.prefix);
            Orphan::lock(path, is_peer)
        })
    }
}

/// Returns the files of all holders in a directory, dead or alive.
pub(super) fn holder_files(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == EXTENSION))
}

/// Makes a worker record its sessions with the lock, and end those of dead runs before it registers.
#[must_use]
pub(super) fn with_run_lock(mut ownership: Ownership, lock: Option<Arc<RunLock>>) -> Ownership {
    ownership.registration.lock = lock;
    ownership
}

/// The file of a holder that is dead, or a copy of a file.
pub(super) struct Orphan {
    pub(super) path: PathBuf,
    /// `None` if the file proves nothing.
    pub(super) claim: Option<(Claim, Family)>,
    is_old: bool,
    _lock: File,
}

impl Orphan {
    /// Locks a file, if nobody holds it. Only an old one is tried unless it `is_wanted`.
    pub(super) fn lock(path: PathBuf, is_wanted: bool) -> Option<Self> {
        let metadata = fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_file)?;
        let is_old = metadata.modified().ok()?.elapsed().is_ok_and(|age| age > OLD);
        // An empty file may be one that is about to be locked.
        let is_due = is_old || (is_wanted && metadata.len() > 0);
        let file = is_due.then(|| File::open(&path).ok())??;
        try_lock(&file).ok()?.then_some(())?;

        let claim = serde_json::from_reader::<_, Claim>(io::BufReader::new(&file)).ok();
        let claim = claim.and_then(|claim| {
            let (identity, family) = claim.lock.split_once(' ')?;
            let family = family.parse().ok()?;
            let is_original = lock_identity(&file)? == identity;
            is_original.then_some((claim, family))
        });
        Some(Self { path, claim, is_old, _lock: file })
    }
}

impl Drop for RunLock {
    fn drop(&mut self) {
        if self.file.metadata().is_ok_and(|it| it.len() == 0) {
            drop(fs::remove_file(&self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{RestoreEpoch, Revision};

    /// Returns whether each file of a dead holder in `dir` proves something.
    fn proofs(dir: &Path, scope: &str) -> Vec<bool> {
        let lock = RunLock::create(dir, scope).unwrap().unwrap();
        lock.orphans().map(|it| it.claim.is_some()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_witness_reports_each_death_in_its_cluster_once() {
        let dir = tempfile::tempdir().unwrap();
        let holder = |cluster, revision| {
            let lock = RunLock::create(dir.path(), "carts").unwrap()?;
            let session = SessionId { restore: RestoreEpoch(0), revision: Revision(revision) };
            let claim = Claim { lock: lock.id.clone(), cluster: ClusterId(cluster), session };
            serde_json::to_writer(&lock.file, &claim).unwrap();
            Some(lock)
        };
        let (Some(_alive), foreign) = (holder(1, 1), holder(2, 2)) else {
            return assert!(quorate_platform::boot_time().is_none(), "Linux has identities");
        };

        let reported = std::cell::RefCell::new(Vec::new());
        let end = async |session: SessionId, _lock: String| {
            reported.borrow_mut().push(session.revision.get());
            if session.revision == Revision(3) { Err("refused") } else { Ok(()) }
        };
        let deaths = async {
            for dying in [foreign, holder(1, 3), holder(1, 4)] {
                drop(dying);
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        };
        tokio::select! {
            biased;
            never = witness(dir.path(), ClusterId(1), &end) => match never {},
            () = deaths => {}
        }
        assert_eq!(*reported.borrow(), [3, 4]);
        assert_eq!(
            holder_files(dir.path()).count(),
            3,
            "only the file of an ended session is deleted"
        );
    }

    #[test]
    fn only_the_same_file_after_its_last_holder_proves_a_death() {
        let [dir, copied, linked] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let Some(lock) = RunLock::create(dir.path(), "carts").unwrap() else {
            return assert!(quorate_platform::boot_time().is_none(), "Linux has identities");
        };
        let session = SessionId { restore: RestoreEpoch(0), revision: Revision(7) };
        let claim = Claim { lock: lock.id.clone(), cluster: ClusterId(1), session };
        serde_json::to_writer(&lock.file, &claim).unwrap();
        let name = lock.path.file_name().unwrap();
        fs::copy(&lock.path, copied.path().join(name)).unwrap();
        fs::hard_link(&lock.path, linked.path().join(name)).unwrap();
        assert_eq!(proofs(copied.path(), "carts"), [false]);
        assert!(proofs(linked.path(), "carts").is_empty());

        // A fork duplicates the descriptor in the same way.
        let inherited = lock.file.try_clone().unwrap();
        drop(lock);
        assert!(proofs(dir.path(), "carts").is_empty());
        drop(inherited);
        assert_eq!(proofs(dir.path(), "carts"), [true]);
        assert!(proofs(dir.path(), "cart").is_empty());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "unused files are deleted");
    }
}
