//! This process's memory, file descriptors and signals, and the name of its machine.
//!
//! Source: the Linux kernel's `filesystems/proc.rst`. The fallback does not know what the process uses.

use std::{ffi::CStr, io, mem::MaybeUninit, ptr, time::Duration};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

/// The highest limit on descriptors that every macOS accepts: `OPEN_MAX` in `setrlimit(2)`.
const OPEN_MAX: u64 = 10_240;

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

/// Raises the soft limit on open file descriptors as far as possible.
///
/// # Errors
/// Fails if the system refuses.
pub fn raise_descriptors_max() -> io::Result<()> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // On macOS the soft limit starts at 256, and the hard one is "unlimited", which is no valid soft limit.
    if raised.is_err() && current.is_some_and(|current| current < OPEN_MAX) {
        return Ok(setrlimit(Resource::Nofile, Rlimit { current: Some(OPEN_MAX), maximum })?);
    }
    Ok(raised?)
}

/// Disables transparent huge pages for this process. The fallback does nothing.
///
/// # Errors
/// Fails if the system refuses.
pub fn disable_huge_pages() -> io::Result<()> {
    on_linux!(Ok(rustix::thread::disable_transparent_huge_pages(true)?));
    Ok(())
}

/// Returns whether this process ignores a signal, as under `nohup`.
#[must_use]
pub fn is_ignored(signal: Signal) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    #[expect(unsafe_code, reason = "no safe binding exists")]
    // SAFETY: without a new action, the call only writes the present one. All zeros are a valid value too.
    let action = unsafe {
        libc::sigaction(signal.as_raw(), ptr::null(), action.as_mut_ptr());
        action.assume_init()
    };
    action.sa_sigaction == libc::SIG_IGN
}

/// Returns the name of this machine, or an empty text if it is unknown.
#[must_use]
pub fn host_name() -> String {
    let mut name = [0_u8; 256];
    #[expect(unsafe_code, reason = "no safe binding exists")]
    // SAFETY: the call writes at most the given length, which leaves the last zero.
    unsafe {
        libc::gethostname(name.as_mut_ptr().cast(), name.len() - 1);
    }
    CStr::from_bytes_until_nul(&name).unwrap_or_default().to_string_lossy().into_owned()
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
    let root = crate::other_processes::root()?;
    let [own, system] = ["self/stat", "stat"].map(|name| std::fs::read_to_string(root.join(name)));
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
