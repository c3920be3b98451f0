//! A directory source whose files change while it passes to another worker.

use std::{
    fs::{self, File},
    time::SystemTime,
};

use quorate_client::entries;

use crate::rig::Rig;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn another_worker_reads_a_late_old_file_and_no_touched_file_again() {
    let inbox = tempfile::tempdir().unwrap();
    let path = |name: &str| inbox.path().join(name);
    fs::write(path(".late"), "late\n").unwrap();
    for number in 1..=1_400 {
        fs::write(path(&format!("{number:05}")), "line\n").unwrap();
    }
    let mut rig = Rig::without_workers().await;
    rig.file = format!("inbox.source.directory = {:?}", inbox.path());
    rig.worker("w1");
    rig.apply("", &["inbox", "count"]).await;
    rig.reaches("position/", 1_400).await;
    rig.cluster.stop("w1").await;
    let cursors = rig.cluster.client.count(entries("networks/net/cursors/inbox/")).await;
    assert!(cursors.unwrap().value > 1_000);

    fs::rename(path(".late"), path("00000")).unwrap();
    File::open(path("00002")).unwrap().set_modified(SystemTime::now()).unwrap();
    fs::write(path("last"), "forget\n").unwrap();
    rig.worker("w2");
    // The last line deletes the count, and so shows that all files before it were visited.
    quorate_testkit::internal::until("the last line", async || rig.sum("state/").await == 0).await;
    assert_eq!(rig.counted(), 1_401);
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_crash_counts_no_line_twice_after_an_earlier_file_was_removed() {
    let inbox = tempfile::tempdir().unwrap();
    let path = |name: &str| inbox.path().join(name);
    fs::write(path("a"), "1\n2\n").unwrap();
    fs::write(path("b"), "3\n4\n5\n").unwrap();
    let mut rig = Rig::without_workers().await;
    rig.file = format!("inbox.source.directory = {:?}", inbox.path());
    rig.set_down(true);
    rig.worker("w1");
    rig.apply("", &["inbox", "count", "sink"]).await;
    rig.reaches("state/", 5).await;
    rig.cluster.kill("w1").await;

    fs::remove_file(path("a")).unwrap();
    rig.set_down(false);
    rig.worker("w2");
    rig.reaches("position/", 5).await;
    assert_eq!((rig.sum("state/").await, rig.counted()), (5, 5));
    rig.cluster.end().await;
}
