//! Opens a disk, checks it, and gives openraft its log and its state machine.
//!
//! ```text
//! open:  durability record, databases, identity       fails if locked, corrupt or foreign
//! start: checkpoint, log, conversion                  fails if data is missing or corrupt
//! ```

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::{Identity, Level, State};
use quorate_platform::task;
use tokio::sync::watch;

pub use crate::executor::Executor;
use crate::{
    checkpoint::{Checkpoints, DatabaseCheckpoint, Generations, is_in_files},
    confirmations::{self, Confirmations},
    conversion,
    disk::{Disk, Space},
    durability::{DurabilityLog, Layout, Pointer},
    error::{CheckpointError, Fatal, OpenError},
    executor::{both, run},
    format::{decode_checked, encode_checked},
    identity::{self, NodeIdentity},
    journal::JOURNAL_BYTES,
    layout::Parts,
    log::{Flusher, LogReader, LogStore, Recovery, Shared},
    machine::StateMachine,
    metrics::Metrics,
    raft_types::{LogId, SnapshotMeta},
    view::Published,
};

const REMOVAL: &str = "removal";

/// Size limits for storage. The published measurements use the defaults.
#[derive(Debug, Clone)]
pub struct Options {
    /// Maximum bytes of log entries kept in memory. Entries that are not durable yet are kept
    /// regardless.
    pub tail_bytes_max: usize,
    /// Maximum bytes of entries in one replication payload, unless a single entry is larger.
    pub payload_bytes_max: usize,
    /// Bytes of encoded records at which a checkpoint block is split. A checkpoint file holds
    /// 64 times this.
    pub checkpoint_block_bytes: usize,
    /// Initial journal size on a new disk, from 4 KiB to 16 MiB; an existing disk keeps its size.
    /// The journal grows to 32 times this, at most 32 MiB, which is about the size of one log
    /// database.
    pub journal_bytes: usize,
    /// The simulated fsync latency, used with [`Executor::Tasks`].
    pub simulated_barrier: SimulatedBarrier,
}

/// A simulated fsync latency, in the runtime's time. Clones share the value, so a test can slow
/// down or speed up a disk that is in use.
#[derive(Debug, Clone, Default)]
pub struct SimulatedBarrier {
    micros: Arc<AtomicU64>,
}

impl SimulatedBarrier {
    /// Sets the latency of future fsyncs. One that is in progress is unaffected.
    pub fn set(&self, takes: Duration) {
        let micros = u64::try_from(takes.as_micros()).unwrap_or(u64::MAX);
        self.micros.store(micros, Ordering::Relaxed);
    }

    /// Returns the latency of the next fsync.
    #[must_use]
    pub fn get(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed))
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tail_bytes_max: 64 << 20,
            payload_bytes_max: 1 << 20,
            checkpoint_block_bytes: 32 << 10,
            journal_bytes: JOURNAL_BYTES,
            simulated_barrier: SimulatedBarrier::default(),
        }
    }
}

/// A cloneable handle to a coordinator's open storage.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    parts: Parts,
    options: Options,
    executor: Executor,
    level: Level,
    metrics: Arc<Metrics>,
    fatal: watch::Sender<Option<Fatal>>,
    has_data: bool,
    identity: Mutex<Option<NodeIdentity>>,
    removal: Option<String>,
    phase: Mutex<Phase>,
}

/// The lifecycle stage of a `Storage`.
enum Phase {
    Open(Box<DurabilityLog>),
    Started { shared: Arc<Shared>, flusher: Running },
    Closed,
}

enum Running {
    Thread(JoinHandle<()>),
    Task(tokio::task::JoinHandle<()>),
}

impl Running {
    fn start(flusher: Flusher, executor: Executor, options: &Options) -> io::Result<Self> {
        Ok(match executor {
            Executor::Threads => {
                let named = thread::Builder::new().name("quorate-log".into());
                Self::Thread(named.spawn(|| flusher.run())?)
            }
            Executor::Tasks => {
                Self::Task(task::spawn(flusher.run_task(options.simulated_barrier.clone())))
            }
        })
    }
}

/// The verified checkpoint from which a coordinator starts.
struct Loaded {
    generations: Generations,
    /// The checkpoint, if it is not in files yet.
    unconverted: Option<DatabaseCheckpoint>,
    state: State,
    meta: SnapshotMeta,
}

/// The result of [`Storage::start`].
pub struct Started {
    /// The Raft log, to pass to openraft.
    pub log: LogStore,
    /// The state machine, to pass to openraft.
    pub machine: StateMachine,
    /// The newest applied state.
    pub published: Arc<Published>,
    /// The handle for sending and receiving checkpoints.
    pub checkpoints: Checkpoints,
}

impl Storage {
    /// Opens a disk and reads the identity recorded on it. Blocks.
    ///
    /// # Errors
    /// Fails with [`OpenError`] if the disk is locked, corrupt, unreadable or in an unknown format.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        executor: Executor,
    ) -> Result<Self, OpenError> {
        Self::open_at(Level::NEWEST, disk, options, executor)
    }

    /// Like [`Storage::open`], for a coordinator that supports feature levels only up to `level`.
    /// It stops if it finds a higher one.
    ///
    /// # Errors
    /// Fails with [`OpenError`] if the disk is locked, corrupt, unreadable or in an unknown format.
    pub fn open_at(
        level: Level,
        disk: Arc<dyn Disk>,
        options: Options,
        executor: Executor,
    ) -> Result<Self, OpenError> {
        let (parts, durability) = Parts::open(&disk, options.journal_bytes)?;
        let identity = identity::read(&*disk)?;
        let removal = read_removal(&*disk)?;
        let record = &durability.record;
        let has_data =
            record.vote.is_some() || record.last.is_some() || record.checkpoint.is_some();
        let inner = Inner {
            disk,
            parts,
            options,
            executor,
            level,
            metrics: Arc::default(),
            fatal: watch::Sender::new(None),
            has_data,
            identity: Mutex::new(identity),
            removal,
            phase: Mutex::new(Phase::Open(Box::new(durability))),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the newest feature level that this coordinator supports.
    #[must_use]
    pub fn level(&self) -> Level {
        self.inner.level
    }

    /// Returns the recorded identity, or `None` for a new disk.
    #[must_use]
    pub fn identity(&self) -> Option<NodeIdentity> {
        self.inner.identity.lock().clone()
    }

    /// Returns whether the disk held a vote, a log entry or a checkpoint when it was opened.
    #[must_use]
    pub fn has_data(&self) -> bool {
        self.inner.has_data
    }

    /// Records the identity. Durable when it returns. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn record_identity(&self, identity: &NodeIdentity) -> io::Result<()> {
        identity::write(&*self.inner.disk, identity)?;
        *self.inner.identity.lock() = Some(identity.clone());
        Ok(())
    }

    /// Returns the latest vote, durable or not. Returns `None` if there is none, or the storage is
    /// not running.
    #[doc(hidden)]
    #[must_use]
    pub fn vote(&self) -> Option<crate::Vote> {
        match &*self.inner.phase.lock() {
            Phase::Started { shared, .. } => shared.view().vote,
            Phase::Open(_) | Phase::Closed => None,
        }
    }

    /// Returns the last log entry, or else the last purged one. Returns `None` if there is none, or
    /// the storage is not running.
    #[must_use]
    pub fn last_entry(&self) -> Option<LogId> {
        match &*self.inner.phase.lock() {
            Phase::Started { shared, .. } => shared.view().last,
            Phase::Open(_) | Phase::Closed => None,
        }
    }

    /// Returns a reader of the log, if the storage is running.
    pub(crate) fn log_reader(&self) -> Option<LogReader> {
        let Inner { phase, executor, options, .. } = &*self.inner;
        let Phase::Started { shared, .. } = &*phase.lock() else { return None };
        Some(LogReader::new(shared.clone(), *executor, options.payload_bytes_max))
    }

    /// Returns the positions saved by [`Storage::save_confirmations`], or an empty map if they
    /// cannot be read.
    #[must_use]
    pub fn confirmations(&self) -> Confirmations {
        confirmations::read(&*self.inner.disk).unwrap_or_default()
    }

    /// Saves the log position that each member has acknowledged. Durable when it returns.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn save_confirmations(&self, known: Confirmations) -> io::Result<()> {
        let disk = self.inner.disk.clone();
        run(self.inner.executor, move || confirmations::write(&*disk, &known)).await?
    }

    /// Returns why this coordinator must no longer participate, if a removal was recorded before
    /// the disk was opened.
    #[must_use]
    pub fn removal(&self) -> Option<String> {
        self.inner.removal.clone()
    }

    /// Records that this coordinator was removed from its cluster; `message` says who reported it.
    /// Durable when it returns. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn record_removal(&self, message: &str) -> io::Result<()> {
        self.inner.disk.write_file(REMOVAL, &encode_checked(&message.to_owned()))
    }

    /// Recovers the log and the checkpoint, verifies them against the durability record, and
    /// returns the components for openraft. Call it once per open. Blocks. Requires a tokio runtime
    /// with [`Executor::Tasks`].
    ///
    /// # Errors
    /// [`OpenError`]: refuses, and says what is missing.
    pub fn start(&self, identity: Identity) -> Result<Started, OpenError> {
        let mut phase = self.inner.phase.lock();
        let Phase::Open(mut durability) = std::mem::replace(&mut *phase, Phase::Closed) else {
            return Err(OpenError::Io(io::Error::other("already started or closed")));
        };
        let Inner { parts, options, executor, metrics, fatal, .. } = &*self.inner;
        let Parts { directory, databases } = parts;
        let pointer = durability.record.checkpoint;
        let tail_bytes = options.tail_bytes_max;
        let read_log = |durability: &mut DurabilityLog| {
            conversion::read_committed(&**directory, durability)?;
            Recovery::read(databases, durability, tail_bytes)
        };
        let (loaded, recovery) =
            both(*executor, || self.load(pointer, identity), || read_log(&mut durability));
        let Loaded { generations, unconverted, state, meta } =
            loaded.map_err(OpenError::unwrapped)?;
        let recovery = match recovery.map_err(OpenError::unwrapped) {
            // Crash leftovers may be using the space that the copies need.
            Err(error) if error.is_disk_full() => {
                generations.remove_leftovers()?;
                if durability.layout == Layout::AppendOnly {
                    Recovery::remove_unread(databases, &durability)?;
                }
                read_log(&mut durability)
            }
            recovery => recovery,
        };
        let mut recovery = recovery.map_err(OpenError::unwrapped)?;

        // Verification is complete: the disk may be modified from here on.
        if let Some(identity) = &*self.inner.identity.lock() {
            identity::write(&*self.inner.disk, identity)?;
        }
        generations.remove_leftovers()?;
        if let Some(checkpoint) = unconverted {
            let pointer = generations.convert(checkpoint, options.checkpoint_block_bytes)?;
            recovery.set_checkpoint(pointer);
        }
        conversion::seal_log(&**directory, &mut durability)?;
        let view = recovery.apply(databases, &mut durability)?;
        conversion::remove_state(&**directory, &mut durability)?;

        let shared = Arc::new(Shared::new(view, databases.clone(), metrics.clone(), fatal.clone()));
        let flusher = Flusher::new(shared.clone(), *durability, *executor, tail_bytes);
        let flusher = Running::start(flusher, *executor, options)?;
        *phase = Phase::Started { shared: shared.clone(), flusher };
        let checkpoints = Checkpoints::new(
            Arc::new(generations),
            shared.clone(),
            metrics.clone(),
            *executor,
            options.checkpoint_block_bytes,
        );
        let reader = LogReader::new(shared.clone(), *executor, options.payload_bytes_max);
        let machine =
            StateMachine::new(state, meta, checkpoints.clone(), shared, metrics.clone(), *executor);
        let published = machine.published().clone();
        Ok(Started { log: LogStore::new(reader), machine, published, checkpoints })
    }

    /// Loads and verifies the checkpoint that `pointer` names. Without one, the state is empty.
    fn load(&self, pointer: Option<Pointer>, identity: Identity) -> Result<Loaded, OpenError> {
        let Inner { parts: Parts { directory, .. }, level, metrics, .. } = &*self.inner;
        let in_files = pointer.filter(is_in_files);
        let generations = Generations::load(directory.clone(), metrics.clone(), in_files, *level)?;

        let mut unconverted = None;
        let (state, meta) = if let Some(current) = generations.current() {
            (current.take()?, current.manifest.meta()?)
        } else if let Some(pointer) = pointer {
            let load = || DatabaseCheckpoint::load(&**directory, pointer, *level);
            let (checkpoint, state) = match load() {
                // The files of a conversion that crashed may be using the space that the copy needs.
                Err(error) if error.is_disk_full() => {
                    generations.remove_leftovers()?;
                    load()?
                }
                loaded => loaded?,
            };
            (state, unconverted.insert(checkpoint).manifest.meta()?)
        } else {
            (State::new(identity), SnapshotMeta::default())
        };

        let found = state.identity();
        if found != identity {
            return Err(OpenError::WrongIdentity(format!(
                "cluster {} restored {} times, expected {} restored {} times",
                found.cluster_id, found.restore_epoch, identity.cluster_id, identity.restore_epoch
            )));
        }
        Ok(Loaded { generations, unconverted, state, meta })
    }

    /// Returns a receiver that changes to `Some` once, when this coordinator must stop.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.inner.fatal.subscribe()
    }

    /// Returns the free-space tracker of the disk.
    #[doc(hidden)]
    #[must_use]
    pub fn space(&self) -> Arc<Space> {
        self.inner.parts.databases.space.clone()
    }

    /// Returns the storage metrics.
    #[must_use]
    pub fn metrics(&self) -> Arc<Metrics> {
        self.inner.metrics.clone()
    }

    /// Waits until all appended entries are durable, stops the flusher and closes the databases.
    /// Call it after shutting down openraft. Idempotent.
    pub async fn close(&self) {
        let phase = std::mem::replace(&mut *self.inner.phase.lock(), Phase::Closed);
        if let Phase::Started { shared, flusher } = phase {
            shared.close();
            let ended = match flusher {
                Running::Thread(thread) => {
                    let joined = task::spawn_blocking(|| thread.join().is_ok()).await;
                    joined.unwrap_or(false)
                }
                Running::Task(task) => task.await.is_ok(),
            };
            if !ended {
                tracing::error!("the flusher of the log panicked");
            }
        }
        let inner = self.inner.clone();
        let closed = run(self.inner.executor, move || inner.parts.close());
        if let Err(error) = closed.await {
            tracing::error!(%error, "closing the databases");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Phase::Started { shared, .. } = self.phase.get_mut() {
            shared.close();
        }
    }
}

fn read_removal(disk: &dyn Disk) -> Result<Option<String>, OpenError> {
    let Some(bytes) = disk.read_file(REMOVAL)? else { return Ok(None) };
    // Even an unreadable file means that the member was removed.
    Ok(Some(
        decode_checked(&bytes).unwrap_or_else(|_| "the removal record cannot be read".to_owned()),
    ))
}

impl From<CheckpointError> for OpenError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Damaged(message) => Self::Damaged(message),
            CheckpointError::Newer(message) => Self::Format(message),
            CheckpointError::Io(error) => Self::Io(error),
        }
    }
}
