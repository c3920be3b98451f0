//! The default periodic saves: what they cover, and what pauses for them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate::{Client, Router, StatefulShardSet};
use quorate_testkit::{SimCluster, internal::simulated};
use tokio::time::{Instant, sleep, timeout};

use super::keeping::error_of;
use crate::{HANDOFF_TIMEOUT, common::local, connect};

const SECOND: Duration = Duration::from_secs(1);

/// What each save has seen when it began, and when it ended.
type Saves = Arc<Mutex<Vec<(u32, u32)>>>;

/// One shard, whose state is a number that is even between two changes.
fn set(client: &Client, save_takes: Duration) -> (StatefulShardSet<Arc<AtomicU32>>, Saves) {
    let saves = Saves::default();
    let log = saves.clone();
    let save = move |_, state: Arc<Arc<AtomicU32>>| {
        let log = log.clone();
        async move {
            let before = state.load(SeqCst);
            sleep(save_takes).await;
            log.lock().push((before, state.load(SeqCst)));
            Ok(())
        }
    };
    (client.shards("s", 1).with_state(async |_, _| Ok(Arc::default()), save), saves)
}

async fn change(state: &AtomicU32, takes: Duration) {
    state.fetch_add(1, SeqCst);
    sleep(takes).await;
    state.fetch_add(1, SeqCst);
}

async fn request(router: &Router, takes: Duration) {
    let guard = local(router, "k").await;
    change(quorate::internal::state_of::<Arc<AtomicU32>>(&guard).unwrap(), takes).await;
}

/// Changes the state once a second for `duration`. Returns the longest time that a request has waited.
async fn keep_changing(router: &Router, duration: Duration) -> Duration {
    request(router, Duration::ZERO).await;
    let end = Instant::now() + duration;
    let mut longest_wait = Duration::ZERO;
    while Instant::now() < end {
        sleep(SECOND).await;
        let began = Instant::now();
        let guard = router.wait_for_guard(0).await.unwrap();
        longest_wait = longest_wait.max(began.elapsed());
        quorate::internal::state_of::<Arc<AtomicU32>>(&guard).unwrap().fetch_add(2, SeqCst);
    }
    longest_wait
}

#[track_caller]
fn assert_consistent(saves: &Saves, at_least: usize) {
    let saves = saves.lock();
    let is_consistent = saves.iter().all(|(before, after)| before == after && before % 2 == 0);
    assert!(is_consistent && saves.len() >= at_least, "{saves:?}");
}

#[tokio::test(crate = "simulated")]
async fn a_change_is_saved_within_ten_seconds_and_an_idle_shard_never() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), Duration::ZERO);
    let shards = set.serve_at("a").await.unwrap();
    sleep(30 * SECOND).await;
    assert_eq!(*saves.lock(), []);

    request(&shards.router(), Duration::ZERO).await;
    sleep(10 * SECOND).await;
    assert_eq!(*saves.lock(), [(2, 2)]);
    sleep(30 * SECOND).await;
    assert_eq!(saves.lock().len(), 1);
}

#[tokio::test(crate = "simulated")]
async fn a_set_without_periodic_saves_is_saved_only_by_its_stop() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), Duration::ZERO);
    let shards = set.without_periodic_saves().serve_at("a").await.unwrap();
    request(&shards.router(), Duration::ZERO).await;
    sleep(30 * SECOND).await;
    shards.stop().await.unwrap();
    assert_eq!(*saves.lock(), [(2, 2)]);
}

#[tokio::test(crate = "simulated")]
async fn requests_that_always_overlap_pause_for_a_save_and_a_slow_one_is_rare() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), SECOND / 2);
    let shards = set.serve_at("a").await.unwrap();
    for _ in 0..300 {
        let router = shards.router();
        tokio::spawn(async move { request(&router, SECOND).await });
        sleep(SECOND / 3).await;
    }
    assert_consistent(&saves, 2);
    assert_eq!(saves.lock().len(), 2, "50 s apart");
}

#[tokio::test(crate = "simulated")]
async fn a_long_request_delays_the_save_with_an_alert_and_does_not_stall_other_requests() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), Duration::ZERO);
    let shards = set.serve_at("a").await.unwrap();
    let router = shards.router();
    let long = local(&router, "k").await;
    let mut waited = Duration::ZERO;
    for _ in 0..900 {
        let began = Instant::now();
        let router = router.clone();
        tokio::spawn(async move { router.wait_for_guard(0).await.map(drop) })
            .await
            .unwrap()
            .unwrap();
        waited += began.elapsed();
        sleep(SECOND / 20).await;
    }
    assert!(waited <= SECOND / 5 && saves.lock().is_empty(), "{waited:?}");
    assert_eq!(error_of(&cluster, "s/0").await, "periodic save is overdue: it waits for a request");

    drop(long);
    sleep(SECOND).await;
    assert_consistent(&saves, 1);
}

#[tokio::test(crate = "simulated")]
async fn a_save_that_hangs_pauses_requests_only_for_the_handoff_timeout() {
    let cluster = SimCluster::serving(1).await;
    let (set, _) = set(&connect(&cluster), 600 * SECOND);
    let shards = set.serve_at("a").await.unwrap();
    for _ in 0..30 {
        request(&shards.router(), SECOND).await;
        sleep(SECOND).await;
    }
    assert!(error_of(&cluster, "s/0").await.contains("has not returned"));
}

#[tokio::test(crate = "simulated")]
async fn a_save_that_outlasts_its_pause_is_repeated_in_a_longer_one_and_later_saves_fit() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), 15 * SECOND);
    let shards = set.serve_at("a").await.unwrap();
    keep_changing(&shards.router(), 60 * SECOND).await;
    let (before, after) = saves.lock().remove(0);
    assert_ne!(before, after, "nothing says yet how long a save takes");
    assert_consistent(&saves, 1);

    keep_changing(&shards.router(), 300 * SECOND).await;
    assert_consistent(&saves, 2);
    assert_eq!(saves.lock().len(), 2, "5 minutes apart");
}

#[tokio::test(crate = "simulated")]
async fn a_save_that_outlasts_its_pause_is_not_repeated_if_nothing_has_changed() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), 15 * SECOND);
    let shards = set.serve_at("a").await.unwrap();
    request(&shards.router(), Duration::ZERO).await;
    sleep(60 * SECOND).await;
    assert_eq!(*saves.lock(), [(2, 2)]);
}

#[tokio::test(crate = "simulated")]
async fn saves_of_over_a_minute_pause_requests_only_for_the_handoff_timeout() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), 70 * SECOND);
    let shards = set.serve_at("a").await.unwrap();
    let longest_wait = keep_changing(&shards.router(), 180 * SECOND).await;
    assert!(longest_wait < HANDOFF_TIMEOUT + SECOND, "{longest_wait:?}");
    assert_eq!(saves.lock().len(), 2);
}

#[tokio::test(crate = "simulated")]
async fn a_task_that_waits_for_leaving_is_held_during_a_save_and_keeps_its_timer() {
    let cluster = SimCluster::serving(1).await;
    for (period, changes) in [(SECOND / 100, 20), (25 * SECOND, 2)] {
        let (set, saves) = set(&connect(&cluster), SECOND / 20);
        let starts = Arc::new(AtomicU32::new(0));
        let counter = starts.clone();
        let set = set.with_task(move |shard, state| {
            counter.fetch_add(1, SeqCst);
            async move {
                while timeout(period, shard.leaving()).await.is_err() {
                    change(&state, 2 * SECOND).await;
                }
                Ok(())
            }
        });
        let shards = set.serve_at("a").await.unwrap();
        sleep(70 * SECOND).await;
        assert_consistent(&saves, 5);
        assert!(saves.lock().last().unwrap().0 >= 2 * changes);
        assert_eq!(starts.load(SeqCst), 1);
        shards.stop().await.unwrap();
    }
}

#[tokio::test(crate = "simulated")]
async fn a_task_that_asks_is_leaving_returns_for_a_save_and_starts_again() {
    let cluster = SimCluster::serving(1).await;
    let (set, saves) = set(&connect(&cluster), SECOND / 20);
    let set = set.with_task(|shard, state| async move {
        while !shard.is_leaving() {
            change(&state, 3 * SECOND).await;
        }
        Ok(())
    });
    let _shards = set.serve_at("a").await.unwrap();
    sleep(60 * SECOND).await;
    assert_consistent(&saves, 4);
    assert!(saves.lock().last().unwrap().0 >= 24);
}

#[tokio::test(crate = "simulated")]
async fn a_held_task_that_has_a_lock_of_the_save_is_told_to_return() {
    let cluster = SimCluster::serving(1).await;
    let saves = Arc::new(AtomicU32::new(0));
    let counter = saves.clone();
    let set = connect(&cluster).shards("s", 1).with_state(
        async |_, _| Ok(tokio::sync::Mutex::new(())),
        move |_, state| {
            let counter = counter.clone();
            async move {
                let _lock = state.lock().await;
                counter.fetch_add(1, SeqCst);
                Ok(())
            }
        },
    );
    let set = set.with_task(|shard, state| async move {
        let _lock = state.lock().await;
        while timeout(SECOND / 10, shard.leaving()).await.is_err() {}
        Ok(())
    });
    let _shards = set.serve_at("a").await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!(saves.load(SeqCst), 1);
}
