//! What this process uses of memory and file descriptors.
//!
//! Source: the Linux kernel's `filesystems/proc.rst`. The fallback knows only the limit of descriptors.

use rustix::process::{Resource, getrlimit};

/// The resident memory, in bytes. None: it is not known.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    on_linux!({
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        crate::memory::field(&status, "VmRSS:").map(|kib| kib.saturating_mul(1024))
    });
    None
}

/// The number of open file descriptors. None: it is not known.
#[must_use]
pub fn open_descriptors() -> Option<u64> {
    on_linux!(match std::fs::read_dir("/proc/self/fd") {
        // Without the one that lists them.
        Ok(entries) => Some((entries.count() as u64).saturating_sub(1)),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
            descriptors_max()
        }
        Err(_) => None,
    });
    None
}

/// The soft limit of open file descriptors. None: there is none.
#[must_use]
pub fn descriptors_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}
