//! Feature levels: old data is replayed but never served, old peers are refused, and later levels wait for every member.

use std::time::Duration;

use quorate_control::coordinator::Coordinator;
use quorate_core::{Key, Level, MemberId};
use quorate_replica::outcome::Freshness;
use quorate_testkit::{SimCluster, SimOptions, internal::simulated, put};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{SECOND, log, started};

/// The level of the last release that cannot be upgraded by a rolling restart.
const TOO_OLD: Level = Level::new(11);
const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

/// Starts a cluster of an earlier release, and stores the key `old` on all its members.
async fn with_data(level: Level, seed: u64) -> SimCluster {
    log();
    let options = SimOptions { seed, ..SimOptions::default() };
    let cluster = SimCluster::start_at(level, options).await.unwrap();
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    write(cluster.coordinator(leader).unwrap(), "old").await;
    cluster.converge(10 * SECOND).await.unwrap();
    cluster
}

async fn write(coordinator: &Coordinator, key: &'static str) {
    let committed = coordinator.propose(put(key, "value"), Instant::now() + 10 * SECOND).await;
    committed.unwrap().outcome.result.unwrap();
}

async fn upgrade(cluster: &mut SimCluster, id: MemberId) {
    cluster.replace(id, Level::NEWEST).unwrap();
    cluster.restart(id).await.unwrap();
}

async fn upgrade_all_at_once(cluster: &mut SimCluster) {
    for id in MEMBERS {
        cluster.stop(id).await;
        cluster.replace(id, Level::NEWEST).unwrap();
    }
    cluster.start_stopped().await.unwrap();
}

fn level(cluster: &SimCluster, id: MemberId) -> Level {
    cluster.coordinator(id).unwrap().view().state.level()
}

async fn assert_answers_nothing(coordinator: &Coordinator) {
    let soon = || Instant::now() + SECOND / 10;
    let store = coordinator.store();
    let revision = store.view().state.revision();
    for freshness in [Freshness::Local, Freshness::AtLeast(revision), Freshness::Linearizable] {
        assert!(store.read(freshness, soon()).await.is_err(), "{freshness:?}");
    }
    assert!(store.propose(put("early", "value"), soon()).await.is_err());
    assert!(store.keep_alive(Vec::new()).await.is_err());
    assert_eq!(store.leads(), None, "no controller runs");
    assert!(store.pending().borrow().is_some(), "it is not ready");
}

async fn assert_serves_old_data(cluster: &SimCluster) {
    for id in cluster.running() {
        let coordinator = cluster.coordinator(id).unwrap();
        let read = || coordinator.read(Freshness::Linearizable, Instant::now() + SECOND);
        let give_up = Instant::now() + 30 * SECOND;
        let view = loop {
            match read().await {
                Ok(view) => break view,
                Err(error) => assert!(Instant::now() < give_up, "member {id}: {error}"),
            }
            sleep(SECOND / 10).await;
        };
        assert!(view.state.level() >= Level::SERVED_MIN);
        assert!(view.state.get(&Key::entry("old")).is_some());
        assert!(view.state.get(&Key::entry("early")).is_none());
    }
    cluster.converge(10 * SECOND).await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_new_cluster_answers_its_first_read_at_the_newest_level() {
    for seed in 0..5 {
        let cluster = started(seed).await;
        let reads = MEMBERS.map(|id| {
            cluster.coordinator(id).unwrap().read(Freshness::Local, Instant::now() + 10 * SECOND)
        });
        for view in futures::future::join_all(reads).await {
            assert_eq!(view.unwrap().state.level(), Level::NEWEST, "seed {seed}");
        }
        cluster.shutdown().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_member_that_is_upgraded_alone_refuses_its_old_peers_and_can_be_rolled_back() {
    let mut cluster = with_data(TOO_OLD, 1).await;
    upgrade(&mut cluster, MemberId(3)).await;
    sleep(10 * SECOND).await;

    let upgraded = cluster.coordinator(MemberId(3)).unwrap();
    assert_answers_nothing(upgraded).await;
    let refusal = upgraded.propose(put("early", "value"), Instant::now() + SECOND).await;
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains("member 1 supports only feature level 11"), "{refusal}");
    assert!(refusal.contains("Stop all coordinators and workers"), "{refusal}");

    // The others continue without it.
    write(cluster.coordinator(MemberId(1)).unwrap(), "meanwhile").await;
    cluster.replace(MemberId(3), TOO_OLD).unwrap();
    cluster.restart(MemberId(3)).await.unwrap();
    cluster.converge(10 * SECOND).await.unwrap();
    assert_eq!(level(&cluster, MemberId(3)), TOO_OLD);

    upgrade_all_at_once(&mut cluster).await;
    assert_serves_old_data(&cluster).await;
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_quorum_with_old_data_serves_while_a_member_is_down() {
    let mut cluster = with_data(TOO_OLD, 2).await;
    for id in MEMBERS {
        cluster.stop(id).await;
    }
    upgrade(&mut cluster, MemberId(1)).await;
    assert_answers_nothing(cluster.coordinator(MemberId(1)).unwrap()).await;

    upgrade(&mut cluster, MemberId(2)).await;
    assert_serves_old_data(&cluster).await;
    sleep(5 * SECOND).await;
    assert_eq!(level(&cluster, MemberId(1)), Level::SERVED_MIN, "a later level needs member 3");
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn old_data_is_not_served_before_the_raise_although_the_leader_changes() {
    for seed in 0..8 {
        let mut cluster = with_data(TOO_OLD, seed).await;
        upgrade_all_at_once(&mut cluster).await;
        // Slow disks leave time to cut off the first leader before its raise is committed.
        for id in MEMBERS {
            cluster.slow_disk(id, Duration::from_millis(40)).unwrap();
        }
        let first = cluster.leader(10 * SECOND).await.unwrap();
        let others: Vec<_> = MEMBERS.into_iter().filter(|id| *id != first).collect();
        assert_eq!(level(&cluster, first), TOO_OLD, "seed {seed}");

        // It appends the raise once it has applied an entry of its term. Half of the seeds wait for that.
        if seed % 2 == 1 {
            let leader = cluster.coordinator(first).unwrap();
            let mut applied = leader.applied();
            let is_settled = applied.wait_for(|_| leader.view().term == leader.status().term);
            drop(timeout(SECOND, is_settled).await.unwrap().unwrap());
            sleep(Duration::from_millis(5)).await;
        }
        cluster.network().partition(&[first], &others);
        assert_answers_nothing(cluster.coordinator(first).unwrap()).await;

        let second = cluster.leader_among(&others, 10 * SECOND).await.unwrap();
        write(cluster.coordinator(second).unwrap(), "new").await;
        assert!(level(&cluster, second) >= Level::SERVED_MIN, "seed {seed}");
        assert_answers_nothing(cluster.coordinator(first).unwrap()).await;

        cluster.network().heal();
        cluster.mend_disks();
        assert_serves_old_data(&cluster).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_rolling_upgrade_raises_the_level_only_after_the_last_member() {
    let mut cluster = with_data(Level::SERVED_MIN, 3).await;
    for id in MEMBERS {
        assert_eq!(MEMBERS.map(|id| level(&cluster, id)), [Level::SERVED_MIN; 3]);
        upgrade(&mut cluster, id).await;
        sleep(5 * SECOND).await;
        assert_serves_old_data(&cluster).await;
    }
    assert_eq!(MEMBERS.map(|id| level(&cluster, id)), [Level::NEWEST; 3]);
    cluster.shutdown().await;
}
