//! What storage needs of a disk: ordered databases with a barrier, two small slots and a journal
//! that are overwritten in place, and small files that are replaced as a whole.
//!
//! Invariants: writes to one database become durable in order: after a crash each database holds
//! a prefix of what was applied to it, and at least what was applied before its last `sync`.

pub(crate) mod aside;
mod directory;
mod engine;
mod fence;
mod locked;
mod memory;
mod opener;
mod sled;
mod small_files;
mod space;
mod staged;

use std::{io, sync::Arc};

use bytes::Bytes;

#[doc(hidden)]
pub use aside::{begin_archive, finish_archive};
pub use aside::{check_unused, set_aside};
pub use memory::MemoryDisk;
pub use sled::{SledDisk, SledOptions};
#[doc(hidden)]
pub use space::{Measurement, Space};

pub(crate) use self::{directory::Directory, space::NoSpace, staged::Staged};
use crate::error::OpenError;

/// The log database of the in-place layout, and the one that begins at index 0 of the append-only layout.
pub(crate) const LOG: &str = "log";
/// The checkpoint database of the in-place layout.
pub(crate) const STATE: &str = "state";
/// The folder with the checkpoint files of the append-only layout.
pub(crate) const CHECKPOINTS: &str = "checkpoints";

/// The name of the log database that begins with this entry.
pub(crate) fn log_name(first: u64) -> String {
    if first == 0 { LOG.to_owned() } else { format!("{LOG}.{first:020}") }
}

/// The first entry of the log database with this name. None: it is something else.
pub(crate) fn log_first(name: &str) -> Option<u64> {
    let first = name.split_once('.').map_or(Some(0), |(_, number)| number.parse().ok())?;
    (log_name(first) == name).then_some(first)
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the database is closed")
}

/// Changes to a database, applied in order. Those to keys that begin with a capital letter come
/// before the others; each of the two parts is applied all or nothing.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// None deletes.
    pub changes: Vec<(Vec<u8>, Option<Bytes>)>,
}

impl Batch {
    /// Sets a key.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.changes.push((key.into(), Some(value.into())));
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.changes.push((key.into(), None));
    }

    /// Whether nothing changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Applies one change after the other, so that a crash may leave the first ones only. To apply
    /// several at once, sled writes to its file twice and stops all databases of the process meanwhile.
    pub(crate) fn apply_singly(self, db: &dyn Database) -> io::Result<()> {
        self.changes.into_iter().try_for_each(|change| db.apply(Self { changes: vec![change] }))
    }
}

/// A key with its value.
pub type KeyValue = (Bytes, Bytes);

/// An ordered database of small values (see [`VALUE_BYTES_MAX`]). Keys that begin with a capital
/// letter are for what is overwritten often; a scan stays on one side.
pub trait Database: Send + Sync {
    /// Applies a batch. Seen by every later read; durable after the next [`Database::sync`].
    ///
    /// # Errors
    /// Of the disk. Nothing is known of the batch then.
    fn apply(&self, batch: Batch) -> io::Result<()>;

    /// One value.
    ///
    /// # Errors
    /// Of the disk.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// The first keys at or after `from` and before `to`, in order, at most `limit`. Both begin with a
    /// capital letter, or neither does.
    ///
    /// # Errors
    /// Of the disk.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<KeyValue>>;

    /// The full barrier: everything applied before is durable when it returns.
    ///
    /// # Errors
    /// Of the disk. Nothing is known of what was applied since the last barrier then.
    fn sync(&self) -> io::Result<()>;

    /// Lets go of the files and the lock. Everything else fails from then on. Idempotent.
    fn close(&self);
}

/// The largest value that a [`Database`] is given. With 8 MiB segments, sled writes a node (up to
/// some 20 values) of more than 2 MiB to a file of its own, which no barrier would cover.
pub const VALUE_BYTES_MAX: usize = 80 << 10;

/// Which of the two slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// The first.
    A,
    /// The second.
    B,
}

/// Bytes of a slot.
pub const SLOT_BYTES: usize = 4096;

/// A disk.
pub trait Disk: Send + Sync {
    /// Opens a database, creating it when it is not there.
    ///
    /// # Errors
    /// [`OpenError`].
    fn open(&self, name: &str) -> Result<Arc<dyn Database>, OpenError>;

    /// Opens two databases. Of two processes that do so at once, one gets both.
    ///
    /// # Errors
    /// [`OpenError`].
    fn open_both(&self, [one, other]: [&str; 2]) -> Result<[Arc<dyn Database>; 2], OpenError> {
        Ok([self.open(one)?, self.open(other)?])
    }

    /// Locks the disk for the append-only layout. None: it supports only the in-place layout.
    #[doc(hidden)]
    fn directory(&self) -> Result<Option<Arc<dyn Directory>>, OpenError> {
        Ok(None)
    }

    /// Whether a database is there.
    ///
    /// # Errors
    /// Of the disk.
    fn exists(&self, name: &str) -> io::Result<bool>;

    /// What a slot holds, [`SLOT_BYTES`] long; None: it was never written.
    ///
    /// # Errors
    /// Of the disk.
    fn read_slot(&self, slot: Slot) -> io::Result<Option<Bytes>>;

    /// Overwrites a slot in place with at most [`SLOT_BYTES`]; durable when it returns. A crash may
    /// leave this slot damaged, never the other one.
    ///
    /// # Errors
    /// Of the disk.
    fn write_slot(&self, slot: Slot, bytes: &[u8]) -> io::Result<()>;

    /// The journal; None: it was not created.
    ///
    /// # Errors
    /// Of the disk.
    fn read_journal(&self) -> io::Result<Option<Bytes>>;

    /// Creates the journal, or makes it new, with this content. Durable
    /// when it returns; a crash may leave a part of it.
    ///
    /// # Errors
    /// Of the disk.
    fn create_journal(&self, content: &[u8]) -> io::Result<()>;

    /// Overwrites a part of the journal in place; durable when it returns. A crash may leave each
    /// sector of 512 bytes of this part as it was before. The disks of this crate also extend it.
    ///
    /// # Errors
    /// Of the disk.
    fn write_journal(&self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// A small file; None: not there.
    ///
    /// # Errors
    /// Of the disk.
    fn read_file(&self, name: &str) -> io::Result<Option<Bytes>>;

    /// Replaces a small file, all or nothing; durable when it returns.
    ///
    /// # Errors
    /// Of the disk.
    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<()>;
}
