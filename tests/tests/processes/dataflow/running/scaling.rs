//! The load of a network rises tenfold and falls again: a worker gets and loses instances of what is busy, and every message
//! arrives once.

use std::{sync::atomic::Ordering, time::Duration};

use anyhow::{Result, ensure};
use quorate_client::Client;
use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, Parallelism, PartitionPolicy, Process, ProcessEdge,
};
use quorate_testkit::TestCluster;
use quorate_tests::wait::{NotYet, try_until};
use quorate_worker::Worker;
use tokio::sync::oneshot;

use crate::dataflow::running::{load::Load, options};

/// Messages a second. One instance is busy for a quarter of its time at first.
const CALM: u64 = 50;
const BUSY: u64 = 500;
/// The cluster looks and reacts in fractions of a second instead of minutes.
const SETTINGS: [(&str, &str); 4] = [
    ("scale_interval_ms", "200"),
    ("scale_up_period_ms", "200"),
    ("scale_down_stabilisation_ms", "1000"),
    ("load_report_interval_ms", "50"),
];

fn network() -> Result<NetworkSpec> {
    let name = |text| Name::new(text);
    let slow = Process {
        parallelism: Parallelism { min: 1, max: 16 },
        ..Process::new(name("slow")?, "slow")
    };
    Ok(NetworkSpec {
        processes: vec![slow, Process::new(name("source")?, "source")],
        connections: vec![ProcessEdge { from: name("source")?, to: name("slow")?, rate: 1 }],
        policy: PartitionPolicy { partitions: 1, ..PartitionPolicy::default() },
        connection: ConnectionPolicy::default(),
    })
}

/// Waits until so many instances run, and at most a tenth of a second of messages is left.
async fn follows(
    client: &Client,
    load: &Load,
    fits: impl Fn(u32) -> bool,
    what: &str,
) -> Result<()> {
    try_until(async || {
        let partitions = client.list_partitions(None).await?.value;
        let placed = partitions.iter().flat_map(|(_, it)| &it.value.processes);
        let instances: u32 =
            placed.filter(|it| it.id.as_str() == "slow").map(|it| it.parallelism).sum();
        let left = load.left();
        let follows = fits(instances) && left <= load.rate.load(Ordering::SeqCst) / 10;
        ensure!(follows, NotYet(format!("{what}: {instances} instances, {left} messages left")));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_network_follows_its_load_and_loses_nothing() -> Result<()> {
    let cluster = TestCluster::start(3).await?;
    let client = cluster.client()?;
    for (name, value) in SETTINGS {
        client.put_setting(&Name::new(name)?, value).await?;
    }
    let load = Load::new(CALM, Duration::from_millis(5));
    let (end, ended) = oneshot::channel::<()>();
    let worker = Worker::new(client.clone(), Name::new("w1")?, options(), load.components());
    let running = tokio::spawn(worker.run(async { drop(ended.await) }, |_| {}));
    client.apply_network(&Name::new("net")?, network()?).await?;

    let is_calm = |instances| instances == 1;
    follows(&client, &load, |it| is_calm(it) && load.sent.load(Ordering::SeqCst) > CALM, "calm")
        .await?;
    load.rate.store(BUSY, Ordering::SeqCst);
    follows(&client, &load, |instances| instances >= 3, "ten times as much").await?;
    load.rate.store(CALM, Ordering::SeqCst);
    follows(&client, &load, is_calm, "calm again").await?;

    load.rate.store(0, Ordering::SeqCst);
    follows(&client, &load, |_| true, "the end").await?;
    assert_eq!(load.again.load(Ordering::SeqCst), 0, "messages came again without a reason");
    drop(end);
    running.await??;
    cluster.shutdown().await;
    Ok(())
}
