//! Network definitions over gRPC and HTTP, through the released adapters, and on older clusters.

use std::{path::Path, sync::Arc, time::Instant};

use quorate_client::{
    Client, ClientConfig, Code, Reason,
    definition::NetworkDefinition,
    network_file::{Format, parse_definition, parse_with_options},
    security::Security,
};
use quorate_core::{ApplyOutcome, Level, MemberId, fixtures::name};
use quorate_node::{
    config::{Cluster, Config},
    metrics::Metrics,
    service::{Context, client_routes},
};
use quorate_testkit::{SimCluster, SimOptions};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{service::Routes, transport::Server};

use crate::{
    common::{PATIENCE, TestCluster, restart_all, start_cluster},
    http::call,
    secured,
};

const ENTRY: &str = "networks/net/options";
const FILE: &str = r#"
policy = { dead_letter_overflow = "block" }
processes = [{ id = "a", component = "v1", config = "v1", timeout_ms = "2s" }, { id = "b", component = "x" }]
connections = [{ from = "a", to = "b", port = "high" }]
"#;

fn version(version: &str) -> NetworkDefinition {
    parse_definition(&FILE.replace("v1", version), Format::Toml, Path::new("net.toml")).unwrap()
}

/// A cluster that has reached the newest feature level.
async fn start(size: u64) -> TestCluster {
    let (cluster, deadline) = (start_cluster(size).await, Instant::now() + 3 * PATIENCE);
    while cluster.nodes().any(|node| node.coordinator().view().state.level() < Level::NEWEST) {
        assert!(Instant::now() < deadline, "the feature level was not raised");
        tokio::time::sleep(PATIENCE / 100).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn http_applies_plans_reads_and_deletes_a_definition() {
    let cluster = start(1).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_applies_never_mix_and_survive_a_restart() {
    let mut cluster = start(3).await;
    let (client, net) = (secured::client(&cluster, Security::default()), name("net"));
    let writer = async |label| {
        for _ in 0..10 {
            if let Err(error) = client.apply_definition(&net, version(label)).await {
                assert_eq!(error.reason(), Some(Reason::StalePlan));
            }
            let found = client.get_definition(&net).await.unwrap().value;
            assert_eq!(found.options, version(&found.spec.processes[0].component).options);
        }
    };
    tokio::join!(writer("v1"), writer("v2"), writer("v3"));
    let before = client.get_definition(&net).await.unwrap().value;
    for id in 1..=3 {
        cluster.stop(MemberId(id)).await.unwrap();
    }
    restart_all(&mut cluster).await;
    assert_eq!(client.get_definition(&net).await.unwrap().value, before);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_calls_are_atomic_and_lose_no_newer_option() {
    let cluster = start(1).await;
    let (client, net) = (secured::client(&cluster, Security::default()), name("net"));
    let stored = async || client.get_definition(&net).await.unwrap().value.options;
    client.put(ENTRY, "not JSON").await.unwrap();
    client.apply_network(&net, version("v1").spec).await.unwrap();
    assert!(client.get_definition(&net).await.unwrap_err().message().contains("invalid options"));
    client.apply_definition(&net, version("v1")).await.unwrap();

    let mut options = client.flow_options(&net).await.unwrap();
    let first = options.clone();
    options.processes.get_mut(&name("a")).unwrap().config = "v2".into();
    let (applied, changed) =
        client.apply_network_with(&net, version("v2").spec, &options).await.unwrap();
    assert!(changed);
    assert_eq!(client.get(ENTRY).await.unwrap().value.unwrap().modified, applied.revision());
    assert_eq!(stored().await, version("v2").options);
    client.put_flow_options(&net, &first).await.unwrap();
    assert_eq!(stored().await, version("v1").options);

    options.processes.entry(name("absent")).or_default().attempts = Some(1);
    client.apply_network_with(&net, version("v2").spec, &options).await.unwrap();
    assert_eq!(client.flow_options(&net).await.unwrap(), options);
    let error = parse_with_options(FILE, Format::Toml, Path::new("net.toml")).unwrap_err();
    assert!(error.to_string().contains("dead_letter_overflow"), "{error}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_cluster_at_level_7_gets_every_option_in_steps() {
    for has_service in [true, false] {
        let options = SimOptions { members: 1, ..SimOptions::default() };
        let cluster = SimCluster::start_at(Level::new(7), options).await.unwrap();
        let context = Context {
            coordinator: cluster.coordinator(MemberId(1)).unwrap().clone(),
            config: Arc::new(Config::new(MemberId(1), "unused", Cluster::default())),
            metrics: Metrics::new(),
            tasks: Default::default(),
            shutdown: Default::default(),
        };
        let mut router = client_routes(&context).into_axum_router();
        for method in ["Apply", "Get", "Plan"].into_iter().filter(|_| !has_service) {
            let path = format!("/quorate.v1.DefinitionService/{method}");
            router = router.route_service(&path, Routes::default());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = ClientConfig::new([listener.local_addr().unwrap().to_string()]);
        let server = Server::builder().add_routes(router.into());
        let server = tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let client = Client::new(config.with_timeout(2 * PATIENCE)).unwrap();

        let error = client.apply_definition(&name("net"), version("v1")).await.unwrap_err();
        let expected = if has_service { Code::FailedPrecondition } else { Code::Unimplemented };
        assert_eq!(error.code(), expected, "{error}");
        apply_in_steps(&client).await;
        server.abort();
        context.shutdown.cancel();
        cluster.shutdown().await;
    }
}

async fn apply_in_steps(client: &Client) {
    let net = name("net");
    let apply = |definition| client.apply_definition(&net, definition).or_in_steps();
    let planned = client.plan_definition(&net, version("v1"), vec![]).or_in_steps().await;
    assert!(planned.unwrap().value.options_changed);
    let applied = apply(version("v1")).await.unwrap().value;
    assert_eq!((applied.outcome, applied.atomic), (ApplyOutcome::Created, false));
    let spec_only = NetworkDefinition::new(version("v2").spec, version("v1").options);
    assert!(apply(spec_only).await.unwrap().value.atomic);

    let (mut bad_spec, mut bad_options) = (version("v3"), version("v3"));
    bad_spec.spec.policy.strategy = name("unknown");
    bad_options.options.wait_for_grant = true;
    assert_eq!(apply(bad_spec).await.unwrap_err().error.field(), "policy.strategy");
    assert_eq!(apply(bad_options).await.unwrap_err().error.field(), "options.wait_for_grant");
    assert_eq!(client.get(ENTRY).await.unwrap().value.unwrap().version, 1);
    let found = client.get_definition(&net).or_in_steps().await.unwrap().value;
    assert_eq!(found.options, version("v1").options);
}
