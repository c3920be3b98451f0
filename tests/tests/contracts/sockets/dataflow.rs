//! Network definitions through the HTTP API.

use quorate_client::access::security::Security;
use quorate_core::{Level, fixtures::name};
use quorate_testkit::internal::until;
use serde_json::{Value, json};

use crate::{
    dataflow::{ENTRY, version},
    sockets::{cluster::start_cluster, http::call, secured},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn http_applies_plans_reads_and_deletes_a_definition() {
    let cluster = start_cluster(1).await;
    let level = || cluster.node(1).coordinator().view().state.level();
    until("the feature level is raised", async || level() == Level::NEWEST).await;
    let plain = Security::default();
    let post =
        async |path: &str, body: &Value| call(cluster.node(1), &plain, path, &[], body).await;
    let client = secured::client(&cluster, plain.clone());
    client.apply_definition(&name("net"), version("v1")).await.unwrap();
    let net = json!({ "name": "net" });
    let (_, found) = post("definition/get", &net).await;
    let expected = json!({
        "dead_letter_overflow": "block",
        "processes": { "a": { "config": "v1", "timeout_ms": 2000 } },
        "connections": { "a": { "b": { "port": "high" } } },
    });
    assert_eq!(found["options"], expected);

    let mut request = json!({ "name": "net", "spec": found["spec"], "options": expected });
    assert_eq!(post("definition/apply", &request).await.1["options_changed"], false);
    for (process, field) in [("a", "options.processes.a.timeout"), ("c", "options.processes.c")] {
        let mut invalid = request.clone();
        let key = if process == "a" { "timeout" } else { "timeout_ms" };
        invalid["options"]["processes"][process][key] = 5.into();
        for path in ["definition/plan", "definition/apply"] {
            let (code, error) = post(path, &invalid).await;
            assert_eq!((code, &error["field"]), (400, &json!(field)), "{error}");
        }
    }
    request["options"]["processes"]["a"]["timeout_ms"] = 5.into();
    assert_eq!(post("definition/plan", &request).await.1["options_changed"], true);
    assert_eq!(client.get(ENTRY).await.unwrap().value.unwrap().version, 1);

    // A retry gets the first response.
    let (_, opened) = post("session/open", &json!({ "ttl_ms": 60_000 })).await;
    request["context"] = json!({ "session": opened["session"], "serial": 1 });
    for _ in 0..2 {
        let (_, applied) = post("definition/apply", &request).await;
        assert_eq!(applied["options_changed"], true, "{applied}");
        assert_eq!(applied["outcome"], "unchanged");
    }
    assert_eq!(post("network/delete", &net).await.0, 200);
    assert!(client.get(ENTRY).await.unwrap().value.is_none());
    assert_eq!(post("definition/get", &net).await.0, 404);
    cluster.shutdown().await;
}
