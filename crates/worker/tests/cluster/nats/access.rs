//! Credentials, permissions, TLS, and several servers.

use std::fs;

use async_nats::ConnectOptions;
use quorate_http::internal::tls_config;
use quorate_node::config::ReservedPort;
use serde_json::json;

use super::Server;
use crate::{rig::Rig, secured::DAY};

const FAILING: &str = "source_failing/net/input";
/// What docs/dataflow/nats.md says that a source needs, except to pull messages.
const SOURCE_SUBJECTS: &str = r#""$JS.API.STREAM.INFO.IN", "$JS.API.STREAM.MSG.GET.IN",
    "$JS.API.CONSUMER.CREATE.IN.>", "$JS.API.CONSUMER.DELETE.IN.*""#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn denials_are_reported_and_credentials_are_read_again() {
    let user = |name, more| {
        let publish = format!("publish: [{SOURCE_SUBJECTS}{more}]");
        format!(
            "{{ user: {name}, password: secret, permissions: {{ {publish}, subscribe: \"_INBOX.>\" }} }}"
        )
    };
    let users = [user("ann", ""), user("bob", ", \"$JS.API.CONSUMER.MSG.NEXT.IN.*\"")].join("\n");
    let config = format!("authorization {{ users: [{{ user: test, password: test }}\n{users}] }}");
    let Some(mut server) = Server::stopped(&config) else { return };
    server.options = ConnectOptions::with_user_and_password("test".into(), "test".into());
    server.start().await;
    server.create("IN", json!({})).await;
    server.feed("in.a", 0..10).await;

    let file = server.folder.path().join("user");
    fs::write(&file, "nobody\n").unwrap();
    let broker = format!("broker = {{ username.file = {file:?}, password = 'secret' }}");
    let rig = Rig::with_file(server.source(&broker)).await;
    rig.apply("", &["input", "sink"]).await;
    rig.alerts(FAILING, "authorization violation").await;
    assert!(!rig.alert(FAILING).await.unwrap().contains("secret"));
    fs::write(&file, "ann\n").unwrap();
    rig.reports("Permissions Violation for Publish to \"$JS.API.CONSUMER.MSG.NEXT").await;
    fs::write(&file, "bob\n").unwrap();
    rig.reaches_offset(10).await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_connection_works_with_mutual_tls_a_token_and_a_dead_server_in_the_list() {
    let mut rig = Rig::without_workers().await;
    let files = rig.cluster.pki.issue("broker", "localhost", DAY);
    let (ca, (certificate, key)) = (files.ca, files.own.unwrap());
    let tls =
        format!("cert_file: {certificate:?}, key_file: {key:?}, ca_file: {ca:?}, verify: true");
    let config = format!("tls {{ {tls} }}\nauthorization {{ token: \"a/secret\" }}");
    let Some(mut server) = Server::stopped(&config) else { return rig.cluster.end().await };
    let config = tls_config(Some(&ca), Some((&certificate, &key))).unwrap();
    server.options = ConnectOptions::with_token("a/secret".into()).tls_client_config(config);
    server.start().await;
    for stream in ["IN", "OUT"] {
        server.create(stream, json!({})).await;
    }
    server.feed("in.a", 0..10).await;

    let (dead, address) = (ReservedPort::new().unwrap(), server.port.address());
    let urls = format!("tls://{},tls://a%2Fsecret@{address}", dead.address());
    let tls = format!(
        "broker.ca_file = {ca:?}\nbroker.certificate = {certificate:?}\nbroker.key = {key:?}"
    );
    rig.file = [
        format!("[input]\nsource = {{ nats = '{urls}', stream = 'IN' }}\n{tls}"),
        format!("[untrusting]\nsource = {{ nats = 'tls://a%2Fsecret@{address}', stream = 'IN' }}"),
        format!("{}broker.token = 'a/secret'\n{tls}", server.sink("output")),
    ]
    .join("\n");
    rig.worker("w1");
    let processes = ["input", "output", "untrusting"].map(|it| (it, it));
    rig.cluster.apply("net", &processes, &[("input", "output"), ("untrusting", "output")]).await;
    server.holds("OUT", 10).await;
    rig.alerts("source_failing/net/untrusting", &format!("cannot connect to tls://{address}"))
        .await;
    assert!(!rig.alert("source_failing/net/untrusting").await.unwrap().contains("secret"));
    rig.cluster.end().await;
}
