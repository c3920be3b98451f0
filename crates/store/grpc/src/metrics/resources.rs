//! Metrics of the process's memory, file descriptors and disk. Values that the OS does not report
//! have no series.

use std::path::PathBuf;

use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use quorate_core::Level;
use quorate_platform::{DiskSpace, disk_space, memory, process};

use super::{
    family::{desc, float, gauge, gauge_sample, gauges, times},
    sampled::Sampled,
};

const FREE: (&str, &str) =
    ("quorate_disk_free_bytes", "Free space on the file system of the data directory, in bytes.");

/// Exports the resources of this process.
pub struct ResourceCollector {
    data_dir: PathBuf,
    disk: Sampled<Option<DiskSpace>>,
    desc: Desc,
}

impl ResourceCollector {
    /// Creates a collector for this process, and the disk of `data_dir`.
    pub fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, disk: Sampled::default(), desc: desc(FREE.0, FREE.1) }
    }
}

/// Returns the metrics that Prometheus's client libraries export for any process. They stay out of the registry, where
/// they would collide with those of an embedding program.
pub(crate) fn process_families() -> Vec<MetricFamily> {
    let all = process::statistics();
    let gauges = [
        ("process_resident_memory_bytes", "Resident memory, in bytes.", process::resident_bytes()),
        (
            "process_virtual_memory_bytes",
            "Address space, in bytes.",
            all.map(|it| it.virtual_bytes),
        ),
        ("process_open_fds", "Open file descriptors.", process::open_descriptors()),
        ("process_max_fds", "Limit of open file descriptors.", process::descriptors_max()),
        ("process_threads", "Threads of the process.", all.map(|it| it.threads)),
        (
            "process_start_time_seconds",
            "When the process started, in seconds since 1970.",
            all.map(|it| it.started.as_secs()),
        ),
    ];
    let cpu = all
        .map(|it| times("process_cpu_seconds_total", "User and system time.", [(&[][..], it.cpu)]));
    gauges.into_iter().filter_map(known).chain(cpu).collect()
}

fn known((name, help, value): (&str, &str, Option<u64>)) -> Option<MetricFamily> {
    Some(gauge(name, help, float(value?)))
}

impl Collector for ResourceCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let data_dir = self.data_dir.clone();
        let disk = self.disk.get(move || disk_space(&data_dir).ok());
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
        let level = Level::NEWEST.get().to_string();
        let build = gauge_sample(&[("version", env!("CARGO_PKG_VERSION")), ("level", &level)], 1.0);
        let help =
            "1, with this coordinator's version and the highest feature level that it supports.";
        all.into_iter()
            .filter_map(known)
            .chain([gauges("quorate_build_info", help, vec![build])])
            .collect()
    }
}
