//! How soon a leader that is gone is replaced, and that one who is well is not.

use std::time::Duration;

use quorate_core::MemberId;
use quorate_grpc::service::is_serving;
use quorate_node::config::Raft;
use quorate_testkit::{Conditions, SimCluster, SimOptions, put};
use tokio::time::{Instant, sleep};

use crate::cluster::{SECOND, started};

async fn led(seed: u64) -> (SimCluster, MemberId, Vec<MemberId>) {
    let cluster = started(seed).await;
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let others: Vec<MemberId> = cluster.members().filter(|id| *id != leader).collect();
    write(&cluster, others[0]).await;
    cluster.converge(10 * SECOND).await.unwrap();
    (cluster, leader, others)
}

/// Writes through a member, again and again until it succeeds. Returns how long that took.
async fn write(cluster: &SimCluster, through: MemberId) -> Duration {
    let began = Instant::now();
    let coordinator = cluster.coordinator(through).unwrap();
    while coordinator.propose(put("key", "value"), Instant::now() + 5 * SECOND).await.is_err() {
        sleep(Duration::from_millis(5)).await;
    }
    began.elapsed()
}

fn term(cluster: &SimCluster, id: MemberId) -> u64 {
    cluster.coordinator(id).unwrap().status().term.get()
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_in_a_moment() {
    for seed in 0..10 {
        let (mut cluster, leader, others) = led(seed).await;
        cluster.crash(leader);
        let took = write(&cluster, others[1]).await;
        assert!(took < Duration::from_millis(150), "seed {seed}: {took:?}");
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_machine_vanishes_is_replaced_once_it_was_silent_for_long() {
    let silence_max = Duration::from_millis(Raft::default().election_ms_min);
    for seed in 0..10 {
        let (cluster, leader, others) = led(seed).await;
        cluster.network().partition(&[leader], &others);
        let took = write(&cluster, others[0]).await;
        assert!(took < silence_max + SECOND / 5, "seed {seed}: {took:?}");
        cluster.shutdown().await;
    }
}

/// When a link returns, the pre-votes that it has held up arrive together, and both followers can become candidates.
#[tokio::test(start_paused = true)]
async fn a_split_vote_is_repeated_without_waiting_for_the_election_timeout() {
    let mut split_votes = 0;
    for seed in 10..18 {
        let (cluster, leader, others) = led(seed).await;
        let before = term(&cluster, leader);
        cluster.network().partition(&[leader], &others);
        cluster.network().cut_one_way(others[1], others[0]);
        others.iter().for_each(|id| cluster.doubt_leader(*id).unwrap());
        sleep(SECOND + Duration::from_millis(50 * seed)).await;
        cluster.network().heal();
        cluster.network().partition(&[leader], &others);

        sleep(SECOND / 4).await;
        let successor = cluster.coordinator(others[0]).unwrap().status().leader;
        assert!(successor.is_some_and(|it| it != leader), "seed {seed}: {successor:?}");
        split_votes += term(&cluster, others[0]) - before - 1;
        cluster.shutdown().await;
    }
    assert!(split_votes > 0, "no seed made the campaigns collide");
}

#[tokio::test(start_paused = true)]
async fn a_link_that_fails_one_follower_moves_leadership_once_to_the_other() {
    for seed in 0..5 {
        let (cluster, leader, others) = led(seed).await;
        let before = term(&cluster, leader);
        cluster.network().partition(&[leader], &others[..1]);
        for _ in 0..100 {
            sleep(SECOND / 5).await;
            write(&cluster, others[1]).await;
        }
        assert_eq!(cluster.leader(SECOND).await, Ok(others[1]), "seed {seed}");
        cluster.network().heal();
        cluster.converge(10 * SECOND).await.unwrap();
        let after: Vec<u64> = cluster.members().map(|id| term(&cluster, id)).collect();
        assert_eq!(after, [before + 1; 3], "seed {seed}");
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_voter_that_is_cut_off_does_not_restart_the_wait_for_a_takeover() {
    // The voter asks for votes within an election timeout, and a window lasts one and a half.
    let limit = Duration::from_millis(Raft::default().election_ms_max) * 5 / 2;
    for delay in 4..9 {
        let options = SimOptions { seed: delay, members: 5, ..SimOptions::default() };
        let cluster = SimCluster::start(options).await.unwrap();
        let leader = cluster.leader(10 * SECOND).await.unwrap();
        let others: Vec<MemberId> = cluster.members().filter(|id| *id != leader).collect();
        cluster.converge(10 * SECOND).await.unwrap();
        let before = term(&cluster, leader);

        // No candidate would gain more voters than it loses.
        cluster.network().partition(&[others[0]], &[others[1]]);
        cluster.network().partition(&[leader, others[3]], &[others[2]]);
        sleep(Duration::from_secs(delay)).await;
        assert_eq!(term(&cluster, others[0]), before);

        cluster.network().partition(&[leader], &[others[3]]);
        sleep(limit).await;
        assert!(term(&cluster, others[0]) > before, "no takeover with a delay of {delay} s");
        write(&cluster, others[2]).await;
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_false_alarm_of_one_follower_changes_no_leader() {
    let (cluster, leader, others) = led(7).await;
    let before = term(&cluster, leader);
    for _ in 0..10 {
        cluster.doubt_leader(others[0]).unwrap();
        sleep(SECOND / 5).await;
    }
    sleep(10 * SECOND).await;
    assert_eq!(cluster.leader(SECOND).await, Ok(leader));
    assert_eq!(term(&cluster, others[0]), before);
    cluster.shutdown().await;
}

/// The first follower's dropped lease must return, or it would vote for the second.
#[tokio::test(start_paused = true)]
async fn false_alarms_of_both_followers_in_turn_change_no_leader() {
    for (first, second) in [(0, 1), (1, 0)] {
        let (cluster, leader, others) = led(10).await;
        let before = term(&cluster, leader);
        cluster.doubt_leader(others[first]).unwrap();
        sleep(SECOND).await;
        // Longer than an election takes, but too short for a takeover.
        cluster.network().partition(&[leader], &[others[second]]);
        sleep(3 * SECOND).await;
        assert_eq!(cluster.leader(SECOND).await, Ok(leader));
        assert_eq!(term(&cluster, others[first]), before);
        cluster.shutdown().await;
    }
}

/// Each fsync takes longer than the longest election timeout, as under bulk writes.
#[tokio::test(start_paused = true)]
async fn followers_with_busy_disks_keep_their_leader_and_confirm_keep_alives() {
    let (cluster, leader, others) = led(11).await;
    let before = term(&cluster, leader);
    others.iter().for_each(|id| cluster.slow_disk(*id, 2 * SECOND).unwrap());
    let keeping = async {
        for _ in 0..50 {
            let began = Instant::now();
            let follower = cluster.coordinator(others[0]).unwrap();
            assert_eq!(follower.keep_alive(Vec::new()).await, Ok(Vec::new()));
            assert!(began.elapsed() < SECOND / 10, "{:?}", began.elapsed());
            sleep(SECOND / 5).await;
        }
    };
    let writing = async {
        loop {
            write(&cluster, leader).await;
        }
    };
    tokio::select! {
        biased;
        () = keeping => {}
        () = writing => unreachable!("it never ends"),
    }
    assert!(cluster.members().all(|id| term(&cluster, id) == before));
    cluster.mend_disks();
    cluster.shutdown().await;
}

/// Unchecked, the followers would commit more during one fsync than the leader's log can queue.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_busy_disk_slows_large_writes_and_stays() {
    let (cluster, leader, _) = led(13).await;
    let before = term(&cluster, leader);
    cluster.slow_disk(leader, 3 * SECOND).unwrap();
    let coordinator = cluster.coordinator(leader).unwrap();
    let (until, mut written) = (Instant::now() + 2 * SECOND, 0);
    while coordinator.propose(put("key", vec![0; 1_000_000]), until).await.is_ok() {
        written += 1;
    }
    assert!((1..16).contains(&written), "{written} writes");
    assert!(cluster.members().all(|id| term(&cluster, id) == before));
    cluster.mend_disks();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_followers_have_hung_disks_stays_ready_and_renews_sessions() {
    let (cluster, leader, others) = led(12).await;
    others.iter().for_each(|id| cluster.slow_disk(*id, 20 * SECOND).unwrap());
    let coordinator = cluster.coordinator(leader).unwrap();
    let written = coordinator.propose(put("key", "hung"), Instant::now() + 10 * SECOND).await;
    assert!(written.is_err(), "{written:?}");
    assert!(others.iter().all(|id| !is_serving(cluster.coordinator(*id).unwrap())));
    assert!(is_serving(coordinator), "it is the only way to renew sessions");
    assert_eq!(coordinator.keep_alive(Vec::new()).await, Ok(Vec::new()));
    cluster.mend_disks();
    cluster.converge(60 * SECOND).await.unwrap();
    cluster.shutdown().await;
}

/// A round trip of 250 ms, with heartbeats every 150 ms.
#[tokio::test(start_paused = true)]
async fn links_that_are_slower_than_heartbeats_come_keep_their_leader() {
    let (cluster, leader, others) = led(8).await;
    let before = term(&cluster, leader);
    let (delay_min, delay_max) = (Duration::from_millis(115), Duration::from_millis(125));
    let slow = Conditions { delay_min, delay_max, ..Conditions::default() };
    cluster.network().set_conditions(slow);
    for _ in 0..60 {
        sleep(SECOND / 2).await;
        write(&cluster, others[0]).await;
    }
    assert_eq!(cluster.leader(SECOND).await, Ok(leader));
    assert_eq!(term(&cluster, others[1]), before);
    cluster.shutdown().await;
}

/// Who is gone or far behind could not lead, and nobody would until others were elected.
#[tokio::test(start_paused = true)]
async fn leadership_is_not_handed_to_who_cannot_take_it() {
    let (cluster, leader, others) = led(9).await;
    let before = term(&cluster, leader);
    let target = others[0];
    let hand_over = async || {
        let until = Instant::now() + 5 * SECOND;
        let transfer = cluster.coordinator(leader).unwrap().transfer_leader(Some(target), until);
        transfer.await.map_err(|error| error.to_string())
    };

    cluster.network().partition(&[leader, others[1]], &[target]);
    sleep(5 * SECOND).await;
    let gone = hand_over().await.unwrap_err();
    assert!(gone.contains("is unreachable from the leader"), "{gone}");
    cluster.network().heal();
    cluster.converge(10 * SECOND).await.unwrap();

    cluster.slow_disk(target, SECOND).unwrap();
    // The target lags before the transfer is requested.
    write(&cluster, others[1]).await;
    let writing = async {
        loop {
            write(&cluster, others[1]).await;
        }
    };
    tokio::select! {
        told = hand_over() => assert!(told.is_err(), "{told:?}"),
        () = writing => unreachable!("it writes on and on"),
    }
    assert_eq!(term(&cluster, leader), before);

    cluster.mend_disks();
    cluster.converge(30 * SECOND).await.unwrap();
    assert_eq!(hand_over().await, Ok(target));
    cluster.shutdown().await;
}

/// The old leader's streams end before the new one is heard. That is no reason for another election.
#[tokio::test(start_paused = true)]
async fn the_target_of_a_transfer_keeps_the_lead() {
    for (seed, members) in [(0, 3), (1, 3), (2, 5)] {
        let options = SimOptions { seed, members, ..SimOptions::default() };
        let cluster = SimCluster::start(options).await.unwrap();
        let mut leader = cluster.leader(10 * SECOND).await.unwrap();
        let (delay_min, delay_max) = (Duration::ZERO, Duration::from_millis(100));
        let uneven = Conditions { delay_min, delay_max, ..Conditions::default() };
        cluster.network().set_conditions(uneven);
        let first = term(&cluster, leader);
        for round in 1..=60 {
            let target = MemberId(leader.get() % members + 1);
            let until = Instant::now() + 5 * SECOND;
            let moved = cluster.coordinator(leader).unwrap().transfer_leader(Some(target), until);
            assert_eq!(moved.await.unwrap(), target);
            write(&cluster, leader).await;
            let status = cluster.coordinator(target).unwrap().status();
            let expected = (Some(target), first + round);
            assert_eq!((status.leader, status.term.get()), expected, "seed {seed}, round {round}");
            leader = target;
        }
        cluster.shutdown().await;
    }
}
