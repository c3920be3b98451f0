//! An outage of the coordinators costs a pause (guarantee 48).

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use quorate::{Client, Shard, ShardEvent, StatefulShards, pools::PoolChange};
use quorate_core::{Key, Level, MemberId, fixtures::name};
use quorate_testkit::{
    SimCluster, SimOptions,
    internal::{simulated, soon, until},
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    TTL,
    common::{candidate, event, gained, local, serve, started},
    connect,
};

const SECOND: Duration = Duration::from_secs(1);

async fn begin_outage(cluster: &mut SimCluster) {
    (1..=3).for_each(|it| cluster.crash(MemberId(it)));
    sleep(6 * TTL).await;
}

async fn end_outage(cluster: &mut SimCluster) {
    cluster.start_stopped().await.unwrap();
    cluster.wait_until_serving().await;
}

/// Serves one shard, whose state is the handle that `load` got and an unsaved count of 1.
async fn counter(client: Client) -> StatefulShards<(Shard, AtomicU32)> {
    let set = client.shards("s", 1).with_state(
        async |shard, _| {
            let saved = shard.get_blob("count").await?.map_or(0, |it| it[0].into());
            Ok((shard, AtomicU32::new(saved)))
        },
        async |shard, state| {
            Ok(shard.put_blob("count", state.1.load(SeqCst).to_le_bytes().to_vec()).await?)
        },
    );
    let shards = set.serve_at("a").await.unwrap();
    shards.state(&local(&shards.router(), "k").await).1.store(1, SeqCst);
    shards
}

#[tokio::test(crate = "simulated")]
async fn an_owner_resumes_and_a_handle_that_has_reported_its_end_stays_so() {
    for state_notices in [false, true] {
        let mut cluster = SimCluster::serving(3).await;
        let shards = counter(connect(&cluster)).await;
        let router = shards.router();
        let old = shards.owned().remove(0);
        let of_state = shards.state(&local(&router, "k").await).0.clone();

        begin_outage(&mut cluster).await;
        assert!(!old.is_owned() && shards.owned().is_empty());
        assert!(router.route("k").await.unwrap_err().to_string().contains("suspended"));
        assert!(!(state_notices && of_state.is_owned()));

        end_outage(&mut cluster).await;
        let guard = timeout(2 * SECOND, local(&router, "k")).await.unwrap();
        let (handle, count) = shards.state(&guard);
        assert!(handle.is_owned() && count.load(SeqCst) == 1 && !old.is_owned());
        assert_eq!(of_state.is_owned(), !state_notices);
        assert_eq!(guard.epoch() > old.epoch(), state_notices, "only then is it loaded again");
    }
}

#[tokio::test(crate = "simulated")]
async fn a_stop_during_an_outage_waits_and_saves_unless_it_is_forced() {
    let mut cluster = SimCluster::serving(3).await;
    let patient = counter(connect(&cluster)).await;
    let set = connect(&cluster).shards("forced", 1).force_stop_after(TTL);
    let forced =
        set.with_state(async |_, _| Ok(()), async |_, _| Ok(())).serve_at("a").await.unwrap();
    patient.state(&local(&patient.router(), "k").await).1.store(2, SeqCst);
    drop(local(&forced.router(), "k").await);
    begin_outage(&mut cluster).await;

    let stop = tokio::spawn(async move { patient.stop().await });
    let error = timeout(3 * TTL, forced.stop()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("no coordinator"), "{error}");
    sleep(3 * TTL).await;
    end_outage(&mut cluster).await;
    soon("the stop", stop).await.unwrap().unwrap();
    assert_eq!(connect(&cluster).get_blob("count").await.unwrap().unwrap()[0], 2);
}

#[tokio::test(crate = "simulated")]
async fn an_owner_does_not_resume_what_was_deleted_while_it_was_suspended() {
    let mut cluster = SimCluster::serving(3).await;
    let program = cluster.program();
    let shards = counter(program.connect()).await;
    begin_outage(&mut cluster).await;
    program.isolate();
    end_outage(&mut cluster).await;
    connect(&cluster).delete_shard_set(&name("s")).force().await.unwrap();
    program.heal();
    let router = shards.router();
    let (route, _) = tokio::join!(router.route("k"), soon("the loss", shards.lost()));
    assert!(route.is_err());
}

#[tokio::test(crate = "simulated")]
async fn an_upgrade_that_converts_the_set_keeps_its_epoch_and_unsaved_state() {
    let options = SimOptions { members: 1, ..SimOptions::default() };
    let mut cluster = SimCluster::start_at(Level::SERVED_MIN, options).await.unwrap();
    cluster.wait_until_serving().await;
    let client = connect(&cluster);
    let shards = counter(client.clone()).await;
    let epoch = local(&shards.router(), "k").await.epoch();

    cluster.replace(MemberId(1), Level::NEWEST).unwrap();
    cluster.restart(MemberId(1)).await.unwrap();
    until("the conversion", async || client.get(Key::set(&name("s"))).await.ok()?.value).await;
    sleep(SECOND).await;

    let shard = local(&shards.router(), "k").await;
    assert_eq!((shard.epoch(), shards.state(&shard).1.load(SeqCst)), (epoch, 1));
    drop(shard);
    assert!(shards.is_ready());
    shards.stop().await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn readers_of_events_and_singletons_start_again_promptly() {
    let mut cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut shards = serve(&client, 1, 0).await;
    let first = gained(&mut shards).await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let _singleton = candidate(&client, 0, &log);
    let (_, job) = started(&mut jobs).await;

    begin_outage(&mut cluster).await;
    assert!(matches!(event(&mut shards).await, ShardEvent::Lost(_)));
    jobs.try_recv().unwrap();

    end_outage(&mut cluster).await;
    timeout(TTL / 2, started(&mut jobs)).await.unwrap();
    assert!(gained(&mut shards).await.epoch() > first.epoch() && !job.is_held());
}

#[tokio::test(crate = "simulated")]
async fn requests_for_a_grant_keep_their_places() {
    let mut cluster = SimCluster::serving(3).await;
    let pool = connect(&cluster).pool("gpus");
    let mut settings = PoolChange::default();
    settings.capacity.insert(name("gpu"), 1);
    pool.create(&settings).await.unwrap();
    let held = pool.acquire([("gpu", 1)]).await.unwrap();
    let mut requests = Vec::new();
    for count in 1..=4 {
        let request = connect(&cluster).pool("gpus").acquire([("gpu", 1)]);
        requests.push(tokio::spawn(request.into_future()));
        until("it waits", async || pool.waits().await.unwrap().len() == count).await;
    }
    let before = connect(&cluster).get("k").await.unwrap().revision();

    begin_outage(&mut cluster).await;
    end_outage(&mut cluster).await;
    assert!(!held.is_held());
    for request in requests {
        let grant = soon("the next grant", request).await.unwrap().unwrap();
        assert!(grant.is_held() && grant.id().number <= before.get());
    }
}
