//! Workers that lose access or are evicted lose their partitions, but never while they may still act (21, 34).

use std::{fs, time::Duration};

use quorate_client::{
    Client, OwnedPartition, Ownership, OwnershipEvent, SessionOptions, WorkerProfile,
    security::{Files, Security},
};
use quorate_core::{
    AccountName, MemberId,
    fixtures::{chain, name, partition},
};
use quorate_node::config::SecurityMode;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    access::token,
    common::{PATIENCE, TestCluster, deadline},
    raw::{channel, must, send},
    secured::{client, files_of, grant, of_client, secured_cluster},
};

const TTL: Duration = Duration::from_secs(3);
const LONG_TTL: Duration = Duration::from_secs(600);

async fn apply(admin: &Client, network: &str) {
    let mut spec = chain(network, 1).spec;
    spec.policy = Default::default();
    admin.apply_network(&name(network), spec).await.unwrap();
}

async fn allow_worker(admin: &Client, worker: &str, networks: &str) {
    let permissions = [format!("write workers:{worker}"), format!("write networks:{networks}")];
    grant(admin, worker, &[&permissions[0], &permissions[1]]).await;
}

fn own(client: &Client, worker: &str, ttl: Duration) -> Ownership {
    let profile = WorkerProfile { address: "a:1".into(), ..WorkerProfile::default() };
    client.own_partitions(&name(worker), profile, SessionOptions::new(ttl))
}

/// The next partition that a worker is granted. It releases nothing meanwhile.
async fn assigned(ownership: &mut Ownership) -> OwnedPartition {
    let next = async {
        loop {
            if let OwnershipEvent::Assigned(partition) = ownership.next().await.unwrap() {
                return partition;
            }
        }
    };
    timeout(3 * PATIENCE, next).await.expect("a partition in time")
}

#[tokio::test(flavor = "multi_thread")]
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

async fn change_leader(cluster: &TestCluster) {
    let coordinator = cluster.node(1).coordinator();
    let next = coordinator.status().leader.map_or(1, |leader| leader.get() % 3 + 1);
    coordinator.transfer_leader(Some(MemberId(next)), deadline()).await.unwrap();
}

/// The holder ignores every request to stop, and keeps sending keep-alives.
#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_worker_keeps_its_partition_for_its_lease_and_no_longer() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 3, SecurityMode::Tls, &["alice", "stubborn"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    allow_worker(&admin, "stubborn", "n").await;
    apply(&admin, "n").await;
    let address = cluster.node(1).client_address().to_string();
    let holder = channel(address, files_of(dir.path(), "stubborn")).await;
    let ttl = 2 * TTL;
    let mut renewed = Instant::now();
    let opened = must(&holder, "session/open", json!({ "ttl_ms": ttl.as_secs() * 1_000 })).await;
    let session = &opened["session"];
    let worker = json!({ "name": "stubborn", "session": session, "address": "a:1" });
    must(&holder, "worker/register", worker).await;

    let keep_alive = json!({ "sessions": [session] });
    let holding = async {
        loop {
            let sent = Instant::now();
            let response = send(&holder, "session/keep-alive", &keep_alive).await;
            let decode = <quorate_proto::v1::KeepAliveResponse as prost::Message>::decode;
            if response.is_ok_and(|bytes| decode(bytes).unwrap().ended.is_empty()) {
                renewed = sent;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let evicting = async {
        let state = || cluster.node(1).coordinator().view().state.clone();
        while state().partition(&partition("n/0")).is_none_or(|it| it.owner.is_none()) {
            sleep(Duration::from_millis(20)).await;
        }
        let evicted = admin.evict_worker(&name("stubborn")).await.unwrap().value;
        assert_eq!((json!(evicted.id.to_string()), evicted.ttl), (session.clone(), ttl));
        change_leader(&cluster).await;
        assigned(&mut own(&admin, "spare", LONG_TTL)).await;
        Instant::now()
    };
    let moved = tokio::select! {
        never = holding => never,
        moved = timeout(6 * PATIENCE, evicting) => moved.unwrap(),
    };
    assert!(moved >= renewed + ttl, "it moved {:?} after a renewal", moved - renewed);
    cluster.shutdown().await;
}
