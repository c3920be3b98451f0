//! A set that is deleted and created again is a new set to routers and workers.

use quorate::{Client, Error, Route, Router, ShardEvent, store::Name};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon, until},
};

use crate::{
    common::{even, event, gained, serve},
    connect,
};

fn carts() -> Name {
    Name::new("carts").unwrap()
}

async fn delete(client: &Client) {
    client.delete_shard_set(&carts()).force().await.unwrap();
    until("it is released", async || client.list_partitions(None).await.unwrap().value.is_empty())
        .await;
}

async fn until_routed_to(router: &Router, key: &str, owner: &str) {
    until(
        "the router follows",
        async || matches!(router.try_route(key), Some(Route::Remote(at)) if &*at == owner),
    )
    .await;
}

#[tokio::test(crate = "simulated")]
async fn a_router_follows_another_count_and_kind_and_says_when_there_is_no_set() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let old = serve(&client, 8, 0).await;
    let gateway = connect(&cluster).shards("carts", 8).router().await.unwrap();
    old.leave().await;
    delete(&client).await;
    let error = gateway.route("cart/17").await.unwrap_err().to_string();
    assert!(error.contains("the set was deleted"), "{error}");

    let new = serve(&client, 3, 1).await;
    for key in (0..20).map(|cart| format!("cart/{cart}")) {
        until_routed_to(&gateway, &key, "copy1:80").await;
        assert_eq!(gateway.shard_of(&key), new.router().shard_of(&key));
    }
    new.leave().await;
    delete(&client).await;

    let _named = client.named_shards("carts").serve_at("named:80").await.unwrap();
    client.add_shards(&carts(), ["cart/17"]).await.unwrap();
    until_routed_to(&gateway, "cart/17", "named:80").await;
    assert!(matches!(gateway.route("cart/18").await, Err(Error::NoSuchShard { .. })));
}

#[tokio::test(crate = "simulated")]
async fn a_worker_that_cannot_serve_the_new_set_says_so_and_is_unready_until_it_can() {
    let cluster = SimCluster::serving(3).await;
    let operator = connect(&cluster);
    let client = connect(&cluster);
    let mut old = serve(&client, 1, 0).await;
    let set = connect(&cluster).shards("carts", 1);
    gained(&mut old).await;
    let stateful = set.with_state(|_, _| async { Ok(()) }, |_, _| async { Ok(()) });
    let stateful = stateful.serve_at("copy1:80").await.unwrap();

    delete(&operator).await;
    assert!(matches!(event(&mut old).await, ShardEvent::Lost(_)));
    let new = serve(&connect(&cluster), 4, 2).await;
    for error in [
        soon("the error", old.try_next()).await.unwrap_err(),
        soon("the error", stateful.lost()).await,
    ] {
        assert!(matches!(error, Error::SetReplaced { .. }), "{error}");
        assert!(error.to_string().contains("has 4 shards, not 1"), "{error}");
    }
    assert!(!client.is_ready().await && !stateful.is_ready());
    until_routed_to(&old.router(), "k", "copy2:80").await;

    new.leave().await;
    stateful.stop().await.unwrap();
    delete(&operator).await;
    operator.create_shard_set(&carts(), 1, Default::default()).await.unwrap();
    gained(&mut old).await;
    until("it is ready", async || client.is_ready().await).await;
}

#[tokio::test(crate = "simulated")]
async fn a_worker_that_could_start_on_the_new_set_registers_for_it() {
    let cluster = SimCluster::serving(3).await;
    let operator = connect(&cluster);
    operator.create_shard_set(&carts(), 2, Default::default()).await.unwrap();
    let ahead = connect(&cluster).shards("carts", 4).resizable();
    let copies = [ahead.serve_at("a:80").await.unwrap()];
    even(&copies, 2).await;

    delete(&operator).await;
    operator.create_shard_set(&carts(), 4, Default::default()).await.unwrap();
    even(&copies, 4).await;
    assert!(copies[0].is_ready());
    let router = copies[0].router();
    assert!(matches!(router.route("k").await.unwrap(), Route::Local(shard) if shard.contains("k")));
}
