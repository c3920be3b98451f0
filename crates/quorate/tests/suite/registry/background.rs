//! Work beside requests: the task of a shard, a singleton's stop notice, and large state.

use std::{
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use quorate::store::entries;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use crate::{
    TAKEOVER_MAX,
    common::{gained, serve},
    connect,
};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(crate = "simulated")]
async fn a_task_hears_of_the_handoff_at_once_and_ends_before_the_save() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let set = client.shards("jobs", 1).with_state(
        |_, _| async { Ok(AtomicU32::new(0)) },
        |shard, state| async move {
            Ok(shard.put("saved", state.load(SeqCst).to_string()).await.map(drop)?)
        },
    );
    let set = set.without_periodic_saves().with_task(|shard, state| async move {
        shard.leaving().await;
        sleep(SECOND).await;
        state.store(7, SeqCst);
        Ok(())
    });
    let shards = set.serve_at("a:80").await.unwrap();
    until("it is loaded", async || shards.is_ready()).await;
    assert!(
        shards.router().guard(0).is_some_and(|it| !it.is_leaving())
            && shards.router().guard(1).is_none()
    );

    let idle = client.get("k").await.unwrap().revision();
    sleep(20 * SECOND).await;
    assert_eq!(client.get("k").await.unwrap().revision(), idle, "an idle copy reports nothing");

    timeout(2 * SECOND, shards.stop()).await.unwrap().unwrap();
    assert_eq!(client.value("saved").await.unwrap().unwrap(), "7");
}

#[tokio::test(crate = "simulated")]
async fn a_task_that_keeps_failing_moves_its_shard_and_a_lost_one_is_cancelled() {
    let cluster = SimCluster::serving(3).await;
    let (log, mut runs) = mpsc::unbounded_channel();
    let failing = connect(&cluster).shards("jobs", 1).with_task(move |shard| {
        log.send(shard.epoch()).unwrap();
        async { Err("planted".into()) }
    });
    let _failing = failing.serve_at("a:80").await.unwrap();
    let first = runs.recv().await.unwrap();

    let (program, (log, mut alive)) = (cluster.program(), mpsc::unbounded_channel());
    let healthy = program.connect().shards("jobs", 1).with_task(move |_| {
        let (running, ended) = tokio::sync::oneshot::channel::<()>();
        log.send(ended).unwrap();
        async move {
            let _running = running;
            std::future::pending().await
        }
    });
    let _healthy = healthy.serve_at("b:80").await.unwrap();
    let ended = soon("the move", alive.recv()).await.unwrap();
    let restarts: Vec<_> = std::iter::from_fn(|| runs.try_recv().ok()).collect();
    assert!((2..10).contains(&restarts.len()) && restarts.iter().all(|epoch| *epoch == first));

    program.isolate();
    timeout(TAKEOVER_MAX, ended).await.unwrap().unwrap_err();
}

#[tokio::test(crate = "simulated")]
async fn a_singleton_that_heeds_the_stop_notice_finishes_while_it_leads() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let job = client.singleton("sweep", |context| async move {
        context.stopping().await;
        sleep(SECOND).await;
        Ok(context.transaction().put("last", "words").commit().await.map(drop)?)
    });
    until("it leads", async || client.leader("sweep").await.unwrap()).await;
    sleep(SECOND).await;
    timeout(2 * SECOND, job.stop()).await.unwrap();
    assert_eq!(client.value("last").await.unwrap().unwrap(), "words");
}

#[tokio::test(crate = "simulated")]
async fn a_blob_is_replaced_atomically_wherever_its_write_is_cancelled() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let mut shards = serve(&client, 1, 0).await;
    let shard = gained(&mut shards).await;
    assert_eq!(shard.get_blob("state").await.unwrap(), None);
    shard.put("state", "plain").await.unwrap();
    assert_eq!(shard.get_blob("state").await.unwrap().unwrap(), "plain");

    let began = Instant::now();
    let mut stored = vec![0; 1_200_000];
    shard.put_blob("state", stored.clone()).await.unwrap();
    let (whole, mut cancelled) = (began.elapsed(), 0);
    for eighth in 1..12_u8 {
        let value = vec![eighth; if eighth % 3 == 0 { 10 } else { 1_100_000 }];
        let written =
            timeout(whole * eighth.into() / 8, shard.put_blob("state", value.clone())).await;
        cancelled += u32::from(written.is_err());
        let read = client.get_blob("state").await.unwrap().unwrap();
        assert!(read == value || (written.is_err() && read == stored), "after {eighth} eighths");
        stored = read.into();
    }
    assert!(cancelled > 2);

    shard.put_blob("state", "").await.unwrap();
    assert_eq!(client.range(entries("state")).await.unwrap().value.records.len(), 1);
    shards.leave().await;
    assert!(shard.put_blob("state", vec![1; 600_000]).await.is_err(), "it is fenced");
    assert_eq!(client.get_blob("state").await.unwrap().unwrap(), "");
}
