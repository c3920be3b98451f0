//! sled as a [`Database`].
//!
//! sled's `flush` hands its buffers to the page cache and starts the writeback, but never calls
//! fsync. So a barrier is a `flush` and then an `fdatasync` on a descriptor of our own, and the
//! directories that make the files reachable are fsynced too.
//!
//! sled's background thread is off. Once half of the segments that a file ever had are free, that thread
//! moves the last one again and again, also while nothing is written. Without it, sled moves one node for
//! each that it splits, merges or writes again, which keeps up with the garbage.
//!
//! sled panics when it meets damage: every call is fenced (see `fence`).

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_platform::{private, try_lock};

use super::{
    Batch, Database, KeyValue, LOG, STATE, SledOptions, VALUE_BYTES_MAX,
    fence::{Fault, fence},
    locked::remove,
    opener::Openers,
    sled::{naming, sync_dir, sync_with_parent},
    small_files,
};
use crate::error::OpenError;

/// Bytes of a segment of sled's file, in the databases that the in-place layout knows.
const SEGMENT_BYTES: usize = 8 << 20;
/// The same in all others. sled buffers, writes and recovers whole segments.
const SMALL_SEGMENT_BYTES: usize = 1 << 20;

/// Changes in place between two barriers. sled reuses segments that it believes to be on disk, so less
/// than one segment may be unsynced. It rewrites a node of up to 1 MiB on at most every other change.
const UNSYNCED_CHANGES_MAX: usize = 8;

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
pub(super) const LOCK_RETRY: Duration = Duration::from_millis(50);
const UNLOCK_MAX: Duration = Duration::from_secs(1);

/// What a database is opened for.
pub(super) enum Role {
    /// Overwritten and deleted from. After a crash it is recovered, so it syncs as it goes.
    InPlace,
    /// New, and synced once when it is complete.
    AppendOnly,
    /// Read, and removed when it is closed.
    Copy { original: PathBuf },
}

/// Opens sled databases.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) options: SledOptions,
    openers: Openers,
}

impl Engine {
    pub(super) fn new(options: SledOptions) -> Self {
        Self { options, openers: Openers::default() }
    }

    /// Opens a database, which runs sled's recovery, or creates it.
    pub(super) fn open(&self, path: &Path, role: Role) -> Result<SledDatabase, OpenError> {
        let original = if let Role::Copy { original } = &role { original } else { path };
        let is_in_place = matches!(role, Role::InPlace);
        let is_large = is_in_place || original.ends_with(LOG) || original.ends_with(STATE);
        // sled creates its files with the default mode, so the directory protects them.
        private::create_dir_all(path)?;
        let config = sled::Config::new()
            .path(path)
            .segment_size(if is_large { SEGMENT_BYTES } else { SMALL_SEGMENT_BYTES })
            .cache_capacity((self.options.cache_bytes / COUNTED_PART).max(CACHE_BYTES_MIN))
            .flush_every_ms(None)
            .mode(sled::Mode::HighThroughput);
        let damaged = |fault| OpenError::Damaged(format!("{}: {fault}", original.display()));
        let large = self.open_when_unlocked(path, &config)?.map_err(damaged)?;
        let small = fence("open", || large.open_tree(SMALL)).map_err(damaged)?;
        let database = SledDatabase {
            trees: RwLock::new(Some(Trees { large, small })),
            file: OpenOptions::new().read(true).write(true).open(path.join("db"))?,
            path: path.to_owned(),
            role,
            unsynced: AtomicUsize::new(0),
        };
        if is_in_place {
            database.sync_metadata()?;
        }
        Ok(database)
    }

    /// The inner error is damage.
    fn open_when_unlocked(
        &self,
        path: &Path,
        config: &sled::Config,
    ) -> Result<Result<sled::Db, Fault>, OpenError> {
        let (began, waited) = (Instant::now(), self.options.lock_wait);
        loop {
            small_files::tidy(path)?;
            let config = config.clone();
            match self.openers.run(move || fence("open", || config.open()))? {
                Err(Fault::Sled(error)) if is_lock(&error) => {
                    if began.elapsed() >= waited {
                        return Err(OpenError::Locked { path: path.to_owned(), waited });
                    }
                    thread::sleep(LOCK_RETRY);
                }
                Err(Fault::Sled(sled::Error::Io(error))) if !is_damage(&error) => {
                    return Err(OpenError::Io(error));
                }
                opened => return Ok(opened),
            }
        }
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

pub(super) struct SledDatabase {
    /// None: closed.
    trees: RwLock<Option<Trees>>,
    /// A descriptor of sled's file, for barriers.
    file: File,
    path: PathBuf,
    role: Role,
    /// Changes since the last barrier.
    unsynced: AtomicUsize,
}

impl SledDatabase {
    fn with<T>(&self, what: &str, use_it: impl FnOnce(&Trees) -> sled::Result<T>) -> io::Result<T> {
        let trees = self.trees.read();
        let trees = trees.as_ref().ok_or_else(super::closed)?;
        naming(&self.path, || fence(what, || use_it(trees)).map_err(io::Error::from))
    }

    /// A writer thread of sled may hold the file a little longer. Its lock would say that the data
    /// directory is in use.
    fn await_unlock(&self) {
        let is_locked =
            || File::open(self.path.join("db")).and_then(|it| try_lock(&it)).is_ok_and(|got| !got);
        let began = Instant::now();
        while is_locked() && began.elapsed() < UNLOCK_MAX {
            thread::sleep(Duration::from_millis(1));
        }
    }

    fn sync_metadata(&self) -> io::Result<()> {
        self.file.sync_all()?;
        File::open(self.path.join("conf"))?.sync_all()?;
        sync_dir(&self.path.join("blobs"))?;
        sync_with_parent(&self.path)
    }

    /// Syncs the files in which sled keeps large values: none, as long as all values are small.
    fn sync_blobs(&self) -> io::Result<()> {
        let (blobs, mut any) = (self.path.join("blobs"), false);
        for entry in fs::read_dir(&blobs)? {
            any = true;
            match File::open(entry?.path()) {
                Ok(file) => file.sync_all()?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if any { sync_dir(&blobs) } else { Ok(()) }
    }
}

impl Database for SledDatabase {
    fn apply(&self, batch: Batch) -> io::Result<()> {
        let count = batch.changes.len();
        debug_assert!(batch.changes.iter().all(|change| length(change) <= VALUE_BYTES_MAX));
        let (small, large): (Vec<Change>, Vec<Change>) =
            batch.changes.into_iter().partition(|(key, _)| is_small(key));
        self.with("apply", |trees| {
            apply(&trees.small, &small)?;
            apply(&trees.large, &large)?;
            let mut filled = large.iter().filter(|change| length(change) > 0);
            filled.try_for_each(|(key, _)| look_again(&trees.large, key))
        })?;
        let unsynced = self.unsynced.fetch_add(count, Ordering::Relaxed) + count;
        let is_due = matches!(self.role, Role::InPlace) && unsynced >= UNSYNCED_CHANGES_MAX;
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
        self.unsynced.store(0, Ordering::Relaxed);
        self.with("flush", |trees| trees.large.flush())?;
        naming(&self.path, || {
            match self.role {
                Role::InPlace => self.file.sync_data()?,
                Role::AppendOnly | Role::Copy { .. } => self.sync_metadata()?,
            }
            self.sync_blobs()
        })
    }

    fn close(&self) {
        let Some(trees) = self.trees.write().take() else { return };
        // A database that met damage, or whose disk does not sync, panics when it is dropped.
        let closed = fence("close", || {
            drop(trees);
            Ok(())
        });
        if let Err(fault) = closed {
            tracing::warn!(%fault, "closing a database");
        }
        if self.path.ends_with(LOG) || self.path.ends_with(STATE) {
            self.await_unlock();
        }
        if matches!(self.role, Role::Copy { .. })
            && let Err(error) = remove(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "a temporary copy was not removed");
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
fn apply(tree: &sled::Tree, changes: &[Change]) -> sled::Result<()> {
    match changes {
        [] => Ok(()),
        [(key, Some(value))] => tree.insert(key, &**value).map(drop),
        [(key, None)] => tree.remove(key).map(drop),
        changes => {
            let mut batch = sled::Batch::default();
            for (key, value) in changes {
                match value {
                    Some(value) => batch.insert(&**key, &**value),
                    None => batch.remove(&**key),
                }
            }
            tree.apply_batch(batch)
        }
    }
}

fn length((_, value): &Change) -> usize {
    value.as_ref().map_or(0, Bytes::len)
}

fn is_lock(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Whether an error of reading means that the file is not as it should be.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}
