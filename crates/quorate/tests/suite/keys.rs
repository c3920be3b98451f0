//! Typed values: JSON under a key prefix.

use std::time::Duration;

use quorate::{
    Error,
    store::{LockError, Reason, SessionOptions},
};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};

use crate::{common::serve, connect};

#[tokio::test(crate = "simulated")]
async fn values_round_trip_and_invalid_ones_are_errors() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let prices = client.values::<f64>("price/");
    client.put("prices", "outside").await.unwrap();
    assert_eq!(prices.get("tea").await.unwrap(), None);
    prices.put("tea", &1.5).await.unwrap();
    assert!(matches!(prices.put("tea", &f64::NAN).await, Err(Error::Encode { .. })));
    assert_eq!(prices.update("tea", |_| None).await.unwrap(), None);
    for prices in [&prices, &prices.local()] {
        assert_eq!(prices.get("tea").await.unwrap(), Some(1.5));
        assert_eq!(prices.list().await.unwrap(), [("tea".to_owned(), 1.5)].into());
    }
    client.put("price/tea", "free").await.unwrap();
    let update = prices.update("tea", |_| Some(0.0)).await;
    for error in [update.err(), prices.get("tea").await.err(), prices.list().await.err()] {
        assert!(matches!(error, Some(Error::Decode { key, .. }) if key == "price/tea"));
    }
    prices.put("water", &0.5).await.unwrap();
    let each = prices.list_each().await.unwrap();
    assert!(matches!(&each[..], [Err(Error::Decode { .. }), Ok((key, _))] if key == "water"));
    assert!(prices.delete("tea").await.unwrap() && !prices.delete("tea").await.unwrap());
}

#[tokio::test(crate = "simulated")]
async fn concurrent_updates_of_one_key_are_each_applied_once() {
    let cluster = SimCluster::serving(3).await;
    let clients = [connect(&cluster), connect(&cluster)];
    let updates = clients.iter().cycle().take(40).map(|client| {
        let counts = client.values::<u32>("count/").local();
        tokio::spawn(async move { counts.update("k", |it| Some(it.unwrap_or(0) + 1)).await })
    });
    let written = soon("the updates", futures::future::try_join_all(updates)).await.unwrap();
    let mut written: Vec<_> = written.into_iter().map(|it| it.unwrap().unwrap()).collect();
    written.sort_unstable();
    assert_eq!(written, Vec::from_iter(1..=40));
}

#[tokio::test(crate = "simulated")]
async fn a_followed_map_tracks_its_prefix_and_ignores_invalid_values() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    client.transaction().put("l/a", "1").put("l/b", "many").put("m", "2").commit().await.unwrap();
    let mut map = client.values::<u32>("l/").follow().await.unwrap();
    let distant = connect(&cluster).values::<u32>("l/").follow().await.unwrap();
    assert_eq!(map.entries(), [("a".to_owned(), 1.into())].into());
    assert!(map.problem().unwrap().contains("l/b"));

    client.transaction().put("l/a", "few").put("l/b", "2").commit().await.unwrap();
    soon("a change", map.changed()).await.unwrap();
    assert_eq!((map.get("a"), map.get("b")), (Some(1.into()), Some(2.into())));
    assert!(map.problem().unwrap().contains("l/a"));

    client.delete("l/a").await.unwrap();
    soon("a change", map.changed()).await.unwrap();
    assert_eq!((map.get("a"), map.problem()), (None, None));
    until("the other map agrees", async || distant.entries() == map.entries()).await;
}

#[tokio::test(crate = "simulated")]
async fn values_with_a_ttl_expire() {
    let cluster = SimCluster::serving(3).await;
    let all = connect(&cluster).values::<u32>("");
    let brief = all.with_ttl(Duration::from_secs(1));
    all.put("kept", &1).await.unwrap();
    brief.put("put", &2).await.unwrap();
    brief.update("updated", |_| Some(3)).await.unwrap();
    let map = all.follow().await.unwrap();
    assert_eq!(map.entries().len(), 3);
    until("they expire", async || map.entries().keys().eq(["kept"])).await;
}

#[tokio::test(crate = "simulated")]
async fn writes_through_a_shard_are_fenced() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let shards = serve(&client, 1, 0).await;
    until("it owns the shard", async || !shards.owned().is_empty()).await;
    let counts = client.values::<u32>("count/").through(&shards.owned()[0]);
    counts.put("k", &1).await.unwrap();
    assert_eq!(counts.update("k", |it| Some(it? + 1)).await.unwrap(), Some(2));
    client.close().await;
    let late = counts.with_ttl(Duration::from_secs(60)).put("k", &3).await;
    for error in [late.err(), counts.put("k", &3).await.err(), counts.delete("k").await.err()] {
        let Some(Error::Call(error)) = error else { panic!("not fenced: {error:?}") };
        assert_eq!(error.reason(), Some(Reason::StaleEpoch));
    }
}

#[tokio::test(crate = "simulated")]
async fn lock_errors_convert_into_the_error_of_the_crate() -> Result<(), Error> {
    let cluster = SimCluster::serving(3).await;
    let session = connect(&cluster).open_session(SessionOptions::default()).await?;
    session.lock("billing").await?;
    assert!(matches!(LockError::Timeout.into(), Error::Lock(LockError::Timeout)));
    Ok(())
}
