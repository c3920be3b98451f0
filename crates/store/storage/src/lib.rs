//! A coordinator's durable state: the Raft log, the vote and checkpoints (Raft snapshots).
//!
//! Call `Storage::open`, then `Storage::identity` (`Storage::record_identity` on a new disk), then
//! `Storage::start`, which recovers the data and gives openraft its log and state machine. Readers
//! get the newest applied state as a `View`. This crate must not know networks, services or clocks.
//!
//! Two invariants hold. Nothing is reported durable before its fsync has returned. What was
//! reported durable is there at the next start, or the start fails.
//!
//! # What is on disk
//!
//! - `log/`, `log.N/`: the log, as checksummed blocks in sled databases named after their first
//!   entry. At most one is *open* for appends. The others are *sealed*: never written again.
//! - `journal`: a write-ahead log of everything acknowledged since the last database was sealed.
//! - `durability`: two slots for the *durability record*, which says what must exist: the vote, the
//!   last durable entry, a chained hash of the log up to it, and the current checkpoint.
//! - `checkpoints/`: the state as of one log entry, in immutable block files and a manifest.
//!
//! sled alone is not enough: each sync costs it several writes, and its recovery erases whatever
//! follows a torn or corrupt segment. So its recovery never runs on the only copy of acknowledged
//! data. A start converts a directory that still has the first layout: see `conversion`.
//!
//! # The write path
//!
//! ```text
//! append ──► tail in memory ──► journal frame: one write, one fsync ──► reported durable
//!                                 │                 └──► open sled database, not synced
//!                                 ▼ full
//!                 seal the database (fsync) ──► write a slot (fsync) ──► reuse the journal
//! ```
//!
//! An appended entry is readable from memory immediately. One thread, the flusher, takes all queued
//! entries and votes in order, and writes their blocks and the updated record as one journal
//! *frame* (group commit). After the fsync, which metrics call a *barrier*, it notifies openraft.
//! Frames start at multiples of 4,096 bytes, so a torn write cannot damage an earlier frame. The
//! blocks go to the open database later and without a sync, which is safe: the journal has them.
//!
//! When the journal is full, the flusher *rotates* it. It seals
//! the open database, writes the record to the older slot, and only then overwrites the journal
//! from its start. A crash before the slot is durable leaves the other slot and the whole journal.
//! A frame follows before anything is acknowledged, so that a slot that is corrupted later is
//! noticed. Truncations and purges also rotate it, so entries are recorded as gone before they are
//! removed. A failed log write is never retried: the coordinator stops.
//!
//! # Checkpoints
//!
//! A checkpoint is built in the background from a frozen state, and shares unchanged blocks with
//! its predecessor. Each new file is written, fsynced and renamed, and its directory is synced; the
//! manifest comes last. Then the flusher makes the record point to it. Only after that are unused
//! files removed and the covered log purged, by deleting whole databases. A crash at any step
//! leaves the record pointing to a complete checkpoint, or to none while the log is still whole.
//!
//! # Recovery
//!
//! 1. Lock the directory, read the newest valid slot, and read the frames that follow it. Each
//!    512-byte sector has a checksum, a sequence number and its journal's id, so an unwritten
//!    sector differs from a corrupt one. A torn last frame was never acknowledged, and is dropped.
//! 2. Load and verify the checkpoint. Read temporary copies of the sealed databases, add the
//!    journal's blocks, and check the log against the record's last entry and hash. If anything is
//!    missing or corrupt, the start fails, and everything that the record covers stays untouched.
//! 3. Delete the database that was open, without reading it. Rebuild it from the journal, seal it,
//!    and write a slot. The journal is intact until then, so a crash here just repeats recovery.
//! 4. Start the state machine from the checkpoint. openraft reapplies the committed log after it.
//!
//! This assumes that the disk writes a sector atomically and that fsynced data is durable. A member
//! cannot detect on its own that the last frames were lost after their fsync, or that its whole
//! directory is an older copy. For that, members record each other's acknowledged log positions.

pub mod backup;
pub mod checkpoint;
mod confirmations;
mod conversion;
pub mod disk;
mod durability;
pub mod error;
mod executor;
mod format;
mod fragment;
pub mod identity;
#[doc(hidden)]
pub mod internal;
mod journal;
mod layout;
pub mod log;
pub mod machine;
pub mod metrics;
pub mod raft_types;
mod read_errors;
pub mod restore;
pub mod runtime;
pub mod storage;
mod timeline;
pub mod view;
mod view_cache;

pub use backup::{Backup, BackupError, BackupPiece, BackupPieces};
pub use checkpoint::{Checkpoint, CheckpointBuilder, CheckpointWriter, Checkpoints};
pub use confirmations::Confirmations;
pub use disk::{Database, Disk, MemoryDisk, SledDisk, SledOptions, check_unused, set_aside};
pub use error::{CheckpointError, Fatal, OpenError};
pub use identity::NodeIdentity;
pub use log::{LogReader, LogStore};
pub use machine::StateMachine;
pub use metrics::{Histogram, Metrics};
pub use raft_types::{
    EncodedRequest, Entry, LogId, MemberAddress, Membership, Outcomes, Proposal, Snapshot,
    SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
pub use restore::{RestoreError, restore};
pub use storage::{Executor, Options, SimulatedBarrier, Started, Storage};
pub use view::{Mark, Published, View};
