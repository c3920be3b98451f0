//! The reserve file, which holds disk space that other programs must not take.
//!
//! Space that leaves the file may never come back, so writes get only what is above the protected
//! part. That part is for the next start, and only copies of databases may borrow it.
//!
//! Invariant: the file is touched only while the directory is locked. `space` chooses the sizes.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use quorate_platform::{allocate, private};

use super::{
    locked::{COPIES, remove},
    sled::if_found,
};

/// The file is among the temporary copies, so that a start of any older release frees it.
const NAME: &str = "reserve";
/// The file grows by at least this much, and leaves this much free for small files.
const STEP_BYTES: u64 = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    folder: PathBuf,
    bytes: u64,
    /// The size to which the file is refilled.
    pub(super) wanted: u64,
    /// The size below which no write shrinks the file. It is 0 during a start.
    pub(super) protected: u64,
    /// The most that a write has requested since the last measurement.
    pub(super) promised: u64,
    /// Whether sled has not been written since the start, and so buffers nothing.
    pub(super) is_sled_idle: bool,
    /// The number of copies being written. The file does not grow meanwhile.
    pub(super) loans: usize,
}

impl Reserve {
    /// Takes over the file of the previous run, and removes the copies that a crash left beside it.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let folder = dir.join(COPIES);
        // In a copy of the data directory, the file can be sparse and hold nothing.
        let found = fs::metadata(folder.join(NAME)).ok().filter(|it| it.blocks() * 512 >= it.len());
        let bytes = found.map_or(0, |it| it.len());
        if bytes == 0 {
            remove(&folder)?;
        }

        for entry in if_found(fs::read_dir(&folder))?.into_iter().flatten() {
            let entry = entry?;
            if entry.file_name() != NAME {
                remove(&entry.path())?;
            }
        }
        Ok(Self { folder, bytes, wanted: bytes, ..Self::default() })
    }

    /// Frees the reserve of a directory whose data is about to be replaced.
    pub(super) fn discard(dir: &Path) -> io::Result<()> {
        remove(&dir.join(COPIES).join(NAME))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Frees `missing` bytes, or as many as the file has above `bytes_min`.
    pub(super) fn shrink(&mut self, missing: u64, bytes_min: u64) -> io::Result<()> {
        let bytes = self.bytes.saturating_sub(missing).max(bytes_min);
        if bytes < self.bytes {
            let file = self.file()?;
            file.set_len(bytes)?;
            self.bytes = bytes;
            // A journaling file system reuses the blocks only after this.
            file.sync_all()?;
        }
        Ok(())
    }

    /// Grows into the `free` bytes. Leaves `headroom` of them, unless the protected part needs them.
    pub(super) fn grow(&mut self, free: u64, headroom: u64) -> io::Result<()> {
        let leaving = |left| self.bytes + free.saturating_sub(left);
        let bytes = leaving(headroom).max(leaving(STEP_BYTES).min(self.protected)).min(self.wanted);
        if self.loans == 0 && bytes >= self.bytes + STEP_BYTES {
            let file = self.file()?;
            // A failure can leave a part allocated.
            allocate(&file, bytes).inspect_err(|_| drop(file.set_len(self.bytes)))?;
            self.bytes = bytes;
        }
        Ok(())
    }

    fn file(&self) -> io::Result<fs::File> {
        private::create_dir_all(&self.folder)?;
        private::options().open(self.folder.join(NAME))
    }
}
