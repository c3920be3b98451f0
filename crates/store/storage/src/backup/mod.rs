//! Backups: the state at one revision, in a file that can be verified without a cluster.
//!
//! ```text
//! magic 8 bytes | version u8 | format of core's types u8, which is the state's level
//! length u32 | header block       origin and summary of the contents
//! length u32 | records block ...  in key order
//! length u32 | end block          totals, and the checksum of the whole backup
//! ```
//!
//! Blocks have the checkpoint format: each has its own checksum, and numbers are little-endian. The
//! history is omitted, because a watch cannot resume across a restore.
//!
//! - `write`: encodes a state piece by piece, so that neither side buffers the whole backup
//! - `read`: decodes a backup and verifies every checksum, count and invariant
//!
//! Invariants: a successful read returns exactly the state that was saved; for any input, a read
//! terminates with a value or an error. Must not know how a backup is transferred or restored.

mod read;
mod write;

use std::io;

use quorate_core::{Revision, store::checkpoint::Summary};
use serde::{Deserialize, Serialize};

pub use read::{Backup, read};
pub use write::{BackupPiece, BackupPieces};

/// The file signature. It is not valid text, and a transfer that converts line endings corrupts it.
const MAGIC: [u8; 8] = *b"\x89QRT\r\n\x1a\n";

/// The file format version that this build writes.
const VERSION: u8 = 1;

/// The largest block that a reader accepts. One record can be as large as the largest command.
const BLOCK_BYTES_MAX: u32 = 256 << 20;

/// Which cluster a backup was taken from, when, and by which software.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The name of the cluster.
    pub cluster_name: String,
    /// When the backup was taken, in milliseconds since the Unix epoch, by the coordinator's clock.
    pub taken_ms: u64,
    /// The version of the software that wrote the backup.
    pub software: String,
}

/// The first block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Header {
    origin: Origin,
    summary: Summary,
}

/// The last block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct End {
    /// Number of preceding blocks.
    blocks: u64,
    /// Number of preceding bytes, from the start of the file.
    bytes: u64,
    /// XXH3 (64 bit) of the preceding bytes.
    checksum: u64,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The input does not start with the backup signature.
    #[error("this is not a Quorate backup")]
    Foreign,
    /// The backup has a format that this build cannot read.
    #[error(
        "the backup has format {found}, but this version reads format {wanted}: use the version of \
         quorate that wrote it"
    )]
    Version {
        /// The format of the backup.
        found: String,
        /// The newest format that this build reads.
        wanted: String,
    },
    /// The backup is truncated after this many bytes.
    #[error("the backup is truncated after {0} bytes")]
    CutOff(u64),
    /// The backup is corrupt.
    #[error("the backup is corrupt: {0}")]
    Damaged(String),
    /// Reading the input failed.
    #[error("cannot read the backup: {0}")]
    Io(#[from] io::Error),
}

impl Header {
    /// Returns the revision after the state's, or `None` on overflow: such a state cannot advance.
    fn next_revision(&self) -> Option<Revision> {
        self.summary.revision.get().checked_add(1).map(Revision)
    }
}

#[cfg(test)]
mod fuzz;
