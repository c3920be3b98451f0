//! sled as a [`Database`].
//!
//! sled's `flush` writes its buffers to the page cache and starts writeback, but never calls fsync.
//! A sync is therefore a `flush` followed by `fdatasync` on our own descriptor. The directories
//! that make the files reachable are fsynced too.
//!
//! sled's background thread is disabled: once half of a file's segments are free, it keeps
//! relocating the last one, even when idle. Without that thread, sled relocates one node for each
//! node that it splits, merges or rewrites, which keeps up with the garbage.
//!
//! sled panics on corrupt data, so every call goes through `catch_panic`, which turns panics into errors.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_platform::{private, try_lock};

use super::{
    Database, KeyValue, LOG, STATE, SledOptions, VALUE_BYTES_MAX,
    locked::remove,
    opener::Openers,
    panics::{Fault, catch_panic},
    sled::{sync_dir, sync_with_parent, with_path_context},
    small_files,
};
use crate::error::OpenError;

/// sled's segment size in `log` and `state`, which it must be told to read them.
const SEGMENT_BYTES: usize = 8 << 20;
/// The segment size in all other databases. sled buffers, writes and recovers whole segments.
const SMALL_SEGMENT_BYTES: usize = 1 << 20;

/// Number of extra lookups per value. sled counts a node against its cache only after 64 accesses
/// have accumulated in one of 256 shards, and values here are read and written only once. Without
/// the extra lookups, most of a database would stay in memory.
const EXTRA_LOOKUPS: usize = 6;
/// sled's capacity is the configured cache size divided by this. The rest covers what sled does not
/// count: nodes whose accesses are still queued, and its segment buffers.
const COUNTED_PART: u64 = 8;
/// sled panics with a smaller cache.
const CACHE_BYTES_MIN: u64 = 256;

/// Name of the tree in which the in-place layout has the vote and the commit position.
const SMALL: &str = "small";

/// Retry interval for a lock that another process holds.
pub(super) const LOCK_RETRY: Duration = Duration::from_millis(50);
const UNLOCK_MAX: Duration = Duration::from_secs(1);

/// What a database is opened for.
pub(super) enum Role {
    /// Newly created, and synced once when it is complete.
    AppendOnly,
    /// A temporary copy for reading, removed when it is closed.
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
        let is_large = original.ends_with(LOG) || original.ends_with(STATE);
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
        let small = catch_panic("open", || large.open_tree(SMALL)).map_err(damaged)?;
        Ok(SledDatabase {
            trees: RwLock::new(Some(Trees { large, small })),
            file: OpenOptions::new().read(true).write(true).open(path.join("db"))?,
            path: path.to_owned(),
            role,
        })
    }

    /// Opens a database, waiting for its lock. The inner error means corruption.
    fn open_when_unlocked(
        &self,
        path: &Path,
        config: &sled::Config,
    ) -> Result<Result<sled::Db, Fault>, OpenError> {
        let (began, waited) = (Instant::now(), self.options.lock_wait);
        loop {
            small_files::tidy(path)?;
            let config = config.clone();
            match self.openers.run(move || catch_panic("open", || config.open()))? {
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

/// The two trees of a database.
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
    /// `None` once closed.
    trees: RwLock<Option<Trees>>,
    /// Our own descriptor of sled's file, for fsync.
    file: File,
    path: PathBuf,
    role: Role,
}

impl SledDatabase {
    fn with<T>(&self, what: &str, use_it: impl FnOnce(&Trees) -> sled::Result<T>) -> io::Result<T> {
        let trees = self.trees.read();
        let trees = trees.as_ref().ok_or_else(super::closed)?;
        with_path_context(&self.path, || {
            catch_panic(what, || use_it(trees)).map_err(io::Error::from)
        })
    }

    /// Waits for sled's writer threads to release the file. Their lock would make the data
    /// directory appear to be in use.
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

    /// Syncs sled's blob files, which hold large values. There are none while all values are small.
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
    fn put(&self, key: &[u8], value: Bytes) -> io::Result<()> {
        debug_assert!(value.len() <= VALUE_BYTES_MAX);
        self.with("put", |trees| {
            trees.of(key).insert(key, &*value)?;
            if value.is_empty() { Ok(()) } else { touch_for_cache(trees.of(key), key) }
        })
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.with("get", |trees| {
            let value = trees.of(key).get(key)?;
            touch_for_cache(trees.of(key), key)?;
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
                touch_for_cache(trees.of(from), &key)?;
            }
            Ok(found)
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.with("flush", |trees| trees.large.flush())?;
        with_path_context(&self.path, || {
            self.sync_metadata()?;
            self.sync_blobs()
        })
    }

    fn close(&self) {
        let Some(trees) = self.trees.write().take() else { return };
        // Dropping a database panics if it found corruption or its disk cannot sync.
        let closed = catch_panic("close", || {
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

/// Looks a key up repeatedly, so that sled counts its node against the cache: see [`EXTRA_LOOKUPS`].
fn touch_for_cache(tree: &sled::Tree, key: &[u8]) -> sled::Result<()> {
    (0..EXTRA_LOOKUPS).try_for_each(|_| tree.contains_key(key).map(drop))
}

fn is_lock(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

/// Returns whether a read error indicates a corrupt file.
fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}
