//! A heartbeat worker over HTTP, whose account has only the permissions that the manual lists.

use quorate_node::config::SecurityMode;
use quorate_testkit::internal::until;
use serde_json::{Value, json};

use crate::sockets::secured::{ask, client, grant, of_client, secured_cluster};

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_the_documented_permissions_gets_units_and_reports_loads_and_peers() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "ingest"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "ingest", &["write networks:ingest", "write workers:ingest.a"]).await;
    let post = async |account: &str, method: &str, request: Value| {
        let node = cluster.node(1);
        let host = format!("Host: {}", node.metrics_address());
        let security = of_client(dir.path(), account);
        let what = format!("POST /v1/{method}");
        let (code, body) = ask(node, &security, &what, &[&host], &request.to_string()).await;
        (code, serde_json::from_str::<Value>(&body).unwrap())
    };
    let must = async |account: &str, method: &str, request: Value| {
        let (code, response) = post(account, method, request).await;
        assert_eq!(code, 200, "{method}: {response}");
        response
    };

    let pool = json!({ "name": "licences", "units": { "licence": ["l1", "l2"] } });
    must("alice", "pool/create", pool).await;
    let needs = json!({ "licence": 1, "gpu": 1 });
    let set = json!({ "name": "ingest", "count": 2, "pool": "licences", "needs": needs });
    must("alice", "partition/create-shard-set", set).await;
    let edge = json!({ "from": "ingest", "to": "ingest" });
    assert_eq!(post("ingest", "partition/connect-shards", edge.clone()).await.0, 403);
    must("alice", "partition/connect-shards", edge).await;

    let mut request = json!({
        "set": "ingest", "name": "a", "labels": { "host": "m7" }, "resources": { "gpu": [0, 1], "memory_bytes": 64 },
    });
    let shard = until("it owns both shards", async || {
        let mut response = must("ingest", "partition/heartbeat", request.clone()).await;
        request["cursor"] = response["cursor"].take();
        response["shards"].get(1).cloned()
    })
    .await;
    assert_eq!(shard["units"], json!({ "gpu": ["1"], "licence": ["l2"] }));

    request["labels"]["host"] = json!("m8");
    request["loads"] = json!([{ "partition": "ingest/0", "load": 12.5 }]);
    request["peers"] = json!([{ "partition": "ingest/1", "token": shard["token"], "up": true }]);
    assert_eq!(must("ingest", "partition/heartbeat", request).await["skipped"], json!([]));
    let paths = must("ingest", "connection/list-paths", json!({ "network": "ingest" })).await;
    assert_eq!(paths["paths"][0]["state"], "up");

    // Another account's worker on that machine is neither drained nor named.
    let session = must("alice", "session/open", json!({ "ttl_ms": 600_000 })).await;
    let other = json!({
        "name": "other", "session": session["session"], "address": "a:1", "labels": { "host": "m8" },
    });
    must("alice", "worker/register", other).await;
    let drained = must("ingest", "worker/drain", json!({ "labels": { "host": "m8" } })).await;
    assert_eq!(drained["workers"], json!(["ingest.a"]));
    cluster.shutdown().await;
}
