//! File metadata: which inode a name refers to, and when it changed.

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::fs::{Mode, OFlags};

/// How long a file must be unchanged to count as completely written.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(5);

/// File metadata. Times are nanoseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stat {
    /// The inode number, mixed with the creation time because numbers are reused. The device number
    /// is left out because it can change on reboot.
    pub(super) inode: u64,
    pub(super) length: u64,
    pub(super) modified: u64,
    /// When the content arrived here, even if the modification time was set to something else.
    pub(super) written: u64,
    /// The ctime, which `mv` and `chmod` also update.
    pub(super) changed: u64,
    pub(super) is_file: bool,
    pub(super) is_deleted: bool,
}

impl From<Metadata> for Stat {
    fn from(metadata: Metadata) -> Self {
        let created = metadata.created().map_or(0, nanos);
        let modified = metadata.modified().map_or(0, nanos);
        let changed = i128::from(metadata.ctime()) * 1_000_000_000;
        let changed = u64::try_from(changed + i128::from(metadata.ctime_nsec())).unwrap_or(0);
        Self {
            inode: metadata.ino().wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ created,
            length: metadata.len(),
            modified,
            written: created.max(modified).min(changed),
            changed,
            is_file: metadata.is_file(),
            is_deleted: metadata.nlink() == 0,
        }
    }
}

impl Stat {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        file.metadata().map(Self::from)
    }

    /// Follows symbolic links.
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(Self::from)
    }

    /// Time since the last write, by the wall clock.
    pub(super) fn age(&self) -> Duration {
        let last = self.modified.min(self.changed);
        Duration::from_nanos(nanos(SystemTime::now()).saturating_sub(last))
    }

    /// Time since any change, including one of the timestamps.
    pub(super) fn change_age(&self) -> Duration {
        Self { modified: self.changed, ..*self }.age()
    }

    /// Opens the file that this describes. Fails with `Interrupted` if `path` no longer refers to
    /// it.
    pub(super) fn open(&self, path: &Path) -> io::Result<File> {
        // Opening a FIFO would block.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match rustix::fs::open(path, flags, Mode::empty()).map(File::from) {
            Ok(file) if Self::of(&file)?.inode == self.inode => Ok(file),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Err(ErrorKind::Interrupted.into()),
        }
    }
}

fn nanos(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
