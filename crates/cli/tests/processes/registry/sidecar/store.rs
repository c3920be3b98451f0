//! The program's `get` and `transaction` lines.

use quorate_client::{Client, ClientConfig};
use quorate_core::SessionId;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{operate, owner_and_standby, rig::Scripted};
use crate::harness::{Cluster, signal};

/// Sends an event back as a request with these fields, and returns the result.
#[track_caller]
fn call(program: &Scripted, kind: &str, event: &Value, fields: &Value) -> Value {
    let mut request = event.clone();
    request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    request["id"] = json!([kind, 1]);
    program.reply(kind, request);
    let result = program.receives("result");
    assert_eq!(result["id"], json!([kind, 1]));
    result
}

#[track_caller]
fn assert_refused(result: &Value, reason: &str) {
    assert_eq!([&result["reason"], &result["outcome"]], [reason, "NOT_APPLIED"], "{result}");
}

#[test]
#[ignore = "slow"]
fn requests_succeed_only_in_the_current_epoch() {
    let cluster = Cluster::start();
    let (a, b) = owner_and_standby(&cluster, "");
    let (key, put) = (json!({"key": "k"}), |it| json!([{"put": {"key": "k", "value": it}}]));
    operate(&cluster, "partition move s/0 --to s.b");
    let old = a.receives("leaving");
    let absent = json!({"type": "result", "id": ["get", 1], "value": null, "modified": null});
    assert_eq!(call(&a, "get", &old, &key), absent);
    let saved = call(&a, "transaction", &old, &json!({"success": put("saved")}));
    assert_eq!(saved["succeeded"], true, "{saved}");
    a.reply("released", old.clone());

    let (new, late) = (b.receives("gained"), json!({"success": put("late")}));
    for program in [&a, &b] {
        assert_refused(&call(program, "transaction", &old, &late), "STALE_EPOCH");
        assert_refused(&call(program, "get", &old, &key), "STALE_EPOCH");
    }
    let by_token =
        |event: &Value| json!({"partition": "s/0", "token": event["token"].as_i64().unwrap()});
    assert_refused(&call(&b, "transaction", &by_token(&old), &late), "STALE_EPOCH");
    assert_eq!(call(&b, "get", &by_token(&new), &key)["value"], "saved");
    let misspelled = json!({"precondition": [], "success": put("late")});
    assert_refused(&call(&b, "transaction", &new, &misspelled), "INVALID_FIELD");
    let create = json!({
        "preconditions": [{"target": "k", "absent": true}],
        "success": put("late"),
        "failure": [{"get": {"selector": "k"}}],
    });
    let created = call(&b, "transaction", &new, &create);
    assert_eq!(created["succeeded"], false, "{created}");
    assert_eq!(created["results"][0]["get"]["records"][0]["value"], "saved");
    let found = call(&b, "get", &new, &key);
    assert_eq!((&found["value"], &found["modified"]), (&json!("saved"), &saved["revision"]));
}

#[test]
#[ignore = "slow"]
fn a_release_waits_for_the_transactions_before_it() {
    let cluster = Cluster::start();
    let (a, b) = owner_and_standby(&cluster, "");
    operate(&cluster, "partition move s/0 --to s.b");
    let leaving = a.receives("leaving");

    // More than the client sends at once, so the last ones are still queued at the release.
    const WRITES: usize = 500;
    for id in 0..WRITES {
        let mut request = leaving.clone();
        request["id"] = id.into();
        request["success"] = json!([{"put": {"key": format!("k{id}"), "value": "saved"}}]);
        a.reply("transaction", request);
    }
    a.reply("released", leaving);

    for _ in 0..WRITES {
        let result = a.receives("result");
        assert_eq!(result["succeeded"], true, "{result}");
    }
    let last = json!({"key": format!("k{}", WRITES - 1)});
    assert_eq!(call(&b, "get", &b.receives("gained"), &last)["value"], "saved");
}

#[test]
#[ignore = "slow"]
fn a_transaction_that_fails_after_the_release_is_reported_as_lost_state() {
    let cluster = Cluster::start();
    let mut a = stop_with_a_pending_save(&cluster, "--ttl 90s");
    let result = a.receives("result");
    signal(cluster.running.child.id(), Signal::CONT);

    assert!(result["error"].is_string(), "{result}");
    a.sidecar.exits(1, "the state of s/0 is lost: a transaction failed after `released`");
}

#[test]
#[ignore = "slow"]
fn a_transaction_that_outlasts_the_session_is_reported_as_lost_state() {
    let cluster = Cluster::start();
    let mut a = stop_with_a_pending_save(&cluster, "--ttl 10s");
    until_blocking("the loss is logged", || a.sidecar.log().contains("state is lost"));
    signal(cluster.running.child.id(), Signal::CONT);

    a.sidecar.exits(1, "the state of s/0 is lost: its ownership ended before");
}

/// Stops a sidecar and pauses the cluster. Its program then saves, and replies `released` without waiting for the result.
fn stop_with_a_pending_save(cluster: &Cluster, flags: &str) -> Scripted {
    let a = Scripted::start(cluster, &format!("s --shards 1 --name a {flags}"));
    a.receives("gained");
    a.sidecar.signal(Signal::TERM);
    let leaving = a.receives("leaving");
    signal(cluster.running.child.id(), Signal::STOP);

    let mut save = leaving.clone();
    save["id"] = 1.into();
    save["success"] = json!([{"put": {"key": "k", "value": "unsaved"}}]);
    a.reply("transaction", save);
    a.reply("released", leaving);
    a
}

#[test]
#[ignore = "slow"]
fn the_cluster_fences_a_transaction_that_the_sidecar_still_accepts() {
    let cluster = Cluster::start();
    let (a, b) = owner_and_standby(&cluster, "");
    let workers = cluster.json(&["worker", "list"]);
    let session = &workers.iter().find(|it| it["name"] == "s.a").unwrap()["session"];
    let session = SessionId::parse(session.as_str().unwrap()).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = ClientConfig::new(cluster.endpoints.split(',')).with_timeout(DEADLINE);
        Client::new(config).unwrap().end_session(session).await.unwrap();
    });
    b.receives("gained");
    let late = json!({"success": [{"put": {"key": "k", "value": "late"}}]});
    assert_refused(&call(&a, "transaction", &a.receives("lost"), &late), "STALE_EPOCH");
}
