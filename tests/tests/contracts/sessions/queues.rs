//! The cost of long queues for a lock or an election.

use std::time::Duration;

use futures::future::try_join_all;
use quorate_client::SessionOptions;
use quorate_proto::v1;
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::time::{sleep, timeout};

use crate::clients::{Clients, prefixed};

/// Returns the bytes of all requests and responses so far, without those of watches.
fn bytes_of_calls(cluster: &SimCluster) -> f64 {
    let families = quorate_node::internal::direct(cluster.node(1)).metrics();
    let found = families.iter().filter(|family| family.name() == "quorate_caller_bytes_total");
    found.flat_map(|family| family.get_metric()).map(|it| it.get_counter().get_value()).sum()
}

#[tokio::test(crate = "simulated")]
async fn a_turn_at_a_lock_takes_the_same_bytes_in_a_long_queue() {
    let cluster = SimCluster::serving(1).await;
    let session = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let bytes_per_turn = async |waiters: u32| {
        let before = bytes_of_calls(&cluster);
        let turns =
            (0..waiters).map(|_| async { session.lock_at("q").await.unwrap().release().await });
        try_join_all(turns).await.unwrap();
        (bytes_of_calls(&cluster) - before) / f64::from(waiters)
    };

    let short = bytes_per_turn(10).await;
    let long = bytes_per_turn(100).await;
    assert!(short > 0.0 && long < 1.5 * short, "{short} bytes among 10, and {long} among 100");
}

#[tokio::test(crate = "simulated")]
async fn a_waiter_finds_the_holder_behind_newer_keys_of_nested_locks() {
    let cluster = SimCluster::serving(1).await;
    let session = cluster.client().open_session(SessionOptions::default()).await.unwrap();
    let holder = session.lock_at("q").await.unwrap();
    let mut nested = Vec::new();
    for number in 0..5 {
        nested.push(session.lock_at(&format!("q/nested{number}")).await.unwrap());
    }

    assert!(session.try_lock_at("q").await.unwrap().is_none());
    holder.release().await.unwrap();
    assert!(session.try_lock_at("q").await.unwrap().is_some());
}

#[tokio::test(crate = "simulated")]
async fn an_observer_of_an_election_reads_nothing_while_only_the_waiters_change() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let leadership = session.campaign_at("q", "first").await.unwrap();
    let mut observer = client.watch_leader_at("q");
    observer.next().await.unwrap().expect("a leader");
    timeout(Duration::from_millis(100), observer.next()).await.expect_err("it opens its watch");
    client.put(format!("q/{}/99", session.id()), "second").bound_to(session.id()).await.unwrap();

    let before = bytes_of_calls(&cluster);
    tokio::select! {
        leader = observer.next() => panic!("the leader has not changed: {leader:?}"),
        () = sleep(Duration::from_millis(100)) => assert_eq!(bytes_of_calls(&cluster), before),
    }
    leadership.resign().await.unwrap();
    assert_eq!(observer.next().await.unwrap().expect("a leader").value, "second");
}

#[tokio::test(crate = "simulated")]
async fn a_range_with_created_max_has_the_newest_entries_up_to_that_revision() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    for key in ["k/c", "k/a", "k/d"] {
        client.put(key, "").await.unwrap();
    }
    let created_max = client.put("k/b", "").await.unwrap().revision().get();
    client.transaction().put("k/e", "").put("k/a", "changed").commit().await.unwrap();

    let mut store = Clients::of(&cluster, 1).store;
    for (limit, expected, more) in [(2, "k/b k/d", true), (0, "k/b k/d k/a k/c", false)] {
        let selector = Some(prefixed("k/"));
        let request = v1::RangeRequest { selector, limit, created_max, ..Default::default() };
        let page = store.range(request).await.unwrap().into_inner();
        let keys: Vec<_> =
            page.records.iter().map(|it| &it.key.as_ref().unwrap().key[..]).collect();
        assert_eq!((keys.join(&b' '), page.more), (expected.into(), more));
    }
}
