//! Immutable objects on disk, and their garbage collection.
//!
//! An object stays while its [`Object`] handle is alive. After that it is garbage, which the next
//! [`Store::collect`] removes. Invariant: a name is not reused while its object exists. Must not
//! know which checkpoint is current.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::files::{FIRST_NUMBER, Files};

/// Number of objects removed per batch.
const REMOVED_TOGETHER: usize = 16;

/// The name of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    /// Concatenated blocks.
    Blocks(u64),
    /// The [`Index`] of this generation.
    Manifest(u64),
}

impl Name {
    pub(super) fn number(self) -> u64 {
        let (Self::Blocks(number) | Self::Manifest(number)) = self;
        number
    }
}

/// Formats the object's file name.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocks(number) => write!(f, "{number}.blocks"),
            Self::Manifest(number) => write!(f, "{number}.manifest"),
        }
    }
}

/// The manifest of a generation and the locations of its blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Index {
    /// For each block: the number of its object, and its offset in that object.
    pub(super) blocks: Vec<(u64, u64)>,
    /// The number and size of each object. Sizes include blocks that are no longer used.
    pub(super) sizes: Vec<(u64, u64)>,
    /// The encoded manifest, as sent to peers.
    pub(super) manifest: Bytes,
}

/// The objects of a disk.
pub(super) struct Store {
    pub(super) files: Files,
    next: AtomicU64,
    /// The objects loaded at startup. All others are crash leftovers; `None` once those are
    /// removed.
    loaded: Mutex<Option<BTreeSet<Name>>>,
    garbage: Mutex<Vec<Name>>,
    /// Held during a removal, so that a concurrent `collect` does not return before the garbage is
    /// gone.
    removing: Mutex<()>,
    has_garbage: Arc<Notify>,
}

/// A handle that keeps an object on disk.
pub(super) struct Object {
    store: Arc<Store>,
    pub(super) name: Name,
    pub(super) bytes: u64,
    /// Whether a read has failed. It affects every generation that shares this object.
    pub(super) is_corrupt: AtomicBool,
}

impl Store {
    pub(super) fn new(files: Files, has_garbage: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            files,
            next: FIRST_NUMBER.into(),
            loaded: Mutex::new(Some(BTreeSet::new())),
            removing: Mutex::default(),
            garbage: Mutex::default(),
            has_garbage,
        })
    }

    /// Returns a handle to an object that an earlier run wrote. Must be called before the first
    /// modification.
    pub(super) fn existing(self: &Arc<Self>, name: Name, bytes: u64) -> Object {
        self.next.fetch_max(name.number().saturating_add(1), Ordering::Relaxed);
        if let Some(names) = &mut *self.loaded.lock() {
            names.insert(name);
        }
        Object { store: self.clone(), name, bytes, is_corrupt: false.into() }
    }

    /// Writes a new object. On failure, the partial object becomes garbage.
    pub(super) fn write(
        self: &Arc<Self>,
        name: fn(u64) -> Name,
        parts: &[Bytes],
    ) -> io::Result<Object> {
        debug_assert!(self.loaded.lock().is_none(), "a start removes the leftovers first");
        let name = name(self.next.fetch_add(1, Ordering::Relaxed));
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        let object = Object { store: self.clone(), name, bytes, is_corrupt: false.into() };
        self.files.write(name, parts)?;
        Ok(object)
    }

    /// Removes crash leftovers.
    pub(super) fn remove_leftovers(&self) -> io::Result<()> {
        let mut loaded = self.loaded.lock();
        loaded.iter().try_for_each(|names| self.files.retain(names))?;
        *loaded = None;
        Ok(())
    }

    /// Removes the garbage. Calls `step` after each batch.
    pub(super) fn collect(&self, mut step: impl FnMut()) -> io::Result<()> {
        loop {
            let removing = self.removing.lock();
            let names = {
                let mut garbage = self.garbage.lock();
                let rest = garbage.len().saturating_sub(REMOVED_TOGETHER);
                garbage.split_off(rest)
            };
            if names.is_empty() {
                return Ok(());
            }
            self.files.remove(&names)?;
            drop(removing);
            step();
        }
    }
}

impl Drop for Object {
    fn drop(&mut self) {
        self.store.garbage.lock().push(self.name);
        self.store.has_garbage.notify_one();
    }
}
