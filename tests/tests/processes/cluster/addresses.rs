//! Machines get other addresses: the members find each other, and the cluster records where they are.

use anyhow::{Context as _, Result, ensure};
use quorate_core::MemberId;
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{
    cluster::Cluster,
    command::{put, quorate},
    wait::{NotYet, try_until_blocking},
};

fn stop_all(cluster: &mut Cluster) -> Result<()> {
    for id in cluster.ids() {
        ensure!(cluster.stop(id, DEADLINE)?.success(), "member {id} stops");
    }
    Ok(())
}

/// Waits until the cluster says of each member where it is.
fn wait_recorded(cluster: &Cluster) -> Result<()> {
    let expected: Vec<_> = cluster
        .ids()
        .into_iter()
        .map(|id| (cluster.endpoint(id).to_string(), cluster.peer(id).to_string()))
        .collect();
    try_until_blocking(|| {
        let rows = quorate(cluster, &["member", "list"])?.json().unwrap_or_default();
        let text = |row: &serde_json::Value, field: &str| {
            row[field].as_str().unwrap_or_default().to_owned()
        };
        let recorded: Vec<_> = rows
            .iter()
            .map(|row| (text(row, "client_address"), text(row, "peer_address")))
            .collect();
        ensure!(
            recorded == expected,
            NotYet(format!("recorded {recorded:?}, expected {expected:?}"))
        );
        Ok(())
    })
    .with_context(|| cluster.logs())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_cluster_recovers_when_all_addresses_change_and_when_two_are_swapped() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    put(&cluster, "orders", "7")?;
    let ids = cluster.ids();
    stop_all(&mut cluster)?;
    for id in &ids {
        cluster.relocate(*id, &ids)?;
    }
    for id in &ids {
        cluster.spawn(*id)?;
    }
    cluster.wait_healthy().await?;
    wait_recorded(&cluster)?;

    // At the recorded address of each answers the other.
    stop_all(&mut cluster)?;
    cluster.swap(MemberId(1), MemberId(2))?;
    for id in &ids {
        cluster.spawn(*id)?;
    }
    cluster.wait_healthy().await?;
    wait_recorded(&cluster)?;
    let ran = quorate(&cluster, &["kv", "get", "orders"])?;
    ensure!(ran.stdout.contains('7'), "{}", ran.stdout);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_address_needs_only_the_configuration_of_the_moved_member() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let moved = cluster.wait_leader().await?;
    ensure!(cluster.stop(moved, DEADLINE)?.success(), "it stops");
    cluster.relocate(moved, &[])?;
    cluster.spawn(moved)?;
    wait_recorded(&cluster)?;
    cluster.wait_healthy().await?;

    // Its vote is needed.
    let other = cluster.ids().into_iter().find(|id| *id != moved).unwrap_or_default();
    cluster.kill(other)?;
    cluster.wait_leader().await?;
    put(&cluster, "orders", "8")
}
