//! Restarting a node in one process leaks no memory, thread or file descriptor.
//!
//! A test binary of its own, because it measures the whole process.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::{env, fs, path::Path, process::Command};

use quorate::Node;

/// When this is set, glibc returns large freed blocks at once, so resident memory shows only leaks.
const MMAP_THRESHOLD: &str = "MALLOC_MMAP_THRESHOLD_";

/// Resident memory in MiB, threads, and open files.
fn usage() -> (u64, usize, usize) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let resident = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    let kib: u64 = resident.trim().trim_end_matches(" kB").parse().unwrap();
    let count = |folder| fs::read_dir(folder).unwrap().count();
    (kib / 1024, count("/proc/self/task"), count("/proc/self/fd"))
}

async fn run_once(data_dir: &Path) {
    let node =
        Node::builder("shop", data_dir).listen("127.0.0.1:0").alone().listen_http("127.0.0.1:0");
    let node = node.start().await.unwrap();
    let mut shards = node.client().shards("carts", 4).serve_at("here:80").await.unwrap();
    shards.next().await.unwrap();
    node.client().put("k", vec![0; 10_000]).await.unwrap();
    shards.leave().await;
    node.shutdown().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn twenty_restarts_leave_memory_threads_and_files_flat() {
    let data = tempfile::tempdir().unwrap();
    let mut usages = Vec::new();
    for _ in 0..=20 {
        run_once(data.path()).await;
        usages.push(usage());
    }
    eprintln!("MiB, threads and files after each run: {usages:?}");
    let (first, last) = (usages[0], usages[20]);
    // The threads of the last run may still be exiting.
    assert!(last.1 <= first.1 + 3 && last.2 <= first.2 + 4, "{usages:?}");
    if env::var_os(MMAP_THRESHOLD).is_some() {
        assert!(last.0 <= first.0 + 10, "{usages:?}");
    } else {
        // By default, any run can leave several MiB in one of the allocator's arenas.
        assert!(last.0 <= first.0 + 35, "{usages:?}");
        let mut again = Command::new(env::current_exe().unwrap());
        let output = again.arg("--ignored").env(MMAP_THRESHOLD, "131072").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
