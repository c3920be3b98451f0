//! Ends the session of a copy's previous run, where a file lock proves that run dead.
//!
//! An embedded copy locks a file in its data directory for as long as it may own shards, and
//! publishes the lock's identity as a worker label. Whoever holds the same lock later knows that the
//! worker has stopped acting.
//!
//! The identity is the kernel's boot id with the open file's device and inode, and is never read from
//! the directory. So a copied directory, another machine and a reboot all prove nothing. A forked
//! child inherits the lock, which stays held until the child has ended or called `exec`. A clone of a
//! running virtual machine cannot be told from the original; it also duplicates a Raft member.
//!
//! The cluster counts only expired sessions as crashes. So a copy that keeps crashing stops taking
//! over, and the crash loop policy can find the shard that kills it.

use std::{fs::File, io, path::Path};

use quorate_client::{Client, Error, FoundWorker, Reason, WorkerProfile};
use quorate_core::{MemberId, Name};
use quorate_platform::{lease_time, lock_identity, private, try_lock};

const LABEL: &str = "quorate.lock";
/// Holds `CRASHES@SECONDS`: the consecutive short runs before this one, and its start since the boot.
const RUN_LABEL: &str = "quorate.run";
const SHORT_RUN_S: u64 = 60;
const CRASHES_MAX: u64 = 5;

/// The lock of one set in one data directory.
pub(super) struct RunLock {
    identity: String,
    _file: File,
}

impl RunLock {
    /// Returns `None` if the lock is held, or has no identity on this platform.
    pub(super) fn acquire(dir: &Path, member: MemberId, set: &Name) -> io::Result<Option<Self>> {
        let file = private::options().open(dir.join(format!("shards-{set}.lock")))?;
        let identity = if try_lock(&file)? { lock_identity(&file) } else { None };
        // The member guards against file systems whose inode numbers are not unique.
        Ok(identity.map(|it| Self { identity: format!("{it}/{member}/{set}"), _file: file }))
    }

    /// Ends the sessions of the lock's former holders, and labels `profile` as its current one.
    pub(super) async fn take_over(
        &self,
        client: &Client,
        profile: &mut WorkerProfile,
    ) -> Result<(), Error> {
        let (now_s, mut crashes) = (lease_time().as_secs(), 0);
        for FoundWorker { name: worker, worker: record, .. } in client.list_workers().await?.value {
            let was_holder = record.value.labels.get(LABEL) == Some(&self.identity);
            let Some(session) = record.value.session.filter(|_| was_holder) else { continue };
            let run = record.value.labels.get(RUN_LABEL);
            crashes = run.and_then(|run| short_runs(run, now_s)).unwrap_or(0);
            if crashes > CRASHES_MAX {
                tracing::warn!(%worker, crashes, "this copy keeps crashing; letting its session expire");
                continue;
            }
            tracing::info!(%worker, %session, "the previous run is dead; ending its session");
            if let Err(error) = client.end_session(session).await
                && error.reason() != Some(Reason::SessionExpired)
            {
                return Err(error);
            }
        }
        profile.labels.insert(LABEL.to_owned(), self.identity.clone());
        profile.labels.insert(RUN_LABEL.to_owned(), format!("{crashes}@{now_s}"));
        Ok(())
    }
}

/// Counts the consecutive short runs up to the one with this label. `None` if that one was long.
fn short_runs(label: &str, now_s: u64) -> Option<u64> {
    let (before, started_s) = label.split_once('@')?;
    let is_short = now_s.saturating_sub(started_s.parse().ok()?) < SHORT_RUN_S;
    before.parse::<u64>().ok()?.checked_add(1).filter(|_| is_short)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acquire(dir: &Path) -> Option<RunLock> {
        RunLock::acquire(dir, MemberId(1), &Name::new("carts").unwrap()).unwrap()
    }

    #[test]
    fn a_long_run_resets_the_count_of_crashes() {
        assert_eq!([159, 160].map(|now_s| short_runs("2@100", now_s)), [Some(3), None]);
    }

    #[test]
    fn only_the_same_file_after_its_last_holder_has_the_same_identity() {
        let [dir, copied, linked] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let file = |dir: &tempfile::TempDir| dir.path().join("shards-carts.lock");
        let Some(RunLock { identity, _file: held }) = acquire(dir.path()) else {
            return assert!(quorate_platform::boot_time().is_none(), "Linux has identities");
        };
        std::fs::copy(file(&dir), file(&copied)).unwrap();
        assert_ne!(acquire(copied.path()).unwrap().identity, identity);
        std::fs::hard_link(file(&dir), file(&linked)).unwrap();
        assert!(acquire(linked.path()).is_none());

        // A fork duplicates the descriptor in the same way.
        let inherited = held.try_clone().unwrap();
        drop(held);
        assert!(acquire(dir.path()).is_none());
        drop(inherited);
        let successor = acquire(dir.path()).unwrap();
        assert_eq!(successor.identity, identity);

        std::fs::remove_file(file(&dir)).unwrap();
        assert_ne!(acquire(dir.path()).unwrap().identity, identity, "its holder is alive");
    }
}
