//! Named sets: routing by name, and adding and removing shards while the set is served.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::FutureExt as _;
use quorate::{Client, Error, Route, Shard, ShardEvent, Standby, StatefulShardSet, store::Name};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, simulated, soon, until},
};
use tokio::time::{Instant, sleep};

use crate::{
    HANDOFF_TIMEOUT,
    common::{event, gained, local},
    connect,
};

fn ingest() -> Name {
    Name::new("ingest").unwrap()
}

fn state_key(shard: &Shard) -> String {
    format!("counts/{}", shard.lineage()[0])
}

/// Returns a set of counters, whose saves take `delay`, and fail while `is_failing` is set.
fn counters(
    client: &Client,
    delay: Duration,
    is_failing: Arc<AtomicBool>,
) -> StatefulShardSet<AtomicU64> {
    let set = client.named_shards("ingest").with_state(
        |shard, _| async move {
            let stored = shard.get_blob(&state_key(&shard)).await?;
            Ok(stored.map(|json| serde_json::from_slice(&json)).transpose()?.unwrap_or_default())
        },
        move |shard, count: Arc<AtomicU64>| {
            let fails = is_failing.load(SeqCst);
            async move {
                sleep(delay).await;
                if fails {
                    return Err("disk full".into());
                }
                Ok(shard.put_blob(&state_key(&shard), count.load(SeqCst).to_string()).await?)
            }
        },
    );
    set.without_periodic_saves()
}

#[tokio::test(crate = "simulated")]
async fn a_name_is_routed_as_soon_as_its_add_has_returned_and_has_no_number() {
    let cluster = SimCluster::serving(3).await;
    let operator = connect(&cluster);
    let gateway = connect(&cluster).named_shards("ingest").router().await.unwrap();
    let error = gateway.route("acme").await.unwrap_err().to_string();
    assert!(error.contains("the set was deleted, or has not been created"), "{error}");
    let shards = connect(&cluster).named_shards("ingest").serve_at("a:80").await.unwrap();

    for (name, lineage) in [("acme", "acme"), ("eu/größe", "eu%2Fgröße"), ("42", "42")] {
        operator.add_shards(&ingest(), [name]).await.unwrap();
        assert!(matches!(gateway.route(name).await.unwrap(), Route::Remote(at) if &*at == "a:80"));
        let shard = local(&shards.router(), name).await;
        assert_eq!((shard.name(), shard.lineage()), (name, vec![lineage.to_owned()]));
        assert!(shard.contains(name) && !shard.contains("other"));
        assert!(shards.router().guard(name).is_some());
        assert!(catch_unwind(AssertUnwindSafe(|| shard.number())).is_err());
    }
    assert!(shards.router().guard(42).is_none());
    let routes = operator.follow_routes("ingest").await.unwrap();
    assert_eq!(routes.of_key("eu/größe").unwrap().partition.name(), "eu/größe");

    let began = Instant::now();
    for name in [&b"globex"[..], b"", b"\xff", b"a\nb"] {
        let error = gateway.route(name).await.unwrap_err();
        assert!(matches!(error, Error::NoSuchShard { .. }) && !error.is_retryable(), "{error}");
    }
    assert!(began.elapsed() < Duration::from_secs(1));
}

#[tokio::test(crate = "simulated")]
async fn a_router_that_is_cut_off_does_not_claim_that_an_added_name_is_missing() {
    let cluster = SimCluster::serving(3).await;
    let operator = connect(&cluster);
    let _shards = operator.named_shards("ingest").serve_at("a:80").await.unwrap();
    let program = cluster.program();
    let gateway = program.connect().named_shards("ingest").router().await.unwrap();
    program.isolate();
    operator.add_shards(&ingest(), ["acme"]).await.unwrap();

    let error = gateway.route("acme").await.unwrap_err();
    assert!(matches!(&error, Error::NoOwner { name: Some(name), .. } if name == "acme"), "{error}");
    program.heal();
    assert!(matches!(gateway.route("acme").await.unwrap(), Route::Remote(_)));
}

#[tokio::test(crate = "simulated")]
async fn a_removed_shard_is_saved_despite_failed_and_slow_saves_and_its_name_returns_with_that_state()
 {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let is_failing = Arc::new(AtomicBool::new(true));
    let set = counters(&connect(&cluster), HANDOFF_TIMEOUT * 3 / 2, is_failing.clone());
    let shards = set.serve_at("a:80").await.unwrap();
    let router = shards.router();
    client.add_shards(&ingest(), ["acme", "globex"]).await.unwrap();
    let other = Shard::clone(&*local(&router, "globex").await);
    let request = local(&router, "acme").await;
    let removed = Shard::clone(&request);

    client.remove_shards(&ingest(), ["acme"]).await.unwrap();
    sleep(2 * HANDOFF_TIMEOUT).await;
    shards.state(&request).store(7, SeqCst);
    drop(request);
    assert!(matches!(router.route("acme").await, Err(Error::NoSuchShard { .. })));
    client.add_shards(&ingest(), ["acme"]).await.unwrap();
    sleep(5 * HANDOFF_TIMEOUT).await;
    assert!(removed.is_owned() && router.guard("acme").is_none(), "its saves still fail");

    is_failing.store(false, SeqCst);
    sleep(4 * HANDOFF_TIMEOUT).await;
    let returned = local(&router, "acme").await;
    assert_eq!(shards.state(&returned).load(SeqCst), 7);
    assert!(returned.epoch() > removed.epoch() && !removed.is_owned());
    assert!(other.is_owned() && shards.lost().now_or_never().is_none());
}

#[tokio::test(crate = "simulated")]
async fn a_reader_of_events_gets_leaving_for_a_removed_shard_and_can_still_write() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut shards = connect(&cluster).named_shards("ingest").serve_at("a:80").await.unwrap();
    client.add_shards(&ingest(), ["acme"]).await.unwrap();
    gained(&mut shards).await;

    client.remove_shards(&ingest(), ["acme"]).await.unwrap();
    let ShardEvent::Leaving(leaving) = event(&mut shards).await else { panic!("not leaving") };
    leaving.put("k", "saved").await.unwrap();
    drop(leaving);
    until("it is released", async || client.list_partitions(None).await.unwrap().value.is_empty())
        .await;
    assert!(shards.is_ready(), "an empty set is served too");
}

#[tokio::test(crate = "simulated")]
async fn named_shards_warm_up_and_have_standbys_by_name() {
    let cluster = SimCluster::serving(3).await;
    let set = |name| {
        connect(&cluster).named_shards(name).with_state(
            |_, prepared: Option<String>| async move { Ok(prepared.unwrap_or_default()) },
            |_, _| async { Ok(()) },
        )
    };
    let by_number = set("warm").warm_up(DEADLINE, |number| async move { Ok(number.to_string()) });
    assert!(matches!(by_number.serve_at("a:80").await, Err(Error::Invalid(_))));

    let follow = |standby: Standby| async move { Ok(standby.name().to_owned()) };
    for name in ["warm", "followed"] {
        let start = async |address| {
            let set = match name {
                "warm" => set(name).warm_up_by_name(DEADLINE, |name| async { Ok(name) }),
                _ => set(name).standbys(1, follow),
            };
            set.serve_at(address).await.unwrap()
        };
        let old = start("old:80").await;
        connect(&cluster).add_shards(&name.parse().unwrap(), ["eu/acme"]).await.unwrap();
        assert_eq!(old.state(&local(&old.router(), "eu/acme").await), "");
        let new = start("new:80").await;
        soon("the stop", old.stop()).await.unwrap();
        let shard = until("the move", async || new.router().guard("eu/acme")).await;
        assert_eq!(new.state(&shard), "eu/acme");
    }
}

#[tokio::test(crate = "simulated")]
async fn a_loss_lists_names_and_a_set_of_the_other_kind_is_refused() {
    let cluster = SimCluster::serving(1).await;
    let client = connect(&cluster);
    let shards = counters(&client, Duration::ZERO, Arc::default()).serve_at("a:80").await.unwrap();
    client.add_shards(&ingest(), ["42"]).await.unwrap();
    drop(local(&shards.router(), "42").await);
    assert!(matches!(client.shards("ingest", 4).serve_at("b:80").await, Err(Error::Invalid(_))));

    client.delete_shard_set(&ingest()).force().await.unwrap();
    let loss = soon("the loss", shards.lost()).await;
    assert!(
        matches!(&loss, Error::StateLost { shards, names, .. } if shards.is_empty() && *names == ["42"]),
        "{loss}"
    );
    client.create_shard_set(&"carts".parse().unwrap(), 4, Default::default()).await.unwrap();
    assert!(matches!(client.named_shards("carts").router().await, Err(Error::Invalid(_))));
}
