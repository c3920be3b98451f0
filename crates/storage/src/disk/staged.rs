//! A database of the in-place layout, which is read from a copy until it is first written.
//!
//! sled's recovery erases everything after the first corruption. Startup reads and verifies
//! everything before it writes, so recovery runs on the original only after it has succeeded on the
//! copy.

use std::{io, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Batch, Database, Directory, Disk, KeyValue};

/// A database that opens a copy on the first read, and the original on the first write. A failed
/// open returns an [`io::Error`] that wraps the [`crate::OpenError`].
pub(crate) struct Staged {
    disk: Arc<dyn Disk>,
    directory: Arc<dyn Directory>,
    name: &'static str,
    stage: Mutex<Stage>,
}

enum Stage {
    Unopened,
    Copy(Arc<dyn Database>),
    Original(Arc<dyn Database>),
    Closed,
}

impl Staged {
    /// Creates the wrapper without opening the database.
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        directory: Arc<dyn Directory>,
        name: &'static str,
    ) -> Self {
        Self { disk, directory, name, stage: Mutex::new(Stage::Unopened) }
    }

    fn readable(&self) -> io::Result<Arc<dyn Database>> {
        let mut stage = self.stage.lock();
        match &*stage {
            Stage::Copy(db) | Stage::Original(db) => Ok(db.clone()),
            Stage::Closed => Err(super::closed()),
            Stage::Unopened => {
                let copy = self.directory.open_copy(self.name).map_err(io::Error::other)?;
                *stage = Stage::Copy(copy.clone());
                Ok(copy)
            }
        }
    }

    fn writable(&self) -> io::Result<Arc<dyn Database>> {
        let mut stage = self.stage.lock();
        match &*stage {
            Stage::Original(db) => Ok(db.clone()),
            Stage::Closed => Err(super::closed()),
            // The copy is removed when its last reader drops it.
            Stage::Unopened | Stage::Copy(_) => {
                let original = self.disk.open(self.name).map_err(io::Error::other)?;
                *stage = Stage::Original(original.clone());
                Ok(original)
            }
        }
    }
}

impl Database for Staged {
    fn apply(&self, batch: Batch) -> io::Result<()> {
        self.writable()?.apply(batch)
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.readable()?.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<KeyValue>> {
        self.readable()?.scan(from, to, limit)
    }

    fn sync(&self) -> io::Result<()> {
        self.writable()?.sync()
    }

    fn close(&self) {
        let stage = std::mem::replace(&mut *self.stage.lock(), Stage::Closed);
        if let Stage::Copy(db) | Stage::Original(db) = stage {
            db.close();
        }
    }
}
