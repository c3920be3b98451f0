//! What can go wrong here. A coordinator that cannot write its log, or read what it wrote, must stop.
//! Only checkpoints and temporary copies that lack space are retried.

use std::{io, path::PathBuf, time::Duration};

use crate::disk::NoSpace;

/// Why a disk was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds it.
    #[error("{} is in use by another process (waited {waited:?})", path.display())]
    Locked {
        /// The database's directory.
        path: PathBuf,
        /// How long the lock was waited for.
        waited: Duration,
    },
    /// Something that was durable is missing or not as it was written.
    #[error(
        "the data directory is corrupt: {0}. A vote or entries that this coordinator acknowledged \
         may be lost, so it must not participate again under its id: run `quorate member rejoin \
         --config FILE`"
    )]
    Damaged(String),
    /// It belongs to something else than the caller said.
    #[error("the data directory belongs to another cluster: {0}")]
    WrongIdentity(String),
    /// It was written by a version that this build does not read.
    #[error("the data directory has an unknown format: {0}")]
    Format(String),
    /// The operating system failed.
    #[error("cannot open the data directory: {0}")]
    Io(#[from] io::Error),
}

impl OpenError {
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::StorageFull)
    }

    /// What an I/O error stands for: a database that was opened by a read, or damage that sled found.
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

/// Why this coordinator must stop: a barrier failed, what was read back is not what was written, or
/// it was removed from its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(pub String);

impl From<Fatal> for io::Error {
    fn from(fatal: Fatal) -> Self {
        io::Error::other(fatal)
    }
}

/// A checkpoint that cannot be read, received or installed.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// A block or the whole is not what its writer made.
    #[error("checkpoint is corrupt: {0}")]
    Damaged(String),
    /// It was written at a level that this coordinator does not know.
    #[error("checkpoint: {0}")]
    Newer(String),
    /// The disk failed.
    #[error("checkpoint: {0}")]
    Io(#[from] io::Error),
}

impl CheckpointError {
    /// Whether the disk is intact and only lacks space, so that another try can succeed.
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
