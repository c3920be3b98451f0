//! Restarting a node in one process leaks no memory, thread or file descriptor.
//!
//! A test binary of its own, because it measures the whole process.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::{fs, path::Path};

use quorate::Node;

/// Resident memory in MiB, threads, and open files.
fn usage() -> (u64, usize, usize) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let resident = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    let kib: u64 = resident.trim().trim_end_matches(" kB").parse().unwrap();
    let count = |folder| fs::read_dir(folder).unwrap().count();
    (kib / 1024, count("/proc/self/task"), count("/proc/self/fd"))
}

async fn run_once(data_dir: &Path) {
    let node = Node::builder("shop", data_dir).listen("127.0.0.1:0").listen_http("127.0.0.1:0");
    let node = node.start().await.unwrap();
    let mut shards = node.client().shards("carts", 4).serve_at("here:80").await.unwrap();
    shards.next().await.unwrap();
    node.client().put("k", vec![0; 10_000]).await.unwrap();
    shards.leave().await;
    node.shutdown().await;
}

#[tokio::test]
async fn twenty_restarts_leave_memory_threads_and_files_flat() {
    let data = tempfile::tempdir().unwrap();
    let mut usages = Vec::new();
    for _ in 0..=20 {
        run_once(data.path()).await;
        usages.push(usage());
    }
    eprintln!("MiB, threads and files after each run: {usages:?}");
    let (first, middle, last) = (usages[0], usages[10], usages[20]);
    // Early runs leave a MiB or two in each of the allocator's arenas.
    assert!(last.0 <= first.0 + 35 && last.0 <= middle.0 + 15, "{usages:?}");
    // The threads of the last run may still be exiting.
    assert!(last.1 <= first.1 + 3 && last.2 <= first.2 + 4, "{usages:?}");
}
