//! Metrics of the process's memory, file descriptors and disk. Values that the OS does not report
//! have no series.

use std::{path::PathBuf, sync::Arc, thread, time::Duration};

use parking_lot::{Condvar, Mutex};
use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_platform::{DiskSpace, disk_space, memory, process};

use super::family::{desc, float, gauge};

const FREE: (&str, &str) =
    ("quorate_disk_free_bytes", "Free space on the file system of the data directory, in bytes.");
/// How long a scrape waits for the disk.
const DISK_WAIT_MAX: Duration = Duration::from_millis(250);

/// Exports the resources of this process.
pub struct ResourceCollector {
    data_dir: PathBuf,
    disk: Arc<(Mutex<DiskProbe>, Condvar)>,
    desc: Desc,
}

#[derive(Default)]
struct DiskProbe {
    is_running: bool,
    space: Option<DiskSpace>,
}

impl ResourceCollector {
    /// Creates a collector for this process, and the disk of `data_dir`.
    pub fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, disk: Arc::default(), desc: desc(FREE.0, FREE.1) }
    }

    /// Returns the latest reading. A hung disk blocks one thread, and delays only the first scrape.
    fn disk_space(&self) -> Option<DiskSpace> {
        let mut probe = self.disk.0.lock();
        if !probe.is_running {
            let (disk, data_dir) = (self.disk.clone(), self.data_dir.clone());
            let read = move || {
                let space = disk_space(&data_dir).ok();
                *disk.0.lock() = DiskProbe { is_running: false, space };
                disk.1.notify_all();
            };
            probe.is_running = thread::Builder::new().name("quorate-df".into()).spawn(read).is_ok();
            self.disk.1.wait_while_for(&mut probe, |it| it.is_running, DISK_WAIT_MAX);
        }
        probe.space
    }
}

impl Collector for ResourceCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let disk = self.disk_space();
        let all = [
            (FREE.0, FREE.1, disk.map(|it| it.free_bytes)),
            (
                "quorate_disk_size_bytes",
                "Size of the file system of the data directory, in bytes.",
                disk.map(|it| it.total_bytes),
            ),
            (
                "quorate_process_resident_memory_bytes",
                "Resident memory of the process, in bytes.",
                process::resident_bytes(),
            ),
            (
                "quorate_process_memory_limit_bytes",
                "The smallest of the process's cgroup limits, its rlimits and the RAM, in bytes.",
                memory::limit().map(|it| it.bytes),
            ),
            ("quorate_process_open_fds", "Open file descriptors.", process::open_descriptors()),
            (
                "quorate_process_max_fds",
                "Maximum number of open file descriptors.",
                process::descriptors_max(),
            ),
        ];
        let known =
            |(name, help, value): (_, _, Option<u64>)| Some(gauge(name, help, float(value?)));
        all.into_iter().filter_map(known).collect()
    }
}
