//! The shards of named sets: adding, removing and syncing them, and their names in other calls.

use quorate_client::{Client, Reason, WriteOutcome, registry::shard_sets::ShardSetOptions};
use quorate_core::{
    MemberId,
    fixtures::{name, partition},
};
use quorate_testkit::{
    SimCluster,
    internal::{DEADLINE, simulated, until},
};
use serde_json::json;

use super::shard_sets::refusal;
use crate::{
    commands::set,
    common::{cluster_before_upgrade, least_visits},
    raw::must,
};

const NONE: [&str; 0] = [];

async fn cluster_with_set(members: u64) -> (SimCluster, Client) {
    let cluster = SimCluster::serving(members).await;
    let client = cluster.client();
    client.create_named_shard_set(&name("ingest"), ShardSetOptions::default()).await.unwrap();
    (cluster, client)
}

/// Returns names whose order as text is that of their numbers.
fn tenants(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("t{number:06}")).collect()
}

async fn listed(client: &Client) -> Vec<String> {
    let routes = client.list_routes(Some(&name("ingest"))).await.unwrap().value;
    routes.iter().map(|route| route.partition.name().into_owned()).collect()
}

#[tokio::test(crate = "simulated")]
async fn adding_and_removing_report_what_changed_and_a_repeat_writes_nothing() {
    let (cluster, client) = cluster_with_set(1).await;
    let ingest = name("ingest");
    let added = client.add_shards(&ingest, ["eu/größe", "42", "acme", "acme"]).await.unwrap().value;
    assert_eq!(added.added, ["42", "acme", "eu/größe"]);
    assert_eq!(added.count, 3);

    let removed = client.remove_shards(&ingest, ["acme", "absent"]).await.unwrap().value;
    assert_eq!(removed.removed, ["acme"]);
    assert_eq!(removed.count, 2);
    let found = client.get_shard_set(&ingest).await.unwrap().value;
    assert_eq!((found.is_named, found.count, found.initial_count, found.unowned), (true, 2, 0, 2));
    assert_eq!(client.list_shard_sets().await.unwrap().value, [found]);

    let log_index = || cluster.node(1).coordinator().view().index;
    let before = log_index();
    assert_eq!(client.add_shards(&ingest, ["42"]).await.unwrap().value.added, NONE);
    assert_eq!(client.remove_shards(&ingest, ["acme"]).await.unwrap().value.removed, NONE);
    assert_eq!(client.sync_shards(&ingest, ["eu/größe", "42"]).await.unwrap().value.count, 2);
    assert_eq!(log_index(), before);
}

#[tokio::test(crate = "simulated")]
async fn a_bad_name_is_refused_with_its_position_and_nothing_changes() {
    let (_cluster, client) = cluster_with_set(1).await;
    let ingest = name("ingest");
    for bad in ["", "a\tb", &"n".repeat(256)] {
        let mut names = tenants(0..2_500);
        names.push(bad.to_owned());
        let expected = (Reason::InvalidField, "names[2500]".to_owned());
        assert_eq!(refusal(client.add_shards(&ingest, &names).await), expected);
        assert_eq!(refusal(client.remove_shards(&ingest, &names).await), expected);
        assert_eq!(refusal(client.sync_shards(&ingest, &names).force().await), expected);
    }
    assert_eq!(listed(&client).await, NONE);
}

#[tokio::test(crate = "simulated")]
async fn a_set_is_used_only_as_its_own_kind() {
    let (_cluster, client) = cluster_with_set(1).await;
    let none = ShardSetOptions::default;
    let [ingest, carts] = ["ingest", "carts"].map(name);
    client.create_shard_set(&carts, 2, none()).await.unwrap();

    assert!(!client.create_named_shard_set(&ingest, none()).await.unwrap().value.changed);
    let other_kind = (Reason::AlreadyExists, "named".to_owned());
    assert_eq!(refusal(client.create_shard_set(&ingest, 2, none()).await), other_kind);
    assert_eq!(refusal(client.create_named_shard_set(&carts, none()).await), other_kind);
    assert_eq!(refusal(client.resize_shard_set(&ingest, 2).await).0, Reason::PreconditionFailed);
    assert_eq!(refusal(client.add_shards(&carts, ["0"]).await).0, Reason::PreconditionFailed);
    assert_eq!(refusal(client.sync_shards(&name("x"), ["a"]).await).0, Reason::NotFound);

    let old = cluster_before_upgrade().await;
    let refused = old.client().create_named_shard_set(&ingest, none()).await;
    assert_eq!(refusal(refused).0, Reason::LevelTooLow);
}

#[tokio::test(crate = "simulated")]
async fn a_sync_that_is_empty_or_removes_more_than_half_needs_force_also_in_a_dry_run() {
    let (_cluster, client) = cluster_with_set(1).await;
    let ingest = name("ingest");
    client.sync_shards(&ingest, ["a", "b", "c", "d"]).await.unwrap();
    let needs_force = (Reason::PreconditionFailed, "force".to_owned());
    for names in [&[][..], &["a"], &["a", "w", "x", "y", "z"]] {
        assert_eq!(refusal(client.sync_shards(&ingest, names).await), needs_force);
        assert_eq!(refusal(client.sync_shards(&ingest, names).dry_run().await), needs_force);
    }

    let preview = client.sync_shards(&ingest, ["e", "b", "a"]).dry_run().await.unwrap().value;
    assert_eq!(preview.added, ["e"]);
    assert_eq!(preview.removed, ["c", "d"]);
    assert_eq!(listed(&client).await, ["a", "b", "c", "d"]);
    assert_eq!(client.sync_shards(&ingest, ["e", "b", "a"]).await.unwrap().value, preview);
    assert_eq!(client.sync_shards(&ingest, NONE).force().await.unwrap().value.count, 0);
}

#[tokio::test(crate = "simulated")]
async fn of_two_concurrent_syncs_that_each_keep_one_half_the_second_is_refused() {
    let (cluster, client) = cluster_with_set(3).await;
    let ingest = name("ingest");
    client.add_shards(&ingest, ["a", "b", "c", "d"]).await.unwrap();
    let sync = |member, names: [&str; 2]| {
        cluster.client_through(MemberId(member)).sync_shards(&ingest, names).into_future()
    };

    let (first, second) = tokio::join!(sync(1, ["a", "b"]), sync(2, ["c", "d"]));
    let (kept, refused) = if first.is_ok() { (["a", "b"], second) } else { (["c", "d"], first) };
    assert_eq!(refusal(refused).1, "force");
    assert_eq!(listed(&client).await, kept);
}

#[tokio::test(crate = "simulated")]
async fn a_retry_gets_the_first_response_and_does_not_undo_a_later_removal() {
    let (cluster, client) = cluster_with_set(1).await;
    let channel = cluster.channel(MemberId(1));
    let opened = must(&channel, "session/open", json!({ "ttl_ms": 60_000 })).await;
    let context = json!({ "session": opened["session"], "serial": 1 });
    let request = json!({ "name": "ingest", "names": ["acme"], "context": context });

    must(&channel, "partition/add-shards", request.clone()).await;
    client.remove_shards(&name("ingest"), ["acme"]).await.unwrap();
    assert_eq!(must(&channel, "partition/add-shards", request).await["added"], json!(["acme"]));
    assert_eq!(listed(&client).await, NONE);
}

#[tokio::test(crate = "simulated")]
async fn a_long_sync_is_completed_although_the_leader_crashes_between_its_batches() {
    let (mut cluster, client) = cluster_with_set(3).await;
    let ingest = name("ingest");
    let leader = cluster.leader(DEADLINE).await.unwrap();
    let sync = client.sync_shards(&ingest, tenants(0..4_100)).timeout(DEADLINE);
    let sync = tokio::spawn(sync.into_future());

    let coordinator = cluster.coordinator(leader).unwrap();
    let mut applied = coordinator.applied();
    while coordinator.view().state.partitions_in(&ingest) == 0 {
        applied.changed().await.unwrap();
    }
    assert_eq!(coordinator.view().state.partitions_in(&ingest), 2_000);
    cluster.crash(leader);

    assert_eq!(sync.await.unwrap().unwrap().value.count, 4_100);
    assert_eq!(listed(&client).await, tenants(0..4_100));
}

#[tokio::test(crate = "simulated")]
async fn a_refusal_after_the_first_batch_says_what_has_changed() {
    let (cluster, client) = cluster_with_set(1).await;
    // The first batch fits, and the long names of the second do not.
    set(cluster.node(1).coordinator(), "command_bytes_max", 1 << 20).await;
    let long = (0..2_000).map(|number| format!("{number:z>255}"));
    let names = tenants(0..2_000).into_iter().chain(long);

    let error = client.add_shards(&name("ingest"), names).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::LimitExceeded));
    assert_eq!(error.outcome(), WriteOutcome::Unknown);
    assert!(error.message().contains("adding 2000"), "{error}");
}

#[tokio::test(crate = "simulated")]
async fn the_longest_names_of_the_largest_set_fit_one_request_and_one_more_is_refused() {
    let (_cluster, client) = cluster_with_set(1).await;
    let ingest = name("ingest");
    let long = (0..100_000).map(|number| format!("{number:n>255}"));
    assert_eq!(client.remove_shards(&ingest, long).await.unwrap().value.count, 0);

    let too_many = client.add_shards(&ingest, tenants(0..100_001)).await;
    assert_eq!(refusal(too_many), (Reason::LimitExceeded, "names".to_owned()));
    assert_eq!(listed(&client).await, NONE);
}

#[tokio::test(crate = "simulated")]
async fn one_more_name_and_a_get_without_states_cost_the_same_in_a_large_set() {
    let mut costs = Vec::new();
    for size in [100, 3_000] {
        let (_cluster, client) = cluster_with_set(1).await;
        let ingest = name("ingest");
        client.add_shards(&ingest, tenants(0..size)).await.unwrap();
        let mut later = tenants(size..size + 5).into_iter();
        let add = least_visits(async || {
            client.add_shards(&ingest, later.next()).await.unwrap();
        })
        .await;
        let get = least_visits(async || {
            client.get_shard_set(&ingest).without_states().await.unwrap();
        })
        .await;
        costs.push([add, get]);
    }
    assert!((0..2).all(|call| costs[1][call] <= 2 * costs[0][call]), "{costs:?}");
}

#[tokio::test(crate = "simulated")]
async fn every_call_about_a_partition_takes_its_name() {
    let (cluster, client) = cluster_with_set(1).await;
    let channel = cluster.channel(MemberId(1));
    let ingest = name("ingest");
    assert_eq!(listed(&client).await, NONE);
    client.add_shards(&ingest, ["eu/a->b", "42"]).await.unwrap();
    let id = partition("ingest/eu/a->b");

    let mut beat = json!({ "set": "ingest", "name": "a" });
    let shard = until("the worker owns both", async || {
        let mut response = must(&channel, "partition/heartbeat", beat.clone()).await;
        beat["cursor"] = response["cursor"].take();
        response["shards"].get(1).cloned()
    })
    .await;
    let by_key = json!({ "network": "ingest", "key": "eu/a->b" });
    let route = must(&channel, "partition/list-routes", by_key).await["routes"][0].take();
    assert_eq!((&route["name"], &route["named"]), (&json!("eu/a->b"), &json!(true)));
    assert_eq!(route["token"], shard["token"]);
    let absent = client.list_routes(Some(&ingest)).of_key("acme").await;
    assert_eq!(refusal(absent).0, Reason::NotFound);

    let fenced = client.transaction().guard_token(id.clone(), shard["token"].as_i64().unwrap());
    fenced.put("key", "value").commit().await.unwrap();
    let about = json!({ "partition": id.to_string() });
    assert_eq!(must(&channel, "partition/explain", about.clone()).await["worker"], "ingest.a");
    must(&channel, "ownership/pin", json!({ "partitions": [id.to_string()] })).await;
    assert_eq!(must(&channel, "ownership/holds", about).await["holds"][0]["policy"], "pin");
    assert_eq!(client.list_partitions(Some(&ingest)).await.unwrap().value.len(), 2);

    let watch = json!({ "snapshot": true, "filter": { "kinds": ["set"], "network": "ingest" } });
    let record = must(&channel, "watch", watch).await["changes"][0].take();
    assert_eq!((&record["key"], &record["value"]["named"]), (&json!("ingest"), &json!(true)));

    client.delete_shard_set(&ingest).force().await.unwrap();
    assert_eq!(refusal(client.list_routes(Some(&ingest)).await).0, Reason::NotFound);
}
