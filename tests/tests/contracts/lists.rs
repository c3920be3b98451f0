//! Lists in pages: the same items as the whole list, at one revision, on any member.

use std::time::Duration;

use quorate_client::{Client, entries, security::Security};
use quorate_core::{KeyRange, Kind, MemberId, Name};
use quorate_node::config::SecurityMode;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::{
    common::{PATIENCE, TestCluster, start_cluster},
    raw::{channel, must, send},
    secured::{ask, client, files_of, grant, of_client, secured_cluster},
};

async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let trying = async {
        loop {
            match attempt().await {
                Some(found) => return found,
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    timeout(6 * PATIENCE, trying).await.expect("success in time")
}

/// Calls a member over HTTP, and retries while it is unavailable.
async fn post(cluster: &TestCluster, member: u64, method: &str, request: &Value) -> Value {
    let node = cluster.node(member);
    let (what, host) = (format!("POST /v1/{method}"), format!("Host: {}", node.metrics_address()));
    eventually(async || {
        let (code, text) =
            ask(node, &Security::default(), &what, &[&host], &request.to_string()).await;
        (![429, 503, 504].contains(&code)).then(|| serde_json::from_str(&text).unwrap())
    })
    .await
}

/// Makes writes that are safe to retry.
struct Writer<'a> {
    cluster: &'a TestCluster,
    session: Value,
    serial: u64,
}

impl Writer<'_> {
    async fn write(&mut self, method: &str, mut request: Value) {
        self.serial += 1;
        request["context"] = json!({ "session": self.session, "serial": self.serial });
        let response = post(self.cluster, 1, method, &request).await;
        assert!(response["error"].is_null(), "{method}: {response}");
    }

    /// Creates one or more of everything. Its network has 12 partitions, so that key order is not numeric order.
    async fn populate(&mut self, name: &str, session: &Value) {
        let id = |at: u32| format!("p{at}");
        let process = |at| json!({ "id": id(at), "component": "c", "parallelism_min": 1, "parallelism_max": 1 });
        let processes: Value = (0..12).map(process).collect();
        let edges: Value = (0..12)
            .map(|at| json!({ "from": id(at), "to": id((at + 1) % 12), "rate": 1 }))
            .collect();
        let spec =
            json!({ "processes": processes, "connections": edges, "policy": { "partitions": 12 } });
        let pool = json!({ "capacity": { "gpu": 1 }, "tenants": { "t": { "weight": 1 } } });
        let holder = json!({ "session": session });
        for (method, request) in [
            ("worker/register", json!({ "name": name, "session": session, "address": "a:1" })),
            ("store/put", json!({ "key": format!("k/{name}"), "session": session })),
            ("resource/put-pool", json!({ "name": name, "pool": pool })),
            (
                "resource/request",
                json!({ "pool": name, "tenant": "t", "amount": { "gpu": 1 }, "holder": holder }),
            ),
            ("network/apply", json!({ "name": name, "spec": spec })),
            ("access/put-role", json!({ "name": name, "role": { "permissions": ["read all"] } })),
        ] {
            self.write(method, request).await;
        }
    }
}

async fn open_session(cluster: &TestCluster) -> Value {
    post(cluster, 1, "session/open", &json!({ "ttl_ms": 600_000 })).await["session"].take()
}

/// Returns a writer, and the session of the workers `a` and `b`, which own all partitions.
async fn populated(cluster: &TestCluster) -> (Writer<'_>, Value) {
    let mut writer = Writer { cluster, session: open_session(cluster).await, serial: 0 };
    let session = open_session(cluster).await;
    for name in ["a", "b"] {
        writer.populate(name, &session).await;
    }
    let loads = ["a/0", "a/1", "b/0"].map(|of| json!({ "of": of, "load_ppm": 500_000 }));
    eventually(async || {
        post(cluster, 1, "worker/report", &json!({ "session": session, "loads": loads })).await;
        let workers = post(cluster, 1, "worker/list", &json!({})).await;
        let owned = [0, 1].map(|at| workers["workers"][at]["partitions"].as_u64().unwrap());
        let loads = post(cluster, 1, "ownership/loads", &json!({})).await;
        (owned[0] + owned[1] == 24 && loads["partitions"][2].is_object()).then_some(())
    })
    .await;
    (writer, session)
}

fn items(response: &Value) -> Vec<Value> {
    assert!(response["error"].is_null(), "{response}");
    response.as_object().unwrap().values().filter_map(Value::as_array).flatten().cloned().collect()
}

/// A listing with one item per page.
struct Listing {
    method: &'static str,
    request: Value,
    first: Value,
    /// The unpaged list at the same revision.
    whole: Vec<Value>,
}

impl Listing {
    async fn start(cluster: &TestCluster, method: &'static str, unpaged: Value) -> Self {
        let mut request = unpaged.clone();
        request["page_size"] = 1.into();
        let (first, whole) = eventually(async || {
            let whole = post(cluster, 1, method, &unpaged).await;
            let first = post(cluster, 1, method, &request).await;
            assert!(whole.get("next_page_token").is_none());
            (first["revision"] == whole["revision"]).then(|| (first, items(&whole)))
        })
        .await;
        assert!(whole.len() > items(&first).len(), "{method} has one page");
        request["page_token"] = first["next_page_token"].clone();
        Self { method, request, first, whole }
    }

    /// Reads the other pages from `members` in turn, and compares the part of each item at `pointer`.
    async fn finish(mut self, cluster: &TestCluster, members: &[u64], pointer: &str) {
        let (mut found, mut members) = (items(&self.first), members.iter().cycle());
        while self.request["page_token"] != "" {
            let page = post(cluster, *members.next().unwrap(), self.method, &self.request).await;
            found.extend(items(&page));
            assert_eq!(page["revision"], self.first["revision"]);
            self.request["page_token"] = page["next_page_token"].clone();
        }
        let [found, whole] = [found, self.whole].map(|items| {
            let mut texts: Vec<_> =
                items.iter().map(|it| it.pointer(pointer).unwrap().to_string()).collect();
            texts.sort();
            texts
        });
        assert_eq!(found, whole, "{}", self.method);
    }
}

fn keys() -> Value {
    json!({ "selector": { "prefix": "k/" } })
}

async fn put_keys(client: &Client, count: u32, bytes: usize) {
    for at in 0..count {
        client.put(format!("k/{at}"), vec![b'v'; bytes]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_keep_their_revision_through_changes_and_a_failover() {
    let mut cluster = start_cluster(3).await;
    let (mut writer, session) = populated(&cluster).await;
    let mut listings = vec![
        Listing::start(&cluster, "store/range", keys()).await,
        Listing::start(&cluster, "partition/list", json!({ "network": "a" })).await,
        Listing::start(&cluster, "connection/list", json!({ "partition": "a/1" })).await,
    ];
    for method in [
        "network/list",
        "partition/list",
        "connection/list",
        "worker/list",
        "session/list",
        "resource/list-pools",
        "resource/list-allocations",
        "ownership/loads",
        "access/list",
    ] {
        listings.push(Listing::start(&cluster, method, json!({})).await);
    }
    writer.populate("c", &open_session(&cluster).await).await;
    writer.write("session/close", json!({ "session": session })).await;
    writer.write("network/delete", json!({ "name": "b" })).await;
    cluster.kill(MemberId(1)).await.unwrap();
    for listing in listings {
        listing.finish(&cluster, &[2, 3], "").await;
    }
    let partitions =
        client(&cluster, Security::default()).list_partitions(None).await.unwrap().value;
    assert!(partitions.len() >= 24 && partitions.is_sorted_by_key(|(id, _)| id));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_without_revisions_have_pages_too() {
    let cluster = start_cluster(1).await;
    let (mut writer, _) = populated(&cluster).await;
    let pinned = json!({ "partitions": ["a/2", "a/10", "b/1"] });
    writer.write("ownership/pin", pinned).await;
    for name in ["x", "y"] {
        writer.write("ownership/cordon", json!({ "name": name })).await;
        writer.write("quota/set", json!({ "prefix": name, "bytes_max": 9 })).await;
    }
    for (method, part) in
        [("ownership/holds", "/partition"), ("ownership/cordons", ""), ("quota/list", "/prefix")]
    {
        Listing::start(&cluster, method, json!({})).await.finish(&cluster, &[1], part).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_outlasts_the_history_and_bad_tokens_are_refused() {
    let (cluster, other) = (start_cluster(3).await, start_cluster(1).await);
    let client = client(&cluster, Security::default());
    client.put_setting(&Name::new("history_bytes_max").unwrap(), "0").await.unwrap();
    put_keys(&client, 4, 1).await;
    let listing = Listing::start(&cluster, "store/range", keys()).await;
    put_keys(&client, 5, 2).await;
    let mut request = listing.request.clone();
    listing.finish(&cluster, &[1], "").await;
    assert_eq!(post(&cluster, 2, "store/range", &request).await["reason"], "COMPACTED");
    assert_eq!(post(&other, 1, "store/range", &request).await["reason"], "WRONG_CLUSTER");
    request["selector"]["prefix"] = "".into();
    assert_eq!(post(&cluster, 1, "store/range", &request).await["field"], "page_token");
    assert_eq!(post(&cluster, 1, "list/page", &json!({})).await["field"], "list");
    cluster.shutdown().await;
    other.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_joins_pages_of_limited_size_while_it_writes() {
    let cluster = start_cluster(1).await;
    let client = client(&cluster, Security::default());
    put_keys(&client, 6, 400_000).await;
    let page = post(&cluster, 1, "list/page", &json!({ "range": keys() })).await;
    assert_eq!(items(&page["range"]).len(), 2);
    let writing = async {
        loop {
            client.put("k/5", "v").await.unwrap();
        }
    };
    let all = tokio::select! {
        all = client.range(entries("k/")).all() => all.unwrap(),
        never = writing => never,
    };
    assert_eq!(all.value.len(), 6);
    assert!(all.value.iter().all(|(_, record)| record.modified <= all.revision()));
    assert_eq!(client.range(entries("k/")).limit(3).all().await.unwrap().value.len(), 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_one_revision_although_its_page_tokens_expire() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "reader"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "reader", &["read keys:k/*"]).await;
    let reader = client(&cluster, of_client(dir.path(), "reader"));
    for (setting, value) in [("history_bytes_max", "0"), ("range_records_max", "1")] {
        admin.put_setting(&Name::new(setting).unwrap(), value).await.unwrap();
    }
    let write = async || {
        let all = (10..70).fold(admin.transaction(), |it, at| it.put(format!("k/{at}"), "v"));
        all.commit().await.unwrap();
    };
    // Other listings take all the states that the coordinator retains.
    let address = cluster.node(1).client_address().to_string();
    let others = channel(address, files_of(dir.path(), "reader")).await;
    for _ in 0..32 {
        write().await;
        must(&others, "list/page", json!({ "range": keys() })).await;
    }
    let writing = async {
        loop {
            write().await;
        }
    };
    let reading = async {
        let all = reader.range(entries("k/")).all().await.unwrap();
        assert_eq!(all.value.len(), 60);
        assert!(all.value.iter().all(|(_, it)| it.modified == all.revision()), "{all:?}");
        let rest = KeyRange::Bounds { kind: Kind::Entry, start: "k/15".into(), end: "k0".into() };
        let some = reader.keys(rest).limit(50).all().await.unwrap();
        assert!(some.value.iter().map(|it| it.0.text()).eq((15..65).map(|at| format!("k/{at}"))));
        assert!(some.value.iter().all(|(_, it)| it.modified == some.revision()), "{some:?}");
    };
    tokio::select! {
        () = reading => {}
        never = writing => never,
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_permission_ends_a_listing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice", "reader"]).await;
    let admin = client(&cluster, of_client(dir.path(), "alice"));
    grant(&admin, "reader", &["read keys:k/*"]).await;
    put_keys(&admin, 3, 1).await;
    let address = cluster.node(1).client_address().to_string();
    let reader = channel(address, files_of(dir.path(), "reader")).await;
    let mut request = json!({ "range": keys(), "page_size": 1 });
    for _ in 0..2 {
        request["page_token"] =
            must(&reader, "list/page", request.clone()).await["next_page_token"].take();
    }
    grant(&admin, "reader", &["read keys:other/*"]).await;
    let refused = send(&reader, "list/page", &request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    cluster.shutdown().await;
}
