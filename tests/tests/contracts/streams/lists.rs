//! Paginated lists: the pages hold the same items as the whole list, at one revision, on any member.

use quorate_client::{Client, entries};
use quorate_core::{MemberId, Name};
use quorate_proto::Reason;
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    clients::assert_error,
    raw::{must, send},
};

/// Calls a member with a request in the JSON form of the HTTP API.
pub(super) async fn call(
    cluster: &SimCluster,
    member: u64,
    method: &str,
    request: &Value,
) -> Value {
    must(&cluster.channel(MemberId(member)), method, request.clone()).await
}

/// Creates one or more of everything. The network has 12 partitions, so that key order is not numeric order.
async fn populate(cluster: &SimCluster, name: &str, session: &Value) {
    let id = |at: u32| format!("p{at}");
    let process =
        |at| json!({ "id": id(at), "component": "c", "parallelism_min": 1, "parallelism_max": 1 });
    let processes: Value = (0..12).map(process).collect();
    let edges: Value =
        (0..12).map(|at| json!({ "from": id(at), "to": id((at + 1) % 12), "rate": 1 })).collect();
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
        call(cluster, 1, method, &request).await;
    }
}

pub(super) async fn open_session(cluster: &SimCluster) -> Value {
    call(cluster, 1, "session/open", &json!({ "ttl_ms": 600_000 })).await["session"].take()
}

/// Returns the session of the workers `a` and `b`, which own all partitions.
pub(super) async fn populated(cluster: &SimCluster) -> Value {
    // A second session, so that their list has two pages.
    open_session(cluster).await;
    let session = open_session(cluster).await;
    for name in ["a", "b"] {
        populate(cluster, name, &session).await;
    }
    let loads = ["a/0", "a/1", "b/0"].map(|of| json!({ "of": of, "load_ppm": 500_000 }));
    until("all partitions are owned and the loads are written", async || {
        call(cluster, 1, "worker/report", &json!({ "session": session, "loads": loads })).await;
        let workers = call(cluster, 1, "worker/list", &json!({})).await;
        let owned = [0, 1].map(|at| workers["workers"][at]["partitions"].as_u64().unwrap());
        let loads = call(cluster, 1, "ownership/loads", &json!({})).await;
        owned[0] + owned[1] == 24 && loads["partitions"][2].is_object()
    })
    .await;
    session
}

fn items(response: &Value) -> Vec<Value> {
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
    async fn start(cluster: &SimCluster, method: &'static str, unpaged: Value) -> Self {
        let mut request = unpaged.clone();
        request["page_size"] = 1.into();
        let (first, whole) = until("both reads see the same revision", async || {
            let whole = call(cluster, 1, method, &unpaged).await;
            let first = call(cluster, 1, method, &request).await;
            assert!(whole.get("next_page_token").is_none());
            (first["revision"] == whole["revision"]).then(|| (first, items(&whole)))
        })
        .await;
        assert!(whole.len() > items(&first).len(), "{method} has one page");
        request["page_token"] = first["next_page_token"].clone();
        Self { method, request, first, whole }
    }

    /// Reads the other pages from `members` in turn, and compares the part of each item at `pointer`.
    async fn finish(mut self, cluster: &SimCluster, members: &[u64], pointer: &str) {
        let (mut found, mut members) = (items(&self.first), members.iter().cycle());
        while self.request["page_token"] != "" {
            let page = call(cluster, *members.next().unwrap(), self.method, &self.request).await;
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

pub(crate) fn keys() -> Value {
    json!({ "selector": { "prefix": "k/" } })
}

pub(crate) async fn put_keys(client: &Client, count: u32, bytes: usize) {
    for at in 0..count {
        client.put(format!("k/{at}"), vec![b'v'; bytes]).await.unwrap();
    }
}

#[tokio::test(crate = "simulated")]
async fn listings_keep_their_revision_through_changes_and_a_failover() {
    let mut cluster = SimCluster::serving(3).await;
    let session = populated(&cluster).await;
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
    populate(&cluster, "c", &open_session(&cluster).await).await;
    call(&cluster, 1, "session/close", &json!({ "session": session })).await;
    call(&cluster, 1, "network/delete", &json!({ "name": "b" })).await;
    cluster.crash(MemberId(1));
    cluster.wait_until_serving().await;
    for listing in listings {
        listing.finish(&cluster, &[2, 3], "").await;
    }
    let partitions = cluster.client().list_partitions(None).await.unwrap().value;
    assert!(partitions.len() >= 24 && partitions.is_sorted_by_key(|(id, _)| id));
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn lists_of_holds_cordons_and_quotas_are_paginated() {
    let cluster = SimCluster::serving(1).await;
    populated(&cluster).await;
    let pinned = json!({ "partitions": ["a/2", "a/10", "b/1"] });
    call(&cluster, 1, "ownership/pin", &pinned).await;
    for name in ["x", "y"] {
        call(&cluster, 1, "ownership/cordon", &json!({ "name": name })).await;
        call(&cluster, 1, "quota/set", &json!({ "prefix": name, "bytes_max": 9 })).await;
    }
    for (method, part) in
        [("ownership/holds", "/partition"), ("ownership/cordons", ""), ("quota/list", "/prefix")]
    {
        Listing::start(&cluster, method, json!({})).await.finish(&cluster, &[1], part).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn a_listing_survives_compaction_and_invalid_page_tokens_are_refused() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    // Compacts each revision as soon as there is a newer one.
    client.put_setting(&Name::new("history_bytes_max").unwrap(), "0").await.unwrap();
    put_keys(&client, 4, 1).await;
    let listing = Listing::start(&cluster, "store/range", keys()).await;
    put_keys(&client, 5, 2).await;
    let mut request = listing.request.clone();
    listing.finish(&cluster, &[1], "").await;
    let (first, second) = (cluster.channel(MemberId(1)), cluster.channel(MemberId(2)));
    // Only the member that served the first page has retained its state.
    let compacted = send(&second, "store/range", &request).await.unwrap_err();
    assert_error(&compacted, Code::OutOfRange, Reason::Compacted);
    request["selector"]["prefix"] = "".into();
    for (method, request, field) in
        [("store/range", request, "page_token"), ("list/page", json!({}), "list")]
    {
        let refused = send(&first, method, &request).await.unwrap_err();
        assert_eq!(
            assert_error(&refused, Code::InvalidArgument, Reason::InvalidField).field,
            field
        );
    }
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn the_client_joins_size_limited_pages_at_one_revision_during_writes() {
    let cluster = SimCluster::serving(1).await;
    let client = cluster.client();
    put_keys(&client, 6, 400_000).await;
    let page = call(&cluster, 1, "list/page", &json!({ "range": keys() })).await;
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
