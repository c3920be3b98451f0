//! `SnapshotService.Save`: stalled downloads, and backups without a quorum.

use std::time::Duration;

use quorate_core::MemberId;
use quorate_proto::{
    Reason,
    v1::{self, snapshot_service_client::SnapshotServiceClient},
};
use quorate_storage::backup;
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use crate::clients::{Clients, assert_error, local};

#[tokio::test(crate = "simulated")]
async fn a_stalled_backup_is_aborted_and_frees_its_slot() {
    let cluster = SimCluster::serving(1).await;
    let clients = Clients::of(&cluster, 1);
    // More than the flow-control window and the send queue hold.
    for number in 0..12 {
        clients.put(&format!("large/{number}"), &"x".repeat(1_000_000)).await.unwrap();
    }
    let mut service = SnapshotServiceClient::new(clients.channel.clone());
    let request = v1::SaveSnapshotRequest::default;
    let (began, mut stalled) = (Instant::now(), Vec::new());
    for _ in 0..2 {
        let mut stream = service.save(request()).await.unwrap().into_inner();
        assert!(stream.message().await.unwrap().unwrap().records_total >= 12);
        stalled.push(stream);
    }
    sleep_until(began + Duration::from_secs(29)).await;
    let busy = service.save(request()).await.expect_err("both slots are taken");
    let details = assert_error(&busy, Code::ResourceExhausted, Reason::LimitExceeded);
    assert_eq!(details.rule, "limits.snapshots_max = 2");

    sleep_until(began + Duration::from_secs(31)).await;
    let mut other = SnapshotServiceClient::new(cluster.channel(MemberId(1)));
    other.save(request()).await.expect("the idle timeout has freed a slot");
    for mut stream in stalled {
        let aborted = loop {
            match stream.message().await {
                Ok(Some(message)) => assert!(!message.last, "the backup is complete"),
                Ok(None) => panic!("it ended as if it were complete"),
                Err(status) => break status,
            }
        };
        let details = assert_error(&aborted, Code::DeadlineExceeded, Reason::LimitExceeded);
        assert_eq!(details.rule, "limits.snapshot_idle_ms_max = 30000");
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn without_a_quorum_only_a_local_backup_succeeds() {
    let mut cluster = SimCluster::serving(3).await;
    let clients = Clients::of(&cluster, 1);
    let written = clients.put("k", "v").await.unwrap();
    assert!(clients.revision().await >= written);
    cluster.stop(MemberId(2)).await;
    cluster.stop(MemberId(3)).await;
    let mut service = SnapshotServiceClient::new(clients.channel.clone());
    let refused = service.save(v1::SaveSnapshotRequest::default()).await.err();
    assert_error(&refused.expect("no majority"), Code::Unavailable, Reason::NoQuorum);
    let request = v1::SaveSnapshotRequest { read: local() };
    let mut stream = service.save(request).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        bytes.extend_from_slice(&message.chunk);
    }
    let read = backup::read(&bytes[..]).unwrap();
    assert_eq!(read.state.revision(), written);
    cluster.shutdown().await;
}
