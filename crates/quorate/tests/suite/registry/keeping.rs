//! A healthy owner keeps its state while its own code is slow or fails (guarantee 47).

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::FutureExt as _;
use quorate::{Route, Shard, Standby};
use quorate_core::{
    Key, PartitionStatus, RecordValue as _,
    fixtures::{name, partition},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{HANDOFF_TIMEOUT, common::local, connect};

const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn error_of(cluster: &SimCluster, id: &str) -> String {
    let key = Key::of::<PartitionStatus>(&partition(id));
    let found = connect(cluster).get(&key).await.unwrap().value.unwrap();
    PartitionStatus::of(&found.value).unwrap().error.clone()
}

#[tokio::test(crate = "simulated")]
async fn a_drain_waits_for_a_save_that_hangs_and_the_owner_serves_meanwhile() {
    let cluster = SimCluster::serving(1).await;
    let is_up = watch::Sender::new(false);
    let writes = watch::Sender::new(vec![0]);
    let serve = async |address| {
        let stored = writes.clone();
        let load =
            move |_, _| std::future::ready(Ok(AtomicU32::new(*stored.borrow().last().unwrap())));
        let database = (is_up.clone(), writes.clone());
        let save = move |_, state: Arc<AtomicU32>| {
            let (is_up, writes) = database.clone();
            let value = state.load(SeqCst);
            // Like a server, it writes even if the save is cancelled.
            let write = tokio::spawn(async move {
                drop(is_up.subscribe().wait_for(|it| *it).await);
                writes.send_modify(|it| it.push(value));
            });
            async { Ok(write.await?) }
        };
        connect(&cluster).shards("s", 1).with_state(load, save).serve_at(address).await.unwrap()
    };
    let old = serve("old").await;
    old.state(&local(&old.router(), "k").await).store(1, SeqCst);
    let new = serve("new").await;
    connect(&cluster).drain_worker(&name("s.old")).await.unwrap();

    sleep(HANDOFF_TIMEOUT + SECOND).await;
    assert!(matches!(new.router().try_route("k"), Some(Route::Remote(at)) if &*at == "old"));
    old.state(&old.router().guard(0).unwrap()).store(2, SeqCst);
    assert!(error_of(&cluster, "s/0").await.contains("within the handoff timeout"));
    sleep(60 * SECOND).await;
    assert_eq!(error_of(&cluster, "s/0").await, "an earlier save has not returned");

    is_up.send_replace(true);
    until("the drain ends", async || new.owned().len() == 1).await;
    assert_eq!(*writes.borrow(), [0, 1, 2, 2], "a periodic save, and then the handoff's");
    old.stop().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_drain_moves_a_shard_whose_saves_always_exceed_the_handoff_timeout() {
    for (save_time, has_periodic_saves) in [(15, false), (35, false), (15, true), (35, true)] {
        let cluster = SimCluster::serving(1).await;
        let stored = Arc::new(AtomicU32::new(0));
        let serve = async |address| {
            let source = stored.clone();
            let load = move |_, _| std::future::ready(Ok(AtomicU32::new(source.load(SeqCst))));
            let database = stored.clone();
            let save = move |_, state: Arc<AtomicU32>| {
                let database = database.clone();
                let value = state.load(SeqCst);
                async move {
                    sleep(save_time * SECOND).await;
                    database.store(value, SeqCst);
                    Ok(())
                }
            };
            let mut set = connect(&cluster).shards("s", 1).with_state(load, save);
            if !has_periodic_saves {
                set = set.without_periodic_saves();
            }
            set.serve_at(address).await.unwrap()
        };
        let old = serve("old").await;
        old.state(&local(&old.router(), "k").await).store(1, SeqCst);
        let new = serve("new").await;
        connect(&cluster).drain_worker(&name("s.old")).await.unwrap();

        let moved = async {
            while new.owned().is_empty() {
                sleep(SECOND).await;
            }
        };
        let case = format!("{save_time} s, periodic saves: {has_periodic_saves}");
        timeout(600 * SECOND, moved).await.expect(&case);
        assert_eq!(new.state(&local(&new.router(), "k").await).load(SeqCst), 1, "{case}");
    }
}

#[tokio::test(crate = "simulated")]
async fn tasks_that_fail_on_the_only_copy_leave_it_ready_and_serving() {
    let cluster = SimCluster::serving(1).await;
    let (set_up, is_up) = watch::channel(false);
    let database = move || std::future::ready(is_up.borrow().then_some(()).ok_or("down".into()));
    let task = database.clone();
    let set =
        connect(&cluster).shards("s", 4).with_state(async |_, _| Ok(()), move |_, _| database());
    let set = set.without_periodic_saves();
    let shards = set.with_task(move |_, _| task()).serve_at("a").await.unwrap();
    sleep(30 * SECOND).await;
    assert!(shards.is_ready() && shards.owned().len() == 4);
    assert_eq!(error_of(&cluster, "s/0").await, "task failed: down");

    set_up.send_replace(true);
    sleep(35 * SECOND).await;
    assert_eq!(error_of(&cluster, "s/0").await, "");
    shards.stop().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn loads_that_wait_run_together_and_only_a_load_timeout_ends_them() {
    let cluster = SimCluster::serving(1).await;
    let load = async |_, _| sleep(120 * SECOND).map(Ok).await;
    let set =
        |name, count| connect(&cluster).shards(name, count).with_state(load, async |_, _| Ok(()));
    let patient = set("patient", 200).serve_at("a").await.unwrap();
    let limited = set("limited", 2).load_timeout(20 * SECOND).serve_at("a").await.unwrap();
    sleep(122 * SECOND).await;
    assert_eq!(patient.owned().len(), 200);
    assert!(patient.is_ready() && !limited.is_ready());
    assert!(error_of(&cluster, "limited/0").await.contains("load timeout"));
}

#[tokio::test(crate = "simulated")]
async fn a_load_that_is_retried_after_a_promotion_gets_the_state_of_the_standby() {
    let cluster = SimCluster::serving(1).await;
    let serve = async |address| {
        let failures = AtomicU32::new(0);
        let load = move |_, state: Option<&'static str>| {
            let fails = state.is_some() && failures.fetch_add(1, SeqCst) < 2;
            std::future::ready(if fails {
                Err("planted".into())
            } else {
                Ok(state.unwrap_or("cold"))
            })
        };
        let set = connect(&cluster).shards("s", 1).with_state(load, async |_, _| Ok(()));
        set.standbys(1, async |_: Standby| Ok("followed"))
            .clone_preloaded()
            .serve_at(address)
            .await
            .unwrap()
    };
    let old = serve("old").await;
    drop(local(&old.router(), "k").await);
    let new = serve("new").await;
    old.stop().await.unwrap();
    let guard = until("the promotion", async || new.router().guard(0)).await;
    assert_eq!(*new.state(&guard), "followed");
}

#[tokio::test(crate = "simulated")]
async fn a_request_that_routes_a_second_key_costs_no_state_in_a_stop() {
    for is_in_same_task in [true, false] {
        let cluster = SimCluster::serving(1).await;
        let set = || {
            connect(&cluster).shards("s", 1).with_state(async |_, _| Ok(()), async |_, _| Ok(()))
        };
        let shards = set().serve_at("a").await.unwrap();
        let router = shards.router();
        let first = local(&router, "first").await;
        let _successor = set().serve_at("b").await.unwrap();
        let request = async move {
            first.leaving().await;
            let second = async move { router.route("second").await.is_ok() };
            match is_in_same_task {
                true => assert!(timeout(SECOND, second).await.unwrap()),
                false => assert!(!tokio::spawn(second).await.unwrap()),
            }
        };
        tokio::join!(soon("the stop", shards.stop()), request).0.unwrap();
    }
}

#[tokio::test(crate = "simulated")]
async fn a_task_that_ignores_a_move_is_cancelled_before_the_save() {
    let cluster = SimCluster::serving(1).await;
    let set = || {
        let set =
            connect(&cluster).shards("s", 2).with_state(async |_, _| Ok(()), async |_, _| Ok(()));
        set.with_task(|_, _| pending())
    };
    let old = set().serve_at("old").await.unwrap();
    until("all are loaded", async || old.owned().len() == 2).await;
    let new = set().serve_at("new").await.unwrap();
    until("the move", async || new.owned().len() == 1).await;
    old.stop().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_resized_set_that_is_created_again_keeps_its_lineage() {
    let cluster = SimCluster::serving(1).await;
    let set = |count| connect(&cluster).shards("s", count).resizable();
    let first = set(2).serve_at("a").await.unwrap();
    set(4).resize().await.unwrap();
    first.leave().await;

    for (count, shards, lineage) in
        [(4, 4, "3-of-4 1"), (2, 4, "3-of-4 1"), (8, 8, "3-of-8 3-of-4 1"), (5, 5, "3")]
    {
        connect(&cluster).delete_shard_set(&name("s")).await.unwrap();
        let copy = set(count).serve_at("a").await.unwrap();
        until("all are served", async || copy.owned().len() == shards).await;
        assert_eq!(Shard::lineage(&copy.owned()[3]).join(" "), lineage);
        assert_eq!(cluster.node(1).coordinator().view().state.check(), Ok(()));
        copy.leave().await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_stop_does_not_wait_for_a_postponed_move() {
    let cluster = SimCluster::serving(1).await;
    let (set_up, is_up) = watch::channel(false);
    let save = move |_, _| std::future::ready(is_up.borrow().then_some(()).ok_or("down".into()));
    let set = || {
        connect(&cluster)
            .shards("s", 1)
            .with_state(async |_, _| Ok(()), save.clone())
            .standbys(1, async |_| Ok(()))
    };
    let old = set().serve_at("old").await.unwrap();
    drop(local(&old.router(), "k").await);
    let _new = set().serve_at("new").await.unwrap();
    connect(&cluster).drain_worker(&name("s.old")).await.unwrap();
    until("the save fails", async || !error_of(&cluster, "s/0").await.is_empty()).await;

    set_up.send_replace(true);
    timeout(SECOND, old.stop()).await.unwrap().unwrap();
}
