//! A worker refuses to start with a port that is open to anyone, or an address that its peers cannot reach.

use quorate_client::{Client, SessionOptions, WorkerProfile};
use quorate_core::{
    Resources,
    registry::component::{COMPONENT_VALUE, component_label},
};
use quorate_worker::{Components, Worker, WorkerError, WorkerEvent, WorkerOptions};
use tokio_util::sync::CancellationToken;

use crate::{Cluster, LOOPBACK, name, secured::DAY};

const TICKS: &str = "ticks.source.every_ms = 1000";
const POSTS: &str = "[posts]\nsource.http = '127.0.0.1:0'";

/// Runs a worker until it has registered, and returns the address that it advertises.
async fn join(client: &Client, file: &str, options: WorkerOptions) -> Result<String, WorkerError> {
    let components = Components::default().with_file(file.into()).unwrap();
    let end = CancellationToken::new();
    let mut advertised = String::new();
    let on_event = |event| {
        if let WorkerEvent::Registered { address } = event {
            advertised = address;
            end.cancel();
        }
    };
    Worker::new(client.clone(), name("w1"), options, components)
        .run(end.cancelled(), on_event)
        .await?;
    Ok(advertised)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn in_a_cluster_with_tls_each_port_without_authentication_must_be_chosen() {
    let cluster = Cluster::secured().await;
    let by_token = cluster.client_with(cluster.token("worker", DAY).await);
    let by_certificate = &cluster.of_workers;
    let default = || WorkerOptions::new(LOOPBACK);
    for (client, file, options, remedy) in [
        (&by_token, TICKS, default(), "--plain messages"),
        (by_certificate, POSTS, default(), "server.plain"),
        (
            by_certificate,
            TICKS,
            WorkerOptions { metrics: Some(LOOPBACK), ..default() },
            "--plain metrics",
        ),
    ] {
        let refusal = join(client, file, options).await.unwrap_err();
        assert!(
            matches!(&refusal, WorkerError::OpenPort(why) if why.contains(remedy)),
            "{refusal}"
        );
    }

    let plain = WorkerOptions { secures_links: Some(false), ..default() };
    join(&by_token, &format!("{POSTS}\nserver.plain = true"), plain).await.unwrap();
    join(by_certificate, &format!("{POSTS}\nserver.bearer_token = 't'"), default()).await.unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn beside_a_worker_on_another_machine_a_loopback_address_must_be_chosen() {
    let cluster = Cluster::start().await;
    // An address that is reserved for documentation. Without a network, nobody connects to it.
    let remote = WorkerProfile {
        address: "192.0.2.1:7400".to_owned(),
        capacity: Resources::default(),
        labels: [(component_label("ticks"), COMPONENT_VALUE.to_owned())].into(),
    };
    let mut ownership =
        cluster.client.own_partitions(&name("remote"), remote, SessionOptions::default());
    ownership.next().await.unwrap();

    let refusal = join(&cluster.client, TICKS, WorkerOptions::new(LOOPBACK)).await.unwrap_err();
    assert!(
        matches!(&refusal, WorkerError::Unreachable(why) if why.contains("--listen")),
        "{refusal}"
    );
    // It would share no network with a worker that has other components.
    join(&cluster.client, POSTS, WorkerOptions::new(LOOPBACK)).await.unwrap();
    let chosen =
        WorkerOptions { address: Some(LOOPBACK.to_string()), ..WorkerOptions::new(LOOPBACK) };
    let advertised = join(&cluster.client, TICKS, chosen).await.unwrap();
    assert!(advertised.starts_with("127.0.0.1:") && !advertised.ends_with(":0"), "{advertised}");
    cluster.end().await;
}
