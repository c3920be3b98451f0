//! What `/proc` tells about the processes of this machine. The fallback finds none.
//!
//! Source: `proc_pid(5)` and the pages that it names.

use std::{
    fs::{self, File},
    os::{fd::AsRawFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::process::{Pid, getpid};

/// Returns the ids of all processes. `None` if there is no `/proc` of this PID namespace.
#[must_use]
pub fn pids() -> Option<impl Iterator<Item = Pid>> {
    let root = root()?;
    let parse = |text: &str| Pid::from_raw(text.parse().ok()?);
    // The ids of another namespace would name the wrong processes here.
    if parse(fs::read_link(root.join("self")).ok()?.to_str()?)? != getpid() {
        return None;
    }
    let entries = fs::read_dir(root).ok()?;
    Some(entries.filter_map(move |entry| parse(entry.ok()?.file_name().to_str()?)))
}

/// Returns the status line of a process, in the format of `proc_pid_stat(5)`.
#[must_use]
pub fn stat(pid: Pid) -> Option<Vec<u8>> {
    fs::read(file_of(pid, "stat")?).ok()
}

/// Returns the arguments of a process, each followed by a zero byte.
#[must_use]
pub fn arguments(pid: Pid) -> Option<Vec<u8>> {
    fs::read(file_of(pid, "cmdline")?).ok()
}

/// Returns the variables that a process was started with, each followed by a zero byte.
#[must_use]
pub fn environment(pid: Pid) -> Option<Vec<u8>> {
    fs::read(file_of(pid, "environ")?).ok()
}

/// Whether a process has the file open for writing. Sees only local processes that this user may inspect.
#[must_use]
pub fn has_writer(file: &File) -> bool {
    let Some(root) = root() else { return false };
    let Ok(path) = fs::read_link(root.join(format!("self/fd/{}", file.as_raw_fd()))) else {
        return false;
    };
    let list = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    list(root)
        .flat_map(|process| list(&process.path().join("fd")))
        .filter(|link| fs::read_link(link.path()).is_ok_and(|target| target == path))
        // The permissions of the link are the access mode of the descriptor: proc_pid_fd(5).
        .any(|link| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0))
}

pub(crate) fn file_of(pid: Pid, name: &str) -> Option<PathBuf> {
    Some(root()?.join(format!("{}/{name}", pid.as_raw_nonzero())))
}

/// Returns where `/proc` is, unless the fallback is in use.
pub(crate) fn root() -> Option<&'static Path> {
    on_linux!(Some(Path::new("/proc")));
    None
}
