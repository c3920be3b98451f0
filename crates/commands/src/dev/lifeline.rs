//! Stops a member that the user restarted with `quorate serve` when its `quorate dev` ends.
//!
//! Such a member is no child of `dev`, so two file locks replace the pipe and the exit status. The
//! operating system releases them however a process exits.
//! - `dev` locks `DIR/dev.lock`. A member that finds it locked stops when it is released.
//! - The member locks its configuration file. `dev` waits for that before it removes the data.

use std::{fs::File, io, path::Path, thread, time::Duration};

use anyhow::{Context as _, Result};
use quorate_replica::log;
use rustix::{
    fs::{FlockOperation, flock},
    io::{Errno, retry_on_intr},
};
use tokio::{sync::oneshot, time};

use super::layout::{self, Layout, MEMBERS};

const LOCK_FILE: &str = "dev.lock";
/// Longer than a member's own shutdown timeout.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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

    /// Stops the restarted members, and waits until they have exited.
    pub(super) async fn release(self, layout: &Layout) {
        drop(self.0);
        for member in &layout.members {
            let Ok(file) = File::open(&member.file) else { continue };
            let exited = async {
                while is_locked(&file) {
                    time::sleep(POLL_INTERVAL).await;
                }
            };
            if time::timeout(STOP_TIMEOUT, exited).await.is_err() {
                log::warn!(member = %member.id(), "a restarted member did not stop; end its process");
            }
        }
    }
}

/// If `config` belongs to a running `dev`, returns a channel that closes when that ends.
pub(crate) fn attach(config: &Path) -> io::Result<Option<oneshot::Receiver<()>>> {
    let Some(lock) = lock_of(config).filter(is_locked) else { return Ok(None) };
    let config = File::open(config)?;
    // A second copy of a member fails later, with a clear error about its ports.
    if flock(&config, FlockOperation::NonBlockingLockExclusive).is_ok() {
        // The lock must last until this process exits.
        std::mem::forget(config);
    }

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

fn is_locked(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
}
