//! Metrics, health and calls over HTTP.

use quorate_client::access::security::{Files, Security};
use quorate_core::{AccountName, MemberId, Name, Role, Token};
use quorate_node::{Node, config::SecurityMode};
use quorate_testkit::internal::soon;
use quorate_tls::Secret;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use crate::sockets::{
    cluster::{connect, start_cluster},
    secured,
};

/// Gets a path; the status code and the body.
async fn get(node: &Node, path: &str) -> (u16, String) {
    secured::get(node, path, &Security::default(), "").await
}

/// The value of a metric, given with its labels.
pub(crate) async fn metric(node: &Node, name: &str) -> f64 {
    let (code, text) = get(node, "/metrics").await;
    assert_eq!(code, 200);
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {name} in\n{text}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn metrics_count_calls_watches_and_storage_activity() {
    let cluster = start_cluster(3).await;
    let clients = connect(cluster.node(1)).await;
    let mut stream = clients.watch(Default::default()).await.unwrap();
    // A linearizable read, so that the coordinator has applied the founding settings.
    clients.revision().await;
    let records_before = metric(cluster.node(1), "quorate_records").await;
    let mut last = quorate_core::Revision(0);
    for number in 0..10 {
        last = clients.put("k", &number.to_string()).await.unwrap();
    }
    stream.story(last).await;
    clients.put("", "v").await.unwrap_err();
    clients.revision().await;
    let node = cluster.node(1);
    let puts = "quorate_rpc_requests_total{code=\"OK\",method=\"StoreService/Put\"}";
    assert_eq!(metric(node, puts).await, 10.0);
    let bad = "quorate_rpc_requests_total{code=\"INVALID_ARGUMENT\",method=\"StoreService/Put\"}";
    assert_eq!(metric(node, bad).await, 1.0);
    let timed = "quorate_rpc_seconds_count{method=\"StoreService/Put\"}";
    assert_eq!(metric(node, timed).await, 11.0);
    assert_eq!(metric(node, "quorate_watchers").await, 1.0);
    assert_eq!(metric(node, "quorate_watch_changes_sent_total").await, 10.0);
    assert_eq!(metric(node, "quorate_revision").await, last.get() as f64);
    assert_eq!(metric(node, "quorate_records").await, records_before + 1.0);
    assert_eq!(metric(node, "quorate_proposals_pending").await, 0.0);
    assert_eq!(metric(node, "quorate_in_contact").await, 1.0);
    assert!(metric(node, "quorate_storage_barrier_seconds_count").await >= 10.0);
    assert!(metric(node, "quorate_storage_entries_total").await >= 10.0);
    let term = metric(node, "quorate_term").await;
    let mut leaders = 0.0;
    for node in cluster.nodes() {
        assert_eq!(metric(node, "quorate_term").await, term);
        leaders += metric(node, "quorate_role{role=\"leader\"}").await;
    }
    assert_eq!(leaders, 1.0);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_metric_is_named_and_described() {
    let cluster = start_cluster(1).await;
    let (_, text) = get(cluster.node(1), "/metrics").await;
    let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(samples.len() > 40, "{text}");
    for sample in samples {
        assert!(sample.starts_with("quorate_") || sample.starts_with("process_"), "{sample}");
        assert!(sample.rsplit_once(' ').unwrap().1.parse::<f64>().is_ok(), "{sample}");
    }
    let described = text.lines().filter(|line| line.starts_with("# HELP")).count();
    let typed = text.lines().filter(|line| line.starts_with("# TYPE")).count();
    assert_eq!(described, typed);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn ready_and_health_fail_without_a_quorum_and_live_does_not() {
    let mut cluster = start_cluster(3).await;
    for path in ["/live", "/ready", "/health"] {
        assert_eq!(get(cluster.node(1), path).await.0, 200, "{path}");
    }
    assert_eq!(get(cluster.node(1), "/nothing").await.0, 404);
    let (_, health) = get(cluster.node(1), "/health").await;
    for part in ["\"status\":\"serving\"", "\"serving\":true", "\"member_id\":1,", "\"leader_id\":"]
    {
        assert!(health.contains(part), "{health}");
    }

    cluster.stop(MemberId(2)).await.unwrap();
    cluster.stop(MemberId(3)).await.unwrap();
    let mut contact = cluster.node(1).coordinator().in_contact();
    contact.wait_for(|there| !there).await.unwrap();
    assert_eq!(get(cluster.node(1), "/live").await.0, 200);
    assert_eq!(get(cluster.node(1), "/ready").await.0, 503);
    let (code, health) = get(cluster.node(1), "/health").await;
    assert_eq!(code, 503);
    assert!(health.contains("\"status\":\"no quorum\",\"serving\":false"), "{health}");
    cluster.shutdown().await;
}

/// Makes a call; the status code, and the answer or error.
pub(crate) async fn call(
    node: &Node,
    security: &Security,
    path: &str,
    headers: &[&str],
    body: &Value,
) -> (u16, Value) {
    let host = format!("Host: {}", node.metrics_address());
    let headers = [&[host.as_str()], headers].concat();
    let what = format!("POST /v1/{path}");
    let (code, text) = secured::ask(node, security, &what, &headers, &body.to_string()).await;
    (code, serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}")))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_http_api_serves_calls_and_refuses_foreign_origins_and_hosts() {
    let cluster = start_cluster(3).await;
    let (node, plain) = (cluster.node(2), Security::default());
    let put = json!({ "key": "k", "value": "v", "return_previous": true });
    let (code, answer) = call(node, &plain, "store/put", &[], &put).await;
    assert_eq!((code, &answer["member_id"], &answer["previous"]), (200, &json!(2), &json!(null)));
    let (value, revision) = connect(cluster.node(1)).await.get("k", None).await.unwrap();
    assert_eq!((value.as_deref(), answer["revision"].as_u64()), (Some("v"), Some(revision.get())));
    let (_, again) = call(node, &plain, "store/put", &[], &put).await;
    assert_eq!(
        (&again["previous"]["value"], &again["previous"]["version"]),
        (&json!("v"), &json!(1))
    );

    let (code, refused) = call(node, &plain, "store/put", &[], &json!({ "key": "" })).await;
    assert_eq!(
        (code, &refused["reason"], &refused["field"]),
        (400, &json!("INVALID_FIELD"), &json!("key"))
    );
    let (code, none) = call(node, &plain, "network/get", &[], &json!({ "name": "none" })).await;
    assert_eq!((code, &none["outcome"]), (404, &json!("NOT_APPLIED")));
    let foreign = ["Origin: http://evil.example"];
    let (code, refused) = call(node, &plain, "store/put", &foreign, &put).await;
    assert_eq!((code, &refused["reason"]), (403, &json!("PERMISSION_DENIED")));
    let rebound = ["Host: evil.example:7301"];
    let (code, _) = secured::ask(node, &plain, "GET /v1/worker/list", &rebound, "").await;
    assert_eq!((code, secured::ask(node, &plain, "GET /live", &rebound, "").await.0), (403, 200));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn roles_apply_to_the_http_api() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured::secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice"]).await;
    let admin = secured::client(&cluster, secured::of_client(dir.path(), "alice"));
    let (role, web) = (Name::new("orders").unwrap(), AccountName::new("web").unwrap());
    let permissions = ["write keys:orders/*".parse().unwrap()].into();
    admin.put_role(&role, Role { permissions }).await.unwrap();
    admin.put_account(&web, [role.clone()]).await.unwrap();
    let secret = Secret::generate("web").unwrap();
    let token = Token { sha256: secret.sha256(), ends_ms: u64::MAX };
    admin.add_token(&web, &role, token).await.unwrap();

    let node = cluster.node(1);
    let nobody = Security::read(Files { ca: dir.path().join("alice.ca"), own: None }).unwrap();
    let token = format!("Authorization: Bearer {}", &*secret.reveal());
    let put = |key| json!({ "key": key, "value": "v" });
    let codes = [
        call(node, &nobody, "store/put", &[&token], &put("orders/1")).await.0,
        call(node, &nobody, "store/put", &[&token], &put("other")).await.0,
        call(node, &nobody, "store/put", &[], &put("orders/1")).await.0,
        call(node, &secured::of_client(dir.path(), "alice"), "store/put", &[], &put("other"))
            .await
            .0,
    ];
    assert_eq!(codes, [200, 403, 401, 200]);
    // The page is there for everybody: it asks who it is.
    let (code, page) = secured::get(node, "/", &nobody, "").await;
    assert!(code == 200 && page.contains("/page/main.js"), "{page}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_idle_stream_ends_with_an_error_when_its_permission_or_token_is_taken_away() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = secured::secured_cluster(dir.path(), 1, SecurityMode::Tls, &["alice"]).await;
    let admin = secured::client(&cluster, secured::of_client(dir.path(), "alice"));
    let nobody = Security::read(Files { ca: dir.path().join("alice.ca"), own: None }).unwrap();
    let address = cluster.node(1).metrics_address();
    let streams = [
        ("watch", json!({ "filter": { "kinds": ["entry"], "key_prefix": "orders/" } })),
        (
            "watch",
            json!({ "snapshot": true, "resync": true, "filter": { "kinds": ["pool", "grant"] } }),
        ),
        ("cluster/vitals", json!({})),
    ];

    for (status, reason) in [(403, "PERMISSION_DENIED"), (401, "UNAUTHENTICATED")] {
        secured::grant(&admin, "web", &["read keys:orders/*", "read pools", "read members"]).await;
        let id = format!("t{status}");
        let secret = super::access::token(&admin, "web", &id, secured::DAY).await;
        let host = format!("Host: {address}");
        let token = format!("Authorization: Bearer {}", &*secret.reveal());
        let mut readers = Vec::new();
        for (path, request) in &streams {
            let what = format!("POST /v1/{path}");
            let body = request.to_string();
            let stream =
                secured::send_request(address, &nobody, &what, &[&host, &token], &body).await;
            let mut lines = BufReader::new(stream).lines();
            assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
            readers.push(lines);
        }

        if status == 403 {
            secured::grant(&admin, "web", &["read keys:other/*"]).await;
        } else {
            let web = AccountName::new("web").unwrap();
            admin.revoke_token(&web, &Name::new(id.as_str()).unwrap()).await.unwrap();
        }
        for mut lines in readers {
            let last = soon("the error", async {
                while lines.next_line().await.unwrap().expect("an error") != "event: error" {}
                lines.next_line().await.unwrap().unwrap()
            });
            let error: Value = serde_json::from_str(&last.await["data: ".len()..]).unwrap();
            assert_eq!((&error["status"], &error["reason"]), (&json!(status), &json!(reason)));
        }
    }
    cluster.shutdown().await;
}

/// More is written than the socket buffers hold. The reader blocks no writer, and misses nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_slow_reader_gets_every_change_in_order() {
    const CHANGES: usize = 200;
    let cluster = start_cluster(1).await;
    let node = cluster.node(1);
    let mut reader = TcpStream::connect(node.metrics_address()).await.unwrap();
    // Without chunks: the body ends with the connection.
    let request = format!(
        "GET /v1/watch?filter.key_prefix=big/ HTTP/1.0\r\nHost: {}\r\n\r\n",
        node.metrics_address()
    );
    reader.write_all(request.as_bytes()).await.unwrap();
    let mut reader = BufReader::new(reader);
    let mut line = String::new();
    while line != "\r\n" {
        line.clear();
        assert_ne!(
            reader.read_line(&mut line).await.unwrap(),
            0,
            "the answer has no end of its head"
        );
    }
    let (clients, value) = (connect(node).await, "x".repeat(100 << 10));
    for number in 0..CHANGES {
        clients.put(&format!("big/{number}"), &value).await.unwrap();
    }
    let mut found = Vec::new();
    while found.len() < CHANGES {
        line.clear();
        let read = soon("the next line", reader.read_line(&mut line)).await;
        assert_ne!(read.unwrap(), 0, "the stream ended after {} changes", found.len());
        let Some(event) = line.strip_prefix("data: ") else { continue };
        let event: Value = serde_json::from_str(event).unwrap();
        let keys = event["changes"].as_array().unwrap().iter().map(|it| it["key"].to_string());
        found.extend(keys);
    }
    let expected: Vec<_> = (0..CHANGES).map(|number| format!("\"big/{number}\"")).collect();
    assert_eq!(found, expected);
    drop(reader);
    cluster.shutdown().await;
}
