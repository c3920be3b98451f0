//! The system calls that the standard library lacks, the backoff between retries, the tasks and randomness
//! that a simulation controls, and the logging macros. Not a public API.
//!
//! Each Linux-only call has a fallback that needs only calls that Unix systems share. Other systems use the fallback, and
//! so does a process on Linux with `QUORATE_PLATFORM=portable`, which is how it is tested.
//! `docs/operations/platforms.md` says what is weaker there.
//!
//! Durability needs nothing here: `File::sync_data` is `fdatasync` on Linux, and `F_FULLFSYNC` on macOS.

/// Returns from the enclosing function with the result of the Linux implementation, if that is in use.
macro_rules! on_linux {
    ($call:expr) => {
        #[cfg(target_os = "linux")]
        if crate::linux::is_selected() {
            return $call;
        }
    };
}

pub mod backoff;
pub mod family;
pub mod heap;
pub mod lifeline;
#[cfg(target_os = "linux")]
mod linux;
pub mod log;
pub mod memory;
pub mod net;
pub mod other_processes;
pub mod path;
mod portable;
pub mod private;
pub mod process;
pub mod random;
pub mod supervision;
pub mod task;
pub mod wake;

use std::{fs::File, io, os::fd::AsFd, path::Path, time::Duration};

use rustix::{
    fs::{FallocateFlags, FlockOperation, fallocate, flock, statvfs},
    io::{FdFlags, fcntl_setfd},
};

/// The size and free space of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskSpace {
    /// Bytes that an unprivileged process can still write.
    pub free_bytes: u64,
    /// Bytes that this process can still write: as root, also the blocks that are reserved for root.
    pub writable_bytes: u64,
    /// The total size in bytes.
    pub total_bytes: u64,
}

/// Returns the time since boot, including suspend and independent of the wall clock. The fallback
/// returns `None`.
#[must_use]
pub fn boot_time() -> Option<Duration> {
    on_linux!(Some(linux::boot_time()));
    None
}

/// Returns a monotonic time for leases, which includes suspend. The fallback detects a suspend by
/// the wall clock, so setting that clock forward ends leases early.
#[must_use]
pub fn lease_time() -> Duration {
    boot_time().unwrap_or_else(portable::lease_time)
}

/// Returns the CPU time of this thread. The fallback returns elapsed time, whose differences are an
/// upper bound.
#[must_use]
pub fn thread_time() -> Duration {
    on_linux!(linux::thread_time());
    portable::elapsed()
}

/// Sets the niceness of this thread alone. The fallback does nothing.
///
/// # Errors
/// Fails if the system rejects the value.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn set_thread_niceness(niceness: i32) -> io::Result<()> {
    on_linux!(linux::set_thread_niceness(niceness));
    Ok(())
}

/// Advises the system to drop a file's cached pages. The fallback does nothing.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn drop_cached_pages(file: &File) {
    on_linux!(linux::drop_cached_pages(file));
}

/// Syncs the whole file system that holds `file`. The fallback syncs all file systems.
///
/// # Errors
/// Fails on an I/O error.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn sync_file_system(file: &File) -> io::Result<()> {
    on_linux!(Ok(rustix::fs::syncfs(file)?));
    rustix::fs::sync();
    Ok(())
}

/// Tries to take an exclusive advisory lock, which lasts until the file is closed. Returns false if
/// it is already held.
///
/// # Errors
/// Fails if the file system cannot lock the file.
pub fn try_lock(file: &File) -> io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Keeps a descriptor open in the programs that this process starts.
///
/// # Errors
/// Fails if the descriptor is invalid.
pub fn share_with_children(file: impl AsFd) -> io::Result<()> {
    Ok(fcntl_setfd(file, FdFlags::empty())?)
}

/// Returns a text that no other open file has, on any machine or after a reboot. The fallback returns `None`.
#[must_use]
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub fn lock_identity(file: &File) -> Option<String> {
    on_linux!(linux::lock_identity(file));
    None
}

/// Returns the space of the file system that holds `path`. Blocks if the disk hangs.
///
/// # Errors
/// Fails if `path` is inaccessible.
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let space = statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    let (free_bytes, total_bytes) = (bytes(space.f_bavail), bytes(space.f_blocks));
    // ext4 keeps 2% of its blocks, at most 16 MiB, even from root.
    let of_root = bytes(space.f_bfree).saturating_sub((total_bytes / 50).min(16 << 20));
    let is_root = rustix::process::geteuid().is_root();
    let writable_bytes = if is_root { of_root.max(free_bytes) } else { free_bytes };
    Ok(DiskSpace { free_bytes, writable_bytes, total_bytes })
}

/// Returns where the control groups (cgroups) are mounted.
///
/// # Errors
/// The fallback fails.
pub fn control_groups_mount() -> io::Result<&'static Path> {
    on_linux!(Ok(Path::new("/sys/fs/cgroup")));
    Err(io::Error::new(io::ErrorKind::Unsupported, "control groups need Linux"))
}

/// Allocates the first `bytes` of a file without writing them.
///
/// # Errors
/// Fails if the disk is full, or the file system does not support preallocation.
pub fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, bytes)?)
}
