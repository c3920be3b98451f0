//! What fails for all shards at once stops none of them, and what fails on one copy counts against it alone.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate::{Client, JobError, Shard, ShardSet, StatefulShardSet, StatefulShards};
use quorate_core::{
    Alert,
    fixtures::{name, partition},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{TTL, connect};

const SECOND: Duration = Duration::from_secs(1);
const COUNT: u32 = 12;

type Shards = StatefulShards<AtomicU32>;

/// Holds one number for each shard.
#[derive(Default)]
struct Database {
    rows: Mutex<BTreeMap<u32, u32>>,
    is_down: AtomicBool,
    loads: AtomicU32,
    saves: AtomicU32,
}

impl Database {
    fn call(&self, counter: &AtomicU32) -> Result<(), JobError> {
        counter.fetch_add(1, SeqCst);
        if self.is_down.load(SeqCst) { Err("the database is down".into()) } else { Ok(()) }
    }

    fn set(self: &Arc<Self>, client: &Client, count: u32) -> StatefulShardSet<AtomicU32> {
        self.keep(client.shards("s", count))
    }

    fn keep(self: &Arc<Self>, set: ShardSet) -> StatefulShardSet<AtomicU32> {
        let database = self.clone();
        let load = move |shard: Shard, _| {
            let row = database.rows.lock().get(&shard.number()).copied().unwrap_or(0);
            std::future::ready(database.call(&database.loads).map(|()| AtomicU32::new(row)))
        };
        let database = self.clone();
        let save = move |shard: Shard, state: Arc<AtomicU32>| {
            let called = database.call(&database.saves);
            if called.is_ok() {
                database.rows.lock().insert(shard.number(), state.load(SeqCst));
            }
            std::future::ready(called)
        };
        set.resizable().with_state(load, save)
    }

    fn sum(&self) -> u32 {
        self.rows.lock().values().sum()
    }
}

/// Adds one to each shard that the copy serves.
fn count(shards: &Shards) {
    for shard in shards.owned() {
        let guard = shards.router().guard(shard.number()).unwrap();
        shards.state(&guard).fetch_add(1, SeqCst);
    }
}

async fn even(copies: &[&Shards]) {
    let share = COUNT as usize / copies.len();
    until("an even fleet", async || copies.iter().all(|copy| copy.owned().len() == share)).await;
}

/// Returns the messages of the alerts by their ids.
fn alerts(cluster: &SimCluster) -> BTreeMap<String, String> {
    let view = cluster.nodes().next().unwrap().coordinator().view();
    view.state.all::<Alert>().map(|(id, alert)| (id.to_string(), alert.message.clone())).collect()
}

/// A task that fails once a second while `fails` says so for its shard.
fn with_task(
    set: StatefulShardSet<AtomicU32>,
    fails: impl Fn(u32) -> bool + Clone + Send + Sync + 'static,
) -> StatefulShardSet<AtomicU32> {
    set.with_task(move |shard, _| {
        let fails = fails.clone();
        async move {
            while !fails(shard.number()) {
                if timeout(SECOND, shard.leaving()).await.is_ok() {
                    return Ok(());
                }
            }
            Err("the target is down".into())
        }
    })
}

#[tokio::test(crate = "simulated")]
async fn tasks_that_fail_on_all_copies_move_nothing_even_when_a_copy_joins() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let is_down = Arc::new(AtomicBool::new(false));
    let serve = async |address| {
        let is_down = is_down.clone();
        let set = with_task(database.set(&connect(&cluster), COUNT), move |_| is_down.load(SeqCst));
        set.serve_at(address).await.unwrap()
    };
    let a = serve("a").await;
    let b = serve("b").await;
    even(&[&a, &b]).await;
    sleep(40 * SECOND).await;

    let before = database.loads.load(SeqCst);
    is_down.store(true, SeqCst);
    sleep(20 * SECOND).await;
    let c = serve("c").await;
    sleep(60 * SECOND).await;
    assert_eq!(database.loads.load(SeqCst) - before, COUNT / 3, "only the new copy's share");
    assert!(a.is_ready() && b.is_ready() && c.is_ready());
    assert!(alerts(&cluster)["partition_failed/s"].contains("the target is down"));

    is_down.store(false, SeqCst);
    sleep(45 * SECOND).await;
    assert_eq!(database.loads.load(SeqCst) - before, COUNT / 3);
    assert_eq!(alerts(&cluster), BTreeMap::new());
}

#[tokio::test(crate = "simulated")]
async fn a_copy_whose_tasks_fail_is_emptied_and_then_tried_with_one_shard_at_a_time() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let good = with_task(database.set(&connect(&cluster), COUNT), |_| false);
    let good = good.serve_at("good").await.unwrap();
    sleep(40 * SECOND).await;
    let is_broken = Arc::new(AtomicBool::new(true));
    let fails = is_broken.clone();
    let bad = with_task(database.set(&connect(&cluster), COUNT), move |_| fails.load(SeqCst));
    let bad = bad.serve_at("bad").await.unwrap();
    sleep(20 * SECOND).await;

    for _ in 0..120 {
        assert!(bad.owned().len() <= 1 && !bad.is_ready() && good.is_ready());
        sleep(SECOND).await;
    }
    assert!(alerts(&cluster)["worker_cannot_load/s.bad"].contains("tasks"));

    is_broken.store(false, SeqCst);
    sleep(55 * SECOND).await;
    assert!(bad.owned().len() == 6 && bad.is_ready());
    assert_eq!(alerts(&cluster), BTreeMap::new());
}

#[tokio::test(crate = "simulated")]
async fn a_shard_whose_task_fails_everywhere_comes_to_rest() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let mut copies = Vec::new();
    for address in ["a", "b", "c", "d"] {
        let set = with_task(database.set(&connect(&cluster), COUNT), |number| number == 5);
        copies.push(set.serve_at(address).await.unwrap());
    }
    sleep(60 * SECOND).await;

    let loads = database.loads.load(SeqCst);
    sleep(120 * SECOND).await;
    assert_eq!(database.loads.load(SeqCst), loads);
    assert!(copies.iter().all(|copy| copy.is_ready() && copy.owned().len() == 3));
    assert!(alerts(&cluster)["partition_failed/s"].starts_with("s/5 is served"));
}

#[tokio::test(crate = "simulated")]
async fn a_join_during_an_outage_of_the_database_probes_and_ends_with_the_outage() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let old = database.set(&connect(&cluster), COUNT).serve_at("old").await.unwrap();
    even(&[&old]).await;
    database.is_down.store(true, SeqCst);
    let new = database.set(&connect(&cluster), COUNT).serve_at("new").await.unwrap();

    sleep(120 * SECOND).await;
    // Two shards open the breaker, and then one probes every 8 s. Each has three attempts.
    assert!(database.saves.load(SeqCst) <= 3 * (2 + 120 / 8));
    assert!(old.is_ready() && !new.is_ready());
    assert!(alerts(&cluster)["partition_failed/s"].contains("No saves succeed"));

    database.is_down.store(false, SeqCst);
    sleep(20 * SECOND).await;
    assert!(new.owned().len() == 6 && new.is_ready());
    assert_eq!(alerts(&cluster), BTreeMap::new());
}

#[tokio::test(crate = "simulated")]
async fn a_new_copy_is_ready_when_it_serves_or_is_owed_nothing() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let serve =
        async |address| database.set(&connect(&cluster), 2).serve_at(address).await.unwrap();
    let first = serve("first").await;
    until("the first copy", async || first.is_ready()).await;

    let client = connect(&cluster);
    client.put_setting(&name("maintenance"), "1").await.unwrap();
    let second = serve("second").await;
    until("the copy in maintenance mode", async || second.is_ready()).await;
    assert!(second.owned().is_empty());
    client.put_setting(&name("maintenance"), "0").await.unwrap();
    until("its share", async || second.owned().len() == 1).await;

    let spare = serve("spare").await;
    until("the spare copy", async || spare.is_ready()).await;
    assert!(spare.owned().is_empty());
}

#[tokio::test(crate = "simulated")]
async fn a_copy_that_waits_for_its_share_on_a_follower_costs_the_leader_no_read() {
    let cluster = SimCluster::serving(3).await;
    let leader = cluster.leader(SECOND).await.unwrap();
    let follower = cluster.members().find(|id| *id != leader).unwrap();
    let database = Arc::new(Database::default());
    let first = database.set(&connect(&cluster), 1).serve_at("first").await.unwrap();
    until("the first copy", async || first.is_ready()).await;
    connect(&cluster).put_setting(&name("maintenance"), "1").await.unwrap();

    let client =
        cluster.program().connect_with(|it| it.endpoints = vec![cluster.endpoint(follower)]);
    let spare = database.set(&client, 1).serve_at("spare").await.unwrap();
    sleep(SECOND).await;
    assert!(!spare.is_ready());
    let recording = cluster.record();
    until("the spare copy", async || spare.is_ready()).await;
    client.get("linearizable").await.unwrap();

    let calls = recording.finish(&[(leader, "leader"), (follower, "follower")], &["read-index"]);
    assert_eq!(calls.matches("follower -> leader").count(), 1, "only the get needs one: {calls}");
}

#[tokio::test(crate = "simulated")]
async fn a_stop_saves_all_shards_over_one_link_and_overlaps_saves_that_only_wait() {
    let cluster = SimCluster::serving(1).await;
    // The count, the milliseconds that a save waits and that it needs the link, and the longest stop in seconds.
    for (count, wait_ms, link_ms, stop_max) in [
        (32, 0, 400, 14),
        (8, 0, 2_500, 21),
        (200, 1_000, 100, 28),
        (256, 500, 0, 4),
        (64, 5_000, 0, 20),
    ] {
        let link = Arc::new(tokio::sync::Mutex::new(()));
        let save = move |_, _| {
            let link = link.clone();
            async move {
                sleep(Duration::from_millis(wait_ms)).await;
                for _ in 0..link_ms / 50 {
                    let _turn = link.lock().await;
                    sleep(Duration::from_millis(50)).await;
                }
                Ok(())
            }
        };
        let set = connect(&cluster).shards(&format!("s{count}"), count);
        let shards = set.with_state(async |_, _| Ok(()), save).serve_at("a").await.unwrap();
        until("the loads", async || shards.owned().len() == count as usize).await;

        let began = Instant::now();
        shards.stop().await.unwrap();
        assert!(began.elapsed() < stop_max * SECOND, "{count} shards: {:?}", began.elapsed());
    }
}

#[tokio::test(crate = "simulated")]
async fn a_fleet_that_was_cut_off_keeps_its_state_under_new_epochs() {
    let cluster = SimCluster::serving(3).await;
    let database = Arc::new(Database::default());
    let programs = [cluster.program(), cluster.program(), cluster.program()];
    let mut copies = Vec::new();
    for (program, address) in programs.iter().zip(["a", "b", "c"]) {
        copies.push(database.set(&program.connect(), COUNT).serve_at(address).await.unwrap());
        // Their sessions then expire at different times.
        sleep(SECOND).await;
    }
    let all: Vec<&Shards> = copies.iter().collect();
    even(&all).await;

    let loads = database.loads.load(SeqCst);
    for round in 0..4 {
        copies.iter().for_each(count);
        let epoch = copies[0].owned()[0].epoch();
        programs.iter().for_each(|program| program.isolate());
        sleep(3 * TTL).await;
        assert!(alerts(&cluster).contains_key("state_lost/s"));
        // A copy must first find out that its connections are dead, so they can return some seconds apart.
        for program in &programs {
            program.heal();
            sleep(round * SECOND * 3 / 2).await;
        }
        even(&all).await;
        assert!(copies[0].owned()[0].epoch() > epoch);
        // A cut before the cluster has heard that the state was kept would leave the alert, and rightly so.
        until("the alerts to clear", async || alerts(&cluster).is_empty()).await;
    }

    assert_eq!(database.loads.load(SeqCst), loads);
    for copy in copies {
        copy.stop().await.unwrap();
    }
    assert_eq!(database.sum(), 4 * COUNT);
}

#[tokio::test(crate = "simulated")]
async fn a_copy_that_was_cut_off_discards_the_state_that_another_has_loaded_meanwhile() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let program = cluster.program();
    let set = database.set(&program.connect(), COUNT).without_periodic_saves();
    let first = set.serve_at("first").await.unwrap();
    even(&[&first]).await;
    count(&first);
    program.isolate();
    sleep(2 * TTL).await;

    // The shards are unowned again when the first copy returns, but their epochs have changed.
    let second = database.set(&connect(&cluster), COUNT).serve_at("second").await.unwrap();
    even(&[&second]).await;
    count(&second);
    count(&second);
    second.stop().await.unwrap();
    program.heal();

    assert!(first.lost().await.to_string().contains("its session ended"));
    even(&[&first]).await;
    drop(first.stop().await);
    assert_eq!(database.sum(), 2 * COUNT);
    sleep(2 * TTL).await;
    assert!(alerts(&cluster)["state_lost/s"].contains("on worker s.first: its session ended"));
}

#[tokio::test(crate = "simulated")]
async fn periodic_saves_bound_what_a_crash_loses_and_their_failures_stop_no_shard() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let program = cluster.program();
    let set = database.set(&program.connect(), COUNT).save_every(10 * SECOND);
    let shards = set.serve_at("first").await.unwrap();
    even(&[&shards]).await;
    count(&shards);
    sleep(10 * SECOND).await;
    assert_eq!((database.sum(), database.saves.load(SeqCst)), (COUNT, COUNT));

    database.is_down.store(true, SeqCst);
    for _ in 0..30 {
        count(&shards);
        sleep(SECOND).await;
    }
    assert!(alerts(&cluster)["partition_failed/s"].contains("periodic save failed: the database"));
    database.is_down.store(false, SeqCst);
    sleep(10 * SECOND).await;
    assert_eq!(database.sum(), 31 * COUNT, "every shard was served throughout");

    // A pod with another name replaces it, and is replaced in its turn.
    program.kill();
    sleep(SECOND).await;
    let program = cluster.program();
    let second = database.set(&program.connect(), COUNT).serve_at("second").await.unwrap();
    even(&[&second]).await;
    program.kill();
    sleep(SECOND).await;
    let third = database.set(&connect(&cluster), COUNT).serve_at("third").await.unwrap();
    even(&[&third]).await;
    sleep(120 * SECOND).await;
    assert_eq!(alerts(&cluster).into_keys().collect::<Vec<_>>(), ["state_lost/s"]);
    let all = (0..COUNT).map(|number| partition(&format!("s/{number}"))).collect::<Vec<_>>();
    connect(&cluster).resume_partitions(&all).await.unwrap();
    until("the alert to clear", async || alerts(&cluster).is_empty()).await;
}

#[tokio::test(crate = "simulated")]
async fn a_forced_stop_that_cannot_save_raises_an_alert_for_ten_minutes() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let set = connect(&cluster).shards("s", COUNT).force_stop_after(Duration::ZERO);
    let shards = database.keep(set).serve_at("first").await.unwrap();
    even(&[&shards]).await;
    database.is_down.store(true, SeqCst);
    shards.stop().await.unwrap_err();
    database.is_down.store(false, SeqCst);
    let _second = database.set(&connect(&cluster), COUNT).serve_at("second").await.unwrap();

    sleep(540 * SECOND).await;
    let message = &alerts(&cluster)["state_lost/s"];
    assert!(
        message.contains("s.first: save failed: the database is down; `quorate partition holds` lists this and 11"),
        "{message}"
    );
    sleep(80 * SECOND).await;
    assert_eq!(alerts(&cluster), BTreeMap::new());
}

#[tokio::test(crate = "simulated")]
async fn a_copy_whose_first_load_is_slow_gets_the_rest_of_its_share_afterwards() {
    let cluster = SimCluster::serving(1).await;
    let serve = async |address, first_load: Duration| {
        let warm_at = Instant::now() + first_load;
        let load = move |_, _| async move {
            sleep_until(warm_at).await;
            Ok(AtomicU32::new(0))
        };
        let set = connect(&cluster).shards("s", COUNT).with_state(load, async |_, _| Ok(()));
        set.serve_at(address).await.unwrap()
    };
    let old = serve("old", Duration::ZERO).await;
    even(&[&old]).await;
    let new = serve("new", 45 * SECOND).await;

    sleep(44 * SECOND).await;
    assert!(old.owned().len() == 11 && !new.is_ready());
    sleep(6 * SECOND).await;
    assert!(new.owned().len() == 6 && new.is_ready());
}

#[tokio::test(crate = "simulated")]
async fn a_cut_during_a_resize_loses_no_state_and_leaves_no_alert() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let programs = [cluster.program(), cluster.program()];
    let a = database.set(&programs[0].connect(), COUNT).serve_at("a").await.unwrap();
    let b = database.set(&programs[1].connect(), COUNT).serve_at("b").await.unwrap();
    even(&[&a, &b]).await;
    count(&a);
    count(&b);

    // Saves that fail keep the resize pending.
    database.is_down.store(true, SeqCst);
    let resize = tokio::spawn(connect(&cluster).shards("s", 2 * COUNT).resize());
    sleep(5 * SECOND).await;
    programs.iter().for_each(|program| program.isolate());
    sleep(3 * TTL).await;
    database.is_down.store(false, SeqCst);
    programs.iter().for_each(|program| program.heal());

    resize.await.unwrap().unwrap();
    assert_eq!(database.sum(), COUNT);
    sleep(50 * SECOND).await;
    assert_eq!(alerts(&cluster), BTreeMap::new());
}

#[tokio::test(crate = "simulated")]
async fn a_copy_that_stops_while_it_is_cut_off_saves_if_the_cluster_returns_in_time() {
    let cluster = SimCluster::serving(1).await;
    let database = Arc::new(Database::default());
    let program = cluster.program();
    let shards = database.set(&program.connect(), COUNT).serve_at("a").await.unwrap();
    even(&[&shards]).await;
    count(&shards);
    program.isolate();
    sleep(2 * TTL).await;

    let heal = async {
        sleep(2 * SECOND).await;
        program.heal();
    };
    let (stopped, ()) = tokio::join!(shards.stop(), heal);
    stopped.unwrap();
    assert_eq!(database.sum(), COUNT);
}

#[tokio::test(crate = "simulated")]
async fn periodic_saves_do_not_pile_up_on_a_link_that_has_become_slow() {
    let cluster = SimCluster::serving(1).await;
    for hangs in [Duration::ZERO, 120 * SECOND] {
        let link = Arc::new(tokio::sync::Mutex::new(()));
        let is_slow = Arc::new(AtomicBool::new(false));
        let shared = (link.clone(), is_slow.clone());
        let save = move |_, _| {
            let (link, is_slow) = shared.clone();
            async move {
                for _ in 0..if is_slow.load(SeqCst) { 20 } else { 1 } {
                    let _turn = link.lock().await;
                    sleep(Duration::from_millis(50)).await;
                }
                Ok(())
            }
        };
        let set = connect(&cluster).shards(&format!("s{}", hangs.as_secs()), 40);
        let set = set.with_state(async |_, _| Ok(()), save).save_every(5 * SECOND);
        let shards = set.serve_at("a").await.unwrap();
        sleep(20 * SECOND).await;

        is_slow.store(true, SeqCst);
        let blocked = link.lock().await;
        sleep(hangs).await;
        drop(blocked);
        sleep(if hangs.is_zero() { 30 * SECOND } else { 2 * SECOND }).await;
        shards.stop().await.unwrap();
    }
}
