//! An evicted worker loses its partitions, but never while it may still act (guarantees 21 and 34).

use std::time::Duration;

use quorate_client::{
    Client, OwnedPartition, Ownership, OwnershipEvent, SessionOptions, WorkerProfile,
};
use quorate_core::{
    MemberId,
    fixtures::{chain, name, partition},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    commands::until_state,
    common::deadline,
    raw::{must, send},
};

/// Outlasts every test.
pub(crate) const LONG_TTL: Duration = Duration::from_secs(600);

pub(crate) async fn apply(admin: &Client, network: &str) {
    let mut spec = chain(network, 1).spec;
    spec.policy = Default::default();
    admin.apply_network(&name(network), spec).await.unwrap();
}

pub(crate) fn own(client: &Client, worker: &str, ttl: Duration) -> Ownership {
    let profile = WorkerProfile { address: "a:1".into(), ..WorkerProfile::default() };
    client.own_partitions(&name(worker), profile, SessionOptions::new(ttl))
}

/// The next partition that a worker is granted. It releases nothing meanwhile.
pub(crate) async fn assigned(ownership: &mut Ownership) -> OwnedPartition {
    let next = async {
        loop {
            if let OwnershipEvent::Assigned(partition) = ownership.next().await.unwrap() {
                return partition;
            }
        }
    };
    soon("a partition is assigned", next).await
}

#[tokio::test(crate = "simulated")]
async fn closing_the_session_of_another_client_evicts_it() {
    let cluster = SimCluster::serving(3).await;
    apply(&cluster.client(), "n").await;
    let mut owner = own(&cluster.client(), "owner", Duration::from_secs(10));
    let held = assigned(&mut owner).await;
    let session = owner.session().unwrap().id().to_string();

    let other = cluster.channel(MemberId(2));
    let closed = must(&other, "session/close", json!({ "session": session })).await;
    assert_eq!(closed["evicted"], true);
    assigned(&mut own(&cluster.client(), "next", LONG_TTL)).await;
    assert!(!held.may_act());

    // A client that does not ask for protection closes its session as before.
    let opened = must(&other, "session/open", json!({ "ttl_ms": 10_000 })).await;
    let closed = must(&other, "session/close", json!({ "session": opened["session"] })).await;
    assert_ne!(closed["evicted"], true);
    cluster.shutdown().await;
}

/// The holder ignores every request to stop, and keeps sending keep-alives.
#[tokio::test(crate = "simulated")]
async fn an_evicted_worker_keeps_its_partition_until_its_lease_ends_and_no_longer() {
    let cluster = SimCluster::serving(3).await;
    let admin = cluster.client();
    apply(&admin, "n").await;
    let (holder, ttl) = (cluster.channel(MemberId(1)), Duration::from_secs(6));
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
        let one = cluster.node(1).coordinator();
        until_state(one, |state| {
            state.partition(&partition("n/0")).is_some_and(|it| it.owner.is_some())
        })
        .await;
        let evicted = admin.evict_worker(&name("stubborn")).await.unwrap().value;
        assert_eq!((json!(evicted.id.to_string()), evicted.ttl), (session.clone(), ttl));
        let next = MemberId(one.status().leader.unwrap().get() % 3 + 1);
        one.transfer_leader(Some(next), deadline()).await.unwrap();
        let transferred = Instant::now();
        assigned(&mut own(&admin, "spare", LONG_TTL)).await;
        // The new leader has renewed the session for one TTL (guarantee 16).
        let waited = transferred.elapsed();
        assert!(waited < ttl + Duration::from_secs(1), "it moved after {waited:?}");
        Instant::now()
    };
    let moved = tokio::select! {
        never = holding => never,
        moved = evicting => moved,
    };
    assert!(moved >= renewed + ttl, "it moved {:?} after a renewal", moved - renewed);
    cluster.shutdown().await;
}
