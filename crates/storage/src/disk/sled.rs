//! A real disk: sled databases, each with a second descriptor for its barriers.
//!
//! sled's `flush` hands its buffers to the page cache and starts the writeback, but never calls
//! fsync. Hence, at open, everything that makes the files reachable is fsynced, and each barrier
//! is a `flush` and then an `fdatasync` on a descriptor of our own. sled reuses segments that it
//! believes to be on disk, so a barrier is also made whenever [`UNSYNCED_BYTES_MAX`] were written,
//! long before a segment of [`SEGMENT_BYTES`] is full.
//!
//! sled's background thread is off. Once half of the segments that a file ever had are free, that thread
//! moves the last one again and again, also while nothing is written. Without it, sled moves one node for
//! each that it splits, merges or writes again, which keeps up with the garbage.
//!
//! sled panics when it meets damage: every call is fenced (see `fence`).

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_platform::{drop_cached_pages, thread_time, try_lock};

use super::{
    Batch, Database, Disk, KeyValue, SLOT_BYTES, Slot, VALUE_BYTES_MAX,
    fence::{self, Fault, fence},
    opener::Openers,
    small_files,
};
use crate::{
    error::OpenError,
    executor::{Executor, both},
};

/// Bytes of a segment of sled's file.
const SEGMENT_BYTES: usize = 8 << 20;

/// Bytes of values written between two barriers at most. sled writes a node of up to some 20
/// values again after every 10 changes, so that this makes less than 4 MiB in its file.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

/// Processor time spent in changes between two barriers at most. It bounds what cannot be counted: the
/// nodes that sled moves to collect garbage, at a millisecond or more for a MiB, so half a segment.
const UNSYNCED_TIME_MAX: Duration = Duration::from_millis(4);
/// How often each value is looked at again. sled counts a node against its cache only when 64 looks have come
/// together in one of 256 parts, and values here are read and written once: without this, most of a
/// database stays in memory.
const LOOKS: usize = 6;
/// sled is told of this part of its cache. The rest is for what it does not count: nodes that still wait
/// for their looks, and the buffers of its segments.
const COUNTED_PART: u64 = 8;
/// sled panics with a smaller cache.
const CACHE_BYTES_MIN: u64 = 256;

/// The tree of the small keys.
const SMALL: &str = "small";

/// How often a lock that another process holds is tried.
const LOCK_RETRY: Duration = Duration::from_millis(50);

/// The file with the two slots.
const SLOTS: &str = "durability";

/// The file with the journal.
const JOURNAL: &str = "journal";

/// How sled is used.
#[derive(Debug, Clone)]
pub struct SledOptions {
    /// Bytes of cache per database.
    pub cache_bytes: u64,
    /// How long to wait for another process to let go of the lock.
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
    options: SledOptions,
    slots: Mutex<Option<Arc<File>>>,
    journal: Mutex<Option<Arc<File>>>,
    openers: Openers,
}

impl SledDisk {
    /// Uses a directory, creating it when it is not there.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn new(dir: impl Into<PathBuf>, options: SledOptions) -> io::Result<Self> {
        fence::keep_quiet();
        let dir = dir.into();
        fs::create_dir_all(&dir)?;
        sync_with_parent(&dir)?;
        Ok(Self {
            dir,
            options,
            slots: Mutex::default(),
            journal: Mutex::default(),
            openers: Openers::default(),
        })
    }

    fn config(&self, path: &Path) -> sled::Config {
        sled::Config::new()
            .path(path)
            .segment_size(SEGMENT_BYTES)
            .cache_capacity((self.options.cache_bytes / COUNTED_PART).max(CACHE_BYTES_MIN))
            .flush_every_ms(None)
            .mode(sled::Mode::HighThroughput)
    }

    fn open_sled(&self, path: &Path) -> Result<sled::Db, OpenError> {
        let began = Instant::now();
        loop {
            small_files::tidy(path)?;
            let config = self.config(path);
            let opened = self.openers.run(move || fence("open", || config.open()))?;
            match opened {
                Ok(db) => return Ok(db),
                Err(Fault::Sled(error)) if is_lock(&error) => {
                    if began.elapsed() >= self.options.lock_wait {
                        let waited = self.options.lock_wait;
                        return Err(OpenError::Locked { path: path.to_owned(), waited });
                    }
                    thread::sleep(LOCK_RETRY);
                }
                Err(Fault::Sled(sled::Error::Io(error))) if !is_damage(&error) => {
                    return Err(OpenError::Io(error));
                }
                Err(fault) => {
                    return Err(OpenError::Damaged(format!("{}: {fault}", path.display())));
                }
            }
        }
    }

    /// Locks the directory against other processes that open its databases. None: the file system
    /// cannot lock directories.
    fn turn_to_open(&self) -> Result<Option<File>, OpenError> {
        let (dir, began, waited) = (File::open(&self.dir)?, Instant::now(), self.options.lock_wait);
        loop {
            match try_lock(&dir) {
                Ok(true) => return Ok(Some(dir)),
                Ok(false) if began.elapsed() < waited => thread::sleep(LOCK_RETRY),
                Ok(false) => {
                    return Err(OpenError::Locked { path: self.dir.clone(), waited });
                }
                Err(_) => return Ok(None),
            }
        }
    }

    /// The file with the slots, created with its full size so that no later write changes its
    /// metadata.
    fn slots(&self) -> io::Result<Arc<File>> {
        let mut slots = self.slots.lock();
        if let Some(file) = &*slots {
            return Ok(file.clone());
        }
        let path = self.dir.join(SLOTS);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        if file.metadata()?.len() == 0 {
            file.write_all_at(&[0; SLOT_BYTES * 2], 0)?;
        }
        file.sync_all()?;
        sync_dir(&self.dir)?;
        Ok(slots.insert(Arc::new(file)).clone())
    }

    /// The file with the journal, created with its full size already.
    fn journal(&self) -> io::Result<Arc<File>> {
        let mut journal = self.journal.lock();
        if let Some(file) = &*journal {
            return Ok(file.clone());
        }
        let file = OpenOptions::new().write(true).open(self.dir.join(JOURNAL))?;
        // Read or written whole, it may be cached as one large page, all of which each barrier would
        // look through.
        drop_cached_pages(&file);
        Ok(journal.insert(Arc::new(file)).clone())
    }
}

impl Disk for SledDisk {
    fn open(&self, name: &str) -> Result<Arc<dyn Database>, OpenError> {
        let path = self.dir.join(name);
        let db = self.open_sled(&path)?;
        let small = fence("open", || db.open_tree(SMALL));
        let small =
            small.map_err(|fault| OpenError::Damaged(format!("{}: {fault}", path.display())))?;
        let file = OpenOptions::new().read(true).write(true).open(path.join("db"))?;
        let blobs = path.join("blobs");
        file.sync_all()?;
        File::open(path.join("conf"))?.sync_all()?;
        sync_dir(&blobs)?;
        sync_dir(&path)?;
        sync_dir(&self.dir)?;
        Ok(Arc::new(SledDatabase {
            trees: RwLock::new(Some(Trees { large: db, small })),
            file,
            blobs,
            unsynced: Mutex::default(),
        }))
    }

    /// In parallel: sled reads all that was written since it was last opened.
    fn open_both(&self, [one, other]: [&str; 2]) -> Result<[Arc<dyn Database>; 2], OpenError> {
        let Some(_turn) = self.turn_to_open()? else {
            return Ok([self.open(one)?, self.open(other)?]);
        };
        let (one, other) = both(Executor::Threads, || self.open(one), || self.open(other));
        Ok([one?, other?])
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        self.dir.join(name).join("db").try_exists()
    }

    /// Synced first, as the journal.
    fn read_slot(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        let file = match File::open(self.dir.join(SLOTS)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        file.sync_all()?;
        let (start, len) = (offset(slot), file.metadata()?.len());
        let mut bytes = vec![0; SLOT_BYTES];
        let there = usize::try_from(len.saturating_sub(start)).unwrap_or(0).min(SLOT_BYTES);
        file.read_exact_at(&mut bytes[..there], start)?;
        Ok(bytes.iter().any(|&byte| byte != 0).then(|| bytes.into()))
    }

    fn write_slot(&self, slot: Slot, bytes: &[u8]) -> io::Result<()> {
        let file = self.slots()?;
        file.write_all_at(bytes, offset(slot))?;
        file.sync_data()
    }

    /// Synced first: what a killed process wrote and did not sync must not count and then be lost.
    fn read_journal(&self) -> io::Result<Option<Bytes>> {
        match File::open(self.dir.join(JOURNAL)) {
            Ok(file) => file.sync_all()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        }
        self.read_file(JOURNAL)
    }

    /// Written in place and not renamed into place: it counts only once a slot was written.
    fn create_journal(&self, content: &[u8]) -> io::Result<()> {
        let mut file = File::create(self.dir.join(JOURNAL))?;
        file.write_all(content)?;
        file.sync_all()?;
        sync_dir(&self.dir)
    }

    fn write_journal(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let file = self.journal()?;
        file.write_all_at(bytes, offset as u64)?;
        file.sync_data()
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Bytes>> {
        match fs::read(self.dir.join(name)) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let (path, new) = (self.dir.join(name), self.dir.join(format!("{name}.new")));
        let mut file = File::create(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync_dir(&self.dir)
    }
}

/// sled writes a whole node again after every few changes to it, so what is small and changes often
/// must not be a neighbour of what is large.
struct Trees {
    large: sled::Db,
    /// Keys that begin with a capital letter.
    small: sled::Tree,
}

impl Trees {
    fn of(&self, key: &[u8]) -> &sled::Tree {
        if is_small(key) { &self.small } else { &self.large }
    }
}

fn is_small(key: &[u8]) -> bool {
    key.first().is_some_and(u8::is_ascii_uppercase)
}

struct SledDatabase {
    /// None: closed.
    trees: RwLock<Option<Trees>>,
    /// A descriptor of sled's file, for barriers.
    file: File,
    /// Where sled puts what is too large for its file.
    blobs: PathBuf,
    unsynced: Mutex<Unsynced>,
}

/// What sled was given since the last barrier.
#[derive(Default)]
struct Unsynced {
    bytes: usize,
    time: Duration,
    /// Bytes of a value that is not empty, about.
    typical: usize,
}

impl Unsynced {
    /// Counts a change. A value that goes counts too, and a key that goes as much as a typical value:
    /// their neighbours are written again.
    fn count(&mut self, (key, value): &Change, before: Option<sled::IVec>) {
        debug_assert!(length(value.as_deref()) <= VALUE_BYTES_MAX);
        let bytes = length(value.as_deref()).max(length(before.as_deref()));
        if bytes > 0 {
            self.typical = (self.typical * 7 + bytes) / 8;
        }
        self.bytes += key.len() + if value.is_none() { bytes.max(self.typical) } else { bytes };
    }
}

impl SledDatabase {
    fn with<T>(&self, what: &str, use_it: impl FnOnce(&Trees) -> sled::Result<T>) -> io::Result<T> {
        let trees = self.trees.read();
        let Some(trees) = trees.as_ref() else {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the database is closed"));
        };
        fence(what, || use_it(trees)).map_err(io::Error::from)
    }

    /// Syncs the files in which sled keeps large values: none, as long as all values are small.
    fn sync_blobs(&self) -> io::Result<()> {
        let mut any = false;
        for entry in fs::read_dir(&self.blobs)? {
            any = true;
            match File::open(entry?.path()) {
                Ok(file) => file.sync_all()?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if any { sync_dir(&self.blobs) } else { Ok(()) }
    }
}

impl Database for SledDatabase {
    fn apply(&self, batch: Batch) -> io::Result<()> {
        let (small, large): (Vec<Change>, Vec<Change>) =
            batch.changes.into_iter().partition(|(key, _)| is_small(key));
        let began = thread_time();
        self.with("apply", |trees| {
            apply(&trees.small, &small, &self.unsynced)?;
            apply(&trees.large, &large, &self.unsynced)?;
            let mut filled = large.iter().filter(|(_, value)| length(value.as_deref()) > 0);
            filled.try_for_each(|(key, _)| look_again(&trees.large, key))
        })?;
        let mut unsynced = self.unsynced.lock();
        unsynced.time += thread_time().saturating_sub(began);
        let is_due = unsynced.bytes > UNSYNCED_BYTES_MAX || unsynced.time > UNSYNCED_TIME_MAX;
        drop(unsynced);
        if is_due { self.sync() } else { Ok(()) }
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.with("get", |trees| {
            let value = trees.of(key).get(key)?;
            look_again(trees.of(key), key)?;
            Ok(value)
        })?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<KeyValue>> {
        self.with("scan", |trees| {
            let mut found = Vec::new();
            for item in trees.of(from).range(from..to).take(limit) {
                let (key, value) = item?;
                found.push((Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)));
                look_again(trees.of(from), &key)?;
            }
            Ok(found)
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.with("flush", |trees| trees.large.flush())?;
        let mut unsynced = self.unsynced.lock();
        (unsynced.bytes, unsynced.time) = (0, Duration::ZERO);
        drop(unsynced);
        self.file.sync_data()?;
        self.sync_blobs()
    }

    fn close(&self) {
        let trees = self.trees.write().take();
        // A database that met damage, or whose disk does not sync, panics when it is dropped.
        let closed = fence("close", || {
            drop(trees);
            Ok(())
        });
        if let Err(fault) = closed {
            tracing::warn!(%fault, "closing a database");
        }
    }
}

impl Drop for SledDatabase {
    fn drop(&mut self) {
        self.close();
    }
}

/// Lets sled count the node of a key: see [`LOOKS`].
fn look_again(tree: &sled::Tree, key: &[u8]) -> sled::Result<()> {
    (0..LOOKS).try_for_each(|_| tree.contains_key(key).map(drop))
}

/// A change of a batch.
type Change = (Vec<u8>, Option<Bytes>);

/// Applies changes, all or nothing. sled writes a batch to its file at once, in two parts and with
/// a wake-up of another thread for each; a single change, which needs no batch, waits for a flush.
fn apply(tree: &sled::Tree, changes: &[Change], unsynced: &Mutex<Unsynced>) -> sled::Result<()> {
    let count = |change, before| unsynced.lock().count(change, before);
    match changes {
        [] => {}
        [change @ (key, Some(value))] => count(change, tree.insert(key, &**value)?),
        [change @ (key, None)] => count(change, tree.remove(key)?),
        changes => {
            let mut batch = sled::Batch::default();
            for change @ (key, value) in changes {
                count(change, tree.get(key)?);
                match value {
                    Some(value) => batch.insert(&**key, &**value),
                    None => batch.remove(&**key),
                }
            }
            tree.apply_batch(batch)?;
        }
    }
    Ok(())
}

fn length(value: Option<&[u8]>) -> usize {
    value.map_or(0, <[u8]>::len)
}

fn is_lock(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Whether an error of reading means that the file is not as it should be.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}

const fn offset(slot: Slot) -> u64 {
    match slot {
        Slot::A => 0,
        Slot::B => SLOT_BYTES as u64,
    }
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

pub(super) fn sync_with_parent(dir: &Path) -> io::Result<()> {
    sync_dir(dir)?;
    match dir.canonicalize()?.parent() {
        Some(parent) => sync_dir(parent),
        None => Ok(()),
    }
}
