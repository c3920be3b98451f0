//! One member with a bad link or a bad disk does not stop the others.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use quorate_client::{Start, WatchEvent, WatchOptions, internal::replication_stall};
use quorate_core::MemberId;
use tokio::time::{Instant, sleep};

use super::{MS, SECOND, is_ready, read, serves_within, start, term, write};
use crate::{SimCluster, internal::soon, put};

const MTU: u32 = 1_400;
const MEGABYTE: usize = 1_000_000;

fn limit_mtu(cluster: &SimCluster, from: &[MemberId], to: &[MemberId]) {
    for from in from {
        to.iter().for_each(|to| cluster.network().limit_mtu(*from, *to, MTU));
    }
}

fn applied(cluster: &SimCluster, id: MemberId) -> u64 {
    cluster.coordinator(id).unwrap().view().index.get()
}

/// The cause that `quorate status` shows.
async fn stall(cluster: &SimCluster, id: MemberId) -> Option<String> {
    let client = cluster.client_through(id);
    replication_stall(&client, &client.endpoints()[0]).await.unwrap().value
}

async fn write_megabytes(cluster: &SimCluster, leader: MemberId, count: usize, pause: Duration) {
    for _ in 0..count {
        assert!(write(cluster, leader, MEGABYTE, SECOND).await);
        sleep(pause).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_leader_that_loses_large_packets_is_replaced_and_not_elected_again() {
    for (members, bytes) in [(3, 4_096), (3, MEGABYTE), (5, 4_096)] {
        let (cluster, leader, others) = start(members, 1).await;
        limit_mtu(&cluster, &[leader], &others);
        assert!(!write(&cluster, others[0], bytes, SECOND).await);
        sleep(9 * SECOND).await;

        let after = term(&cluster, others[0]);
        for _ in 0..20 {
            assert!(write(&cluster, others[0], bytes, SECOND).await, "{members} members");
            sleep(SECOND).await;
        }
        assert_eq!(term(&cluster, others[0]), after);
        assert!(cluster.members().all(|id| is_ready(&cluster, id)));
        cluster.shutdown().await;
    }
}

/// Retries a large write at each of `members` for 20 s.
async fn retry_large_writes(cluster: &SimCluster, members: &[MemberId]) {
    let end = Instant::now() + 20 * SECOND;
    while Instant::now() < end {
        for id in members {
            write(cluster, *id, 4_096, SECOND).await;
        }
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn leadership_leaves_a_member_that_large_forwarded_writes_do_not_reach() {
    for (members, bad_links, is_two_way) in
        [(3, 2, false), (3, 2, true), (3, 1, true), (5, 4, true)]
    {
        let (cluster, leader, others) = start(members, 1).await;
        let affected = &others[..bad_links];
        limit_mtu(&cluster, affected, &[leader]);
        if is_two_way {
            limit_mtu(&cluster, &[leader], affected);
        }
        retry_large_writes(&cluster, affected).await;

        let after = term(&cluster, others[0]);
        retry_large_writes(&cluster, &[leader]).await;
        for id in &others {
            assert!(write(&cluster, *id, 4_096, SECOND).await, "{bad_links} of {members}");
        }
        assert_eq!(term(&cluster, others[0]), after);
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_large_packets_reach_nobody_reports_it_and_changes_no_leader() {
    let (cluster, leader, others) = start(3, 1).await;
    let before = term(&cluster, leader);
    limit_mtu(&cluster, &others[..1], &[leader, others[1]]);
    retry_large_writes(&cluster, &others).await;
    assert!(write(&cluster, others[1], 4_096, SECOND).await);
    sleep(20 * SECOND).await;
    assert!(stall(&cluster, others[0]).await.unwrap().contains("check the MTU"));

    cluster.network().heal();
    sleep(10 * SECOND).await;
    assert_eq!(stall(&cluster, others[0]).await, None);
    assert_eq!(term(&cluster, leader), before);
    cluster.shutdown().await;
}

/// The leader's neighbour has the longest log, and the same fault.
#[tokio::test(start_paused = true)]
async fn leadership_leaves_a_site_that_loses_large_packets() {
    let (cluster, leader, others) = start(5, 1).await;
    let site = [leader, others[0]];
    limit_mtu(&cluster, &site, &others[1..]);
    limit_mtu(&cluster, &others[1..], &site);
    assert!(!write(&cluster, leader, 4_096, SECOND).await);
    sleep(20 * SECOND).await;
    assert!(write(&cluster, others[1], 4_096, SECOND).await);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_without_a_successor_stays_and_reports_the_stall() {
    let (mut cluster, leader, others) = start(3, 2).await;
    let before = term(&cluster, leader);
    cluster.crash(others[1]);
    limit_mtu(&cluster, &[leader], &others);
    assert!(!write(&cluster, leader, 4_096, 10 * SECOND).await);
    for _ in 0..30 {
        assert!(is_ready(&cluster, leader));
        assert!(cluster.coordinator(leader).unwrap().store().is_stalled());
        assert!(read(&cluster, others[0], SECOND).await);
        sleep(SECOND).await;
    }
    assert_eq!(term(&cluster, leader), before);
    assert!(stall(&cluster, leader).await.unwrap().contains("reach no quorum"));

    cluster.restart(others[1]).await.unwrap();
    sleep(10 * SECOND).await;
    assert!(write(&cluster, others[0], 4_096, SECOND).await);
    assert!(is_ready(&cluster, leader));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_stalled_leader_steps_down_ever_less_often_while_nobody_else_can_win() {
    let (cluster, leader, others) = start(3, 2).await;
    let before = term(&cluster, leader);
    cluster.network().partition(&others[..1], &others[1..]);
    limit_mtu(&cluster, &[leader], &others);
    assert!(!write(&cluster, leader, 4_096, SECOND).await);
    sleep(200 * SECOND).await;
    let terms = term(&cluster, leader) - before;
    assert!(terms <= 2 * 7, "{terms} terms; seven doublings from 4.8 s take over 200 s");

    cluster.network().heal();
    serves_within(&cluster, &others, 10 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_gets_no_entries_is_not_ready_and_changes_no_leader() {
    let (cluster, leader, others) = start(3, 3).await;
    let before = term(&cluster, leader);
    limit_mtu(&cluster, &[leader], &others[..1]);
    assert!(write(&cluster, leader, 4_096, SECOND).await);
    sleep(10 * SECOND).await;
    assert!(!is_ready(&cluster, others[0]));
    assert!(is_ready(&cluster, leader) && is_ready(&cluster, others[1]));
    assert!(stall(&cluster, others[0]).await.unwrap().contains("gets no log entries"));
    assert_eq!(stall(&cluster, leader).await, None);

    cluster.network().heal();
    sleep(3 * SECOND).await;
    assert!(is_ready(&cluster, others[0]));
    assert_eq!(term(&cluster, leader), before);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_member_that_gets_no_entries() {
    // Whichever member the client has chosen.
    for starved in [1, 2, 3].map(MemberId) {
        let (cluster, _, _) = start(3, 3).await;
        let mut watch =
            cluster.client().watch(WatchOptions { start: Start::Now, ..WatchOptions::default() });
        soon("the start", watch.next()).await.unwrap();

        let rest: Vec<_> = cluster.members().filter(|id| *id != starved).collect();
        let writer = cluster.coordinator(rest[0]).unwrap();
        writer.transfer_leader(Some(rest[0]), Instant::now() + SECOND).await.unwrap();
        limit_mtu(&cluster, &rest, &[starved]);
        assert!(write(&cluster, rest[0], 4_096, SECOND).await);

        let written = writer.view().state.revision();
        let is_it =
            |event| matches!(event, WatchEvent::Changes { revision, .. } if revision == written);
        soon("the change", async { while !is_it(watch.next().await.unwrap()) {} }).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_entries_on_slow_links_change_no_leader() {
    let (cluster, leader, others) = start(3, 4).await;
    let before = term(&cluster, leader);
    others.iter().for_each(|id| cluster.network().throttle(leader, *id, 64_000));
    for _ in 0..3 {
        assert!(write(&cluster, leader, MEGABYTE, 20 * SECOND).await);
    }
    assert_eq!(term(&cluster, leader), before);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_may_take_long_for_its_first_entries() {
    let (mut cluster, leader, others) = start(3, 4).await;
    let before = term(&cluster, leader);
    for from in [leader, others[0]] {
        cluster.network().throttle(from, others[1], 64_000);
    }
    assert!(write(&cluster, leader, MEGABYTE, SECOND).await);
    cluster.crash(leader);
    // The entry takes 16 s, and is sent twice: openraft uses only the first response to a probe that was split.
    sleep(35 * SECOND).await;
    serves_within(&cluster, &others, SECOND).await;
    assert_eq!(term(&cluster, others[0]), before + 1);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_follower_costs_the_leader_a_bounded_log_and_catches_up_later() {
    let (cluster, leader, others) = start(3, 5).await;
    cluster.network().throttle(leader, others[0], 1_000_000);
    let metrics = cluster.storage_metrics(leader);
    for _ in 0..40 {
        write_megabytes(&cluster, leader, 10, 100 * MS).await;
        // Each entry is a block. The limit is 268 MB, and the leader samples its log every second.
        let megabytes = metrics.log_blocks.load(Relaxed);
        assert!(megabytes < 310, "the leader's log has {megabytes} MB");
    }
    cluster.converge(400 * SECOND).await.unwrap();
    assert_eq!(cluster.storage_metrics(others[0]).installs.load(Relaxed), 1);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_follower_needs_one_checkpoint_if_its_link_carries_the_writes() {
    // The default limits divided by 1,000, since the simulation would take minutes for 70,000 entries.
    let mut cluster = SimCluster::serving_with(3, |server| {
        let raft = &mut server.raft;
        raft.checkpoint_entries /= 1_000;
        raft.checkpoint_bytes /= 1_000;
        raft.kept_entries /= 1_000;
        raft.purge_entries /= 1_000;
    })
    .await;
    let leader = cluster.leader(SECOND).await.unwrap();
    let slow = cluster.members().find(|id| *id != leader).unwrap();
    cluster.stop(slow).await;
    write_megabytes(&cluster, leader, 4, 2 * SECOND).await;

    cluster.network().throttle(leader, slow, 300_000);
    cluster.restart(slow).await.unwrap();
    let began = Instant::now();
    while applied(&cluster, slow) + 1 < applied(&cluster, leader) {
        assert!(began.elapsed() < 90 * SECOND, "the follower does not catch up");
        assert!(write(&cluster, leader, 20_000, SECOND).await);
        sleep(100 * MS).await;
    }
    assert_eq!(cluster.storage_metrics(slow).installs.load(Relaxed), 1);
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_leader_repairs_what_it_cannot_read_for_a_follower_and_raises_an_alert() {
    // The follower needs a checkpoint after 268 MB, and log that is no longer in memory after 67.
    for (database, megabytes) in [("state", 300), ("log", 80)] {
        let mut cluster = SimCluster::serving(3).await;
        let leader = cluster.leader(SECOND).await.unwrap();
        let away = cluster.members().find(|id| *id != leader).unwrap();
        cluster.stop(away).await;
        let old = put("old", vec![1; MEGABYTE]);
        cluster.coordinator(leader).unwrap().propose(old, Instant::now() + SECOND).await.unwrap();
        write_megabytes(&cluster, leader, megabytes, 50 * MS).await;
        sleep(10 * SECOND).await;
        assert!(cluster.corrupt(leader, database, MEGABYTE / 2));

        cluster.restart(away).await.unwrap();
        cluster.converge(20 * SECOND).await.unwrap();
        sleep(30 * SECOND).await;
        let state = cluster.coordinator(away).unwrap().view().state.clone();
        let alerts: Vec<_> = state.alerts().map(|(id, _)| id).collect();
        let alert = alerts.iter().find(|id| id.check.as_str() == "disk_error");
        assert_eq!(alert.map(|id| &id.subject), Some(&leader.to_string()), "{alerts:?}");

        cluster.crash(leader);
        cluster.restart(leader).await.unwrap();
        cluster.converge(20 * SECOND).await.unwrap();
        assert_eq!(cluster.fatal_errors(), Vec::<String>::new());
        cluster.shutdown().await;
    }
}
