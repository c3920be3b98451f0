//! Entries with a time to live over leader changes and restarts, in simulated time.

use quorate_core::{Command, Key, internal::expiry::Ttls};
use quorate_testkit::{SimCluster, put};
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{SECOND, started};

async fn write(cluster: &SimCluster, key: &'static str, ttl_ms: u64) {
    let Command::Transaction(transaction) = put(key, "v") else { unreachable!() };
    let mut ttls = Ttls::default();
    ttls.success.push(ttl_ms);
    let leader = cluster.coordinator(cluster.leader(10 * SECOND).await.unwrap()).unwrap();
    let written = leader.propose(ttls.command(transaction), Instant::now() + 5 * SECOND).await;
    written.unwrap().outcome.result.unwrap();
}

/// The number of members that have the key.
fn copies(cluster: &SimCluster, key: &'static str) -> usize {
    let views = cluster.running().map(|id| cluster.coordinator(id).unwrap().view());
    views.filter(|view| view.state.get(&Key::entry(key)).is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn leader_changes_and_restarts_do_not_move_an_expiry() {
    let mut cluster = started(1).await;
    sleep(10 * SECOND).await;
    write(&cluster, "long", 60_000).await;
    let deadline = Instant::now() + 60 * SECOND;
    sleep(SECOND).await;
    write(&cluster, "short", 100).await;
    sleep(SECOND / 2).await;
    assert_eq!(copies(&cluster, "short"), 0, "an earlier deadline wakes the leader");

    for _ in 0..3 {
        let leader = cluster.leader(10 * SECOND).await.unwrap();
        cluster.crash(leader);
        sleep(5 * SECOND).await;
        cluster.restart(leader).await.unwrap();
        sleep(2 * SECOND).await;
    }
    write(&cluster, "during the outage", 2_000).await;
    let all: Vec<_> = cluster.members().collect();
    all.iter().for_each(|id| cluster.crash(*id));
    sleep(5 * SECOND).await;
    for id in all {
        cluster.restart(id).await.unwrap();
    }
    sleep_until(deadline - SECOND / 2).await;
    assert_eq!((copies(&cluster, "long"), copies(&cluster, "during the outage")), (3, 0));
    sleep(SECOND).await;
    assert_eq!(copies(&cluster, "long"), 0);
    cluster.converge(10 * SECOND).await.unwrap();
    cluster.shutdown().await;
}
