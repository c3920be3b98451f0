//! Whatever holds a pipeline up raises an alert that names network, process and cause.

use std::time::Duration;

use quorate_client::{SessionOptions, WorkerProfile};
use quorate_core::{
    Resources,
    registry::component::{COMPONENT_VALUE, component_label},
};
use quorate_testkit::internal::until;

use crate::{name, rig::Rig};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn stuck_processes_and_failing_sources_are_reported() {
    let rig = Rig::start().await;
    rig.set_down(true);
    rig.cluster.client.put("networks/net/position/log", "garbage").await.unwrap();
    rig.apply("", &["log", "hang", "sink"]).await;
    let mut callers = Vec::new();
    for process in ["hang", "sink"] {
        let caller = rig.caller(process).await;
        callers.push((caller.send("", process).await.unwrap(), caller));
    }
    rig.alerts("source_failing/net/log", "position/log is corrupt").await;
    rig.alerts("process_stuck/net/sink", "the database is down").await;
    rig.alerts("process_stuck/net/hang", "process hang of network net").await;
    rig.cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_that_neither_accepts_links_nor_releases_is_reported() {
    let rig = Rig::start().await;
    let (client, mute) =
        (&rig.cluster.client, std::net::TcpListener::bind(crate::LOOPBACK).unwrap());
    let labels = [(component_label("remote"), COMPONENT_VALUE.to_owned())].into();
    let profile = WorkerProfile {
        address: mute.local_addr().unwrap().to_string(),
        capacity: Resources::default(),
        labels,
    };
    // A long TTL, so that this worker keeps its partition under load.
    let mut ownership =
        client.own_partitions(&name("mute"), profile, SessionOptions::new(Duration::from_secs(30)));
    ownership.next().await.unwrap();
    rig.feed(0..1);
    rig.cluster.apply("net", &[("a", "remote"), ("log", "log")], &[("log", "a")]).await;
    let owned = async || {
        let mut all = client.list_partitions(None).await.unwrap().value.into_iter();
        all.find(|(_, it)| {
            it.value.owner.as_ref().is_some_and(|owner| owner.worker.as_str() == "mute")
        })
    };
    until("it owns a partition", async || owned().await.is_some()).await;
    let (id, _) = owned().await.unwrap();
    client.drain_worker(&name("mute")).force().await.unwrap();
    rig.alerts(
        &format!("partition_releasing/{id}"),
        "worker mute has not stopped its processes (a)",
    )
    .await;
    rig.alerts("link_failing/mute", "is down: ").await;
    rig.cluster.end().await;
}
