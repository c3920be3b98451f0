//! The [`Directory`] of a real disk.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Instant,
};

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use quorate_platform::{private, try_lock};

use super::{
    Database, Directory, LOG, STATE, Space,
    engine::{Engine, LOCK_RETRY, Role},
    sled::{if_found, sync_dir, with_path_context},
};
use crate::error::OpenError;

/// The file whose lock a coordinator holds.
const LOCK: &str = "lock";
/// The folder for the temporary copies on which sled's recovery runs.
pub(super) const COPIES: &str = "recovery.tmp";
/// Space that a start needs in addition to a copy: sled fills one of the copy's segments, and the
/// open database is rebuilt.
const SPARE_MIB: u64 = 48;
const WRITE_BUFFER_BYTES: usize = 256 << 10;

pub(super) struct LockedDirectory {
    dir: PathBuf,
    engine: Arc<Engine>,
    space: Arc<Space>,
    /// `None` once closed. Every operation holds the read lock, so none outlasts the file lock.
    lock: RwLock<Option<File>>,
    copies: AtomicU64,
}

impl LockedDirectory {
    /// Waits for the lock, and removes the copies that a crash left.
    pub(super) fn open(
        dir: &Path,
        engine: Arc<Engine>,
        space: Arc<Space>,
    ) -> Result<Self, OpenError> {
        let (lock, wait) = (dir.join(LOCK), engine.options.lock_wait);
        let file = with_path_context(&lock, || private::options().open(&lock))?;
        let began = Instant::now();
        while !try_lock(&file)? || lock_files(dir, &[LOG, STATE].map(sled_file))?.is_none() {
            if began.elapsed() >= wait {
                return Err(OpenError::Locked { path: dir.to_owned(), waited: wait });
            }
            thread::sleep(LOCK_RETRY);
        }
        super::aside::finish_replacement(dir)?;
        space.open()?;
        Ok(Self {
            dir: dir.to_owned(),
            engine,
            space,
            lock: RwLock::new(Some(file)),
            copies: 0.into(),
        })
    }

    fn held(&self) -> io::Result<RwLockReadGuard<'_, Option<File>>> {
        let lock = self.lock.read();
        if lock.is_some() { Ok(lock) } else { Err(super::closed()) }
    }
}

impl Directory for LockedDirectory {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let _held = self.held()?;
        let mut names = Vec::new();
        for entry in if_found(fs::read_dir(self.dir.join(folder)))?.into_iter().flatten() {
            names.extend(entry?.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn write(&self, path: &str, parts: &[Bytes]) -> io::Result<()> {
        let _held = self.held()?;
        let (new, path) = (self.dir.join(format!("{path}.new")), self.dir.join(path));
        let folder = path.parent().unwrap_or(&self.dir);
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        // The first check spares the reserve; the second has a fresh measurement.
        self.space.check_fits(bytes)?;
        self.space.release_reserve(bytes);
        self.space.check_fits(bytes)?;
        let written = with_path_context(&path, || {
            private::create_dir_all(folder)?;
            let mut buffered =
                BufWriter::with_capacity(WRITE_BUFFER_BYTES, private::create_file(&new)?);
            parts.iter().try_for_each(|part| buffered.write_all(part))?;
            buffered.into_inner()?.sync_all()
        });
        if let Err(error) = written {
            let is_full = error.kind() == io::ErrorKind::StorageFull;
            remove(&new)?;
            self.space.note_removal();
            return Err(if is_full { self.space.no_space() } else { error });
        }
        fs::rename(&new, &path)?;
        sync_dir(folder)?;
        sync_dir(&self.dir)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Option<Bytes>> {
        let _held = self.held()?;
        let path = self.dir.join(path);
        let Some(file) = with_path_context(&path, || if_found(File::open(&path)))? else {
            return Ok(None);
        };
        let range = range.unwrap_or(0..u64::MAX);
        let length = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        with_path_context(&path, || file.read_exact_at(&mut bytes, range.start))?;
        Ok(Some(bytes.into()))
    }

    fn remove(&self, paths: &[String]) -> io::Result<()> {
        let _held = self.held()?;
        let paths: Vec<PathBuf> = paths.iter().map(|path| self.dir.join(path)).collect();
        paths.iter().try_for_each(|path| remove(path))?;
        let mut folders: Vec<&Path> = paths.iter().filter_map(|path| path.parent()).collect();
        folders.dedup();
        folders.into_iter().try_for_each(|folder| if_found(sync_dir(folder)).map(drop))?;
        self.space.note_removal();
        Ok(())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn Database>> {
        let _held = self.held()?;
        let path = self.dir.join(name);
        with_path_context(&path, || private::create_dir(&path))?;
        Ok(Arc::new(self.engine.open(&path, Role::AppendOnly).map_err(io::Error::other)?))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        let _held = self.held()?;
        let path = self.dir.join(name);
        with_path_context(&path, || sync_all(&path))
    }

    fn open_copy(&self, name: &str) -> Result<Arc<dyn Database>, OpenError> {
        let _held = self.held()?;
        let original = self.dir.join(name);
        if !with_path_context(&original, || original.join("db").try_exists())? {
            return Err(OpenError::Damaged(format!("the {name} database is missing")));
        }
        let number = self.copies.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(COPIES).join(format!("{name}-{number}"));
        let role = Role::Copy { original: original.clone() };
        let bytes = with_path_context(&original, || fs::metadata(original.join("db")))?.len();
        let opened = self.space.lend(bytes, || {
            let copied = copy(&original, &path).map_err(OpenError::Io);
            copied.and_then(|()| self.engine.open(&path, role))
        });
        let error = match opened {
            Ok(database) => return Ok(Arc::new(database)),
            Err(error) => error,
        };
        remove(&path)?;
        let OpenError::Io(error) = error else { return Err(error) };
        let mut message = format!("recovering a copy of {}: {error}", original.display());
        if error.kind() == io::ErrorKind::StorageFull {
            let mib = (bytes >> 20) + SPARE_MIB;
            message += &format!("; free at least {mib} MiB");
        }
        Err(io::Error::new(error.kind(), message).into())
    }

    fn space(&self) -> Arc<Space> {
        self.space.clone()
    }

    fn close(&self) {
        let mut lock = self.lock.write();
        if let Some(_file) = lock.take() {
            self.space.close();
        }
    }
}

impl Drop for LockedDirectory {
    fn drop(&mut self) {
        self.close();
    }
}

/// Takes every lock that a coordinator of any release would hold. Returns `None` if one is already
/// held.
pub(super) fn lock_all(dir: &Path) -> io::Result<Option<Vec<File>>> {
    lock_files(dir, &[LOCK.to_owned(), sled_file(LOG), sled_file(STATE)])
}

/// Returns the file that sled locks. A coordinator of release 0.1 holds no other locks.
fn sled_file(database: &str) -> String {
    format!("{database}/db")
}

fn lock_files(dir: &Path, names: &[String]) -> io::Result<Option<Vec<File>>> {
    let mut locks = Vec::new();
    for name in names {
        let Some(file) = if_found(File::open(dir.join(name)))? else { continue };
        if !try_lock(&file)? {
            return Ok(None);
        }
        locks.push(file);
    }
    Ok(Some(locks))
}

pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    private::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy(&from, &to) } else { fs::copy(from, to).map(drop) }?;
    }
    Ok(())
}

/// Syncs a file, or a folder with everything in it.
fn sync_all(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| sync_all(&entry?.path()))?;
    }
    File::open(path)?.sync_all()
}

/// Removes a file or a folder, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    let remove = || if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    with_path_context(path, || if_found(remove())).map(drop)
}
