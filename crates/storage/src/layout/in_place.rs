//! Opens the `log` and `state` databases of the in-place layout, which release 0.1.0 wrote.
//!
//! A disk keeps this layout until it is migrated, or for good if it has no directory.

use std::{io, sync::Arc};

use super::{Parts, holds_state, no_record};
use crate::{
    disk::{Database, Directory, Disk, LOG, STATE, Staged},
    durability::{DurabilityLog, Layout},
    error::OpenError,
    identity,
    log::{Databases, holds_log},
};

/// Returns the log database. Fails if it or the checkpoint database is missing.
pub(super) fn open_log(
    disk: &Arc<dyn Disk>,
    directory: &Arc<dyn Directory>,
) -> Result<Arc<dyn Database>, OpenError> {
    missing(&**disk)?.map_or(Ok(()), |name| Err(no_database(name)))?;
    Ok(staged(disk, directory, LOG))
}

/// Returns a database that is read from a copy until it is first written.
pub(super) fn staged(
    disk: &Arc<dyn Disk>,
    directory: &Arc<dyn Directory>,
    name: &'static str,
) -> Arc<dyn Database> {
    Arc::new(Staged::new(disk.clone(), directory.clone(), name))
}

/// Opens or initializes a disk that supports only this layout.
pub(super) fn open_without_directory(
    disk: &Arc<dyn Disk>,
    journal_bytes: usize,
) -> Result<(Parts, DurabilityLog), OpenError> {
    // Check first, because opening would recreate a missing database.
    if missing(&**disk)?.is_some() {
        let found = open_durability_log(disk)?.found;
        // Check again: another process may be initializing the disk.
        match missing(&**disk)? {
            Some(name) if found => return Err(no_database(name)),
            Some(_) if identity::read(&**disk)?.is_some() => return Err(no_record()),
            _ => {}
        }
    }
    let [log, state] = disk.open_both([LOG, STATE])?;
    let mut durability = open_durability_log(disk)?;
    if !durability.found {
        if identity::read(&**disk)?.is_some() || holds_log(&*log)? || holds_state(&*state)? {
            return Err(no_record());
        }
        log.sync()?;
        state.sync()?;
        durability.create(Layout::InPlace, journal_bytes)?;
    }
    let databases = Arc::new(Databases::in_place(None, log.clone()));
    Ok((Parts { directory: None, databases, log: Some(log), state: Some(state) }, durability))
}

fn open_durability_log(disk: &Arc<dyn Disk>) -> Result<DurabilityLog, OpenError> {
    let durability = DurabilityLog::open(disk.clone())?;
    if durability.layout == Layout::AppendOnly {
        let why = "it has the append-only layout, which only `SledDisk` and `MemoryDisk` support";
        return Err(OpenError::Format(why.into()));
    }
    Ok(durability)
}

/// Returns the name of a missing database of the in-place layout, if any.
fn missing(disk: &dyn Disk) -> io::Result<Option<&'static str>> {
    for name in [LOG, STATE] {
        if !disk.exists(name)? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn no_database(name: &str) -> OpenError {
    OpenError::Damaged(format!("the {name} database is missing"))
}
