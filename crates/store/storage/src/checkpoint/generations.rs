//! Tracks the current generation.
//!
//! Invariants: any generation that the durability record may point to is referenced here, so it is
//! never garbage; loading modifies nothing.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use parking_lot::Mutex;
use quorate_core::Level;
use tokio::sync::Notify;

use super::{DatabaseCheckpoint, FILE_BLOCKS, files::Files, generation::Generation, store::Store};
use crate::{disk::Directory, durability::Pointer, error::CheckpointError, metrics::Metrics};

/// All generations of a disk.
pub(crate) struct Generations {
    pub(super) store: Arc<Store>,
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
        directory: Arc<dyn Directory>,
        metrics: Arc<Metrics>,
        pointer: Option<Pointer>,
        known: Level,
    ) -> Result<Self, CheckpointError> {
        let has_garbage = Arc::<Notify>::default();
        let store = Store::new(Files(directory), has_garbage.clone());
        let load = |pointer| Generation::load(store.clone(), pointer, known);
        let held = Held { current: pointer.map(load).transpose()?, proposed: Vec::new() };
        let this = Self { store, held: Mutex::new(held), metrics, known, has_garbage };
        this.report();
        Ok(this)
    }

    /// Removes crash leftovers, once startup is accepted.
    pub(crate) fn remove_leftovers(&self) -> io::Result<()> {
        self.store.remove_leftovers()
    }

    /// Copies a checkpoint of the in-place layout to files, and makes the copy current. Returns the
    /// pointer that the start must record. After a failure, the files are removed again.
    pub(crate) fn convert(
        &self,
        checkpoint: DatabaseCheckpoint,
        block_bytes: usize,
    ) -> Result<Pointer, CheckpointError> {
        let bytes: u64 = checkpoint.manifest.blocks.iter().map(|it| u64::from(it.bytes)).sum();
        let error = match checkpoint.copy_to(&self.store, block_bytes.saturating_mul(FILE_BLOCKS)) {
            Ok(generation) => {
                let pointer = generation.pointer();
                self.promote(generation);
                return Ok(pointer);
            }
            Err(error) => error,
        };

        self.collect(|| {})?;
        if !error.is_out_of_space() {
            return Err(error);
        }
        let mib = bytes.div_ceil(1 << 20);
        let message = format!(
            "not enough disk space to convert its checkpoint of {mib} MiB to files; no data has \
             changed, so free some space and start again"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message).into())
    }

    pub(crate) fn current(&self) -> Option<Arc<Generation>> {
        self.held.lock().current.clone()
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
    pub(super) fn collect(&self, step: impl FnMut()) -> io::Result<()> {
        self.store.collect(step)
    }
}
