//! Standbys, and sets that grow.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::join_all};
use quorate::{Client, Error, JobError, Route, Shard, Standby, StatefulShards};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, SimProgram, simulated, soon, until},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{TAKEOVER_MAX, connect};

const LOAD: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(10);

type Counts = Mutex<BTreeMap<String, u64>>;

async fn load(shard: Shard) -> Result<Counts, JobError> {
    for name in shard.lineage() {
        if let Some(json) = shard.get_blob(&format!("counts/{name}")).await? {
            let mut counts: BTreeMap<String, u64> = serde_json::from_slice(&json)?;
            counts.retain(|key, _| shard.contains(key));
            return Ok(counts.into());
        }
    }
    Ok(Counts::default())
}

async fn save(shard: &Shard, counts: &Counts) -> Result<(), JobError> {
    Ok(shard
        .put_blob(&format!("counts/{}", shard.lineage()[0]), serde_json::to_vec(counts)?)
        .await?)
}

/// Starts a copy that knows only the set's first count.
async fn counter(cluster: &SimCluster, number: usize) -> (SimProgram, StatefulShards<Counts>) {
    let program = cluster.program();
    let set = program.connect().shards("counts", 4).resizable();
    let set = set.with_state(
        |shard, _| load(shard),
        |shard, counts| async move { save(&shard, &counts).await },
    );
    let shards = program.run(set.serve_at(number)).await.unwrap();
    (program, shards)
}

/// With kills, each count is saved before it is acknowledged. Without, state reaches the children only through `save`.
#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn counts_are_exact_through_4_to_8_to_32_shards_under_traffic_and_kills() {
    for kills in [false, true] {
        let mut cluster = SimCluster::serving(3).await;
        let mut copies = join_all((0..3).map(|it| counter(&cluster, it))).await;
        let (admin, mut expected) = (connect(&cluster), BTreeMap::<String, u64>::new());
        let gateway = admin.shards("counts", 4).router().await.unwrap();
        for count in [4, 8, 32] {
            let resizing = tokio::spawn(admin.shards("counts", count).resize());
            for turn in 0..200 {
                let key = format!("key{}", turn % 50);
                let (shards, shard) = until("the key's owner serves it", async || {
                    let alive = copies.iter().filter(|it| it.0.is_alive());
                    assert!(
                        alive.flat_map(|it| it.1.owned()).filter(|it| it.contains(&key)).count()
                            <= 1
                    );
                    let Route::Remote(at) = gateway.try_route(&key)? else { return None };
                    let (program, shards) = &copies[at.parse::<usize>().unwrap()];
                    let Route::Local(shard) = shards.router().try_route(&key)? else { return None };
                    program.is_alive().then_some((shards, shard))
                })
                .await;
                let (counts, known) =
                    (shards.state(&shard), expected.entry(key.clone()).or_default());
                assert_eq!(counts.lock().unwrap().insert(key, *known + 1).unwrap_or(0), *known);
                *known += 1;
                match kills {
                    true => save(&shard, counts).await.unwrap(),
                    false => sleep(STEP).await,
                }
                drop(shard);
                if kills && turn == 3 && count > 4 {
                    assert!(!resizing.is_finished());
                    copies.iter().find(|it| it.0.is_alive()).unwrap().0.kill();
                    cluster.restart(cluster.leader(DEADLINE).await.unwrap()).await.unwrap();
                    copies.push(counter(&cluster, copies.len()).await);
                }
            }
            soon("the resize ends", resizing).await.unwrap().unwrap();
        }
        assert_eq!(gateway.shard_of("cart/17"), 61 % 32);
        let unaware = admin.shards("counts", 32).serve_at("unaware").await;
        assert!(
            matches!(unaware, Err(Error::Invalid(why)) if why.contains("needs the option `resizable`"))
        );
    }
}

#[tokio::test(crate = "simulated")]
async fn a_copy_with_a_larger_count_serves_the_present_shards_until_a_resize() {
    let cluster = SimCluster::serving(3).await;
    let old = connect(&cluster).shards("s", 4).serve_at("old").await.unwrap();
    let set = connect(&cluster).shards("s", 8).resizable();
    let new = set.clone().serve_at("new").await.unwrap();
    assert_eq!(new.router().shard_of("cart/17"), old.router().shard_of("cart/17"));
    assert!(set.clone().resize().await.unwrap_err().to_string().contains("its copy s.old"));
    old.leave().await;
    set.resize().await.unwrap();
    until("it owns all", async || (new.owned().len() == 8).then_some(())).await;
}

#[tokio::test(crate = "simulated")]
async fn a_larger_count_is_refused_without_the_option_resizable() {
    let cluster = SimCluster::serving(3).await;
    let _first = connect(&cluster).shards("s", 8).serve_at("first").await.unwrap();
    let larger = connect(&cluster).shards("s", 32);
    for refusal in
        [larger.clone().serve_at("second").await.err(), larger.clone().router().await.err()]
    {
        assert!(matches!(refusal, Some(Error::Invalid(why)) if why.contains("8 shards, not 32")));
    }
    larger.resizable().router().await.unwrap();
}

/// Starts a copy whose state says whether it came from a standby.
async fn follower<F>(
    client: &Client,
    address: &str,
    follow: impl Fn(Standby) -> F + Send + Sync + 'static,
) -> StatefulShards<bool>
where
    F: Future<Output = Result<bool, JobError>> + Send + 'static,
{
    let load = async |_, followed| match followed {
        Some(state) => Ok(state),
        None => sleep(LOAD).map(|()| Ok(false)).await,
    };
    let set = client.shards("s", 6).with_state(load, async |_, _| Ok(()));
    set.standbys(1, follow).serve_at(address).await.unwrap()
}

async fn catch_up(standby: Standby) -> Result<bool, JobError> {
    sleep(LOAD).await;
    assert!(standby.owner().is_some());
    standby.set_ready(true);
    standby.ended().await;
    Ok(true)
}

#[tokio::test(crate = "simulated")]
async fn a_standby_takes_over_without_a_load_after_a_kill_and_after_a_stop_that_has_to_wait_for_it()
{
    let cluster = SimCluster::serving(3).await;
    let program = cluster.program();
    let killed = program.run(follower(&program.connect(), "a", catch_up)).await;
    let (stopped, last) = (
        follower(&connect(&cluster), "b", catch_up).await,
        follower(&connect(&cluster), "c", catch_up).await,
    );
    sleep(6 * LOAD).await;
    assert_eq!([&killed, &stopped, &last].map(|it| it.owned().len()), [2; 3]);
    program.kill();
    let is_served = || stopped.owned().len() + last.owned().len() == 6;
    timeout(TAKEOVER_MAX, until("all are served", async || is_served().then_some(())))
        .await
        .unwrap();

    let (began, mut unserved) = (Instant::now(), Duration::ZERO);
    let watching = async {
        while last.owned().len() < 6 {
            unserved += STEP * u32::from(!is_served());
            sleep(STEP).await;
        }
    };
    tokio::join!(stopped.stop(), soon("the last copy has all", watching)).0.unwrap();
    assert!(began.elapsed() > LOAD / 2 && unserved < Duration::from_millis(300), "{unserved:?}");
    assert!((0..6).all(|it| *last.state(&last.router().guard(it).unwrap())));
    timeout(Duration::from_secs(1), last.stop())
        .await
        .expect("the last copy waits for nobody")
        .unwrap();
}

#[tokio::test(crate = "simulated")]
#[ignore = "slow"]
async fn a_standby_that_lags_starts_again_and_one_that_fails_raises_an_alert() {
    let cluster = SimCluster::serving(3).await;
    let (client, broken) = (connect(&cluster), Arc::new(Mutex::new(false)));
    let (owner, is_broken) = (follower(&client, "a", catch_up).await, broken.clone());
    let follow = move |_| {
        std::future::ready(if *is_broken.lock().unwrap() {
            Err("no space".into())
        } else {
            Ok(true)
        })
    };
    let other = follower(&connect(&cluster), "b", follow).await;
    sleep(6 * LOAD).await;
    let alert = async || format!("{:?}", client.list_alerts().await.unwrap().value);
    assert!(!alert().await.contains("standby"));
    *broken.lock().unwrap() = true;
    owner.owned().iter().for_each(|it| it.report_lagging("b"));
    until("the alert", async || {
        alert().await.contains("worker s.b: follow failed: no space").then_some(())
    })
    .await;
    assert!(other.is_ready() && other.owned().len() == 3);
    *broken.lock().unwrap() = false;
    until("the alert's end", async || (!alert().await.contains("standby")).then_some(())).await;
}
