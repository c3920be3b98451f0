//! A real disk: a directory with sled databases (`engine`), the durability record and the journal.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_platform::{drop_cached_pages, private};

use super::{
    Directory, Disk, SLOT_BYTES, Slot, Space, engine::Engine, locked::LockedDirectory, panics,
};
use crate::error::OpenError;

/// A write of this size may be cached in large pages, which every later fsync would scan in full.
const LARGE_WRITE_BYTES: usize = 256 << 10;

/// The file with the two slots.
const SLOTS: &str = "durability";

/// The file with the journal.
pub(super) const JOURNAL: &str = "journal";

/// Settings for the sled databases.
#[derive(Debug, Clone)]
pub struct SledOptions {
    /// Bytes of cache per database.
    pub cache_bytes: u64,
    /// How long to wait for another process to release the lock.
    pub lock_wait: Duration,
}

impl Default for SledOptions {
    fn default() -> Self {
        Self { cache_bytes: 32 << 20, lock_wait: Duration::from_secs(5) }
    }
}

/// A directory with sled databases.
#[derive(Debug)]
pub struct SledDisk {
    dir: PathBuf,
    engine: Arc<Engine>,
    space: Arc<Space>,
    slots: Mutex<Option<Arc<File>>>,
    journal: Mutex<Option<Arc<File>>>,
}

impl SledDisk {
    /// Uses a directory, and creates it with mode 0700 if it is missing.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn new(dir: impl Into<PathBuf>, options: SledOptions) -> io::Result<Self> {
        panics::install_panic_hook();
        let dir = dir.into();
        private::create_dir_all(&dir)?;
        sync_with_parent(&dir)?;
        let engine = Arc::new(Engine::new(options));
        let space = Arc::new(Space::new(dir.clone()));
        Ok(Self { dir, engine, space, slots: Mutex::default(), journal: Mutex::default() })
    }

    /// Reads a file that is overwritten in place, and checks that it is writable. Syncs it first,
    /// so that recovery never relies on unsynced writes of a killed process, which could still be
    /// lost.
    fn read_synced(&self, name: &str) -> io::Result<Option<Bytes>> {
        let path = self.dir.join(name);
        with_path_context(&path, || {
            let file = if_found(OpenOptions::new().write(true).open(&path))?;
            file.map_or(Ok(()), |file| file.sync_all())
        })?;
        self.read_file(name)
    }

    /// Runs a write. If the disk is full, retries it with space from the reserve file.
    fn using_reserve(&self, bytes: &[u8], write: impl Fn() -> io::Result<()>) -> io::Result<()> {
        match write() {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.space.release_exactly(bytes.len() as u64);
                write()
            }
            written => written,
        }
    }

    /// Returns the slot file. It is created at full size, so that no later write changes its
    /// metadata.
    fn slots(&self) -> io::Result<Arc<File>> {
        let mut slots = self.slots.lock();
        if let Some(file) = &*slots {
            return Ok(file.clone());
        }
        let path = self.dir.join(SLOTS);
        let file = private::options().read(true).open(&path)?;
        if file.metadata()?.len() == 0 {
            file.write_all_at(&[0; SLOT_BYTES * 2], 0)?;
        }
        file.sync_all()?;
        sync_dir(&self.dir)?;
        Ok(slots.insert(Arc::new(file)).clone())
    }

    /// Returns the journal file, which must exist.
    fn journal(&self) -> io::Result<Arc<File>> {
        let mut journal = self.journal.lock();
        if let Some(file) = &*journal {
            return Ok(file.clone());
        }
        let file = OpenOptions::new().write(true).open(self.dir.join(JOURNAL))?;
        // The whole file was just read or written: see `LARGE_WRITE_BYTES`.
        drop_cached_pages(&file);
        Ok(journal.insert(Arc::new(file)).clone())
    }
}

impl Disk for SledDisk {
    fn directory(&self) -> Result<Arc<dyn Directory>, OpenError> {
        let (engine, space) = (self.engine.clone(), self.space.clone());
        Ok(Arc::new(LockedDirectory::open(&self.dir, engine, space)?))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.dir.join(name).join("db").try_exists()
    }

    fn read_slot(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        let Some(both) = self.read_synced(SLOTS)? else { return Ok(None) };
        let mut bytes = both.get(offset(slot)..).unwrap_or_default().to_vec();
        bytes.resize(SLOT_BYTES, 0);
        Ok(bytes.iter().any(|&byte| byte != 0).then(|| bytes.into()))
    }

    fn write_slot(&self, slot: Slot, bytes: &[u8]) -> io::Result<()> {
        with_path_context(&self.dir.join(SLOTS), || {
            let file = self.slots()?;
            file.write_all_at(bytes, offset(slot) as u64)?;
            file.sync_data()
        })
    }

    fn read_journal(&self) -> io::Result<Option<Bytes>> {
        self.read_synced(JOURNAL)
    }

    /// Needs no atomic rename: the journal is not used until a slot has been written.
    fn create_journal(&self, content: &[u8]) -> io::Result<()> {
        let path = self.dir.join(JOURNAL);
        with_path_context(&path, || {
            let mut file = private::create_file(&path)?;
            file.write_all(content)?;
            file.sync_all()?;
            sync_dir(&self.dir)
        })
    }

    fn write_journal(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        with_path_context(&self.dir.join(JOURNAL), || {
            let file = self.journal()?;
            self.using_reserve(bytes, || file.write_all_at(bytes, offset as u64))?;
            file.sync_data()?;
            if bytes.len() >= LARGE_WRITE_BYTES {
                drop_cached_pages(&file);
            }
            Ok(())
        })
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Bytes>> {
        let path = self.dir.join(name);
        Ok(with_path_context(&path, || if_found(fs::read(&path)))?.map(Bytes::from))
    }

    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let (path, new) = (self.dir.join(name), self.dir.join(format!("{name}.new")));
        with_path_context(&path, || {
            self.using_reserve(bytes, || {
                let mut file = private::create_file(&new)?;
                file.write_all(bytes)?;
                file.sync_all()
            })?;
            fs::rename(&new, &path)?;
            sync_dir(&self.dir)
        })
    }
}

/// Runs `work`, and prefixes its error with `path`.
pub(super) fn with_path_context<T>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    work().map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

const fn offset(slot: Slot) -> usize {
    match slot {
        Slot::A => 0,
        Slot::B => SLOT_BYTES,
    }
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

pub(super) fn sync_with_parent(dir: &Path) -> io::Result<()> {
    sync_dir(dir)?;
    match dir.canonicalize()?.parent().map_or(Ok(()), sync_dir) {
        // A parent that this user may enter but not list, as with mode 0711, cannot be opened for fsync.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            quorate_platform::sync_file_system(&File::open(dir)?)
        }
        synced => synced,
    }
}
