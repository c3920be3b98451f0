//! Finds out which layout a disk has, and gives its parts. A new disk is given one.
//!
//! Invariant: nothing is changed on a disk that has a durability record, or that should have one.

use std::{io, sync::Arc};

use quorate_core::Level;

use crate::{
    disk::{CHECKPOINTS, Database, Directory, Disk, LOG, STATE, Staged, log_first},
    durability::{Keeper, Layout},
    error::OpenError,
    identity,
    log::{Databases, holds_log},
};

/// From this level on, no member can go back to a release that reads only the in-place layout.
pub(crate) const APPEND_ONLY_LEVEL: Level = Level::new(8);

/// The parts of a locked disk.
pub(crate) struct Parts {
    /// None: the disk supports only the in-place layout.
    pub(crate) directory: Option<Arc<dyn Directory>>,
    pub(crate) databases: Arc<Databases>,
    /// The log database of the in-place layout.
    pub(crate) log: Option<Arc<dyn Database>>,
    /// The checkpoint database of the in-place layout. It outlasts that until the next checkpoint.
    pub(crate) state: Option<Arc<dyn Database>>,
}

impl Parts {
    /// Locks a disk and reads its durability record.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        journal_bytes: usize,
    ) -> Result<(Self, Keeper), OpenError> {
        // The lock first: whoever still holds it may write to everything that is read after.
        let Some(directory) = disk.directory()? else {
            return Self::without_directory(disk, journal_bytes);
        };
        let mut keeper = Keeper::open(disk.clone())?;
        if !keeper.found {
            clear(&**disk, &*directory)?;
            keeper.create(Layout::AppendOnly, journal_bytes)?;
        }
        keeper.allow_growth(journal_bytes);
        let staged = |name| -> Arc<dyn Database> {
            Arc::new(Staged::new(disk.clone(), directory.clone(), name))
        };
        let has_state = directory.list("")?.iter().any(|name| name == STATE);
        let state = has_state.then(|| staged(STATE));
        let (databases, log) = match keeper.layout {
            Layout::AppendOnly => (Databases::list(directory.clone())?, None),
            Layout::InPlace => {
                missing(&**disk)?.map_or(Ok(()), |name| Err(no_database(name)))?;
                let log = staged(LOG);
                (Databases::in_place(Some(directory.clone()), log.clone()), Some(log))
            }
        };
        Ok((
            Self { directory: Some(directory), databases: Arc::new(databases), log, state },
            keeper,
        ))
    }

    fn without_directory(
        disk: &Arc<dyn Disk>,
        journal_bytes: usize,
    ) -> Result<(Self, Keeper), OpenError> {
        // Before opening creates a database that is gone.
        if missing(&**disk)?.is_some() {
            let found = in_place_keeper(disk)?.found;
            // Looked for again: another process may be creating all of it.
            match missing(&**disk)? {
                Some(name) if found => return Err(no_database(name)),
                Some(_) if identity::read(&**disk)?.is_some() => return Err(no_record()),
                _ => {}
            }
        }
        let [log, state] = disk.open_both([LOG, STATE])?;
        let mut keeper = in_place_keeper(disk)?;
        if !keeper.found {
            if identity::read(&**disk)?.is_some() || holds_log(&*log)? || holds_state(&*state)? {
                return Err(no_record());
            }
            log.sync()?;
            state.sync()?;
            keeper.create(Layout::InPlace, journal_bytes)?;
        }
        let databases = Arc::new(Databases::in_place(None, log.clone()));
        Ok((Self { directory: None, databases, log: Some(log), state: Some(state) }, keeper))
    }

    /// Closes the databases and releases the lock. Idempotent.
    pub(crate) fn close(&self) {
        self.databases.close();
        self.state.iter().for_each(|state| state.close());
        self.directory.iter().for_each(|directory| directory.close());
    }
}

fn in_place_keeper(disk: &Arc<dyn Disk>) -> Result<Keeper, OpenError> {
    let keeper = Keeper::open(disk.clone())?;
    if keeper.layout == Layout::AppendOnly {
        let why = "it has the append-only layout, which only `SledDisk` and `MemoryDisk` support";
        return Err(OpenError::Format(why.into()));
    }
    Ok(keeper)
}

/// Refuses a disk without a durability record if it holds anything. Removes the empty databases that
/// a released version leaves when it crashes during its first start.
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

/// A database of the in-place layout that is not there.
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

fn no_record() -> OpenError {
    OpenError::Damaged("the durability record is missing".into())
}
