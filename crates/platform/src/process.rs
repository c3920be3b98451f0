//! This process's memory and file descriptor usage.
//!
//! Source: the Linux kernel's `filesystems/proc.rst`. The fallback knows only the limit of descriptors.

use std::time::Duration;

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

/// What the kernel has counted for this process.
#[derive(Debug, Clone, Copy)]
pub struct Statistics {
    /// User and system time.
    pub cpu: Duration,
    /// When it started, since 1970.
    pub started: Duration,
    /// The number of threads.
    pub threads: u64,
    /// The size of its address space.
    pub virtual_bytes: u64,
}

/// Returns the statistics, or `None` if the system has no `/proc`.
#[must_use]
pub fn statistics() -> Option<Statistics> {
    let [own, system] = ["/proc/self/stat", "/proc/stat"].map(std::fs::read_to_string);
    let (own, system) = (own.ok()?, system.ok()?);
    // The second field is the program's name in parentheses, and may contain spaces.
    let field = |number: usize| own.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok();
    // `USER_HZ` is 100 on every architecture that Rust supports.
    let ticks = |number| field(number).map(|it: u64| Duration::from_millis(it * 10));
    let boot = system.lines().find_map(|it| it.strip_prefix("btime "))?.parse().ok()?;
    Some(Statistics {
        cpu: ticks(14)? + ticks(15)?,
        started: Duration::from_secs(boot) + ticks(22)?,
        threads: field(20)?,
        virtual_bytes: field(23)?,
    })
}
