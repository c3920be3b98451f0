//! Wall clocks that are set wrong (27 in docs/reference/guarantees.md), in simulated time.

use quorate_control::coordinator::Coordinator;
use quorate_core::{Level, MemberId};
use quorate_testkit::{SimCluster, SimOptions, put};
use tokio::time::{Instant, sleep};

use crate::cluster::{SECOND, log};

const HOUR_MS: i64 = 3_600_000;
const TEN_YEARS_MS: i64 = 87_600 * HOUR_MS;
/// The time of day from which simulations start.
const ORIGIN_MS: u64 = 1_700_000_000_000;
/// More than the time by which clocks in these tests are right.
const MINUTE_MS: u64 = 60_000;

async fn started(seed: u64) -> (SimCluster, Instant) {
    log();
    let began = Instant::now();
    let options = SimOptions { seed, ..SimOptions::default() };
    (SimCluster::start(options).await.unwrap(), began)
}

/// Writes something. Gives the clock of the state afterwards.
async fn clock_after_write(coordinator: &Coordinator) -> u64 {
    let committed = coordinator.propose(put("key", "value"), Instant::now() + 5 * SECOND).await;
    committed.unwrap().outcome.result.unwrap();
    coordinator.view().state.time_ms()
}

/// How far a clock is from the time of day.
fn error_ms(clock_ms: u64, began: Instant) -> u64 {
    let elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap();
    clock_ms.abs_diff(ORIGIN_MS + elapsed_ms)
}

fn set_all(cluster: &SimCluster, skew_ms: i64) {
    cluster.members().for_each(|id| cluster.clock(id).unwrap().set_skew_ms(skew_ms));
}

/// Waits until the level is in force at which a clock can be set back.
async fn raised(coordinator: &Coordinator) {
    let mut applied = coordinator.applied();
    let newest = |coordinator: &Coordinator| coordinator.view().state.level() == Level::NEWEST;
    applied.wait_for(|_| newest(coordinator)).await.unwrap();
}

/// 27: a leader does not follow its wall clock, wherever it jumps, and nothing of the history is lost.
#[tokio::test(start_paused = true)]
async fn a_wall_clock_that_jumps_moves_no_leader() {
    let (cluster, began) = started(1).await;
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let coordinator = cluster.coordinator(leader).unwrap();
    clock_after_write(coordinator).await;
    let oldest = coordinator.view().state.history().oldest();
    for skew_ms in [HOUR_MS, TEN_YEARS_MS, -HOUR_MS] {
        cluster.clock(leader).unwrap().set_skew_ms(skew_ms);
        assert!(error_ms(clock_after_write(coordinator).await, began) < MINUTE_MS, "{skew_ms}");
        sleep(SECOND).await;
        cluster.clock(leader).unwrap().set_skew_ms(0);
        assert!(error_ms(clock_after_write(coordinator).await, began) < MINUTE_MS, "{skew_ms}");
    }
    assert_eq!(coordinator.view().state.history().oldest(), oldest);
    cluster.shutdown().await;
}

/// 27: a new leader whose wall clock is wrong begins with the time of most members, if the third one is
/// gone, too.
#[tokio::test(start_paused = true)]
async fn a_new_leader_begins_with_the_time_of_the_majority() {
    for (seed, skew_ms) in [(2, TEN_YEARS_MS), (3, HOUR_MS), (4, -TEN_YEARS_MS)] {
        let (mut cluster, began) = started(seed).await;
        let old = cluster.leader(10 * SECOND).await.unwrap();
        clock_after_write(cluster.coordinator(old).unwrap()).await;
        let others: Vec<MemberId> = cluster.members().filter(|id| *id != old).collect();
        for wrong in &others {
            cluster.clock(*wrong).unwrap().set_skew_ms(skew_ms);
            cluster.crash(old);
            let new = cluster.leader_among(&others, 10 * SECOND).await.unwrap();
            let clock_ms = clock_after_write(cluster.coordinator(new).unwrap()).await;
            assert!(error_ms(clock_ms, began) < MINUTE_MS, "{new} leads, {wrong} is wrong");
            cluster.restart(old).await.unwrap();
            cluster.clock(*wrong).unwrap().set_skew_ms(0);
        }
        cluster.shutdown().await;
    }
}

/// 27: a cluster that was off for a week goes on at once.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_was_off_follows_its_clocks() {
    let (mut cluster, _) = started(5).await;
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let before_ms = clock_after_write(cluster.coordinator(leader).unwrap()).await;
    let members: Vec<MemberId> = cluster.members().collect();
    for id in &members {
        cluster.stop(*id).await;
    }
    let week_ms = 168 * HOUR_MS;
    set_all(&cluster, week_ms);
    for id in &members {
        cluster.restart(*id).await.unwrap();
    }
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let after_ms = clock_after_write(cluster.coordinator(leader).unwrap()).await;
    assert!(after_ms >= before_ms + week_ms.unsigned_abs());
    cluster.shutdown().await;
}

/// 27: a state whose clock is ahead, after a restart too, gets the right one within a minute.
#[tokio::test(start_paused = true)]
async fn a_clock_that_is_ahead_is_set_back() {
    let (mut cluster, began) = started(6).await;
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    raised(cluster.coordinator(leader).unwrap()).await;
    // All were wrong when they elected a leader: nobody could tell.
    set_all(&cluster, TEN_YEARS_MS);
    cluster.crash(leader);
    let others: Vec<MemberId> = cluster.running().collect();
    let new = cluster.leader_among(&others, 10 * SECOND).await.unwrap();
    let ahead_ms = clock_after_write(cluster.coordinator(new).unwrap()).await;
    assert!(error_ms(ahead_ms, began) > MINUTE_MS);
    set_all(&cluster, 0);
    cluster.restart(leader).await.unwrap();
    cluster.restart(new).await.unwrap();

    sleep(60 * SECOND).await;
    let leader = cluster.leader(10 * SECOND).await.unwrap();
    let clock_ms = clock_after_write(cluster.coordinator(leader).unwrap()).await;
    assert!(error_ms(clock_ms, began) < MINUTE_MS);
    cluster.converge(10 * SECOND).await.unwrap();
    cluster.shutdown().await;
}
