//! Schedules of messages and faults that once broke linearizability or liveness, with default settings.
//! The simulation finds their kind by chance; these repeat them exactly.

mod disks;
mod elections;
mod group_commit;
mod replication;

use std::time::Duration;

use quorate_core::{Key, MemberId};
use quorate_grpc::service::is_serving;
use quorate_node::config::Raft;
use quorate_replica::outcome::{Fate, Freshness};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Conditions, SimCluster, SimOptions, network::Hold, put};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A cluster, its leader and the followers.
async fn start(members: u64, seed: u64) -> (SimCluster, MemberId, Vec<MemberId>) {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
    let options = SimOptions { members, seed, ..SimOptions::default() };
    let cluster = SimCluster::start(options).await.unwrap();
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let others: Vec<MemberId> = cluster.members().filter(|id| *id != leader).collect();
    serves_within(&cluster, &others, 5 * SECOND).await;
    sleep(SECOND).await;
    (cluster, leader, others)
}

async fn write(cluster: &SimCluster, id: MemberId, bytes: usize, within: Duration) -> bool {
    let coordinator = cluster.coordinator(id).unwrap();
    coordinator.propose(put("key", vec![0; bytes]), Instant::now() + within).await.is_ok()
}

async fn read(cluster: &SimCluster, id: MemberId, within: Duration) -> bool {
    let coordinator = cluster.coordinator(id).unwrap();
    coordinator.read(Freshness::Linearizable, Instant::now() + within).await.is_ok()
}

/// How many calls of [`write`] a member has applied.
async fn version(cluster: &SimCluster, id: MemberId, freshness: Freshness) -> u64 {
    let view = cluster.coordinator(id).unwrap().read(freshness, Instant::now() + SECOND).await;
    view.unwrap().state.get(&Key::entry("key")).unwrap().version
}

async fn serves_within(cluster: &SimCluster, ids: &[MemberId], limit: Duration) {
    let began = Instant::now();
    for id in ids {
        while !(write(cluster, *id, 1, limit / 3).await && read(cluster, *id, limit / 3).await) {
            assert!(began.elapsed() < limit, "member {id} does not serve after {limit:?}");
            sleep(20 * MS).await;
        }
    }
}

fn term(cluster: &SimCluster, id: MemberId) -> u64 {
    cluster.coordinator(id).unwrap().status().term.get()
}

fn is_ready(cluster: &SimCluster, id: MemberId) -> bool {
    is_serving(cluster.coordinator(id).unwrap())
}

#[tokio::test(start_paused = true)]
async fn delayed_acknowledgements_confirm_no_read_and_no_keep_alive() {
    for seed in 0..5 {
        let (cluster, old, others) = start(3, seed).await;
        let (network, began) = (cluster.network(), Instant::now());
        let until = |ms: u32| Hold { percent: 100, until: began + ms * MS..=began + ms * MS };
        network.hold(others[0], old, until(1_000));
        network.hold(others[1], old, until(1_020));
        for _ in 0..2 {
            assert!(!write(&cluster, old, 1, 20 * MS).await && !read(&cluster, old, 10 * MS).await);
        }
        others.iter().for_each(|id| network.hold(old, *id, until(5_000)));
        sleep_until(began + 850 * MS).await;
        assert!(write(&cluster, others[0], 1, 100 * MS).await, "seed {seed}: no new leader");

        let keeping = cluster.coordinator(old).unwrap().keep_alive(Vec::new());
        let (is_read, kept) = tokio::join!(read(&cluster, old, 200 * MS), async {
            tokio::time::timeout(200 * MS, keeping).await
        });
        assert!(!is_read && !matches!(kept, Ok(Ok(_))), "seed {seed}: {is_read}, {kept:?}");
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_probe_confirms_no_later_read() {
    #[cfg(feature = "mutations")]
    if std::env::var_os("QUORATE_LATE_PROBES").is_some() {
        quorate_core::store::mutation::InternalMutation::ProbeStampedLate.plant();
    }
    let (cluster, old, others) = start(3, 1).await;
    let (network, began) = (cluster.network(), Instant::now());
    let until = |ms: u32| Hold { percent: 100, until: began + ms * MS..=began + ms * MS };
    others.iter().for_each(|id| network.hold(*id, old, until(400)));
    assert!(!read(&cluster, old, 20 * MS).await);
    for id in &others {
        network.hold(old, *id, until(5_000));
        network.block(*id, old);
    }
    sleep(20 * MS).await;
    others.iter().for_each(|id| cluster.doubt_leader(*id).unwrap());
    sleep_until(began + 300 * MS).await;
    assert!(write(&cluster, others[0], 1, 80 * MS).await, "no new leader");
    assert!(!read(&cluster, old, 300 * MS).await, "the read is stale");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_confirms_no_read_if_it_and_the_leader_are_no_quorum() {
    #[cfg(feature = "mutations")]
    if std::env::var_os("QUORATE_PAIR_CONFIRMS").is_some() {
        quorate_core::store::mutation::InternalMutation::PairConfirmsRead.plant();
    }
    let (cluster, old, others) = start(5, 1).await;
    let (follower, majority) = (others[3], &others[..3]);
    assert!(read(&cluster, follower, 100 * MS).await);
    cluster.network().partition(&[old, follower], majority);
    sleep(20 * MS).await;
    majority.iter().for_each(|id| cluster.doubt_leader(*id).unwrap());
    sleep(280 * MS).await;
    assert!(write(&cluster, majority[0], 1, 80 * MS).await, "no new leader");
    assert!(!read(&cluster, follower, 300 * MS).await, "the read is stale");
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn calls_on_a_follower_leave_a_frozen_leader_for_its_successor() {
    for seed in 0..5 {
        let (cluster, first, others) = start(3, seed).await;
        // No follower has forwarded a write to this leader.
        let (leader, deadline) = (others[0], Instant::now() + SECOND);
        cluster.coordinator(first).unwrap().transfer_leader(Some(leader), deadline).await.unwrap();
        sleep(2 * SECOND).await;
        cluster.pause(leader);
        sleep(300 * MS).await;
        let served = tokio::join!(
            write(&cluster, first, 1, 600 * MS),
            read(&cluster, first, 600 * MS),
            write(&cluster, others[1], 1, 600 * MS),
            read(&cluster, others[1], 600 * MS),
        );
        assert_eq!(served, (true, true, true, true), "seed {seed}");
        cluster.resume(leader);
        cluster.shutdown().await;
    }
}

/// Three members on a network without delay, on whose followers nobody waits.
async fn start_quick() -> (SimCluster, MemberId, Vec<MemberId>) {
    let (cluster, leader, others) = start(3, 1).await;
    let (delay_min, delay_max) = Default::default();
    cluster.network().set_conditions(Conditions { delay_min, delay_max, ..Conditions::default() });
    sleep(3 * SECOND).await;
    (cluster, leader, others)
}

#[tokio::test(start_paused = true)]
async fn a_spare_follower_gets_batches_until_the_quorum_needs_it() {
    let (cluster, leader, others) = start_quick().await;
    cluster.slow_disk(others[0], MS).unwrap();
    cluster.slow_disk(others[1], 2 * MS).unwrap();
    let before = cluster.network().counts().delivered;
    for _ in 0..100 {
        assert!(write(&cluster, leader, 1, 3 * MS).await);
    }
    let messages = cluster.network().counts().delivered - before;
    assert!(messages < 350, "{messages}; without batches, each write takes four");
    cluster.slow_disk(others[0], SECOND).unwrap();
    assert!(write(&cluster, leader, 1, 10 * MS).await);
    for _ in 0..100 {
        assert!(write(&cluster, leader, 1, 3 * MS).await);
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_failure_while_the_spare_follower_lags_loses_no_write() {
    let mut lags_max = 0;
    // Each failure at each point of a pause.
    for (writes, failure) in (20..26).flat_map(|writes| (0..4).map(move |it| (writes, it))) {
        let (mut cluster, leader, others) = start_quick().await;
        let (quick, spare) = (others[0], others[1]);
        cluster.slow_disk(quick, MS).unwrap();
        cluster.slow_disk(spare, 2 * MS).unwrap();
        let total = version(&cluster, leader, Freshness::Linearizable).await + writes;
        for _ in 0..writes {
            assert!(write(&cluster, leader, 1, 3 * MS).await);
        }
        lags_max = lags_max.max(total - version(&cluster, spare, Freshness::Local).await);
        match failure {
            0 => cluster.crash(leader),
            1 => cluster.crash(quick),
            2 => cluster.slow_disk(leader, 2 * SECOND).unwrap(),
            _ => {
                let old = cluster.coordinator(leader).unwrap();
                old.transfer_leader(Some(spare), Instant::now() + 100 * MS).await.unwrap();
            }
        }
        let failed = Instant::now();
        while !read(&cluster, spare, 100 * MS).await {
            assert!(failed.elapsed() < SECOND, "failure {failure} after {writes} writes");
            sleep(MS).await;
        }
        assert_eq!(version(&cluster, spare, Freshness::Linearizable).await, total);
        serves_within(&cluster, &[spare], 5 * SECOND).await;
        cluster.shutdown().await;
    }
    assert!(lags_max >= 4, "the follower lagged by only {lags_max} writes");
}

#[tokio::test(start_paused = true)]
async fn reads_probe_the_quickest_voter_until_it_is_late() {
    let (cluster, leader, others) = start_quick().await;
    let network = cluster.network();
    let hold = |id, time: Duration| {
        let until = Instant::now() + time;
        network.hold(id, leader, Hold { percent: 100, until: until..=until });
    };
    hold(others[1], 2 * MS);
    assert!(read(&cluster, leader, 2 * MS).await);
    sleep(3 * MS).await;
    let before = network.counts().delivered;
    for _ in 0..10 {
        assert!(read(&cluster, leader, 2 * MS).await);
    }
    let messages = network.counts().delivered - before;
    assert!(messages < 30, "{messages}; probing both takes four for each read");
    hold(others[0], SECOND);
    assert!(read(&cluster, leader, 5 * MS).await && read(&cluster, leader, 2 * MS).await);
    hold(others[1], SECOND);
    assert!(!read(&cluster, leader, 100 * MS).await);
    cluster.shutdown().await;
}

/// In a process of its own, since a mutation affects all its threads.
#[cfg(feature = "mutations")]
#[test]
fn that_schedule_finds_a_probe_that_is_stamped_late() {
    finds_a_stale_read("a_delayed_probe_confirms", "QUORATE_LATE_PROBES");
}

#[cfg(feature = "mutations")]
#[test]
fn that_schedule_finds_a_pair_that_is_taken_for_a_quorum() {
    finds_a_stale_read("a_follower_confirms_no_read", "QUORATE_PAIR_CONFIRMS");
}

/// Runs a schedule in a process of its own, where `variable` plants a mutation.
#[cfg(feature = "mutations")]
fn finds_a_stale_read(schedule: &str, variable: &str) {
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    test.args(["--include-ignored", schedule]).env(variable, "1");
    let said =
        String::from_utf8(test.env_remove("RUST_TEST_NOCAPTURE").output().unwrap().stdout).unwrap();
    assert!(said.contains("the read is stale"), "no read was stale: {said}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_releases_its_last_follower() {
    let (mut cluster, leader, others) = start(5, 1).await;
    cluster.crash(others[3]);
    cluster.network().partition(&[leader], &others[1..]);
    serves_within(&cluster, &others[..3], 3 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_replaces_a_leader_that_accepts_no_connections() {
    let (cluster, leader, others) = start(3, 2).await;
    others.iter().for_each(|id| cluster.network().block(*id, leader));
    sleep(8 * SECOND).await;
    serves_within(&cluster, &others, SECOND).await;
    let after = term(&cluster, others[0]);
    sleep(20 * SECOND).await;
    assert_eq!(term(&cluster, others[0]), after);
    assert!(!is_ready(&cluster, leader));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_member_that_reaches_all_takes_over_and_stays() {
    for (members, cut) in [3, 5].into_iter().flat_map(|it| [(it, "both"), (it, "to"), (it, "from")])
    {
        println!("{members} members, cut {cut}");
        let (cluster, leader, others) = start(members, 3).await;
        match cut {
            "to" => cluster.network().block(others[0], leader),
            "from" => cluster.network().block(leader, others[0]),
            _ => cluster.network().partition(&[leader], &others[..1]),
        }
        // The log of the member that is cut off is behind.
        write(&cluster, others[1], 1, SECOND).await;
        sleep(10 * SECOND).await;
        serves_within(&cluster, &Vec::from_iter(cluster.members()), SECOND).await;
        let after = term(&cluster, leader);
        sleep(15 * SECOND).await;
        assert_eq!(term(&cluster, leader), after);
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_takeover_cuts_no_voter_off() {
    let (cluster, leader, others) = start(5, 3).await;
    let (network, candidate) = (cluster.network(), others[1]);
    // Only the candidate reaches the first follower, and the last one cannot connect to the candidate.
    network.partition(&others[..1], &[leader, others[2], others[3]]);
    network.block(others[3], candidate);
    let before = term(&cluster, leader);
    sleep(30 * SECOND).await;
    assert_eq!(term(&cluster, leader), before);
    serves_within(&cluster, &others[1..], SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_blocked_follower_is_not_ready_but_still_makes_a_quorum_when_needed() {
    let (mut cluster, leader, others) = start(3, 3).await;
    cluster.crash(others[1]);
    cluster.network().block(others[0], leader);
    sleep(20 * SECOND).await;
    let serving = cluster.leader(5 * SECOND).await.unwrap();
    serves_within(&cluster, &[serving], 3 * SECOND).await;
    assert!(serving != leader || !is_ready(&cluster, others[0]));
    cluster.network().heal();
    serves_within(&cluster, &[leader, others[0]], 4 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_connected_majority_serves_although_an_outsider_supports_the_leader() {
    let (cluster, leader, others) = start(5, 5).await;
    let (network, outsider) = (cluster.network(), others[3]);
    network.partition(&[outsider], &others[..3]);
    network.block(outsider, leader);
    sleep(15 * SECOND).await;
    network.partition(&[leader], &others[1..3]);
    sleep(10 * SECOND).await;
    serves_within(&cluster, &others[..3], SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_fsync_hangs_steps_down_and_is_not_ready() {
    let (cluster, leader, others) = start(3, 4).await;
    cluster.slow_disk(leader, 20 * SECOND).unwrap();
    write(&cluster, others[0], 1, SECOND).await;
    sleep(5 * SECOND).await;
    assert!(!is_ready(&cluster, leader) && !read(&cluster, leader, SECOND).await);
    assert_ne!(cluster.leader(SECOND).await, Ok(leader));
    serves_within(&cluster, &others, SECOND).await;
    cluster.mend_disks();
    serves_within(&cluster, &[leader], 20 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_fsync_hangs_is_not_ready() {
    let (cluster, leader, others) = start(3, 4).await;
    cluster.slow_disk(others[0], 20 * SECOND).unwrap();
    assert!(write(&cluster, leader, 1, SECOND).await);
    sleep(10 * SECOND).await;
    assert!(!is_ready(&cluster, others[0]));
    cluster.mend_disks();
    serves_within(&cluster, &others, 20 * SECOND).await;
    cluster.shutdown().await;
}

/// While the checkpoint waits for the disk, the leader still sends the commit index in empty appends.
#[tokio::test(start_paused = true)]
async fn a_follower_whose_fsync_hangs_is_not_ready_while_it_is_sent_a_checkpoint() {
    // The leader purges its log within seconds.
    let raft =
        Raft { checkpoint_entries: 20, kept_entries: 5, purge_entries: 1, ..Raft::default() };
    let cluster = SimCluster::start(SimOptions { raft, ..SimOptions::default() }).await.unwrap();
    let all: Vec<MemberId> = cluster.members().collect();
    serves_within(&cluster, &all, 10 * SECOND).await;
    let leader = cluster.leader(SECOND).await.unwrap();
    let hung = *all.iter().find(|id| **id != leader).unwrap();
    cluster.slow_disk(hung, 20 * SECOND).unwrap();
    let began = Instant::now();
    while began.elapsed() < 10 * SECOND {
        assert!(write(&cluster, leader, 1, SECOND).await);
        sleep(50 * MS).await;
    }
    assert!(!is_ready(&cluster, hung));
    cluster.mend_disks();
    serves_within(&cluster, &all, 30 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_failover_needs_no_new_connection() {
    let (mut cluster, _, _) = start(5, 10).await;
    cluster.network().fail_dials();
    for _ in 0..2 {
        let leader = cluster.leader(SECOND).await.unwrap();
        cluster.crash(leader);
        serves_within(&cluster, &Vec::from_iter(cluster.running()), SECOND).await;
        sleep(10 * SECOND).await;
        serves_within(&cluster, &Vec::from_iter(cluster.running()), SECOND).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_votes_without_waiting_for_its_former_leader() {
    let (mut cluster, leader, others) = start(3, 11).await;
    cluster.crash(others[1]);
    cluster.crash(leader);
    cluster.restart(others[1]).await.unwrap();
    serves_within(&cluster, &others, 600 * MS).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_lone_voter_stays_ready_and_reports_the_stall_while_its_fsync_hangs() {
    let (cluster, only, _) = start(1, 5).await;
    cluster.slow_disk(only, 20 * SECOND).unwrap();
    assert!(!write(&cluster, only, 1, 10 * SECOND).await && is_ready(&cluster, only));
    assert!(cluster.coordinator(only).unwrap().store().is_stalled());
    cluster.mend_disks();
    serves_within(&cluster, &[only], 15 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn disks_that_are_all_slow_change_no_leader() {
    let (cluster, leader, others) = start(3, 6).await;
    let before = term(&cluster, leader);
    for (id, ms) in [(leader, 3_000), (others[0], 2_500), (others[1], 2_000)] {
        cluster.slow_disk(id, ms * MS).unwrap();
    }
    for _ in 0..15 {
        assert!(write(&cluster, others[0], 1, 10 * SECOND).await);
    }
    assert!(cluster.members().all(|id| term(&cluster, id) == before));
    cluster.mend_disks();
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_member_that_has_just_stopped_changes_nothing() {
    let (mut cluster, leader, others) = start(3, 9).await;
    let before = term(&cluster, leader);
    cluster.crash(others[0]);
    let coordinator = cluster.coordinator(leader).unwrap();
    let transfer = coordinator.transfer_leader(Some(others[0]), Instant::now() + 3 * SECOND).await;
    assert_eq!(transfer.map_err(|error| error.fate()), Err(Fate::NotApplied));
    assert_eq!(term(&cluster, leader), before);
    cluster.shutdown().await;
}

/// The target can ask nobody for a vote, and neither can the third member.
#[tokio::test(start_paused = true)]
async fn a_failed_transfer_has_an_unknown_outcome_and_ends() {
    let (cluster, leader, others) = start(3, 7).await;
    cluster.network().partition(&others[..1], &others[1..]);
    others.iter().for_each(|id| cluster.network().block(*id, leader));
    let coordinator = cluster.coordinator(leader).unwrap();
    let transfer = coordinator.transfer_leader(Some(others[0]), Instant::now() + SECOND).await;
    assert_eq!(transfer.map_err(|error| error.fate()), Err(Fate::Unknown));
    serves_within(&cluster, &[leader], 30 * SECOND).await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_on_a_slow_link_catches_up_under_a_third_of_its_bandwidth() {
    for (bytes_per_second, value_bytes) in [(1_000_000, 64 << 10), (100_000, 600 << 10)] {
        let (mut cluster, leader, others) = start(3, 8).await;
        cluster.stop(others[0]).await;
        let transfer = SECOND * value_bytes / bytes_per_second;
        for _ in 0..6 * bytes_per_second / value_bytes + 1 {
            assert!(write(&cluster, leader, value_bytes as usize, SECOND).await);
        }
        cluster.network().throttle(leader, others[0], bytes_per_second);
        cluster.restart(others[0]).await.unwrap();
        let (began, index) = (Instant::now(), |id| cluster.coordinator(id).unwrap().view().index);
        while index(others[0]) < index(leader) {
            assert!(began.elapsed() < 60 * SECOND, "{bytes_per_second} bytes/s");
            assert!(write(&cluster, leader, value_bytes as usize, SECOND).await);
            sleep(3 * transfer).await;
        }
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_are_400_ms_apart_elect_a_leader_and_keep_it() {
    let (delay_min, delay_max, call_max) = (195 * MS, 205 * MS, 1_200 * MS);
    let conditions = Conditions { delay_min, delay_max, call_max, ..Conditions::default() };
    let options = SimOptions { conditions, ..SimOptions::default() };
    let mut cluster = SimCluster::start(options).await.unwrap();
    let all: Vec<MemberId> = cluster.members().collect();
    serves_within(&cluster, &all, 30 * SECOND).await;
    let leader = cluster.leader(SECOND).await.unwrap();
    let before = term(&cluster, leader);
    sleep(30 * SECOND).await;
    assert_eq!(term(&cluster, leader), before);
    cluster.crash(leader);
    serves_within(&cluster, &cluster.running().collect::<Vec<_>>(), 20 * SECOND).await;
    cluster.shutdown().await;
}
