//! Machines get other addresses: the members find each other, and the cluster records where they are.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_core::MemberId;
use quorate_tests::{
    cluster::{Cluster, HEALTHY_WITHIN, POLL},
    command::quorate,
};

const STOPS_WITHIN: Duration = Duration::from_secs(30);

fn stop_all(cluster: &mut Cluster) -> Result<()> {
    for id in cluster.ids() {
        ensure!(cluster.stop(id, STOPS_WITHIN)?.success(), "member {id} stops");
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
    let until = Instant::now() + HEALTHY_WITHIN;
    loop {
        let rows = quorate(cluster, &["member", "list"])?.json().unwrap_or_default();
        let text = |row: &serde_json::Value, field: &str| {
            row[field].as_str().unwrap_or_default().to_owned()
        };
        let recorded: Vec<_> = rows
            .iter()
            .map(|row| (text(row, "client_address"), text(row, "peer_address")))
            .collect();
        if recorded == expected {
            return Ok(());
        }
        let logs = cluster.logs();
        ensure!(Instant::now() < until, "recorded {recorded:?}, expected {expected:?}\n{logs}");
        std::thread::sleep(POLL);
    }
}

fn write(cluster: &Cluster, value: &str) -> Result<()> {
    let ran = quorate(cluster, &["kv", "put", "orders", value])?;
    ensure!(ran.code == 0, "{}\n{}", ran.stderr, cluster.logs());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_move_at_once_and_then_change_places() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    write(&cluster, "7")?;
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
async fn one_member_moves_and_only_its_own_file_says_so() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let moved = cluster.wait_leader().await?;
    ensure!(cluster.stop(moved, STOPS_WITHIN)?.success(), "it stops");
    cluster.relocate(moved, &[])?;
    cluster.spawn(moved)?;
    wait_recorded(&cluster)?;
    cluster.wait_healthy().await?;

    // Its vote is needed.
    let other = cluster.ids().into_iter().find(|id| *id != moved).unwrap_or_default();
    cluster.kill(other)?;
    cluster.wait_leader().await?;
    write(&cluster, "8")
}
