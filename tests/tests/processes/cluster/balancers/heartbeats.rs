//! A worker with a generated client that knows only a proxy.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use quorate_core::MemberId;
use quorate_proto::v1::HeartbeatRequest;
use quorate_testkit::internal::until;
use quorate_tests::{calls, cluster::Cluster, command::quorate};
use tokio::time::sleep;

use super::{KINDS, lacks_proxies, proxy::Proxy};

/// Longer than the default TTL, so a worker that is not renewed loses its shard.
const OBSERVED: Duration = Duration::from_secs(12);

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
