//! A node for tests, whose data directory ends with it.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
};

use super::Node;
use crate::Error;

/// A new directory that only this user can read. It is removed when dropped.
pub(super) struct TemporaryDir(PathBuf);

impl Node {
    /// Starts a cluster of one for a test or an experiment, on a free port of the loopback address. Its data is in a new
    /// temporary directory, which is removed when the node is shut down or dropped.
    ///
    /// Keep the node in a variable, since its clients fail once it is dropped.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), quorate::Error> {
    /// let node = quorate::Node::temporary().await?;
    /// node.client().put("orders/17", "paid").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails with [`Error::Start`].
    pub async fn temporary() -> Result<Self, Error> {
        let dir = TemporaryDir::create()?;
        let mut node = Self::builder("temporary", &dir.0).listen("127.0.0.1:0").start().await?;
        node.temporary = Some(dir);
        Ok(node)
    }
}

impl TemporaryDir {
    fn create() -> Result<Self, Error> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        loop {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let path =
                std::env::temp_dir().join(format!("quorate-{}-{number}", std::process::id()));
            match DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => return Ok(Self(path)),
                // A process with the same id has left it, or runs in another container.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    return Err(Error::Start(format!("cannot create {}: {error}", path.display())));
                }
            }
        }
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove a temporary data directory");
        }
    }
}
