//! The crash programme, short enough for every run. `leader_kills` runs all of it.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorate_tests::{
    cluster::Cluster,
    crash::{Settings, leader_kills, outage},
    wait::NotYet,
};
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_leaders_are_killed() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let settings = Settings { kills: 3, writes: 2_000, clients: 8 };
    let report = leader_kills(&mut cluster, settings).await?;
    println!("{report}");
    assert!(report.is_clean(), "{report}\n{}", report.details.join("\n"));
    assert!(report.acked >= 2_000 && report.kills == 3, "too little was done: {report}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn without_a_quorum_calls_fail_and_no_write_is_lost() -> Result<()> {
    println!("{}", outage::majority_gone(&mut Cluster::start(3).await?).await?);
    Ok(())
}

#[tokio::test]
async fn everything_is_there_after_all_members_were_killed() -> Result<()> {
    println!("{}", outage::all_gone(&mut Cluster::start(3).await?).await?);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn wiped_members_do_not_form_a_second_cluster() -> Result<()> {
    println!("{}", outage::disks_gone(&mut Cluster::start(3).await?).await?);
    Ok(())
}

/// The election timeouts are far beyond the deadline, so only `silence_ms_max` can cause the election.
#[tokio::test]
async fn a_frozen_leader_is_replaced_after_the_configured_silence() -> Result<()> {
    let raft = "[raft]\nsilence_ms_max = 1000\nelection_ms_min = 119000\nelection_ms_max = 120000";
    // The first election may need a second try, so the followers get these times after it.
    let mut cluster = Cluster::start(3).await?;
    let first = cluster.wait_healthy().await?;
    for id in cluster.ids().into_iter().filter(|id| *id != first) {
        let text = fs::read_to_string(cluster.config(id))?;
        assert!(text.contains("[raft]"), "{text}");
        fs::write(cluster.config(id), text.replace("[raft]", raft))?;
        cluster.kill(id)?;
        cluster.spawn(id)?;
        // Who has this entry has heard the leader.
        cluster.coordinator(first).put("restarted", b"").await?;
        cluster.wait_healthy().await?;
    }
    let frozen = cluster.wait_healthy().await?;
    cluster.signal(frozen, Signal::STOP)?;
    let other = cluster.running().into_iter().find(|it| it.id != frozen).context("a follower")?;
    cluster
        .until(async || {
            let is_replaced = other.status().await?.leader.is_some_and(|leader| leader != frozen);
            ensure!(is_replaced, NotYet(format!("member {frozen} is not replaced")));
            Ok(())
        })
        .await
}
