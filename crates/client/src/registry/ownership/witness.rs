//! Notices that a holder on this machine has died, and ends its session, so that its partitions need not wait for the TTL.
//!
//! The proof is the holder's file lock (`run_lock`). It is tried at intervals, because a blocking wait would need a thread for
//! each holder, and could not be cancelled. The interval only decides how soon a death is noticed.
//!
//! Invariant: each death is reported once by each witness. If that fails, the session expires.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs,
    path::Path,
    time::Duration,
};

use quorate_core::{ClusterId, SessionId};
use quorate_platform::{family::Descendants, log};
use tokio::time::sleep;

use super::run_lock::{Orphan, holder_files};

/// The shortest pause between two looks at the directory.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The pause while the directory has no holder.
const PAUSE_IF_EMPTY: Duration = Duration::from_secs(1);
/// The pause grows with the holders. They are all witnesses, so together they notice a death as soon, at a linear cost.
const PAUSE_PER_HOLDER: Duration = Duration::from_millis(20);

/// Calls `end` with the session and the lock of each holder of `cluster` that has a file in `dir`, once it and its descendants
/// are dead.
pub async fn witness<F, E>(
    dir: &Path,
    cluster: ClusterId,
    end: impl Fn(SessionId, String) -> F,
) -> !
where
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    // The files of dead holders that somebody else must clean up.
    let mut left = BTreeSet::new();
    // A running descendant of each dead holder that has one. It may run for days, and a search reads all processes.
    let mut survivors = BTreeMap::new();
    loop {
        let files: BTreeSet<_> = holder_files(dir).collect();
        left.retain(|path| files.contains(path));
        survivors.retain(|path, _| files.contains(path));
        let watched: Vec<_> = files.difference(&left).cloned().collect();
        let pause = match u32::try_from(watched.len()).unwrap_or(u32::MAX) {
            0 => PAUSE_IF_EMPTY,
            holders => PAUSE_MIN.max(PAUSE_PER_HOLDER * holders),
        };

        for orphan in watched.into_iter().filter_map(|path| Orphan::lock(path, true)) {
            let Some((claim, family)) = orphan.claim.as_ref().filter(|it| it.0.cluster == cluster)
            else {
                left.insert(orphan.path.clone());
                continue;
            };
            if survivors.get(&orphan.path).is_some_and(|pid| family.has_running(*pid)) {
                continue;
            }

            let (session, file) = (claim.session, orphan.path.display());
            match family.descendants() {
                Descendants::Gone => left.insert(orphan.path.clone()),
                Descendants::Running(pid) => {
                    if survivors.insert(orphan.path.clone(), pid).is_none() {
                        let pid = pid.as_raw_nonzero().get();
                        log::info!(%session, %file, pid, "a holder on this machine is dead, but a process that it started is running");
                    }
                    continue;
                }
                Descendants::Unknown => {
                    log::info!(%session, %file, "cannot see the processes of a dead holder; its session will expire");
                    left.insert(orphan.path.clone());
                    continue;
                }
            };
            match end(session, claim.lock.clone()).await {
                Ok(()) => {
                    log::info!(%session, %file, "a holder on this machine is dead; its session has ended");
                    drop(fs::remove_file(&orphan.path));
                }
                Err(error) => {
                    log::warn!(%session, %file, %error, "cannot end the session of a dead holder; it will expire");
                }
            }
        }
        sleep(pause).await;
    }
}
