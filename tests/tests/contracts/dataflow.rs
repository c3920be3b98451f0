//! Network definitions: a spec and its options are applied atomically.

use std::path::Path;

use quorate_client::{
    Reason,
    dataflow::{
        definition::NetworkDefinition,
        network_file::{Format, parse_definition},
    },
};
use quorate_core::{MemberId, fixtures::name};
use quorate_testkit::{SimCluster, internal::simulated};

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
async fn a_definition_replaces_an_options_entry_that_cannot_be_read() {
    let cluster = SimCluster::serving(1).await;
    let (client, net) = (cluster.client(), name("net"));
    client.put(ENTRY, "not JSON").await.unwrap();
    client.apply_network(&net, version("v1").spec).await.unwrap();
    assert!(client.get_definition(&net).await.unwrap_err().message().contains("invalid options"));

    let applied = client.apply_definition(&net, version("v2")).await.unwrap();
    assert_eq!(client.get(ENTRY).await.unwrap().value.unwrap().modified, applied.revision());
    assert_eq!(client.get_definition(&net).await.unwrap().value.options, version("v2").options);
    cluster.shutdown().await;
}
