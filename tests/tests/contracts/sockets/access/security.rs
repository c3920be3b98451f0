//! Secured connections: a cluster that changes over while it is used, new certificates, and who is refused.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, ClientConfig, access::security::Security};
use quorate_core::MemberId;
use quorate_node::config::SecurityMode;
use quorate_testkit::internal::until;
use quorate_tls::{Authority, Purpose};
use tokio::task::JoinHandle;

use crate::sockets::{
    cluster::{restart, restart_all, start_cluster},
    secured::{DAY, MEMBERS, client, issue, of_client, of_member},
};

/// Writes one after the other until it is told to end. None may fail.
fn write(client: Client) -> (Arc<AtomicBool>, JoinHandle<u64>) {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let writing = tokio::spawn(async move {
        let mut count = 0;
        while !stopped.load(Ordering::Relaxed) {
            client.put("counter", count.to_string()).await.unwrap();
            count += 1;
        }
        count
    });
    (stop, writing)
}

async fn ends((stop, writing): (Arc<AtomicBool>, JoinHandle<u64>)) {
    stop.store(true, Ordering::Relaxed);
    assert!(writing.await.unwrap() > 0, "it wrote meanwhile");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rolling_restart_enables_tls_without_a_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new("cluster", DAY).unwrap();
    MEMBERS.iter().for_each(|name| issue(dir.path(), &ca, Purpose::Member, name, &[&ca]));
    issue(dir.path(), &ca, Purpose::Client, "alice", &[&ca]);
    let mut cluster = start_cluster(3).await;

    let plain = write(client(&cluster, Security::default()));
    for id in 1..=3 {
        cluster.stop(MemberId(id)).await.unwrap();
        cluster.secure(id, of_member(dir.path(), id, SecurityMode::Both));
        restart(&mut cluster, id).await;
    }
    ends(plain).await;
    let secured = write(client(&cluster, of_client(dir.path(), "alice")));
    for id in 1..=3 {
        cluster.stop(MemberId(id)).await.unwrap();
        cluster.secure(id, of_member(dir.path(), id, SecurityMode::Tls));
        restart(&mut cluster, id).await;
    }
    ends(secured).await;

    let refused = client(&cluster, Security::default()).get("counter").await.unwrap_err();
    assert!(refused.to_string().contains("only connections with TLS"), "{refused}");
    let other = Authority::new("other", DAY).unwrap();
    issue(dir.path(), &other, Purpose::Client, "alice", &[&other]);
    let config = ClientConfig::new([cluster.node(1).client_address().to_string()]);
    let config = config.with_timeout(Duration::from_secs(1));
    let stranger = Client::secured(config, of_client(dir.path(), "alice")).unwrap();
    let refused = stranger.get("counter").await.unwrap_err();
    assert!(refused.to_string().contains("wrong CA"), "{refused}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn certificates_and_their_ca_are_rotated_without_a_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (Authority::new("old", DAY).unwrap(), Authority::new("new", DAY).unwrap());
    let issue_all = |authority: &Authority, trusted: &[&Authority]| {
        MEMBERS
            .iter()
            .for_each(|name| issue(dir.path(), authority, Purpose::Member, name, trusted));
        issue(dir.path(), authority, Purpose::Client, "alice", trusted);
    };
    issue_all(&old, &[&old]);
    let mut cluster = start_cluster(3).await;
    for id in 1..=3 {
        cluster.stop(MemberId(id)).await.unwrap();
        cluster.secure(id, of_member(dir.path(), id, SecurityMode::Both));
        restart(&mut cluster, id).await;
    }
    let writing = write(client(&cluster, of_client(dir.path(), "alice")));
    // Everybody trusts both before anybody shows what the new one signed.
    let steps = [(&old, vec![&old, &new]), (&new, vec![&old, &new]), (&new, vec![&new])];
    for (authority, trusted) in steps {
        issue_all(authority, &trusted);
        for node in cluster.nodes() {
            node.read_certificates_again().await;
        }
        // Connections are made anew with what is in force now.
        let fresh = client(&cluster, of_client(dir.path(), "alice"));
        fresh.put("fresh", "value").await.unwrap();
        cluster.stop(MemberId(2)).await.unwrap();
        restart(&mut cluster, 2).await;
    }
    ends(writing).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_removed_ca_ends_only_the_connections_that_were_not_renewed() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (Authority::new("old", DAY).unwrap(), Authority::new("new", DAY).unwrap());
    let issue_all = |authority: &Authority, trusted: &[&Authority]| {
        for name in MEMBERS {
            issue(dir.path(), authority, Purpose::Member, name, trusted);
        }
        issue(dir.path(), authority, Purpose::Client, "alice", trusted);
    };
    issue_all(&old, &[&old, &new]);
    let copy = tempfile::tempdir().unwrap();
    issue(copy.path(), &old, Purpose::Client, "alice", &[&old, &new]);
    let mut cluster = start_cluster(3).await;
    for id in 1..=3 {
        cluster.stop(MemberId(id)).await.unwrap();
        cluster.secure(id, of_member(dir.path(), id, SecurityMode::Tls));
    }
    restart_all(&mut cluster).await;
    let renewed = client(&cluster, of_client(dir.path(), "alice"));
    let stale = client(&cluster, of_client(copy.path(), "alice"));
    stale.put("stale", "1").await.unwrap();
    let writing = write(renewed.clone());

    issue_all(&new, &[&new]);
    until("the old certificate is refused", async || {
        let read = stale.get("stale").timeout(Duration::from_secs(1)).await;
        read.is_err_and(|error| error.to_string().contains("does not trust the issuer"))
    })
    .await;
    renewed.put("renewed", "1").await.unwrap();
    ends(writing).await;
    cluster.shutdown().await;
}
