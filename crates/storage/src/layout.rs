//! Detects a disk's layout and opens its parts. Initializes a new disk.
//!
//! Invariant: nothing is modified on a disk that has a durability record, or should have one.

mod in_place;

use std::{io, sync::Arc};

use quorate_core::Level;

use crate::{
    disk::{CHECKPOINTS, Database, Directory, Disk, LOG, STATE, log_first},
    durability::{DurabilityLog, Layout},
    error::OpenError,
    identity,
    log::{Databases, holds_log},
};

/// From this feature level on, no member can roll back to a release that reads only the in-place
/// layout.
pub(crate) const APPEND_ONLY_LEVEL: Level = Level::new(8);

/// The parts of a locked disk.
pub(crate) struct Parts {
    /// `None` if the disk supports only the in-place layout.
    pub(crate) directory: Option<Arc<dyn Directory>>,
    pub(crate) databases: Arc<Databases>,
    /// The log database of the in-place layout.
    pub(crate) log: Option<Arc<dyn Database>>,
    /// The checkpoint database of the in-place layout. After a migration, it remains until the next
    /// checkpoint.
    pub(crate) state: Option<Arc<dyn Database>>,
}

impl Parts {
    /// Locks a disk and reads its durability record.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        journal_bytes: usize,
    ) -> Result<(Self, DurabilityLog), OpenError> {
        // Lock first: the previous holder may still be writing the files that are read below.
        let Some(directory) = disk.directory()? else {
            return in_place::open_without_directory(disk, journal_bytes);
        };
        let mut durability = DurabilityLog::open(disk.clone())?;
        if !durability.found {
            clear(&**disk, &*directory)?;
            durability.create(Layout::AppendOnly, journal_bytes)?;
        }
        durability.allow_growth(journal_bytes);
        let has_state = directory.list("")?.iter().any(|name| name == STATE);
        let state = has_state.then(|| in_place::staged(disk, &directory, STATE));
        let (databases, log) = match durability.layout {
            Layout::AppendOnly => (Databases::list(directory.clone())?, None),
            Layout::InPlace => {
                let log = in_place::open_log(disk, &directory)?;
                (Databases::in_place(Some(directory.clone()), log.clone()), Some(log))
            }
        };
        Ok((
            Self { directory: Some(directory), databases: Arc::new(databases), log, state },
            durability,
        ))
    }

    /// Closes the databases and releases the lock. Idempotent.
    pub(crate) fn close(&self) {
        self.databases.close();
        self.state.iter().for_each(|state| state.close());
        self.directory.iter().for_each(|directory| directory.close());
    }
}

/// Rejects a disk without a durability record if it holds any data. Removes the empty databases
/// that a released version leaves if it crashes during its first start.
fn clear(disk: &dyn Disk, directory: &dyn Directory) -> Result<(), OpenError> {
    let names = directory.list("")?;
    let is_newer =
        |name: &String| name == CHECKPOINTS || log_first(name).is_some_and(|first| first > 0);
    if identity::read(disk)?.is_some()
        || names.iter().any(is_newer)
        || (disk.exists(LOG)? && holds_log(&*directory.open_copy(LOG)?)?)
        || (disk.exists(STATE)? && holds_state(&*directory.open_copy(STATE)?)?)
    {
        return Err(no_record());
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

fn no_record() -> OpenError {
    OpenError::Damaged("the durability record is missing".into())
}
