//! The databases and the immutable files of a locked [`Disk`](super::Disk).
//!
//! Paths are relative to the data directory, with `/` between a folder and a name.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;

use super::{Database, Space};
use crate::error::OpenError;

/// A data directory, locked against other processes until it is closed or dropped.
pub trait Directory: Send + Sync {
    /// Lists the names in a folder, sorted. `""` is the directory itself; a missing folder is
    /// empty.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Writes a file atomically; durable when it returns. A crash may leave `PATH.new`.
    fn write(&self, path: &str, parts: &[Bytes]) -> io::Result<()>;

    /// Reads a file, or the part of `range` that lies within it. Returns `None` if the file is
    /// missing.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Option<Bytes>>;

    /// Removes these files and databases, ignoring missing ones; durable when it returns. A crash
    /// may leave any part of each.
    fn remove(&self, paths: &[String]) -> io::Result<()>;

    /// Creates a database. Until its [`Database::sync`] has returned, a crash may leave any part of
    /// it, so it must not be opened again.
    fn create(&self, name: &str) -> io::Result<Arc<dyn Database>>;

    /// Makes a database that another process has written durable as it is, without opening it.
    fn sync(&self, name: &str) -> io::Result<()>;

    /// Opens a temporary copy of a database for reading. The original is not changed.
    fn open_copy(&self, name: &str) -> Result<Arc<dyn Database>, OpenError>;

    /// Returns the directory's free-space tracker.
    fn space(&self) -> Arc<Space> {
        Arc::default()
    }

    /// Releases the lock. All later operations fail. Idempotent.
    fn close(&self);
}
