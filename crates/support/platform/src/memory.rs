//! How much memory this process may use: the smallest of its control groups' limits, its rlimits, and the RAM.
//!
//! Source: the Linux kernel's `admin-guide/cgroup-v2.rst`, `cgroup-v1/memory.rst` and `filesystems/proc.rst`.

use std::{
    ffi::c_int,
    path::{Path, PathBuf},
};

use rustix::process::{Resource, getrlimit};

/// A memory limit and its source. Ordered by size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemoryLimit {
    /// The limit in bytes.
    pub bytes: u64,
    /// The source of the limit, for logs.
    pub source: &'static str,
}

/// Returns the smallest limit of this process. The fallback knows no control groups.
#[must_use]
pub fn limit() -> Option<MemoryLimit> {
    let rlimits = [(Resource::Data, "RLIMIT_DATA"), (Resource::As, "RLIMIT_AS")];
    let rlimits = rlimits.into_iter().filter_map(|(resource, source)| {
        Some(MemoryLimit { bytes: getrlimit(resource).current?, source })
    });
    rlimits.chain(of_system()).min()
}

fn of_system() -> Option<MemoryLimit> {
    #[cfg(target_os = "linux")]
    if crate::linux::is_selected() {
        return of_linux(&|path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into()));
    }
    ram()
}

fn ram() -> Option<MemoryLimit> {
    let pages = sysconf(libc::_SC_PHYS_PAGES)?;
    let page_bytes = sysconf(libc::_SC_PAGESIZE)?;
    Some(MemoryLimit { bytes: pages.saturating_mul(page_bytes), source: "RAM" })
}

/// Returns `None` if the system does not know the value.
fn sysconf(name: c_int) -> Option<u64> {
    #[expect(unsafe_code, reason = "no safe binding exists")]
    // SAFETY: the call takes no pointer and is thread-safe. It returns -1 for an unknown name.
    let value = unsafe { libc::sysconf(name) };
    u64::try_from(value).ok().filter(|value| *value > 0)
}

/// Reads a file, or returns `None` if it is missing or unreadable.
type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

#[cfg_attr(not(any(test, target_os = "linux")), expect(dead_code, reason = "only Linux has them"))]
fn of_linux(read: Read<'_>) -> Option<MemoryLimit> {
    let text = |path: &Path| read(path).unwrap_or_default();
    let ram = field(&text("/proc/meminfo".as_ref()), "MemTotal:");
    let ram = ram.map(|kib| MemoryLimit { bytes: kib.saturating_mul(1024), source: "RAM" });
    let groups = text("/proc/self/cgroup".as_ref());
    let mounts = text("/proc/self/mountinfo".as_ref());
    let folders = mounts.lines().filter_map(|mount| group_folders(mount, &groups)).flatten();
    let limits = folders.flat_map(|folder| {
        // Without a limit, version 2 has "max" and version 1 a huge number.
        let number = |name| text(&folder.join(name)).trim().parse().ok();
        // This one includes parents that are outside of a container's mount.
        let inherited = field(&text(&folder.join("memory.stat")), "hierarchical_memory_limit");
        [number("memory.max"), number("memory.high"), number("memory.limit_in_bytes"), inherited]
    });
    limits.flatten().map(|bytes| MemoryLimit { bytes, source: "cgroup" }).chain(ram).min()
}

/// Returns the directories of this process's cgroup and its parents, if this `mountinfo` line
/// mounts the memory controller.
fn group_folders(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (place, system) = mount.split_once(" - ")?;
    let has_memory = |list: &str| list.split(',').any(|it| it == "memory");
    let is_v2 = match system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => true,
        ["cgroup", _, options] if has_memory(options) => false,
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        (if is_v2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(group)
    })?;
    let mut place = place.split(' ').skip(3).map(unescape);
    let (root, mounted_at) = (place.next()?, place.next()?);
    let below = Path::new(group).strip_prefix(root).ok()?;
    Some(below.ancestors().map(|group| Path::new(&mounted_at).join(group)).collect())
}

/// Unescapes a `mountinfo` path. It escapes spaces and backslashes, and systemd's cgroup names
/// contain backslashes.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\134", "\\")
}

/// Parses the number after `name` at the start of a line.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(group: &str, mount: &str, files: &[(&str, &str)]) -> (u64, &'static str) {
        let mounts = format!("1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:2 {mount}");
        let system = [
            ("/proc/meminfo", "MemTotal:    1000 kB\nMemFree:    1 kB\n"),
            ("/proc/self/cgroup", group),
            ("/proc/self/mountinfo", &mounts),
        ];
        let read = |path: &Path| {
            let found = system.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        };
        of_linux(&read).map(|it| (it.bytes, it.source)).expect("the RAM is known")
    }

    #[test]
    fn version_2_has_the_smallest_limit_of_all_parents() {
        let mount = "/ /cg rw shared:4 - cgroup2 cgroup2 rw";
        let unlimited = ("/cg/a/b/memory.max", "max\n");
        assert_eq!(limit_with("0::/a/b\n", mount, &[unlimited]), (1_024_000, "RAM"));
        let files = [unlimited, ("/cg/a/memory.max", "500\n"), ("/cg/c/memory.max", "1\n")];
        assert_eq!(limit_with("0::/a/b\n", mount, &files), (500, "cgroup"));
        assert_eq!(limit_with("0::/\n", mount, &[("/cg/memory.high", "7\n")]), (7, "cgroup"));
    }

    #[test]
    fn version_1_is_found_in_a_container() {
        let groups = "5:cpu:/other\n4:memory:/pods/a\\x2db\n0::/\n";
        let mount = "/pods/a\\134x2db /cg/memory rw - cgroup cgroup rw,memory";
        let unlimited = ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit_with(groups, mount, &[unlimited]), (1_024_000, "RAM"));
        let parent = ("/cg/memory/memory.stat", "cache 1\nhierarchical_memory_limit 600\n");
        assert_eq!(limit_with(groups, mount, &[unlimited, parent]), (600, "cgroup"));
    }
}
