//! Stops a member that the user restarted with `quorate serve` when its `quorate dev` ends.
//!
//! Such a member is no child of `dev`, so two file locks replace the pipe and the exit status. The
//! operating system releases them however a process exits.
//! - `dev` locks `DIR/dev.lock`. A member that finds it locked stops when it is released.
//! - The member locks its configuration file. `dev` runs on for such a member, and waits for it before it removes the data.

use std::{
    fs::{self, File},
    io,
    path::Path,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_platform::log;
use rustix::{
    fs::{FlockOperation, flock},
    io::{Errno, retry_on_intr},
};
use tokio::{sync::oneshot, time};

use super::layout::{self, Layout, MEMBERS};

const LOCK_FILE: &str = "dev.lock";
/// Longer than a member's own shutdown timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The lock that shows that `dev` runs.
pub(super) struct Lifeline(File);

impl Lifeline {
    pub(super) fn hold(layout: &Layout) -> Result<Self> {
        let path = layout.dir.join(LOCK_FILE);
        let file =
            File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        flock(&file, FlockOperation::NonBlockingLockExclusive).with_context(|| {
            format!("cannot lock {}; does another `quorate dev` use it?", path.display())
        })?;
        Ok(Self(file))
    }

    /// Returns whether no restarted member runs, so that `dev` can end. A member that starts from then on is independent of
    /// it, unless the data is about to be removed.
    pub(super) fn end_if_unused(&self, layout: &Layout) -> bool {
        // While these stay open, no member can attach.
        let configs: Vec<_> = layout.members.iter().flat_map(|it| File::open(&it.file)).collect();
        if configs.iter().any(has_member) {
            return false;
        }

        if !layout.is_temporary()
            && let Err(error) = flock(&self.0, FlockOperation::Unlock)
        {
            log::warn!(%error, "cannot unlock {LOCK_FILE}; coordinators that start now will stop again");
        }
        true
    }

    /// Stops the restarted members, and waits until they have exited.
    pub(super) async fn release(self, layout: &Layout) {
        let configs: Vec<_> = layout.members.iter().map(|it| (it, File::open(&it.file))).collect();
        if layout.is_temporary() {
            // A member that starts too late to attach must not start at all. `Layout::close` reports what is left.
            layout.members.iter().for_each(|it| drop(fs::remove_file(&it.file)));
        }

        drop(self.0);
        for (member, file) in configs {
            let Ok(file) = file else { continue };
            let exited = async {
                while has_member(&file) {
                    time::sleep(POLL_INTERVAL).await;
                }
            };
            if time::timeout(STOP_TIMEOUT, exited).await.is_err() {
                log::warn!(member = %member.id(), "a restarted coordinator did not stop; end its process");
            }
        }
    }
}

/// If `config` belongs to a running `dev`, returns a channel that closes when that ends.
pub(crate) fn attach(config: &Path) -> io::Result<Option<oneshot::Receiver<()>>> {
    let Some(lock) = lock_of(config) else { return Ok(None) };
    // The caller reports a configuration that cannot be read.
    let Ok(config) = File::open(config) else { return Ok(None) };
    // A second copy of a member fails later, with a clear error about its ports.
    retry_on_intr(|| flock(&config, FlockOperation::LockShared))?;
    if flock(&lock, FlockOperation::NonBlockingLockShared) != Err(Errno::WOULDBLOCK) {
        return Ok(None);
    }
    // The lock must last until this process exits.
    std::mem::forget(config);

    let (ended, receiver) = oneshot::channel();
    thread::Builder::new().name("dev".to_owned()).spawn(move || {
        if let Err(error) = retry_on_intr(|| flock(&lock, FlockOperation::LockShared)) {
            log::warn!(%error, "cannot wait for `quorate dev`");
        }
        drop(ended);
    })?;
    Ok(Some(receiver))
}

fn lock_of(config: &Path) -> Option<File> {
    let config = config.canonicalize().ok()?;
    let dir = config.parent()?;
    (1..=MEMBERS).find(|id| layout::file(dir, *id) == config)?;
    File::open(dir.join(LOCK_FILE)).ok()
}

/// Returns whether a restarted member has locked this configuration file. If not, locks it until it is closed.
fn has_member(config: &File) -> bool {
    flock(config, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout::Features;

    #[test]
    fn a_member_that_starts_while_dev_ends_runs_on_if_its_data_stays() {
        let kept = tempfile::tempdir().unwrap();
        for dir in [Some(kept.path()), None] {
            let layout = Layout::open(dir, Some(0), Features::default()).unwrap();
            let lifeline = Lifeline::hold(&layout).unwrap();
            assert!(lifeline.end_if_unused(&layout));

            let is_attached = attach(&layout.members[0].file).unwrap().is_some();
            assert_eq!(is_attached, layout.is_temporary());
        }
    }

    #[tokio::test]
    async fn no_member_starts_on_data_that_is_about_to_be_removed() {
        let layout = Layout::open(None, Some(0), Features::default()).unwrap();
        Lifeline::hold(&layout).unwrap().release(&layout).await;
        assert!(layout.members.iter().all(|it| !it.file.exists()));
    }
}
