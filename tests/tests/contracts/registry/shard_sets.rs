//! Shard sets as objects: creating, listing, changing, resizing and deleting them.

use std::{num::NonZeroU64, time::Duration};

use futures::future::join_all;
use quorate_client::{Error, Reason, registry::shard_sets::ShardSetOptions};
use quorate_core::{MemberId, fixtures::name};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};
use serde_json::json;
use tonic::Code;

use crate::{
    commands::network,
    common::cluster_before_upgrade,
    raw::{must, send},
};

fn options(change: impl FnOnce(&mut ShardSetOptions)) -> ShardSetOptions {
    let mut options = ShardSetOptions::default();
    change(&mut options);
    options
}

pub(super) fn refusal<T: std::fmt::Debug>(outcome: Result<T, Error>) -> (Reason, String) {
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

#[tokio::test(crate = "simulated")]
async fn no_call_for_networks_applies_to_a_set_in_either_form() {
    for cluster in [cluster_before_upgrade().await, SimCluster::serving(1).await] {
        let client = cluster.client();
        let channel = cluster.channel(MemberId(1));
        let carts = name("carts");
        client.create_shard_set(&carts, 4, ShardSetOptions::default()).await.unwrap();

        let spec = json!({ "processes": [{ "id": "p", "component": "test" }] });
        let named = json!({ "name": "carts" });
        let described = json!({ "name": "carts", "spec": spec });
        let split = json!({ "partition": "carts/0", "into": 2 });
        let merge = json!({ "partitions": ["carts/0", "carts/1"] });
        for (method, request) in [
            ("network/apply", &described),
            ("network/plan", &described),
            ("definition/apply", &described),
            ("definition/plan", &described),
            ("network/draw", &named),
            ("network/scale", &named),
            ("network/plan-scale", &named),
            ("network/delete", &named),
            ("partition/split", &split),
            ("partition/plan-split", &split),
            ("partition/merge", &merge),
            ("partition/plan-merge", &merge),
            ("sender/authorize", &json!({ "network": "carts" })),
        ] {
            let refused = send(&channel, method, request).await.unwrap_err();
            assert!(refused.message().contains("carts is a shard set"), "{method}: {refused}");
        }
        assert_eq!(refusal(client.get_network(&carts).await).0, Reason::PreconditionFailed);
        assert_eq!(refusal(client.get_definition(&carts).await).0, Reason::PreconditionFailed);
        assert_eq!(client.list_networks().await.unwrap().value, []);

        let partitions = must(&channel, "partition/list", json!({})).await["partitions"].take();
        assert_eq!(partitions[3]["processes"], json!([]));
        assert_eq!(partitions[3]["demand"], json!({ "shards": 1 }));
        let changed = client.update_shard_set(&carts, options(|it| it.standbys = Some(1))).await;
        assert_eq!(client.list_shard_sets().await.unwrap().value, [changed.unwrap().value.set]);
        assert_eq!(client.delete_shard_set(&carts).await.unwrap().value.set.count, 4);
        assert_eq!(client.list_partitions(None).await.unwrap().value, []);
    }
}

#[tokio::test(crate = "simulated")]
async fn an_old_library_configures_a_set_that_is_a_network_and_is_told_to_upgrade_for_a_record() {
    let create = json!({ "name": "carts", "count": 4 });
    let get = json!({ "name": "carts" });

    // Like a library of 0.6.0, these calls advertise no feature level.
    let old = cluster_before_upgrade().await;
    let channel = old.channel(MemberId(1));
    must(&channel, "partition/create-shard-set", create.clone()).await;
    must(&channel, "network/get", get.clone()).await;
    let spec = must(&channel, "definition/get", get.clone()).await["spec"].take();
    let options = json!({ "ownership": { "warm_up_ms": 5 } });
    must(
        &channel,
        "definition/apply",
        json!({ "name": "carts", "spec": spec, "options": options }),
    )
    .await;
    let set = old.client().get_shard_set(&name("carts")).await.unwrap().value;
    assert_eq!(set.options.warm_up_ms, Some(5));

    let new = SimCluster::serving(1).await;
    let channel = new.channel(MemberId(1));
    must(&channel, "partition/create-shard-set", create).await;
    for method in ["network/get", "definition/get"] {
        let refused = send(&channel, method, &get).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("upgrade its Quorate library"), "{refused}");
    }
}

#[tokio::test(crate = "simulated")]
async fn a_large_set_is_whole_when_its_creation_returns_although_the_leader_crashes() {
    let mut cluster = SimCluster::serving(3).await;
    let (client, carts) = (cluster.client(), name("carts"));
    let leader = cluster.leader(Duration::from_secs(10)).await.unwrap();
    let creation =
        tokio::spawn(client.create_shard_set(&carts, 4_001, options(|_| ())).into_future());

    let coordinator = cluster.coordinator(leader).unwrap().clone();
    let mut applied = coordinator.applied();
    while coordinator.view().state.partitions_in(&carts) == 0 {
        applied.changed().await.unwrap();
    }
    assert_eq!(coordinator.view().state.partitions_in(&carts), 2_000);
    drop((coordinator, applied));
    cluster.crash(leader);

    assert_eq!(creation.await.unwrap().unwrap().value.set.unowned, 4_001);
}

#[tokio::test(crate = "simulated")]
async fn a_large_set_is_refused_if_only_its_first_shards_fit_the_quota() {
    let cluster = SimCluster::serving(1).await;
    let (client, carts) = (cluster.client(), name("carts"));
    client.set_quota("", NonZeroU64::new(8 << 20)).await.unwrap();

    let refused = client.create_shard_set(&carts, 100_000, options(|_| ())).await;
    assert_eq!(refusal(refused).0, Reason::QuotaExceeded);
    client.create_shard_set(&carts, 2_000, options(|_| ())).await.unwrap();
}
