//! Storage errors. A coordinator that cannot write its log, or read what it has not applied yet, must stop.
//! Checkpoints and temporary copies that lack space are retried, and other unreadable data is rewritten (`read_errors`).

use std::{io, path::PathBuf, time::Duration};

use crate::disk::NoSpace;

/// Why a disk could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the lock.
    #[error("{} is in use by another process (waited {waited:?})", path.display())]
    Locked {
        /// The database's directory.
        path: PathBuf,
        /// How long this process waited for the lock.
        waited: Duration,
    },
    /// Durable data is missing or corrupt.
    #[error(
        "the data directory is corrupt: {0}. A vote or entries that this coordinator acknowledged \
         may be lost, so it must not participate again under its id: run `quorate member rejoin \
         --config FILE`. A program that embeds a node with seeds needs an empty data directory instead"
    )]
    Damaged(String),
    /// The data belongs to a different cluster than the caller specified.
    #[error("the data directory belongs to another cluster: {0}")]
    WrongIdentity(String),
    /// The data has a format that this build cannot read.
    #[error("the data directory has an unknown format: {0}")]
    Format(String),
    /// An I/O operation failed.
    #[error("cannot open the data directory: {0}")]
    Io(#[from] io::Error),
}

impl OpenError {
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::StorageFull)
    }

    /// Classifies an I/O error: unwraps the `OpenError` of a lazily opened database, and reports
    /// corruption found by sled as `Damaged`.
    pub(crate) fn unwrapped(self) -> Self {
        let Self::Io(error) = self else { return self };
        error.downcast().unwrap_or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Self::Damaged(error.to_string())
            }
            _ => Self::Io(error),
        })
    }
}

/// Why this coordinator must stop: an fsync failed, stored data is corrupt, or the member was
/// removed from its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(pub String);

impl From<Fatal> for io::Error {
    fn from(fatal: Fatal) -> Self {
        io::Error::other(fatal)
    }
}

/// Why a checkpoint cannot be read, received or installed.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// A block is corrupt, or the checkpoint as a whole is inconsistent.
    #[error("checkpoint is corrupt: {0}")]
    Damaged(String),
    /// The checkpoint has a feature level that this coordinator does not support.
    #[error("checkpoint: {0}")]
    Newer(String),
    /// The disk failed.
    #[error("checkpoint: {0}")]
    Io(#[from] io::Error),
}

impl CheckpointError {
    /// Returns whether the disk is intact and only lacks space, so that a retry can succeed.
    #[doc(hidden)]
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Io(error) if NoSpace::caused(error))
    }
}

impl From<CheckpointError> for io::Error {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Io(error) => error,
            CheckpointError::Damaged(_) | CheckpointError::Newer(_) => {
                io::Error::new(io::ErrorKind::InvalidData, error)
            }
        }
    }
}
