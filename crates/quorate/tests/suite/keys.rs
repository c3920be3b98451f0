//! Typed values: JSON under a key prefix.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use quorate::{
    Error, ValueEvent,
    store::{LockError, Name, Reason, SessionOptions, Start},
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
    all.update("put", |it| Some(it? + 1)).await.unwrap();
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
async fn a_transaction_writes_values_of_several_types_together_or_not_at_all() -> Result<(), Error>
{
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let stock = client.values::<u32>("stock/");
    let prices = client.values::<f64>("price/").with_ttl(Duration::from_secs(60));
    let created = stock.put("tea", &5).await?;
    let sell = |price| {
        let sale = stock.transaction().when_modified_at("tea", created).put("tea", &4);
        sale.on(&prices).when_absent("tea").put("tea", &price).commit()
    };

    assert!(matches!(sell(f64::NAN).await, Err(Error::Encode { key, .. }) if key == "price/tea"));
    let sold = sell(1.5).await?.unwrap();
    assert_eq!(sell(2.5).await?, None);
    let tea = stock.get_versioned("tea").await?.unwrap();
    assert_eq!((tea.value, tea.created, tea.modified, tea.version), (4, created, sold, 2));
    assert_eq!(prices.get("tea").await?, Some(1.5));
    assert!(client.expires_at("price/tea").await?.value.is_some());
    assert!(client.expires_at("stock/tea").await?.value.is_none());

    let guarded = client.transaction().when_exists("permit");
    assert_eq!(stock.transaction_of(guarded).delete("tea").commit().await?, None);
    Ok(())
}

#[tokio::test(crate = "simulated")]
async fn a_transaction_never_drops_the_fence_of_a_shard() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let shards = serve(&client, 2, 0).await;
    until("it owns the shards", async || shards.owned().len() == 2).await;
    let plain = client.values::<u32>("count/");
    let [first, second] = [0, 1].map(|number| plain.through(&shards.owned()[number]));

    let same = plain.through(&shards.owned()[0]);
    first.transaction().on(&same).put("a", &1).on(&plain).put("b", &1).commit().await.unwrap();
    for unfenced in [
        plain.transaction().on(&first),
        second.transaction().on(&first),
        first.transaction_of(client.transaction()),
    ] {
        assert!(matches!(unfenced.put("a", &2).commit().await, Err(Error::Invalid(_))));
    }

    client.close().await;
    let late = first.transaction().on(&plain).put("a", &3).commit().await;
    assert!(matches!(late, Err(Error::Call(error)) if error.reason() == Some(Reason::StaleEpoch)));
    assert_eq!(plain.get("a").await.unwrap(), Some(1));
}

#[tokio::test(crate = "simulated")]
async fn a_typed_watch_has_only_entries_and_continues_after_an_invalid_one() -> Result<(), Error> {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let carts = client.values::<u32>("carts/");
    let old = carts.put("old", &1).await?;
    let mut changes = carts.watch();

    // Its partitions have the keys carts/0 and carts/1.
    let _shards = serve(&client, 2, 0).await;
    client.put("carts/invalid", "many").await?;
    let revision = carts.transaction().put("new", &2).delete("invalid").commit().await?.unwrap();
    let invalid = soon("an error", changes.next()).await.unwrap();
    assert!(matches!(invalid, Err(Error::Decode { key, .. }) if key == "carts/invalid"));
    let put = |key: &str, value, revision| ValueEvent::Put { key: key.into(), value, revision };
    let events: Vec<_> = soon("the changes", changes.take(2).try_collect()).await?;
    let deleted = ValueEvent::Delete { key: "invalid".into(), revision };
    assert_eq!(events, [put("new", 2, revision), deleted]);

    let snapshot = carts.watch_from(Start::Snapshot).take(3);
    let events: Vec<_> = soon("the snapshot", snapshot.try_collect()).await?;
    assert_eq!(events[..2], [put("new", 2, revision), put("old", 1, old)]);
    assert!(matches!(events[2], ValueEvent::SnapshotEnd { .. }));
    Ok(())
}

#[tokio::test(crate = "simulated")]
async fn a_typed_watch_that_falls_behind_fails_unless_it_started_with_a_snapshot() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let program = cluster.program();
    let counts = program.connect().values::<u32>("count/");
    client.put_setting(&Name::new("history_bytes_max").unwrap(), "0").await.unwrap();
    let mut changes = counts.watch();
    let mut mirror = counts.watch_from(Start::Snapshot);
    assert!(matches!(mirror.next().await, Some(Ok(ValueEvent::SnapshotEnd { .. }))));

    program.isolate();
    client.put("count/k", "1").await.unwrap();
    client.put("other", "1").await.unwrap();
    tokio::time::timeout(Duration::from_secs(20), mirror.next()).await.unwrap_err();
    program.heal();
    assert!(matches!(changes.next().await, Some(Err(Error::Call(_)))));
    assert!(changes.next().await.is_none());
    assert!(matches!(mirror.next().await, Some(Ok(ValueEvent::Resync))));
    assert!(matches!(mirror.next().await, Some(Ok(ValueEvent::Put { value: 1, .. }))));
}

#[tokio::test(crate = "simulated")]
async fn lock_errors_convert_into_the_error_of_the_crate() -> Result<(), Error> {
    let cluster = SimCluster::serving(3).await;
    let session = connect(&cluster).open_session(SessionOptions::default()).await?;
    session.lock("billing").await?;
    assert!(matches!(LockError::Timeout.into(), Error::Lock(LockError::Timeout)));
    Ok(())
}
