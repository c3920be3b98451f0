//! Network definitions: atomic applies, the released calls, and clusters of older releases.

use std::{future::ready, path::Path, sync::Arc};

use futures::FutureExt as _;
use quorate_client::{
    Client, Code, Reason,
    access::security::Security,
    dataflow::{
        definition::NetworkDefinition,
        network_file::{Format, parse_definition, parse_with_options},
    },
    internal::{Embedding, InProcess},
};
use quorate_core::{ApplyOutcome, Level, MemberId, fixtures::name};
use quorate_testkit::{SimCluster, SimOptions, internal::simulated};
use tonic::{Status, codegen::Service as _};

pub(crate) const ENTRY: &str = "networks/net/options";
const FILE: &str = r#"
policy = { dead_letter_overflow = "block" }
processes = [{ id = "a", component = "v1", config = "v1", timeout_ms = "2s" }, { id = "b", component = "x" }]
connections = [{ from = "a", to = "b", port = "high" }]
"#;

pub(crate) fn version(version: &str) -> NetworkDefinition {
    parse_definition(&FILE.replace("v1", version), Format::Toml, Path::new("net.toml")).unwrap()
}

#[tokio::test(crate = "simulated")]
async fn concurrent_applies_never_mix_spec_and_options_and_survive_a_restart() {
    let mut cluster = SimCluster::serving(3).await;
    let (client, net) = (cluster.client(), name("net"));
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
        cluster.stop(MemberId(id)).await;
    }
    cluster.start_stopped().await.unwrap();
    cluster.wait_until_serving().await;
    assert_eq!(client.get_definition(&net).await.unwrap().value, before);
    cluster.shutdown().await;
}

#[tokio::test(crate = "simulated")]
async fn released_calls_are_atomic_and_lose_no_newer_option() {
    let cluster = SimCluster::serving(1).await;
    let (client, net) = (cluster.client(), name("net"));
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

#[tokio::test(crate = "simulated")]
async fn a_cluster_at_level_7_gets_every_option_in_steps() {
    for has_service in [true, false] {
        let options = SimOptions { members: 1, ..SimOptions::default() };
        let cluster = SimCluster::start_at(Level::new(7), options).await.unwrap();
        cluster.wait_until_serving().await;
        let client = if has_service { cluster.client() } else { client_without_service(&cluster) };

        let error = client.apply_definition(&name("net"), version("v1")).await.unwrap_err();
        let expected = if has_service { Code::FailedPrecondition } else { Code::Unimplemented };
        assert_eq!(error.code(), expected, "{error}");
        apply_in_steps(&client).await;
        cluster.shutdown().await;
    }
}

/// A client of member 1 that gets `UNIMPLEMENTED` from `DefinitionService`, as from an older release.
fn client_without_service(cluster: &SimCluster) -> Client {
    let (program, mut config) = (cluster.program(), None);
    // Copies the program's configuration, which has the simulated lease clock.
    program.client_with(|it| config = Some(it.clone()));
    let channel = program.channel(MemberId(1));
    let call: InProcess = Arc::new(move |request| {
        if request.uri().path().starts_with("/quorate.v1.DefinitionService/") {
            return ready(Status::unimplemented("").into_http()).boxed();
        }
        channel.clone().call(request).map(Result::unwrap).boxed()
    });
    let mut embedding = Embedding::default();
    embedding.in_process = Some(Arc::new(move |_| call.clone()));
    embedding.client(config.unwrap(), Security::default()).unwrap()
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
