//! Needs, units, loads and connections, as a heartbeat worker and its operator use them with the JSON of the HTTP API.

use quorate_client::Reason;
use quorate_core::{Key, Load, LoadId, Record, fixtures::partition};
use quorate_testkit::{
    SimCluster,
    internal::{Channel, simulated, until},
};
use serde_json::{Value, json};
use tonic::Code;

use super::heartbeats::{Worker, cluster_with_set, report};
use crate::{
    clients::assert_error,
    raw::{must, send},
};

/// Creates the named set `carts`, whose shards each need one of the pool's two licences.
async fn cluster_with_licences() -> (SimCluster, Channel) {
    let cluster = SimCluster::serving(1).await;
    let channel = Worker::new(&cluster, 1, "operator").channel;
    let pool = json!({ "name": "licences", "units": { "licence": ["l1", "l2"] } });
    must(&channel, "pool/create", pool).await;
    let set =
        json!({ "name": "carts", "named": true, "pool": "licences", "needs": { "licence": 1 } });
    must(&channel, "partition/create-shard-set", set).await;
    (cluster, channel)
}

/// Sends heartbeats until a shard is to be released, and returns that one.
async fn asked_to_release(worker: &mut Worker) -> Value {
    until("a shard is to be released", async || {
        let shards = worker.beat().await["shards"].take();
        shards.as_array().unwrap().iter().find(|shard| shard["release"] == true).cloned()
    })
    .await
}

async fn refused_field(channel: &Channel, method: &str, request: Value) -> String {
    let refusal = send(channel, method, &request).await.unwrap_err();
    assert_error(&refusal, Code::InvalidArgument, Reason::InvalidField).field
}

#[tokio::test(crate = "simulated")]
async fn a_shard_is_listed_with_its_units_once_its_worker_has_the_label_and_the_resource() {
    let (cluster, channel) = cluster_with_licences().await;
    must(&channel, "partition/add-shards", json!({ "name": "carts", "names": ["acme"] })).await;
    let special = json!({
        "name": "carts", "names": ["initech"], "needs": { "gpu": 1 }, "requires": { "disk": "ssd" },
    });
    must(&channel, "partition/add-shards", special).await;

    let mut worker = Worker::new(&cluster, 1, "a").with("resources", json!({ "gpu": [7] }));
    let acme = worker.own(1).await.remove(0);
    assert_eq!(acme["units"], json!({ "licence": ["l1"] }));
    assert_eq!(worker.beat().await["shards"], json!([acme]));

    let mut worker = worker.with("labels", json!({ "disk": "ssd" }));
    let shards = worker.own(2).await;
    assert_eq!(shards[0], acme);
    assert_eq!(shards[1]["units"], json!({ "gpu": ["7"], "licence": ["l2"] }));
    let routes = must(&channel, "partition/list-routes", json!({ "network": "carts" })).await;
    assert_eq!(routes["routes"][1]["units"], shards[1]["units"]);
}

#[tokio::test(crate = "simulated")]
async fn a_worker_that_withdraws_a_unit_releases_only_the_shard_that_has_it() {
    let (cluster, channel) = cluster_with_licences().await;
    let add = json!({ "name": "carts", "names": ["a", "b"], "needs": { "gpu": 1 } });
    must(&channel, "partition/add-shards", add).await;
    let mut worker = Worker::new(&cluster, 1, "a").with("resources", json!({ "gpu": ["0", "1"] }));
    let shards = worker.own(2).await;
    let mut late = worker.clone();

    let spare = json!({ "gpu": [shards[0]["units"]["gpu"][0], "2", "3"] });
    let mut worker = worker.with("resources", spare);
    let asked = asked_to_release(&mut worker).await;
    assert_eq!((&asked["token"], &asked["units"]), (&shards[1]["token"], &shards[1]["units"]));

    // A request from before the change does not bring the unit back.
    late.beat().await;
    let released = worker.report(report(&asked, "released")).await;
    assert_eq!(released["skipped"], json!([]));
    let again = worker.own(2).await;
    assert_eq!(again[0], shards[0]);
    assert_eq!(again[1]["units"], json!({ "gpu": ["2"], "licence": asked["units"]["licence"] }));
}

#[tokio::test(crate = "simulated")]
async fn a_revoked_shard_stays_to_be_released_after_a_failed_save() {
    let cluster = SimCluster::serving(1).await;
    let mut worker = Worker::new(&cluster, 1, "a");
    let channel = worker.channel.clone();
    let tenants = json!({ "batch": {}, "urgent": { "guarantee": { "licence": 1 } } });
    let pool = json!({ "name": "licences", "units": { "licence": ["l1"] }, "tenants": tenants });
    must(&channel, "pool/create", pool).await;
    let set = json!({
        "name": "carts", "count": 1, "pool": "licences", "tenant": "batch", "needs": { "licence": 1 },
    });
    must(&channel, "partition/create-shard-set", set).await;
    worker.own(1).await;

    let session = must(&channel, "session/open", json!({ "ttl_ms": 600_000 })).await;
    let request = json!({ "pool": "licences", "tenant": "urgent", "amount": { "licence": 1 } });
    must(&channel, "pool/enqueue", json!({ "session": session["session"], "request": request }))
        .await;
    let asked = asked_to_release(&mut worker).await;
    assert_eq!(asked["units"], json!({ "licence": ["l1"] }));
    assert_eq!(worker.report(report(&asked, "save_failed")).await["shards"], json!([asked]));

    worker.report(report(&asked, "released")).await;
    assert_eq!(worker.beat().await["shards"], json!([]));
}

#[tokio::test(crate = "simulated")]
async fn loads_and_peers_are_stored_or_skipped_with_a_reason_and_repeating_them_writes_nothing() {
    let (cluster, _client) = cluster_with_set(1).await;
    let mut sender = Worker::new(&cluster, 2, "a")
        .with("labels", json!({ "host": "m7" }))
        .with("capacity", json!(3))
        .with("resources", json!({ "gpu": ["1", "0"], "cpu_millis": 500, "none": 0 }));
    let channel = sender.channel.clone();
    must(&channel, "partition/create-shard-set", json!({ "name": "totals", "count": 1 })).await;
    let mut receiver =
        Worker::new(&cluster, 1, "b").with("set", json!("totals")).with("ttl_ms", json!(600_000));
    let token = receiver.own(1).await[0]["token"].take();
    sender.own(1).await;
    let peer = |token: &Value, seen: &str, value: Value| json!([{ "partition": "totals/0", "token": token, seen: value }]);
    let path = async || {
        let paths = must(&channel, "connection/list-paths", json!({ "network": "carts" })).await;
        paths["paths"][0].clone()
    };

    sender.request["peers"] = peer(&token, "up", json!(true));
    sender.request["loads"] =
        json!([{ "partition": "carts/0", "load": 1250.5 }, { "partition": "carts/9", "load": 1 }]);
    let skipped = sender.beat().await["skipped"].take();
    assert_eq!(skipped[0], "loads[1]: carts/9 is not owned by this worker");
    assert!(skipped[1].as_str().unwrap().contains("quorate shards connect"), "{skipped}");

    let edge = json!({ "from": "carts", "to": "totals" });
    assert_eq!(must(&channel, "partition/connect-shards", edge.clone()).await["changed"], true);
    assert_eq!(must(&channel, "partition/connect-shards", edge.clone()).await["changed"], false);
    let set = must(&channel, "partition/get-shard-set", json!({ "name": "carts" })).await;
    assert_eq!(set["shard_set"]["sends_to"], json!(["totals"]));

    sender.request["peers"] = peer(&Value::Null, "broken", json!("no owner"));
    assert!(sender.beat().await["skipped"][1].as_str().unwrap().contains("token 0"));
    assert_eq!(path().await["state"], "unknown");
    sender.request["peers"] =
        peer(&token, "broken", json!(format!("refused\n{}", "ä".repeat(200))));
    sender.beat().await;
    let broken = path().await;
    assert_eq!(broken["state"], "broken");
    assert!(broken["error"].as_str().unwrap().starts_with("refused ä"), "{broken}");
    sender.request["peers"] = peer(&token, "up", json!(true));
    sender.beat().await;
    assert_eq!(path().await["state"], "up");

    let view = || cluster.node(1).coordinator().view();
    let key = Key::load(&LoadId::Partition(partition("carts/0")));
    let load = Record::Load(Load::from_number(1250.5).unwrap());
    until("the load is stored", async || {
        sender.beat().await;
        view().state.get(&key).is_some_and(|record| record.value == load)
    })
    .await;
    let before = view().index;
    for _ in 0..10 {
        sender.beat().await;
    }
    assert_eq!(view().index, before);

    assert_eq!(must(&channel, "partition/disconnect-shards", edge).await["changed"], true);
    assert_eq!(path().await, Value::Null);
}

#[tokio::test(crate = "simulated")]
async fn needs_are_updated_per_key_and_a_shards_own_are_replaced_only_when_given() {
    let (_cluster, channel) = cluster_with_licences().await;
    let change = json!({ "name": "carts", "needs": { "gpu": 2 }, "requires": { "disk": "ssd" } });
    let set = must(&channel, "partition/update-shard-set", change).await["shard_set"].take();
    assert_eq!(
        json!([set["needs"], set["requires"], set["pool"]]),
        json!([{ "gpu": 2, "licence": 1 }, { "disk": "ssd" }, "licences"])
    );
    let change = json!({ "name": "carts", "needs": { "licence": 0 }, "requires": { "disk": "" }, "pool": "" });
    let set = must(&channel, "partition/update-shard-set", change).await["shard_set"].take();
    assert_eq!(json!([set["needs"], set["requires"], set["pool"]]), json!([{ "gpu": 2 }, {}, ""]));
    let other = json!({ "name": "carts", "named": true, "needs": { "gpu": 1 } });
    let refusal = send(&channel, "partition/create-shard-set", &other).await.unwrap_err();
    assert_error(&refusal, Code::AlreadyExists, Reason::AlreadyExists);

    for (mut request, added, updated) in [
        (json!({ "names": ["a"] }), json!(["a"]), json!([])),
        (json!({ "names": ["a", "b"], "needs": { "gpu": 1 } }), json!(["b"]), json!(["a"])),
        (json!({ "names": ["a", "b"], "needs": { "gpu": 1 } }), json!([]), json!([])),
        (json!({ "names": ["a", "b"] }), json!([]), json!([])),
        (json!({ "names": ["b"], "reset_needs": true }), json!([]), json!(["b"])),
    ] {
        request["name"] = json!("carts");
        let response = must(&channel, "partition/add-shards", request.clone()).await;
        assert_eq!((&response["added"], &response["updated"]), (&added, &updated), "{request}");
    }
    let all = json!({ "selector": { "kind": "partition_needs", "prefix": "" } });
    let own = must(&channel, "store/range", all).await;
    assert_eq!(own["count"], 1);
    assert_eq!(own["records"][0]["value"]["needs"], json!({ "gpu": 1 }));
}

#[tokio::test(crate = "simulated")]
async fn bad_needs_edges_pins_and_drains_are_refused_with_their_field() {
    let (cluster, channel) = cluster_with_licences().await;
    let revision = || cluster.node(1).coordinator().view().state.revision();
    let before = revision();
    let add = |field: &str, value: Value| json!({ "name": "carts", "names": ["a"], field: value });
    for (method, request, field) in [
        ("partition/add-shards", add("needs", json!({ "a b": 1 })), "needs"),
        ("partition/add-shards", add("needs", json!({ "shards": 2 })), "needs"),
        ("partition/add-shards", add("requires", json!({ "quorate.sets": "1" })), "requires"),
        ("partition/update-shard-set", json!({ "name": "carts", "pool": "a b" }), "pool"),
        ("partition/connect-shards", json!({ "from": "carts" }), "to"),
        (
            "ownership/pin",
            json!({ "partitions": ["carts/a", "carts/b"], "alone": true }),
            "partitions",
        ),
        (
            "ownership/pin",
            json!({ "partitions": ["carts/a"], "alone": true, "unpin": true }),
            "alone",
        ),
        ("worker/drain", json!({ "name": "carts.a", "labels": { "host": "m7" } }), "name"),
    ] {
        assert_eq!(refused_field(&channel, method, request).await, field);
    }
    assert_eq!(revision(), before);
}

#[tokio::test(crate = "simulated")]
async fn a_drain_by_label_takes_all_workers_of_a_machine_and_counts_none_of_them_as_room() {
    let (cluster, _client) = cluster_with_set(2).await;
    let on = |host: &str, name: &str| {
        Worker::new(&cluster, 1, name)
            .with("labels", json!({ "host": host }))
            .with("capacity", json!(2))
    };
    let mut first = on("m7", "a");
    first.own(2).await;
    let channel = first.channel.clone();
    let mut second = on("m7", "b");
    second.beat().await;
    let joined = tokio::spawn(async move { second.beat().await });
    let states = async || {
        let workers = must(&channel, "worker/list", json!({})).await["workers"].take();
        workers.as_array().unwrap().iter().map(|worker| worker["state"].clone()).collect::<Value>()
    };
    until("both have registered", async || states().await == json!(["active", "active"])).await;

    let unknown = json!({ "labels": { "host": "m7", "rack": "r1" } });
    let refusal = send(&channel, "worker/drain", &unknown).await.unwrap_err();
    assert_eq!(assert_error(&refusal, Code::NotFound, Reason::NotFound).field, "labels");
    let drained = must(&channel, "worker/drain", json!({ "labels": { "host": "m7" } })).await;
    assert_eq!(
        json!([drained["workers"], drained["releasing"], drained["without_room"]]),
        json!([["carts.a", "carts.b"], 2, 2])
    );
    assert_eq!(states().await, json!(["draining", "draining"]));

    must(&channel, "worker/drain", json!({ "labels": { "host": "m7" }, "undrain": true })).await;
    assert_eq!(states().await, json!(["active", "active"]));
    joined.abort();
}

#[tokio::test(crate = "simulated")]
async fn a_shard_that_is_pinned_alone_keeps_its_owner_and_the_others_move_away() {
    let (cluster, _client) = cluster_with_set(3).await;
    let mut first = Worker::new(&cluster, 1, "a");
    let noisy = first.own(3).await.remove(0);
    let pin = json!({ "partitions": ["carts/0"], "alone": true });
    assert_eq!(must(&first.channel, "ownership/pin", pin).await["changed"], 1);

    let mut second = Worker::new(&cluster, 1, "b");
    let release = async {
        for _ in 0..2 {
            let asked = asked_to_release(&mut first).await;
            first.report(report(&asked, "released")).await;
        }
    };
    tokio::join!(release, second.own(2));
    assert_eq!(first.beat().await["shards"], json!([noisy]));
}

#[tokio::test(crate = "simulated")]
async fn a_worker_with_a_session_registers_units_and_learns_why_its_reports_are_skipped() {
    let (cluster, _client) = cluster_with_set(1).await;
    let mut receiver = Worker::new(&cluster, 1, "b");
    let token = receiver.own(1).await[0]["token"].take();
    let channel = receiver.channel;
    let set = json!({ "name": "ingest", "count": 1, "needs": { "gpu": 1 } });
    must(&channel, "partition/create-shard-set", set).await;

    let session =
        must(&channel, "session/open", json!({ "ttl_ms": 600_000 })).await["session"].take();
    let registration = json!({
        "name": "ingest.a", "session": session, "address": "a:1", "units": { "gpu": ["0"] },
        "labels": { "shards:ingest": "1", "quorate.sets": "1", "component:shard": "known" },
    });
    must(&channel, "worker/register", registration).await;
    until("its shard has the unit", async || {
        let routes = must(&channel, "partition/list-routes", json!({ "network": "ingest" })).await;
        routes["routes"][0]["units"] == json!({ "gpu": ["0"] })
    })
    .await;

    let link = json!({ "from": "ingest.a", "to": "carts.b", "epoch": "0.1", "up": true });
    let links = json!({ "session": session, "reports": [link] });
    assert!(must(&channel, "holder/report-links", links).await["skipped"][0].is_string());
    let peers = json!({ "session": session, "peers": [{ "partition": "carts/0", "token": token, "up": true }] });
    assert!(must(&channel, "holder/report-peers", peers.clone()).await["skipped"][0].is_string());

    must(&channel, "partition/connect-shards", json!({ "from": "ingest/0", "to": "carts" })).await;
    let stored = must(&channel, "holder/report-peers", peers.clone()).await;
    assert_eq!(stored["skipped"], json!([]));
    let paths = must(&channel, "connection/list-paths", json!({ "network": "ingest" })).await;
    assert_eq!(paths["paths"][0]["state"], "up");
    let repeated = must(&channel, "holder/report-peers", peers.clone()).await;
    assert_eq!(repeated["log_index"], paths["log_index"]);

    must(&channel, "session/close", json!({ "session": session })).await;
    let refusal = send(&channel, "holder/report-peers", &peers).await.unwrap_err();
    assert!(refusal.message().contains("has ended"), "{refusal}");
}
