//! Locks a disk and opens its parts. Initializes a new disk.
//!
//! Invariant: nothing is modified on a disk that has a durability record, or should have one.

use std::{io, sync::Arc};

use crate::{
    disk::{CHECKPOINTS, Database, Directory, Disk, LOG, STATE, log_first},
    durability::DurabilityLog,
    error::OpenError,
    identity,
    log::{Databases, holds_log},
};

/// The parts of a locked disk.
pub(crate) struct Parts {
    pub(crate) directory: Arc<dyn Directory>,
    pub(crate) databases: Arc<Databases>,
}

impl Parts {
    /// Locks a disk and reads its durability record.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        journal_bytes: usize,
    ) -> Result<(Self, DurabilityLog), OpenError> {
        // Lock first: the previous holder may still be writing the files that are read below.
        let directory = disk.directory()?;
        let mut durability = DurabilityLog::open(disk.clone())?;
        if !durability.found {
            clear(&**disk, &*directory)?;
            durability.create(journal_bytes)?;
        }
        durability.allow_growth(journal_bytes);
        let databases = Arc::new(Databases::list(directory.clone())?);
        Ok((Self { directory, databases }, durability))
    }

    /// Closes the databases and releases the lock. Idempotent.
    pub(crate) fn close(&self) {
        self.databases.close();
        self.directory.close();
    }
}

/// Rejects a disk without a durability record if it holds any data. Removes the empty databases
/// that remain if the first start of a directory in the in-place layout has crashed.
fn clear(disk: &dyn Disk, directory: &dyn Directory) -> Result<(), OpenError> {
    let names = directory.list("")?;
    let is_newer =
        |name: &String| name == CHECKPOINTS || log_first(name).is_some_and(|first| first > 0);
    if identity::read(disk)?.is_some()
        || names.iter().any(is_newer)
        || (disk.exists(LOG)? && holds_log(&*directory.open_copy(LOG)?)?)
        || (disk.exists(STATE)? && holds_state(&*directory.open_copy(STATE)?)?)
    {
        return Err(OpenError::Damaged("the durability record is missing".into()));
    }
    let mut empty = Vec::new();
    for name in [LOG, STATE] {
        empty.extend(disk.exists(name)?.then(|| name.to_owned()));
    }
    Ok(directory.remove(&empty)?)
}

fn holds_state(state: &dyn Database) -> io::Result<bool> {
    Ok(!state.scan(b"a", b"z", 1)?.is_empty())
}
