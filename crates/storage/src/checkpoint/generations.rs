//! Tracks the current generation, chooses where new ones are written, and migrates checkpoints from
//! the `state` database to files.
//!
//! ```text
//! level 8 -> checkpoint in files -> pointer durable -> last reader of the database ends -> it is removed
//! ```
//!
//! Invariants: any generation that the durability record may point to is referenced here, so it is
//! never garbage; once a generation is in files, no later one goes to the database; loading
//! modifies nothing.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use parking_lot::Mutex;
use quorate_core::Level;
use tokio::sync::Notify;

use super::{
    files::{FIRST_NUMBER, Files},
    generation::Generation,
    released::StateDatabase,
    store::Store,
};
use crate::{
    disk::{Database, Directory, STATE},
    durability::Pointer,
    error::CheckpointError,
    layout::APPEND_ONLY_LEVEL,
    metrics::Metrics,
};

/// The checkpoint locations of a disk.
pub(crate) struct CheckpointLocations {
    /// `None` if the disk supports only databases.
    pub(crate) directory: Option<Arc<dyn Directory>>,
    /// The `state` database, if there is one.
    pub(crate) state: Option<Arc<dyn Database>>,
    /// Whether the durability record still has the released layout.
    pub(crate) is_released: bool,
}

/// All generations of a disk.
pub(crate) struct Generations {
    locations: CheckpointLocations,
    files: Option<Arc<Store>>,
    /// `None` if the database never existed or was removed. Locked during its removal.
    database: Mutex<Option<Arc<Store>>>,
    held: Mutex<Held>,
    metrics: Arc<Metrics>,
    /// The newest feature level that this coordinator supports.
    pub(super) known: Level,
    /// Notified when an object becomes garbage.
    pub(super) has_garbage: Arc<Notify>,
}

#[derive(Default)]
struct Held {
    current: Option<Arc<Generation>>,
    /// Generations whose pointers are being written to disk.
    proposed: Vec<Arc<Generation>>,
}

impl Generations {
    /// Loads and verifies the generation that the durability record points to, including its state.
    pub(crate) fn load(
        locations: CheckpointLocations,
        metrics: Arc<Metrics>,
        pointer: Option<Pointer>,
        known: Level,
    ) -> Result<Self, CheckpointError> {
        let has_garbage = Arc::<Notify>::default();
        let files = (locations.directory.clone())
            .map(|directory| Store::new(Files(directory), FIRST_NUMBER, has_garbage.clone()));
        let database =
            locations.state.clone().map(|db| Store::new(StateDatabase(db), 1, has_garbage.clone()));
        let load = |pointer: Pointer| {
            let store = if pointer.generation < FIRST_NUMBER { &database } else { &files };
            Generation::load(store.clone(), pointer, known)
        };
        let held = Held { current: pointer.map(load).transpose()?, proposed: Vec::new() };
        let (database, held) = (Mutex::new(database), Mutex::new(held));
        let this = Self { locations, files, database, held, metrics, known, has_garbage };
        this.report();
        Ok(this)
    }

    /// Removes crash leftovers, once startup is accepted. Leftovers in the database are removed by
    /// the next write instead, since finding them takes a full scan.
    pub(crate) fn remove_leftovers(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|files| files.remove_leftovers())?;
        self.collect(|| {})
    }

    pub(crate) fn current(&self) -> Option<Arc<Generation>> {
        self.held.lock().current.clone()
    }

    /// Returns the store for a checkpoint of a state at feature level `level`.
    pub(super) fn store_for(&self, level: Level) -> io::Result<Arc<Store>> {
        let is_migrated = level >= APPEND_ONLY_LEVEL || self.has_left_database();
        let files = || self.files.clone();
        let store = files().filter(|_| is_migrated).or_else(|| self.database.lock().clone());
        store.or_else(files).ok_or_else(|| io::Error::other("the state database is missing"))
    }

    /// Returns whether a checkpoint at feature level `level` would migrate from the database to
    /// files.
    pub(super) fn can_migrate(&self, level: Level) -> bool {
        let has_both = self.files.is_some() && self.locations.state.is_some();
        let is_needed = self.current().map_or(self.locations.is_released, |it| !is_in_files(&it));
        has_both && is_needed && level >= APPEND_ONLY_LEVEL
    }

    fn has_left_database(&self) -> bool {
        let is_current_in_files = self.current().is_some_and(|current| is_in_files(&current));
        self.files.is_some() && (!self.locations.is_released || is_current_in_files)
    }

    /// Retains a generation whose pointer is about to be written, even if its writer is cancelled.
    pub(super) fn propose(&self, generation: Arc<Generation>) {
        self.held.lock().proposed.push(generation);
    }

    /// Makes a generation current, after the durability record points to it. Drops the generation
    /// if it is not newer than the current one.
    pub(super) fn promote(&self, generation: Arc<Generation>) {
        {
            let mut held = self.held.lock();
            let pointer = generation.pointer();
            held.proposed.retain(|other| other.pointer() > pointer);
            if held.current.as_ref().is_none_or(|current| current.pointer() < pointer) {
                held.current = Some(generation);
            }
        }
        self.report();
    }

    fn report(&self) {
        if let Some(current) = self.current() {
            let blocks = current.locations.len() as u64 + 1;
            self.metrics.checkpoint_blocks.store(blocks, Ordering::Relaxed);
            self.metrics.checkpoint_bytes.store(current.bytes(), Ordering::Relaxed);
        }
    }

    /// Removes unreferenced objects. Calls `step` after each batch.
    pub(super) fn collect(&self, mut step: impl FnMut()) -> io::Result<()> {
        self.files.iter().try_for_each(|files| files.collect(&mut step))?;
        if self.has_left_database() {
            return self.remove_database();
        }
        let database = self.database.lock().clone();
        database.map_or(Ok(()), |database| database.collect(step))
    }

    /// Removes the database, unless a generation, a build or a transfer still uses it.
    fn remove_database(&self) -> io::Result<()> {
        let mut store = self.database.lock();
        let unused = store.take_if(|store| Arc::strong_count(store) == 1);
        if let (Some(_), Some(directory), Some(database)) =
            (unused, &self.locations.directory, &self.locations.state)
        {
            database.close();
            directory.remove(&[STATE.to_owned()])?;
            tracing::info!("migrated checkpoints to files and removed the state database");
        }
        Ok(())
    }
}

fn is_in_files(generation: &Generation) -> bool {
    generation.pointer().generation >= FIRST_NUMBER
}
