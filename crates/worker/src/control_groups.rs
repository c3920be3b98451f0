//! CPU and memory limits for the commands of processes, using Linux control groups (cgroups).
//!
//! ```text
//! /sys/fs/cgroup/[cpu|memory/]GROUP/WORKER/NETWORK:PROCESS    one for each process that is a command
//! ```
//!
//! A command's limit is its process's needs times the number of instances, which is what its
//! partition declares and a pool has granted. Limits are updated when the number of instances
//! changes. Both cgroup v1 and v2 are supported; in v2, a group with children has no OS processes
//! of its own.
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

/// The CPU accounting period and the minimum quota per period, in microseconds.
const PERIOD_US: u64 = 100_000;
const QUOTA_US_MIN: u64 = 1_000;

/// A failure to set up a control group.
#[derive(Debug, thiserror::Error)]
#[error("control group {}: {source}", path.display())]
pub struct ControlGroupError {
    path: PathBuf,
    source: io::Error,
}

/// The controllers of a cgroup hierarchy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Controls {
    /// cgroup v2: one hierarchy for all controllers.
    All,
    /// cgroup v1 has a hierarchy per controller.
    Cpu,
    Memory,
}

/// The control groups of one worker. Dropping this removes them.
#[derive(Debug)]
pub(crate) struct ControlGroups {
    /// The worker's directory in each hierarchy.
    folders: Vec<(Controls, PathBuf)>,
    /// The limits of each process.
    limits: Mutex<BTreeMap<ProcessName, Limits>>,
}

/// The limits of one process. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    quota_us: Option<u64>,
    memory_bytes: Option<u64>,
    /// Whether the group has been created.
    is_created: bool,
}

impl Limits {
    fn of(needs: &Resources, instances: u32) -> Self {
        let amount = |resource| {
            let one = Name::new(resource).map_or(0, |name| needs.get(&name));
            (one > 0).then(|| one.saturating_mul(instances.into()))
        };
        let quota_us = amount(Resources::CPU_MILLIS)
            .map(|millis| millis.saturating_mul(PERIOD_US / 1_000).max(QUOTA_US_MIN));
        Self { quota_us, memory_bytes: amount(Resources::MEMORY_BYTES), is_created: false }
    }
}

impl ControlGroups {
    /// Opens a worker's control groups below `group`, which is created if missing.
    pub(crate) fn open(group: &Path, worker: &Name) -> Result<Self, ControlGroupError> {
        let mount = quorate_platform::control_groups_mount();
        let mount = mount.map_err(|source| ControlGroupError { path: group.to_owned(), source })?;
        Self::open_at(mount, group, worker)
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

    /// Sets the limits of a process to `needs` times `instances`.
    pub(crate) fn limit(&self, name: &ProcessName, needs: &Resources, instances: u32) {
        let mut all = self.limits.lock();
        let known = all.entry(name.clone()).or_default();
        let limits = Limits { is_created: known.is_created, ..Limits::of(needs, instances) };
        let is_other = std::mem::replace(known, limits) != limits;
        if is_other
            && limits.is_created
            && let Err(error) = self.write(name, limits)
        {
            tracing::warn!(%error, process = %name.process, "cannot update the limits of a control group");
        }
    }

    /// Returns the groups that a process's command must join, creating them if needed.
    pub(crate) fn of(&self, name: &ProcessName) -> io::Result<Vec<PathBuf>> {
        let mut all = self.limits.lock();
        let limits = all.entry(name.clone()).or_default();
        if !limits.is_created {
            self.paths(name).try_for_each(|(_, path)| fs::create_dir_all(path))?;
            self.write(name, *limits)?;
            limits.is_created = true;
        }
        Ok(self.paths(name).map(|(_, path)| path).collect())
    }

    /// Removes the groups of a stopped process.
    pub(crate) fn remove(&self, name: &ProcessName) {
        let known = self.limits.lock().remove(name);
        if known.is_some_and(|limits| limits.is_created) {
            remove(self.paths(name).map(|(_, path)| path));
        }
    }

    fn paths(&self, name: &ProcessName) -> impl Iterator<Item = (Controls, PathBuf)> {
        // Names never contain a colon.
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
        // Includes groups left behind by a killed worker of the same name.
        remove(folders().flat_map(fs::read_dir).flatten().flatten().map(|group| group.path()));
        remove(folders());
    }
}

/// Removes groups. A group that still has an OS process stays, and is reused.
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
