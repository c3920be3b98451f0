//! Workers that lose access lose their partitions, but never while they may still act (guarantees 21 and 34).

use std::{fs, time::Duration};

use quorate_client::{
    Client,
    access::security::{Files, Security},
};
use quorate_core::{
    AccountName,
    fixtures::{name, partition},
};
use quorate_node::config::SecurityMode;

use crate::{
    sessions::eviction::{LONG_TTL, apply, assigned, own},
    sockets::{
        access::token,
        secured::{client, files_of, grant, of_client, secured_cluster},
    },
};

const TTL: Duration = Duration::from_secs(3);

async fn allow_worker(admin: &Client, worker: &str, networks: &str) {
    let permissions = [format!("write workers:{worker}"), format!("write networks:{networks}")];
    grant(admin, worker, &[&permissions[0], &permissions[1]]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_that_loses_access_loses_its_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let clients = ["alice", "deleted", "narrowed", "spare"];
    let cluster = secured_cluster(dir.path(), 3, SecurityMode::Tls, &clients).await;
    let [admin, deleted, narrowed, spare] =
        clients.map(|who| client(&cluster, of_client(dir.path(), who)));
    let workers = ["deleted", "narrowed", "revoked"];
    for worker in workers {
        allow_worker(&admin, worker, &format!("of-{worker}")).await;
        apply(&admin, &format!("of-{worker}")).await;
    }
    let file = dir.path().join("token");
    fs::write(&file, token(&admin, "revoked", "t", LONG_TTL).await.reveal()).unwrap();
    let ca = Files { own: None, ..files_of(dir.path(), "alice") };
    let revoked = client(&cluster, Security::read(ca).unwrap().with_token_file(file).unwrap());
    let mut held = Vec::new();
    for (client, worker) in [&deleted, &narrowed, &revoked].into_iter().zip(workers) {
        let mut ownership = own(client, worker, TTL);
        held.push((assigned(&mut ownership).await, ownership));
    }

    allow_worker(&admin, "spare", "of-*").await;
    let mut spare = own(&spare, "spare", LONG_TTL);
    admin.delete_account(&AccountName::new("deleted").unwrap()).await.unwrap();
    allow_worker(&admin, "narrowed", "other").await;
    admin.revoke_token(&AccountName::new("revoked").unwrap(), &name("t")).await.unwrap();
    for _ in workers {
        let moved = assigned(&mut spare).await;
        let (before, _) = held.iter().find(|(it, _)| it.id() == moved.id()).unwrap();
        assert!(!before.may_act(), "{} has two owners", moved.id());
    }

    // The worker that still has an account registers again, and runs what it may.
    apply(&admin, "other").await;
    assert_eq!(*assigned(&mut held[1].1).await.id(), partition("other/0"));
    cluster.shutdown().await;
}

/// While TLS is being enabled, a certificate without an account may do everything.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn roles_also_limit_a_session_that_is_older_than_its_account() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Both, &["alice", "early"]).await;
    let [admin, early] = ["alice", "early"].map(|who| client(&cluster, of_client(dir.path(), who)));
    apply(&admin, "foreign").await;
    let mut ownership = own(&early, "early", TTL);
    let foreign = assigned(&mut ownership).await;
    allow_worker(&admin, "early", "own").await;
    let mut spare = own(&admin, "spare", LONG_TTL);
    let moved = async {
        tokio::select! {
            moved = assigned(&mut spare) => moved,
            again = assigned(&mut ownership) => panic!("it was granted {}", again.id()),
        }
    };
    assert_eq!(moved.await.id(), foreign.id());
    assert!(!foreign.may_act());
    cluster.shutdown().await;
}
