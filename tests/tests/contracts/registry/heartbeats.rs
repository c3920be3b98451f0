//! `PartitionService.Heartbeat`, called with the JSON of the HTTP API. `quorate-testkit` has its test under faults.

use std::time::Duration;

use quorate_client::{Client, Reason, registry::shard_sets::ShardSetOptions};
use quorate_core::{
    ApplyNetwork, Command, Key, MemberId, RegisterWorker,
    fixtures::{name, partition},
    internal::shard_set::{SETS_LABEL, ShardSet, former},
};
use quorate_testkit::{
    SimCluster,
    internal::{Channel, simulated, until},
};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::{
    clients::assert_error,
    commands::{done, until_state},
    common::{cluster_before_upgrade, least_visits, upgrade},
    raw::{must, send},
};

const METHOD: &str = "partition/heartbeat";

/// A worker whose test decides what it sends.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) channel: Channel,
    pub(super) request: Value,
}

impl Worker {
    pub(super) fn new(cluster: &SimCluster, member: u64, name: &str) -> Self {
        Self {
            channel: cluster.channel(MemberId(member)),
            request: json!({ "set": "carts", "name": name }),
        }
    }

    pub(super) fn with(mut self, field: &str, value: Value) -> Self {
        self.request[field] = value;
        self
    }

    pub(super) async fn beat(&mut self) -> Value {
        self.report(json!([])).await
    }

    pub(super) async fn report(&mut self, reports: Value) -> Value {
        let response =
            must(&self.channel, METHOD, self.clone().with("reports", reports).request).await;
        self.request["cursor"] = response["cursor"].clone();
        response
    }

    async fn refusal(&self) -> Status {
        send(&self.channel, METHOD, &self.request).await.unwrap_err()
    }

    /// Sends heartbeats until it owns this many shards, and returns them.
    pub(super) async fn own(&mut self, count: usize) -> Vec<Value> {
        until("the worker owns its shards", async || {
            let shards = self.beat().await["shards"].as_array().unwrap().clone();
            (shards.len() == count).then_some(shards)
        })
        .await
    }
}

pub(super) fn report(shard: &Value, event: &str) -> Value {
    json!({ "partition": shard["partition"], "token": shard["token"], "type": event })
}

pub(super) async fn cluster_with_set(shards: u32) -> (SimCluster, Client) {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    client.create_shard_set(&name("carts"), shards, ShardSetOptions::default()).await.unwrap();
    (cluster, client)
}

#[tokio::test(crate = "simulated")]
async fn an_idle_worker_waits_and_writes_nothing_but_learns_of_a_change_immediately() {
    let (cluster, client) = cluster_with_set(2).await;
    let mut worker = Worker::new(&cluster, 2, "a").with("reports_serving", json!(true));
    let shards = worker.own(2).await;
    assert_eq!(client.get_shard_set(&name("carts")).await.unwrap().value.loading, 2);
    let serving: Value = shards.iter().map(|shard| report(shard, "serving")).collect();
    assert_eq!(worker.report(serving.clone()).await["shards"][1]["loading"], false);

    let log_index = || cluster.node(1).coordinator().view().index;
    worker.beat().await;
    let (before, began) = (log_index(), Instant::now());
    for _ in 0..15 {
        assert_eq!(worker.report(serving.clone()).await["valid_for_ms"], 9_000);
    }
    assert_eq!(log_index(), before);
    assert!((29..=30).contains(&began.elapsed().as_secs()), "each call is held for 2 s");

    // A move needs a worker with room. Balancing waits for a second before it gives that worker a share.
    let mut other = Worker::new(&cluster, 1, "b");
    other.beat().await;
    let joined = tokio::spawn(async move { other.beat().await });
    until("it has registered", async || client.list_workers().await.unwrap().value.len() == 2)
        .await;

    let began = Instant::now();
    let (response, moved) = tokio::join!(
        worker.beat(),
        client.move_partitions(vec![partition("carts/0")], None).into_future()
    );
    moved.unwrap();
    assert_eq!(response["shards"][0]["release"], true);
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    joined.abort();
}

#[tokio::test(crate = "simulated")]
async fn a_repeated_report_does_not_answer_a_later_request_to_release() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut owner = Worker::new(&cluster, 1, "a");
    owner.own(1).await;
    let mut other = Worker::new(&cluster, 2, "b");
    other.beat().await;
    other.beat().await;
    let move_to = async |worker: &str| {
        client.move_partitions(vec![partition("carts/0")], Some(&name(worker))).await.unwrap();
    };
    let answer = |response: Value, event: &str| {
        let mut answer = report(&response["shards"][0], event);
        answer["release_id"] = response["shards"][0]["release_id"].clone();
        answer
    };

    move_to("carts.b").await;
    let asked = owner.beat().await;
    let first = json!([answer(asked.clone(), "released"), answer(asked, "save_failed")]);
    move_to("carts.a").await;
    assert_eq!(owner.report(first.clone()).await["shards"][0]["release"], false);

    // The worker has resumed its work, and its cursor comes to cover the second request.
    move_to("carts.b").await;
    owner.report(first.clone()).await;
    let asked = owner.report(first).await;
    assert_eq!(asked["shards"][0]["release"], true, "{asked}");
    assert!(asked["skipped"][0].as_str().unwrap().contains("release_id"), "{asked}");

    assert_eq!(owner.report(answer(asked, "released")).await["shards"], json!([]));
}

#[tokio::test(crate = "simulated")]
async fn a_drain_and_a_cordon_report_what_has_no_room_and_release_it_only_by_force() {
    for method in ["worker/drain", "ownership/cordon"] {
        let (cluster, _client) = cluster_with_set(2).await;
        let mut worker = Worker::new(&cluster, 1, "a");
        let shards = worker.own(2).await;

        let response = must(&worker.channel, method, json!({ "name": "carts.a" })).await;
        assert_eq!(response["without_room"], 2, "{response}");
        for _ in 0..5 {
            assert_eq!(worker.beat().await["shards"], json!(shards));
        }

        must(&worker.channel, method, json!({ "name": "carts.a", "force": true })).await;
        until("it is asked", async || worker.beat().await["shards"][0]["release"] == true).await;
    }
}

#[tokio::test(crate = "simulated")]
async fn a_wrong_late_or_foreign_report_releases_nothing() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut owner = Worker::new(&cluster, 1, "a");
    let shard = owner.own(1).await.remove(0);
    let mut other = Worker::new(&cluster, 2, "b");
    other.beat().await;
    other.beat().await;
    let move_to = async |worker: &str| {
        client.move_partitions(vec![partition("carts/0")], Some(&name(worker))).await.unwrap();
    };
    let released = report(&shard, "released");

    let unasked = owner.report(released.clone()).await;
    assert!(unasked["skipped"][0].as_str().unwrap().contains("not to be released"), "{unasked}");

    move_to("carts.b").await;
    assert_eq!(owner.beat().await["shards"][0]["release"], true);
    let mut late = owner.clone();
    let mut wrong_token = released.clone();
    wrong_token["token"] = json!(1);
    owner.report(wrong_token).await;
    other.report(json!([released, report(&shard, "failed")])).await;

    // The request is withdrawn, the owner serves again, and is asked again. Then its first report arrives.
    move_to("carts.a").await;
    assert_eq!(owner.beat().await["shards"], json!([shard]));
    move_to("carts.b").await;
    late.report(released.clone()).await;
    assert_eq!(owner.beat().await["shards"][0]["token"], shard["token"]);

    assert_eq!(owner.report(released).await["shards"], json!([]));
    let next = other.own(1).await.remove(0);
    let write = |shard: &Value| {
        let fenced = client
            .transaction()
            .guard_token(partition("carts/0"), shard["token"].as_i64().unwrap());
        fenced.put("key", "value").commit()
    };
    assert_eq!(write(&shard).await.unwrap_err().reason(), Some(Reason::StaleEpoch));
    write(&next).await.unwrap();
}

#[tokio::test(crate = "simulated")]
async fn bad_input_is_refused_with_its_field_and_opens_no_session() {
    let (cluster, _client) = cluster_with_set(2).await;
    let sessions = || cluster.node(1).coordinator().view().state.sessions().len();
    let before = sessions();
    let released = |partition: &str, token: i64| json!([{ "partition": partition, "token": token, "type": "released" }]);
    let load = |partition: &str, load: Value| json!([{ "partition": partition, "load": load }]);
    let many_labels: Map<_, _> = (0..65).map(|at| (format!("l{at}"), json!("v"))).collect();
    for (field, value, named) in [
        ("set", json!(""), "set"),
        ("name", json!(""), "name"),
        ("name", json!("n".repeat(256)), "name"),
        ("address", json!("0.0.0.0:80"), "address"),
        ("zone", json!("a\nb"), "zone"),
        ("ttl_ms", json!(1), "ttl_ms"),
        ("cursor", json!("1-2-3"), "cursor"),
        ("reports", released("0", 3), "reports[0].partition"),
        ("reports", released("other/0", 3), "reports[0].partition"),
        ("reports", released("carts/0", 0), "reports[0].token"),
        ("reports", json!([{ "partition": "carts/0", "token": 3 }]), "reports[0].type"),
        ("labels", json!({ "shards:other": "2" }), "labels"),
        ("labels", json!({ "quorate.resizable": "1" }), "labels"),
        ("labels", json!({ "component:x": "known" }), "labels"),
        ("labels", json!({ "": "v" }), "labels"),
        ("labels", many_labels.into(), "labels"),
        ("resources", json!({ "shards": 1 }), "resources"),
        ("resources", json!({ "no name": 1 }), "resources"),
        ("resources", json!({ "gpu": ["0", "0"] }), "resources[gpu]"),
        ("resources", json!({ "gpu": ["a b"] }), "resources[gpu]"),
        ("loads", load("other/0", json!(1)), "loads[0].partition"),
        ("loads", load("carts/0", json!(-1)), "loads[0].load"),
        ("loads", load("carts/0", json!("NaN")), "loads[0].load"),
        ("loads", vec![json!({}); 10_001].into(), "loads"),
        ("peers", json!([{ "partition": "totals", "up": true }]), "peers[0].partition"),
        ("peers", json!([{ "partition": "totals/0", "token": 3, "up": false }]), "peers[0].up"),
        ("peers", vec![json!({}); 10_001].into(), "peers"),
    ] {
        let refusal = Worker::new(&cluster, 1, "a").with(field, value).refusal().await;
        assert_eq!(
            assert_error(&refusal, Code::InvalidArgument, Reason::InvalidField).field,
            named
        );
    }
    let unknown = Worker::new(&cluster, 1, "a").with("set", json!("cart")).refusal().await;
    assert_eq!(assert_error(&unknown, Code::NotFound, Reason::NotFound).field, "set");
    assert_eq!(sessions(), before);

    let mut worker = Worker::new(&cluster, 1, "a");
    worker.own(2).await;
    let renamed = worker.with("name", json!("b")).refusal().await;
    assert_eq!(assert_error(&renamed, Code::InvalidArgument, Reason::InvalidField).field, "cursor");
}

#[tokio::test(crate = "simulated")]
async fn a_second_run_gets_the_name_once_the_first_has_expired_and_the_first_is_told() {
    let (cluster, _client) = cluster_with_set(2).await;
    let mut first = Worker::new(&cluster, 1, "a");
    let old = first.own(2).await;
    let mut second = Worker::new(&cluster, 2, "a");
    second.beat().await;
    for _ in 0..4 {
        let refusal = second.refusal().await;
        assert_eq!(
            assert_error(&refusal, Code::AlreadyExists, Reason::AlreadyExists).field,
            "name"
        );
        sleep(Duration::from_secs(2)).await;
    }

    sleep(Duration::from_secs(2)).await;
    let new = second.own(2).await;
    assert!(new[0]["token"].as_i64() > old[0]["token"].as_i64());
    let told = first.beat().await;
    assert_eq!(
        (&told["expired"], &told["shards"], &told["cursor"]),
        (&json!(true), &json!([]), &json!(""))
    );
}

#[tokio::test(crate = "simulated")]
async fn a_worker_hands_off_thousands_of_shards_when_it_leaves_and_no_late_request_revives_it() {
    let (cluster, client) = cluster_with_set(1_500).await;
    let mut worker = Worker::new(&cluster, 3, "a");
    worker.beat().await;
    let mut late = worker.clone();
    worker.own(1_500).await;

    let mut worker = worker.with("leaving", json!(true));
    let asked = worker.beat().await["shards"].as_array().unwrap().clone();
    assert!(asked.len() == 1_500 && asked.iter().all(|shard| shard["release"] == true));
    let released = asked.iter().map(|shard| report(shard, "released")).collect();
    assert_eq!(worker.report(released).await["left"], true);

    assert_eq!(late.beat().await["expired"], true);
    assert_eq!(client.list_workers().await.unwrap().value.len(), 0);
}

#[tokio::test(crate = "simulated")]
async fn a_resizable_worker_follows_a_resize_and_another_is_then_refused() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut worker = Worker::new(&cluster, 1, "a").with("resizable", json!(true));
    assert_eq!(worker.own(1).await[0]["lineage"], json!(["0"]));

    client.resize_shard_set(&name("carts"), 2).await.unwrap();
    let parent = until("the shard is to be released", async || {
        Some(worker.beat().await["shards"][0].clone()).filter(|shard| shard["release"] == true)
    })
    .await;
    assert_eq!(parent["shard_count"], 1);
    worker.report(report(&parent, "released")).await;
    let child = worker.own(2).await.remove(1);
    assert_eq!((&child["shard_count"], &child["lineage"]), (&json!(2), &json!(["1-of-2", "0"])));

    let refusal = Worker::new(&cluster, 1, "b").refusal().await;
    assert!(refusal.message().contains("`resizable`"), "{refusal}");
}

#[tokio::test(crate = "simulated")]
async fn a_worker_releases_the_shards_of_a_deleted_set_and_serves_its_replacement() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut worker = Worker::new(&cluster, 1, "a");
    let old = worker.own(1).await.remove(0);
    client.delete_shard_set(&name("carts")).force().await.unwrap();

    let deleted = worker.beat().await["shards"][0].clone();
    assert!(deleted["release"] == true && deleted["token"] != old["token"], "{deleted}");
    assert_eq!(worker.report(report(&deleted, "released")).await["shards"], json!([]));
    assert_error(&worker.refusal().await, Code::NotFound, Reason::NotFound);

    client.create_shard_set(&name("carts"), 3, ShardSetOptions::default()).await.unwrap();
    assert_eq!(worker.own(3).await[2]["shard_count"], 3);
}

#[tokio::test(crate = "simulated")]
async fn a_set_with_other_keys_is_created_only_after_the_deleted_one_is_released() {
    let (cluster, client) = cluster_with_set(4).await;
    let mut worker = Worker::new(&cluster, 1, "a");
    worker.own(4).await;
    client.delete_shard_set(&name("carts")).force().await.unwrap();
    let create =
        async || client.create_shard_set(&name("carts"), 2, ShardSetOptions::default()).await;

    let deleted = worker.beat().await["shards"].as_array().unwrap().clone();
    worker.report(deleted[..3].iter().map(|shard| report(shard, "released")).collect()).await;
    let refusal = create().await.unwrap_err();
    assert!(refusal.to_string().contains("carts.a has yet to release carts/3"), "{refusal}");

    let copy = tokio::spawn(cluster.program().connect().shards("carts", 2).serve_at("copy:1"));
    worker.beat().await;
    assert!(!copy.is_finished(), "the library waits for the release");
    worker.report(report(&deleted[3], "released")).await;
    let copy = copy.await.unwrap().unwrap();
    until("the copy owns all shards", async || copy.owned().len() == 2).await;
}

#[tokio::test(crate = "simulated")]
async fn a_drained_worker_that_leaves_is_asked_again_for_what_it_could_not_save() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut worker = Worker::new(&cluster, 1, "a");
    let failed = report(&worker.own(1).await[0], "save_failed");
    client.drain_worker(&name("carts.a")).force().await.unwrap();
    assert_eq!(worker.beat().await["shards"][0]["release"], true);
    assert_eq!(worker.report(failed.clone()).await["shards"][0]["release"], false);

    let mut worker = worker.with("leaving", json!(true));
    assert_eq!(worker.beat().await["shards"][0]["release"], true);
    let shard = worker.report(failed).await["shards"][0].take();
    assert_eq!(shard["release"], true);

    // It takes back its leave, and serves again in a new session.
    let mut worker = worker.with("leaving", json!(false));
    assert_eq!(worker.report(report(&shard, "released")).await["expired"], true);
    assert_eq!(worker.own(1).await[0]["release"], false);
}

#[tokio::test(crate = "simulated")]
async fn a_merged_partition_is_given_back_with_the_cause() {
    let cluster = cluster_before_upgrade().await;
    let client = cluster.client();
    client.create_shard_set(&name("carts"), 2, ShardSetOptions::default()).await.unwrap();
    let mut worker = Worker::new(&cluster, 1, "a");
    worker.own(2).await;

    // A coordinator of 0.6.0 merges the partitions.
    let coordinator = cluster.node(1).coordinator();
    let mut spec = former::spec(&ShardSet::new("carts", 2).unwrap());
    spec.policy.partitions = 1;
    let basis = coordinator.view().state.get(&Key::network(&name("carts"))).map(|it| it.modified);
    let merge = ApplyNetwork { name: name("carts"), spec, assignment: vec![0, 0], basis };
    done(coordinator, Command::ApplyNetwork(merge)).await;

    until("the route shows the cause", async || {
        let shards = worker.beat().await["shards"].as_array().unwrap().clone();
        assert!(shards.iter().all(|shard| shard["release"] == true), "{shards:?}");
        worker.report(shards.iter().map(|shard| report(shard, "released")).collect()).await;
        let routes = client.list_routes(Some(&name("carts"))).await.unwrap().value;
        routes.iter().any(|route| route.error.contains("partitions were merged"))
    })
    .await;
    assert_eq!(client.get_shard_set(&name("carts")).await.unwrap().value.unowned, 2);
}

#[tokio::test(crate = "simulated")]
async fn a_worker_that_an_old_coordinator_registered_keeps_its_tokens_through_the_conversion() {
    let mut cluster = cluster_before_upgrade().await;
    let carts = name("carts");
    cluster.client().create_shard_set(&carts, 2, ShardSetOptions::default()).await.unwrap();
    let mut worker = Worker::new(&cluster, 1, "a").with("capacity", json!(2));
    let shards = worker.own(2).await;

    let coordinator = cluster.node(1).coordinator();
    let mut record = coordinator.view().state.worker(&name("carts.a")).unwrap().as_ref().clone();
    record.labels.remove(SETS_LABEL.0);
    let registration = RegisterWorker {
        name: name("carts.a"),
        session: record.session.unwrap(),
        address: record.address,
        capacity: record.capacity,
        labels: record.labels,
    };
    done(coordinator, Command::RegisterWorker(registration)).await;
    upgrade(&mut cluster).await;

    worker.channel = cluster.channel(MemberId(1));
    assert_eq!(worker.beat().await["shards"], json!(shards));
    until_state(cluster.node(1).coordinator(), |state| state.get(&Key::set(&carts)).is_some())
        .await;
    assert_eq!(worker.beat().await["shards"], json!(shards));
}

#[tokio::test(crate = "simulated")]
async fn a_removed_name_is_listed_for_release_until_that_is_reported_and_no_other_changes() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    let carts = name("carts");
    client.create_named_shard_set(&carts, ShardSetOptions::default()).await.unwrap();
    client.add_shards(&carts, ["eu/größe", "42"]).await.unwrap();
    let mut worker = Worker::new(&cluster, 1, "a");
    let shards = worker.own(2).await;
    let fields = ["name", "shard", "shard_count", "lineage"];
    assert_eq!(json!(fields.map(|field| &shards[0][field])), json!(["42", null, null, ["42"]]));
    assert_eq!(shards[1]["lineage"], json!(["eu%2Fgröße"]));

    client.remove_shards(&carts, ["eu/größe"]).await.unwrap();
    assert_eq!(worker.beat().await["shards"][1]["release"], true);
    let asked = worker.report(report(&shards[1], "save_failed")).await["shards"][1].take();
    assert_eq!((&asked["release"], &asked["token"]), (&json!(true), &shards[1]["token"]));
    let token = asked["token"].as_i64().unwrap();
    let fenced = client.transaction().guard_token(partition("carts/eu/größe"), token);
    fenced.put("saved", "state").commit().await.unwrap();

    // The name returns before its release.
    client.add_shards(&carts, ["eu/größe"]).await.unwrap();
    assert_eq!(worker.beat().await["shards"][1]["release"], true);
    worker.report(report(&asked, "released")).await;
    let again = worker.own(2).await;
    assert_eq!(again[0], shards[0]);
    assert!(again[1]["release"] == false && again[1]["token"].as_i64() > Some(token), "{again:?}");
}

#[tokio::test(crate = "simulated")]
async fn a_worker_of_a_hashed_set_is_refused_by_a_named_set_that_replaces_it() {
    let (cluster, client) = cluster_with_set(1).await;
    let mut worker = Worker::new(&cluster, 1, "a");
    assert_eq!(worker.own(1).await[0]["name"], Value::Null);
    client.delete_shard_set(&name("carts")).force().await.unwrap();
    let deleted = worker.beat().await["shards"][0].take();
    worker.report(report(&deleted, "released")).await;

    client.create_named_shard_set(&name("carts"), ShardSetOptions::default()).await.unwrap();
    let refusal = worker.refusal().await;
    assert!(refusal.message().contains("created again as a named set"), "{refusal}");
}

#[tokio::test(crate = "simulated")]
async fn an_idle_heartbeat_costs_the_same_in_a_large_set_and_reads_its_shards_once() {
    let mut costs = Vec::new();
    for (size, capacity) in [(100, 4), (3_000, 4), (100, 100)] {
        let cluster = SimCluster::serving(1).await;
        let client = cluster.client();
        client.create_shard_set(&name("carts"), size, ShardSetOptions::default()).await.unwrap();
        let mut worker = Worker::new(&cluster, 1, "a").with("capacity", json!(capacity));
        worker.own(capacity).await;
        costs.push(least_visits(async || drop(worker.beat().await)).await);
    }
    assert!(costs[1] <= costs[0] + 10 && costs[2] <= costs[0] + 250, "{costs:?}");
}
