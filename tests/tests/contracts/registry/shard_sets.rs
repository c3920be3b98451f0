//! Shard sets as objects: creating, listing, changing, resizing and deleting them.

use futures::future::join_all;
use quorate_client::{Error, Reason, registry::shard_sets::ShardSetOptions};
use quorate_core::{ApplyOutcome, fixtures::name, internal::shard_set::ShardSet};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};

use crate::commands::network;

fn options(change: impl FnOnce(&mut ShardSetOptions)) -> ShardSetOptions {
    let mut options = ShardSetOptions::default();
    change(&mut options);
    options
}

fn refusal<T: std::fmt::Debug>(outcome: Result<T, Error>) -> (Reason, String) {
    let error = outcome.unwrap_err();
    (error.reason().unwrap(), error.field().to_owned())
}

#[tokio::test(crate = "simulated")]
async fn of_concurrent_creations_one_wins_and_only_those_with_its_count_succeed() {
    let cluster = SimCluster::serving(3).await;
    let create = |count| {
        cluster
            .client()
            .create_shard_set(&name("carts"), count, ShardSetOptions::default())
            .into_future()
    };
    let counts = [6, 10, 6, 10, 6, 10];
    let outcomes = join_all(counts.map(create)).await;

    let set = cluster.client().get_shard_set(&name("carts")).await.unwrap().value;
    assert_eq!((set.unowned, set.workers), (set.count, 0));
    let mut creations = 0;
    for (count, outcome) in counts.into_iter().zip(outcomes) {
        if count == set.count {
            creations += u32::from(outcome.unwrap().value.changed);
        } else {
            assert_eq!(refusal(outcome), (Reason::AlreadyExists, "count".to_owned()));
        }
    }
    assert_eq!(creations, 1);

    // A released library applies the same network.
    let spec = quorate_core::internal::shard_set::former::spec(
        &ShardSet::new("carts", set.count).unwrap(),
    );
    let applied = cluster.client().apply_network(&name("carts"), spec).await.unwrap();
    assert_eq!(applied.value.outcome, ApplyOutcome::Unchanged);
}

#[tokio::test(crate = "simulated")]
async fn concurrent_changes_of_different_options_are_all_kept() {
    let cluster = SimCluster::serving(3).await;
    let (client, carts) = (cluster.client(), name("carts"));
    client.create_shard_set(&carts, 4, options(|it| it.warm_up_ms = Some(1))).await.unwrap();

    let changes = [
        options(|it| it.restart_grace_ms = Some(30_000)),
        options(|it| it.standbys = Some(1)),
        options(|it| it.warm_up_ms = Some(0)),
    ];
    let update = |change| cluster.client().update_shard_set(&carts, change).into_future();
    for outcome in join_all(changes.map(update)).await {
        assert!(outcome.unwrap().value.changed);
    }
    let expected = options(|it| (it.restart_grace_ms, it.standbys) = (Some(30_000), Some(1)));
    assert_eq!(client.get_shard_set(&carts).await.unwrap().value.options, expected);
    assert!(!client.update_shard_set(&carts, expected.clone()).await.unwrap().value.changed);

    assert!(!client.create_shard_set(&carts, 4, expected).await.unwrap().value.changed);
    let other = client.create_shard_set(&carts, 4, options(|it| it.standbys = Some(2))).await;
    assert_eq!(refusal(other), (Reason::AlreadyExists, "options".to_owned()));
    let too_many = client.update_shard_set(&carts, options(|it| it.standbys = Some(5))).await;
    assert_eq!(refusal(too_many), (Reason::InvalidField, "options.standbys".to_owned()));
}

#[tokio::test(crate = "simulated")]
async fn a_dataflow_network_is_not_listed_changed_or_deleted_as_a_set() {
    let cluster = SimCluster::serving(1).await;
    let (client, net, none) = (cluster.client(), name("net"), ShardSetOptions::default);
    network(cluster.node(1).coordinator(), 2).await;
    client.create_shard_set(&name("carts"), 4, none()).await.unwrap();

    let listed = client.list_shard_sets().await.unwrap().value;
    assert_eq!(listed.iter().map(|set| set.name.as_str()).collect::<Vec<_>>(), ["carts"]);
    assert_eq!(refusal(client.create_shard_set(&net, 2, none()).await).0, Reason::AlreadyExists);
    assert_eq!(refusal(client.update_shard_set(&net, none()).await).0, Reason::PreconditionFailed);
    assert_eq!(refusal(client.delete_shard_set(&net).force().await).0, Reason::PreconditionFailed);
    assert_eq!(refusal(client.get_shard_set(&name("cart")).await).0, Reason::NotFound);
    client.get_network(&net).await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn a_dry_run_is_refused_like_the_resize_and_changes_nothing() {
    let cluster = SimCluster::serving(3).await;
    let (client, carts) = (cluster.program().connect(), name("carts"));
    let fixed = client.shards("carts", 4).serve_at("fixed:1").await.unwrap();
    let refused = client.resize_shard_set(&carts, 8).dry_run().await.unwrap_err();
    assert!(refused.message().contains("carts.fixed-1"), "{refused}");
    assert_eq!(client.resize_shard_set(&carts, 8).await.unwrap_err().message(), refused.message());

    fixed.leave().await;
    let copy = client.shards("carts", 4).resizable().serve_at("copy:1").await.unwrap();
    until("the copy owns all shards", async || copy.owned().len() == 4).await;
    let preview = client.resize_shard_set(&carts, 8).dry_run().await.unwrap().value;
    assert_eq!((preview.changed, preview.set.count, preview.set.splitting), (true, 8, 4));
    assert_eq!(client.get_shard_set(&carts).await.unwrap().value.count, 4);

    client.resize_shard_set(&carts, 8).await.unwrap();
    until("the copy owns the new shards", async || copy.owned().len() == 8).await;
    let again = client.create_shard_set(&carts, 4, ShardSetOptions::default()).await.unwrap().value;
    assert_eq!((again.changed, again.set.count, again.set.initial_count), (false, 8, 4));

    let in_use = client.delete_shard_set(&carts).await;
    assert_eq!(refusal(in_use), (Reason::PreconditionFailed, "force".to_owned()));
    assert_eq!(client.delete_shard_set(&carts).force().await.unwrap().value.set.workers, 1);
    assert_eq!(client.list_shard_sets().await.unwrap().value, []);
}
