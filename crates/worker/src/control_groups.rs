//! Limits of CPU and memory for the commands of processes, in control groups of Linux.
//!
//! ```text
//! /sys/fs/cgroup/[cpu|memory/]GROUP/WORKER/NETWORK:PROCESS    one for each process that is a command
//! ```
//!
//! A command gets what its process needs, times its instances: what its partition declares, and what a pool has granted for it.
//! The limits follow when the number of instances changes. Both versions of control groups are used; in the second one, a group
//! that has others below it has no processes of its own.
//!
//! Source: the Linux kernel's documentation, `admin-guide/cgroup-v2.rst`, `cgroup-v1/memory.rst` and `scheduler/sched-bwc.rst`.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use quorate_core::{Name, Resources};

use crate::flow::ProcessName;

const MOUNT: &str = "/sys/fs/cgroup";
/// The period over which the time of a group is counted, and the least that it may have in one, in microseconds.
const PERIOD_US: u64 = 100_000;
const QUOTA_US_MIN: u64 = 1_000;

/// Control groups cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("control group {}: {source}", path.display())]
pub struct ControlGroupError {
    path: PathBuf,
    source: io::Error,
}

/// What a folder of groups limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Controls {
    /// Everything: version 2.
    All,
    /// Version 1 has a folder for each.
    Cpu,
    Memory,
}

/// See the module. When it is dropped, its groups go.
#[derive(Debug)]
pub(crate) struct ControlGroups {
    /// The worker's folders.
    folders: Vec<(Controls, PathBuf)>,
    /// What each process may have.
    limits: Mutex<BTreeMap<ProcessName, Limits>>,
}

/// None: as much as there is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    quota_us: Option<u64>,
    memory_bytes: Option<u64>,
    /// Whether there is a group that has them.
    is_made: bool,
}

impl Limits {
    fn of(needs: &Resources, instances: u32) -> Self {
        let amount = |resource| {
            let one = Name::new(resource).map_or(0, |name| needs.get(&name));
            (one > 0).then(|| one.saturating_mul(instances.into()))
        };
        let quota_us = amount(Resources::CPU_MILLIS)
            .map(|millis| millis.saturating_mul(PERIOD_US / 1_000).max(QUOTA_US_MIN));
        Self { quota_us, memory_bytes: amount(Resources::MEMORY_BYTES), is_made: false }
    }
}

impl ControlGroups {
    /// Those of a worker, below a group that is there or can be made.
    pub(crate) fn open(group: &Path, worker: &Name) -> Result<Self, ControlGroupError> {
        Self::open_at(Path::new(MOUNT), group, worker)
    }

    fn open_at(mount: &Path, group: &Path, worker: &Name) -> Result<Self, ControlGroupError> {
        let group = group.strip_prefix("/").unwrap_or(group);
        let folders = match mount.join("cgroup.controllers").exists() {
            true => vec![(Controls::All, mount.join(group))],
            false => vec![
                (Controls::Cpu, mount.join("cpu").join(group)),
                (Controls::Memory, mount.join("memory").join(group)),
            ],
        };
        let mut own = Vec::new();
        for (controls, folder) in folders {
            let path = folder.join(worker.as_str());
            let made = fs::create_dir_all(&path).and_then(|()| {
                let hands_on = [&folder, &path].into_iter().filter(|_| controls == Controls::All);
                let mut hands_on = hands_on.map(|it| it.join("cgroup.subtree_control"));
                hands_on.try_for_each(|file| fs::write(file, "+cpu +memory"))
            });
            made.map_err(|source| ControlGroupError { path: path.clone(), source })?;
            own.push((controls, path));
        }
        Ok(Self { folders: own, limits: Mutex::default() })
    }

    /// From now on a process may have what so many instances need.
    pub(crate) fn limit(&self, name: &ProcessName, needs: &Resources, instances: u32) {
        let mut all = self.limits.lock();
        let known = all.entry(name.clone()).or_default();
        let limits = Limits { is_made: known.is_made, ..Limits::of(needs, instances) };
        let is_other = std::mem::replace(known, limits) != limits;
        if is_other
            && limits.is_made
            && let Err(error) = self.write(name, limits)
        {
            tracing::warn!(%error, process = %name.process, "cannot update the limits of a control group");
        }
    }

    /// The groups that a command of a process is to join.
    pub(crate) fn of(&self, name: &ProcessName) -> io::Result<Vec<PathBuf>> {
        let mut all = self.limits.lock();
        let limits = all.entry(name.clone()).or_default();
        if !limits.is_made {
            self.paths(name).try_for_each(|(_, path)| fs::create_dir_all(path))?;
            self.write(name, *limits)?;
            limits.is_made = true;
        }
        Ok(self.paths(name).map(|(_, path)| path).collect())
    }

    /// A process has stopped.
    pub(crate) fn remove(&self, name: &ProcessName) {
        let known = self.limits.lock().remove(name);
        if known.is_some_and(|limits| limits.is_made) {
            remove(self.paths(name).map(|(_, path)| path));
        }
    }

    fn paths(&self, name: &ProcessName) -> impl Iterator<Item = (Controls, PathBuf)> {
        // A colon is in no name.
        let folder = format!("{}:{}", name.network, name.process);
        self.folders.iter().map(move |(controls, path)| (*controls, path.join(&folder)))
    }

    fn write(&self, name: &ProcessName, limits: Limits) -> io::Result<()> {
        let Limits { quota_us, memory_bytes, .. } = limits;
        let text =
            |limit: Option<u64>, none: &str| limit.map_or(none.to_owned(), |it| it.to_string());
        for (controls, path) in self.paths(name) {
            match controls {
                Controls::All => {
                    let quota = format!("{} {PERIOD_US}", text(quota_us, "max"));
                    fs::write(path.join("cpu.max"), quota)?;
                    fs::write(path.join("memory.max"), text(memory_bytes, "max"))?;
                }
                Controls::Cpu => {
                    fs::write(path.join("cpu.cfs_period_us"), PERIOD_US.to_string())?;
                    fs::write(path.join("cpu.cfs_quota_us"), text(quota_us, "-1"))?;
                }
                Controls::Memory => {
                    fs::write(path.join("memory.limit_in_bytes"), text(memory_bytes, "-1"))?;
                }
            }
        }
        Ok(())
    }
}

impl Drop for ControlGroups {
    fn drop(&mut self) {
        let folders = || self.folders.iter().map(|(_, path)| path.clone());
        // Also those that a worker of this name left when it was killed.
        remove(folders().flat_map(fs::read_dir).flatten().flatten().map(|group| group.path()));
        remove(folders());
    }
}

/// Removes groups. One that still has a process stays, and is used again.
fn remove(groups: impl Iterator<Item = PathBuf>) {
    for path in groups {
        if let Err(error) = fs::remove_dir(&path) {
            tracing::debug!(%error, path = %path.display(), "cannot remove a control group");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;

    fn needs(millis: u64, bytes: u64) -> Resources {
        let all = [(Resources::CPU_MILLIS, millis), (Resources::MEMORY_BYTES, bytes)];
        all.into_iter().map(|(resource, amount)| (name(resource), amount)).collect()
    }

    /// Groups in a folder that looks like a mount of version 1 or 2, and the files of one process.
    fn files(is_unified: bool) -> (tempfile::TempDir, ControlGroups) {
        let mount = tempfile::tempdir().unwrap();
        if is_unified {
            fs::write(mount.path().join("cgroup.controllers"), "cpu memory").unwrap();
        }
        let groups = ControlGroups::open_at(mount.path(), Path::new("/all"), &name("w")).unwrap();
        (mount, groups)
    }

    #[test]
    fn limits_follow_the_number_of_instances() {
        let process = ProcessName { network: name("net"), process: name("p") };
        for (is_unified, expected) in [
            (true, [("all/w/net:p/cpu.max", "300000 100000"), ("all/w/net:p/memory.max", "6000")]),
            (
                false,
                [
                    ("cpu/all/w/net:p/cpu.cfs_quota_us", "300000"),
                    ("memory/all/w/net:p/memory.limit_in_bytes", "6000"),
                ],
            ),
        ] {
            let (mount, groups) = files(is_unified);
            groups.limit(&process, &needs(1_500, 3_000), 1);
            assert_eq!(groups.of(&process).unwrap().len(), if is_unified { 1 } else { 2 });
            groups.limit(&process, &needs(1_500, 3_000), 2);
            for (file, text) in expected {
                assert_eq!(fs::read_to_string(mount.path().join(file)).unwrap(), text, "{file}");
            }
            groups.limit(&process, &Resources::default(), 2);
            let file = mount.path().join(expected[0].0);
            let free = if is_unified { "max 100000" } else { "-1" };
            assert_eq!(fs::read_to_string(file).unwrap(), free);
        }
    }
}
