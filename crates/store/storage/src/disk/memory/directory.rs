//! The [`Directory`] of a disk in memory.

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::{Contents, DiskState, MemoryDisk};
use crate::{
    disk::{Database, Directory, closed},
    error::OpenError,
};

pub(super) struct MemoryDirectory {
    disk: MemoryDisk,
    is_closed: AtomicBool,
}

impl MemoryDirectory {
    pub(super) fn new(disk: MemoryDisk) -> Self {
        Self { disk, is_closed: AtomicBool::new(false) }
    }

    fn disk_state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let disk_state = self.disk.live()?;
        disk_state.powered()?;
        if self.is_closed.load(Ordering::Relaxed) { Err(closed()) } else { Ok(disk_state) }
    }
}

impl Directory for MemoryDirectory {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let disk_state = self.disk_state()?;
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let paths = disk_state.databases.keys().chain(disk_state.files.keys());
        let names = paths.filter_map(|path| path.strip_prefix(&prefix)?.split('/').next());
        Ok(names.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect())
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> io::Result<()> {
        let mut disk_state = self.disk_state()?;
        let (new, bytes) = (format!("{path}.new"), Bytes::from(parts.concat()));
        disk_state.files.insert(new.clone(), bytes.slice(..bytes.len() / 2));
        disk_state.spend()?;
        disk_state.files.remove(&new);
        disk_state.files.insert(path.to_owned(), bytes);
        Ok(())
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
        let range = range.unwrap_or(0..u64::MAX);
        Ok(self.disk_state()?.files.get(path).map(|bytes| {
            let within = |at| usize::try_from(at).map_or(bytes.len(), |at| at.min(bytes.len()));
            bytes.slice(within(range.start.min(range.end))..within(range.end))
        }))
    }

    fn remove(&self, paths: &[String]) -> io::Result<()> {
        let mut disk_state = self.disk_state()?;
        for path in paths {
            // Simulate a partially removed database, in case the power fails now.
            if let Some(contents) = disk_state.databases.get_mut(path) {
                contents.durable.pop_first();
            }
            disk_state.spend()?;
            disk_state.databases.remove(path);
            disk_state.files.remove(path);
        }
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn Database>> {
        let mut disk_state = self.disk_state()?;
        disk_state.spend()?;
        if disk_state.databases.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        disk_state.databases.insert(name.to_owned(), Contents::default());
        drop(disk_state);
        self.disk.open(name).map_err(io::Error::other)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.open_copy(name).map_err(io::Error::other)?.sync()
    }

    /// Opens the database itself, since opening modifies nothing on this disk.
    fn open_copy(&self, name: &str) -> Result<Arc<dyn Database>, OpenError> {
        if !self.disk_state()?.databases.contains_key(name) {
            return Err(OpenError::Damaged(format!("the {name} database is missing")));
        }
        self.disk.open(name)
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}
