//! The disk abstraction: ordered databases with a sync operation, two small slots and a journal
//! that are overwritten in place, and small files that are replaced atomically.
//!
//! Invariant: a database is written once and synced as a whole. After that, only copies of it are
//! opened.

pub(crate) mod aside;
mod directory;
mod engine;
mod locked;
mod memory;
mod opener;
mod panics;
mod reserve;
mod sled;
mod small_files;
mod space;

use std::{io, sync::Arc};

use bytes::Bytes;

#[doc(hidden)]
pub use aside::{begin_archive, finish_archive};
pub use aside::{check_unused, set_aside};
pub use directory::Directory;
pub use memory::MemoryDisk;
pub use sled::{SledDisk, SledOptions};
#[doc(hidden)]
pub use space::{Measurement, Space};

pub(crate) use self::space::NoSpace;
use crate::error::OpenError;

/// The log database that begins at index 0, and the only one of the in-place layout.
pub(crate) const LOG: &str = "log";
/// The checkpoint database of the in-place layout.
pub(crate) const STATE: &str = "state";
/// The folder with the checkpoint files.
pub(crate) const CHECKPOINTS: &str = "checkpoints";

/// Returns the name of the log database whose first entry has index `first`.
pub(crate) fn log_name(first: u64) -> String {
    if first == 0 { LOG.to_owned() } else { format!("{LOG}.{first:020}") }
}

/// Returns the first index of the log database with this name, or `None` for any other name.
pub(crate) fn log_first(name: &str) -> Option<u64> {
    let first = name.split_once('.').map_or(Some(0), |(_, number)| number.parse().ok())?;
    (log_name(first) == name).then_some(first)
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the database is closed")
}

/// A key with its value.
pub type KeyValue = (Bytes, Bytes);

/// An ordered database of small values (see [`VALUE_BYTES_MAX`]). Keys that begin with a capital
/// letter are kept apart: a scan covers either those keys or the others.
pub trait Database: Send + Sync {
    /// Sets a key. It is visible to every later read, and durable after the next
    /// [`Database::sync`].
    ///
    /// # Errors
    /// Fails on an I/O error. The key may or may not have been set.
    fn put(&self, key: &[u8], value: Bytes) -> io::Result<()>;

    /// Returns the value of a key, or `None` if it is missing.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Returns the first `limit` pairs with keys in `from..to`, in order. Either both bounds begin
    /// with a capital letter, or neither does.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<KeyValue>>;

    /// Makes all earlier writes durable (fsync).
    ///
    /// # Errors
    /// Fails on an I/O error. Writes since the last sync may or may not be durable.
    fn sync(&self) -> io::Result<()>;

    /// Releases the files and the lock. All later operations fail. Idempotent.
    fn close(&self);
}

/// The largest value stored in a [`Database`]. With 8 MiB segments, sled writes a node (up to about
/// 20 values) larger than 2 MiB to a separate file, which the fsync of its main file would not
/// cover.
pub const VALUE_BYTES_MAX: usize = 80 << 10;

/// One of the two slots of the durability record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// The first slot.
    A,
    /// The second slot.
    B,
}

/// Size of a slot.
pub const SLOT_BYTES: usize = 4096;

/// The persistent storage of one coordinator: databases, slots, a journal and small files.
pub trait Disk: Send + Sync {
    /// Locks the disk, and returns its databases and checkpoint files.
    ///
    /// # Errors
    /// Fails with [`OpenError`] if the disk is locked or unreadable.
    fn directory(&self) -> Result<Arc<dyn Directory>, OpenError>;

    /// Returns whether a database exists.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// Returns `None` if a slot was never written, or else its contents, of length [`SLOT_BYTES`].
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn read_slot(&self, slot: Slot) -> io::Result<Option<Bytes>>;

    /// Overwrites a slot in place with at most [`SLOT_BYTES`]; durable when it returns. A crash may
    /// corrupt this slot, but never the other one.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn write_slot(&self, slot: Slot, bytes: &[u8]) -> io::Result<()>;

    /// Reads the whole journal. Returns `None` if it was never created.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn read_journal(&self) -> io::Result<Option<Bytes>>;

    /// Creates or replaces the journal with `content`; durable when it returns. A crash may leave
    /// only part of it.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn create_journal(&self, content: &[u8]) -> io::Result<()>;

    /// Overwrites a range of the journal in place; durable when it returns. After a crash, each
    /// 512-byte sector of the range has either its old or its new content. A range beyond the end
    /// extends the journal.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn write_journal(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Reads a small file. Returns `None` if it is missing.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn read_file(&self, name: &str) -> io::Result<Option<Bytes>>;

    /// Replaces a small file atomically; durable when it returns.
    ///
    /// # Errors
    /// Fails on an I/O error.
    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
}
