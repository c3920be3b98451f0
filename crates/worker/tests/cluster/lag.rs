//! Sources report how far they are behind.

use std::{fs, io::Write as _, time::Duration};

use quorate_testkit::internal::until;
use quorate_worker::internal::{Lag, reported_lag};

use crate::{name, rig::Rig};

pub(crate) async fn reports(rig: &Rig, lag: Lag) {
    let reported = async || reported_lag(&rig.cluster.client, &name("net")).await.unwrap();
    until(&format!("the lag is {lag}"), async || reported().await.get("input") == Some(&lag)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn files_report_their_unread_bytes_under_backpressure() {
    for (kind, path) in [("follow", "/a"), ("directory", "")] {
        let (mut rig, folder) = (Rig::without_workers().await, tempfile::tempdir().unwrap());
        fs::write(folder.path().join("a"), "line\n".repeat(3_000)).unwrap();
        rig.file = format!("[input]\nsource.{kind} = '{}{path}'\n", folder.path().display());
        rig.worker("w1");
        rig.set_down(true);
        rig.apply("", &["input", "sink"]).await;
        reports(&rig, Lag::Bytes(15_000)).await;
        let mut file = fs::File::options().append(true).open(folder.path().join("a")).unwrap();
        file.write_all(b"more\n").unwrap();
        reports(&rig, Lag::Bytes(15_005)).await;
        rig.set_down(false);
        reports(&rig, Lag::Bytes(0)).await;
        rig.cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn growing_lag_raises_an_alert_that_names_the_hot_key() {
    let (mut rig, mut file) =
        (Rig::without_workers().await, tempfile::NamedTempFile::new().unwrap());
    rig.file = format!("[input]\nsource.follow = '{}'\n", file.path().display());
    rig.worker("w1");
    rig.apply("", &["input", "key", "slow"]).await;
    let feed = async {
        loop {
            file.write_all("7\n7\n7\n1\n".repeat(10).as_bytes()).unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = feed => {}
        () = rig.alerts("source_lagging/net/input", r#"have the key "7""#) => {}
    }
    rig.cluster.end().await;
}
