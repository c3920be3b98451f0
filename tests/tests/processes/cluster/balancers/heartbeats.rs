//! A worker with a generated client that knows only a proxy.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quorate_core::MemberId;
use quorate_proto::v1::HeartbeatRequest;
use quorate_testkit::internal::until;
use quorate_tests::{calls, cluster::Cluster, command::quorate};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::{
    KINDS, lacks_proxies,
    proxy::{Kind, Proxy},
};

/// Longer than the default TTL, so a worker that is not renewed loses its shard.
const OBSERVED: Duration = Duration::from_secs(12);
/// As the guide says.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_worker_behind_a_proxy_keeps_its_shard_when_the_leader_dies() -> Result<()> {
    if lacks_proxies() {
        return Ok(());
    }
    let mut cluster = Cluster::start(3).await?;
    let mut workers = Vec::new();
    for kind in KINDS {
        let proxy = Proxy::start(kind, &cluster)?;
        let mut request = HeartbeatRequest::default();
        (request.set, request.name) = (format!("{kind:?}"), "a".into());
        quorate(&cluster, &["shards", "create", &request.set, "1"])?.json()?;
        workers.push((calls::connect(MemberId(1), proxy.address.parse()?)?, request, proxy));
    }

    let mut tokens = Vec::new();
    for (address, request, _) in &mut workers {
        let granted = async || address.heartbeat(request).await.ok()?.shards.pop();
        tokens.push(until("the shard is granted", granted).await.token);
    }

    cluster.kill(cluster.wait_leader().await?)?;
    let killed = Instant::now();
    let beats = workers.iter_mut().zip(tokens).map(async |((address, request, _), token)| {
        let mut renewed = killed;
        while renewed < killed + OBSERVED {
            ensure!(killed.elapsed() < OBSERVED * 3, "{} gets no response", request.set);
            let Ok(response) = address.heartbeat(request).await else {
                sleep(Duration::from_millis(200)).await;
                continue;
            };
            let tokens: Vec<_> = response.shards.iter().map(|shard| shard.token).collect();
            ensure!(tokens == [token], "{} had the token {token}: {response:?}", request.set);
            renewed = Instant::now();
        }
        Ok(())
    });
    try_join_all(beats).await?;
    Ok(())
}

/// The workers keep their channels, as users of gRPC do, so only HAProxy can move them to another coordinator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn workers_behind_haproxy_keep_their_sessions_when_a_coordinator_freezes() -> Result<()> {
    if lacks_proxies() {
        return Ok(());
    }
    let cluster = Cluster::start(3).await?;
    cluster.wait_healthy().await?;
    quorate(&cluster, &["shards", "create", "carts", "1"])?.json()?;
    let proxy = Proxy::start(Kind::HaproxyTcp, &cluster)?;
    // Connections go to the coordinators in turn, so each gets one.
    let mut workers = Vec::new();
    for name in ["a", "b", "c"] {
        let mut request =
            HeartbeatRequest { set: "carts".into(), name: name.into(), ..Default::default() };
        let address = calls::connect(MemberId(1), proxy.address.parse()?)?;
        until("the session opens", async || address.heartbeat(&mut request).await.ok()).await;
        workers.push((address, request));
    }

    let leader = cluster.wait_leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.signal(follower, Signal::STOP)?;
    let beats = workers.iter_mut().map(async |(address, request)| {
        let beat = async || timeout(REQUEST_TIMEOUT, address.heartbeat(request)).await.ok()?.ok();
        let response = until("another coordinator responds", beat).await;
        ensure!(!response.expired, "{} has lost its session", request.name);
        Ok(())
    });
    try_join_all(beats).await?;
    Ok(())
}
