//! This process's memory and file descriptor usage.
//!
//! Source: the Linux kernel's `filesystems/proc.rst`. The fallback knows only the limit of descriptors.

use rustix::process::{Resource, getrlimit};

/// Returns the resident memory in bytes, or `None` if it is unknown.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    on_linux!({
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        crate::memory::field(&status, "VmRSS:").map(|kib| kib.saturating_mul(1024))
    });
    None
}

/// Returns the number of open file descriptors, or `None` if it is unknown.
#[must_use]
pub fn open_descriptors() -> Option<u64> {
    on_linux!(match std::fs::read_dir("/proc/self/fd") {
        // Exclude the descriptor that lists them.
        Ok(entries) => Some((entries.count() as u64).saturating_sub(1)),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
            descriptors_max()
        }
        Err(_) => None,
    });
    None
}

/// Returns the soft limit on open file descriptors, or `None` if unlimited.
#[must_use]
pub fn descriptors_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}
