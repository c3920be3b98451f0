//! What operators look up: who holds a lock, a folder of keys, the history of a key, and the partitions of a dead worker.

use quorate_core::{MemberId, SessionId, internal::etcd::lease_id};
use quorate_proto::Reason;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};
use serde_json::{Value, json};
use tonic::Code;

use super::lists::{call, open_session, populated};
use crate::{clients::assert_error, raw::send};

/// Reads a list with one item per page, and returns the items of `field`.
async fn paged(cluster: &SimCluster, method: &str, mut request: Value, field: &str) -> Vec<Value> {
    request["page_size"] = 1.into();
    let mut items = Vec::new();
    while request["page_token"] != "" {
        let page = call(cluster, 1, method, &request).await;
        items.extend(page[field].as_array().unwrap().iter().cloned());
        request["page_token"] = page["next_page_token"].clone();
    }
    items
}

/// Returns the given parts of each item.
fn columns(items: &[Value], pointers: &[&str]) -> Value {
    let row = |item: &Value| -> Value {
        pointers.iter().map(|pointer| item.pointer(pointer).cloned().unwrap_or_default()).collect()
    };
    items.iter().map(row).collect()
}

async fn bind(cluster: &SimCluster, key: &str, session: &Value) {
    call(cluster, 1, "store/put", &json!({ "key": key, "session": session })).await;
}

#[tokio::test(crate = "simulated")]
async fn locks_list_their_holder_and_then_their_waiters_in_the_order_of_arrival() {
    let cluster = SimCluster::serving(1).await;
    let mut sessions = Vec::new();
    for name in ["a", "b", "c"] {
        let job = json!({ "host": name, "program": "backup.sh" });
        let open = json!({ "ttl_ms": 600_000, "label": name, "protect": true, "job": job });
        sessions.push(call(&cluster, 1, "session/open", &open).await["session"].take());
    }
    let id = |at: usize| sessions[at].as_str().unwrap();
    let lease = |at: usize| {
        let view = cluster.node(1).coordinator().view();
        lease_id(&view.state, SessionId::parse(id(at)).unwrap())
    };

    let client = cluster.client();
    let own = client.open_session(Default::default()).await.unwrap();
    let held = own.lock_at("lock/x").await.unwrap();
    for at in [2, 0, 1] {
        bind(&cluster, &format!("lock/x/{}/0", id(at)), &sessions[at]).await;
    }
    // A nested lock has a queue of its own, and the last two keys are no locks.
    bind(&cluster, &format!("lock/x/inner/{}/1", id(1)), &sessions[1]).await;
    for at in [1, 0] {
        bind(&cluster, &format!("/etcd/{:x}", lease(at)), &sessions[at]).await;
    }
    bind(&cluster, "online/ab", &sessions[0]).await;
    bind(&cluster, &format!("other/{}/0", id(1)), &sessions[0]).await;

    let all = paged(&cluster, "session/list-locks", json!({}), "contenders").await;
    let shown = ["/lock", "/position", "/etcd", "/session/label", "/session/job/host"];
    let expected = json!([
        ["/etcd", 0, true, "b", "b"],
        ["/etcd", 1, true, "a", "a"],
        ["lock/x", 0, false, "program", null],
        ["lock/x", 1, false, "c", "c"],
        ["lock/x", 2, false, "a", "a"],
        ["lock/x", 3, false, "b", "b"],
        ["lock/x/inner", 0, false, "b", "b"],
    ]);
    assert_eq!(columns(&all, &shown), expected);
    assert_eq!(all[2]["token"], held.epoch().token());

    held.release().await.unwrap();
    let after = call(&cluster, 1, "session/list-locks", &json!({ "prefix": "lock/x/" })).await;
    let holder = &after["contenders"][0];
    assert_eq!((&holder["position"], &holder["session"]["id"]), (&json!(0), &sessions[2]));
    assert!(holder["queued_ms"].is_u64(), "{holder}");

    for (protect, host) in [(true, "a\nb"), (false, "a")] {
        let open = json!({ "ttl_ms": 600_000, "protect": protect, "job": { "host": host } });
        let refused = send(&cluster.channel(MemberId(1)), "session/open", &open).await.unwrap_err();
        let details = assert_error(&refused, Code::InvalidArgument, Reason::InvalidField);
        assert!(details.field.starts_with("job"), "{details:?}");
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_folder_lists_its_keys_exactly_and_no_value_of_its_subfolders() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    let large = (0..120).map(|at| format!("d/large/{at}"));
    let others = ["d", "d/", "d//x", "d/a", "d/a\0", "d/a ", "d/a/x", "d/a/y/z", "d/a0", "d0"];
    for key in large.chain(others.map(str::to_owned)) {
        client.put(key.clone(), key).await.unwrap();
    }

    let request = json!({ "prefix": "d/" });
    let whole = call(&cluster, 1, "store/list-folder", &request).await;
    let items = paged(&cluster, "store/list-folder", request, "items").await;
    assert_eq!(whole["items"], json!(items));
    let expected = json!([
        ["d/", 1, "d/"],
        ["d//", 1, null],
        ["d/a", 1, "d/a"],
        ["d/a\0", 1, "d/a\0"],
        ["d/a ", 1, "d/a "],
        ["d/a/", 2, null],
        ["d/a0", 1, "d/a0"],
        ["d/large/", 100, null],
    ]);
    assert_eq!(columns(&items, &["/key", "/keys", "/record/value"]), expected);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn the_history_of_a_key_has_only_its_own_changes_newest_first() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    client.put("k", "one").await.unwrap();
    client.put("k ", "another key").await.unwrap();
    client.put("k", vec![0xff]).reason("binary").await.unwrap();
    client.delete("k").await.unwrap();
    client.put("k/below", "another key").await.unwrap();
    client.put("k", "again").await.unwrap();

    let mut request = json!({ "key": "k", "limit": 3 });
    let newer = call(&cluster, 1, "store/history", &request).await;
    request["before_revision"] = newer["changes"][2]["revision"].clone();
    let older = call(&cluster, 1, "store/history", &request).await;
    assert_eq!((&newer["more"], &older["more"]), (&json!(true), &json!(false)));

    let changes = [&newer, &older].map(|page| page["changes"].as_array().unwrap().clone()).concat();
    let expected = json!([
        [true, false, "again", null, ""],
        [false, true, null, "/w==", ""],
        [false, false, null, "/w==", "binary"],
        [true, false, "one", null, ""],
    ]);
    let shown = ["/created", "/deleted", "/value", "/value_base64", "/reason"];
    assert_eq!(columns(&changes, &shown), expected);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_dead_worker_lists_the_partitions_that_it_lost_with_their_new_owners() {
    let cluster = SimCluster::serving(1).await;
    let session = populated(&cluster).await;
    let request = json!({ "former_owner": "a" });
    let alive = call(&cluster, 1, "partition/list-routes", &request).await;
    assert_eq!((&alive["lost_revision"], &alive["routes"]), (&json!(0), &json!([])));

    let had = paged(&cluster, "partition/list-routes", json!({ "worker": "a" }), "routes").await;
    assert!(had.len() > 1);
    let closed = call(&cluster, 1, "session/close", &json!({ "session": session })).await;
    let register =
        json!({ "name": "c", "session": open_session(&cluster).await, "address": "a:1" });
    call(&cluster, 1, "worker/register", &register).await;
    let lost = until("the new worker owns them", async || {
        let lost = call(&cluster, 1, "partition/list-routes", &request).await;
        let routes = lost["routes"].as_array().unwrap();
        routes.iter().all(|route| route["owner"]["worker"] == "c").then_some(lost.clone())
    })
    .await;

    assert_eq!(lost["lost_revision"], closed["revision"]);
    assert!(lost["lost_ms"].as_u64() > Some(0));
    let former = paged(&cluster, "partition/list-routes", request, "former_routes").await;
    let shown = ["/partition", "/owner/worker", "/token"];
    assert_eq!(columns(&former, &shown), columns(&had, &shown));
    for (at, before) in had.iter().enumerate() {
        let now = &lost["routes"][at];
        assert_eq!(now["partition"], before["partition"]);
        assert!(now["token"].as_i64() > before["token"].as_i64());
    }

    let unknown = json!({ "former_owner": "nobody" });
    let refused = send(&cluster.channel(MemberId(1)), "partition/list-routes", &unknown).await;
    assert_error(&refused.unwrap_err(), Code::NotFound, Reason::NotFound);
    cluster.shutdown().await;
}
