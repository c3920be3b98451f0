//! What the handlers of a server need: tasks, shared handles and one error type.

use futures::future::try_join_all;
use quorate::{
    Client, Error, Values,
    pools::AcquireError,
    store::{IntoValue, LockError},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    TTL,
    common::{Job, candidate, serve, started},
    connect,
};

#[tokio::test(crate = "simulated")]
async fn calls_run_in_tasks_and_together() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    tokio::spawn(client.put("n/a", "1").into_future()).await.unwrap().unwrap();
    try_join_all(["n/b", "n/c"].map(|key| client.put(key, "2").into_future())).await.unwrap();

    let numbers: Values<u32> = client.values("n/");
    let read = try_join_all(["a", "b"].map(|key| numbers.get(key))).await.unwrap();
    assert_eq!(read, [Some(1), Some(2)]);
    let mut changes = numbers.watch();
    let reader = tokio::spawn(async move { changes.next().await });
    tokio::spawn(numbers.transaction().delete("a").commit()).await.unwrap().unwrap();
    reader.await.unwrap().unwrap().unwrap();
    tokio::spawn(async move { client.follow_routes("carts").await }).await.unwrap().unwrap();
}

#[tokio::test(crate = "simulated")]
async fn put_takes_owned_and_borrowed_values() -> Result<(), Error> {
    async fn forward(client: &Client, value: impl IntoValue) -> Result<(), Error> {
        Ok(client.put("key", value).await.map(drop)?)
    }

    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    forward(&client, String::from(" borrowed ").trim()).await?;
    forward(&client, "literal").await?;
    client.put("key", vec![1, 2]).await?;
    client.put("key", [1, 2].into_iter().collect::<Vec<_>>()).await?;
    let name = "ada".to_owned();
    client.put(&name, &name).await?;
    assert_eq!(client.value(&name).await?, Some(name.into()));
    Ok(())
}

#[tokio::test(crate = "simulated")]
async fn an_error_is_retryable_only_if_nothing_was_applied() {
    let cluster = SimCluster::serving(1).await;
    let program = cluster.program();
    let client = program.connect();
    let numbers = client.values::<f64>("");
    numbers.put("key", &1.0).await.unwrap();
    assert!(!numbers.put("key", &f64::NAN).await.unwrap_err().is_retryable());
    assert!(!numbers.put("", &1.0).await.unwrap_err().is_retryable());
    assert!(Error::from(LockError::Timeout).is_retryable());
    assert!(!Error::from(AcquireError::Withdrawn).is_retryable());

    program.lose_responses();
    assert!(!numbers.put("key", &2.0).await.unwrap_err().is_retryable());
    assert!(numbers.get("key").await.unwrap_err().is_retryable());
}

#[tokio::test(crate = "simulated")]
async fn shards_stay_until_their_last_clone_is_dropped_or_one_leaves() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let shards = serve(&client, 1, 0).await.clone();
    let set = client.shards("counts", 1).with_state(async |_, _| Ok(()), async |_, _| Ok(()));
    let stateful = set.serve_at("copy0:80").await.unwrap().clone();
    sleep(TTL).await;
    assert_eq!((shards.owned().len(), stateful.owned().len()), (1, 1));

    soon("it leaves", shards.clone().leave()).await;
    assert!(shards.owned().is_empty());
    let shard = stateful.owned().remove(0);
    drop(stateful);
    until("the shard is released", async || !shard.is_owned()).await;
}

#[tokio::test(crate = "simulated")]
async fn a_singleton_outlives_a_dropped_clone_and_any_clone_stops_it() {
    let cluster = SimCluster::serving(1).await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let singleton = candidate(&connect(&cluster), 0, &log).clone();
    let (_, context) = started(&mut jobs).await;
    sleep(TTL).await;
    assert!(context.is_held());

    soon("it stops", singleton.clone().stop()).await;
    assert!(matches!(jobs.try_recv(), Ok(Job::Dropped(0))));
    soon("it has stopped", singleton.stop()).await;
}
