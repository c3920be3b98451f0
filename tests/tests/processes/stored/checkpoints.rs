//! Three coordinators that start from different checkpoints replay an old log to the same state.
//!
//! A checkpoint has the results of the old release's rules, and the log behind it is applied by today's code. If today's
//! code had lost a rule of an old feature level, the members' states would therefore differ.
//!
//! The binary of 0.6.0 wrote the data directories in `9a7b2c49/members-LEVEL`. It restored an older release's backup into
//! a cluster of four voters. The fourth never started, which kept the cluster at the backup's feature level while it served
//! keys, workers, networks and pools. Member 1 has a checkpoint near the end of that log, member 2 in its middle, and
//! member 3 at its start.
//!
//! | directory | feature level of the log |
//! | --- | --- |
//! | `members-5` | 5, that of the first release |
//! | `members-11` | 11 |
//! | `members-8-12` | 8 until the fourth voter was removed, and then 12 |

use anyhow::{Context as _, Result, ensure};
use quorate_core::MemberId;
use quorate_tests::{
    calls::Status,
    cluster::Cluster,
    command::{put, quorate},
    wait::NotYet,
};
use serde_json::Value;
use tokio::task::block_in_place;

use crate::stored::{Release, store};

/// The release that wrote the data.
const RELEASE: Release = Release::ALL[6];
const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn different_checkpoints_of_a_log_at_level_5_lead_to_equal_states() -> Result<()> {
    start_and_compare("members-5").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn different_checkpoints_of_a_log_at_level_11_lead_to_equal_states() -> Result<()> {
    start_and_compare("members-11").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn different_checkpoints_of_a_log_that_raises_the_level_lead_to_equal_states() -> Result<()> {
    start_and_compare("members-8-12").await
}

async fn start_and_compare(name: &str) -> Result<()> {
    let recorded = RELEASE.read(&format!("{name}.txt"))?;
    // With the default settings, no member writes a new checkpoint during the test.
    let mut cluster = Cluster::prepare_with(4, "")?;
    for id in MEMBERS {
        let packed = RELEASE.path(&format!("{name}/{id}"));
        let copy = tempfile::tempdir()?;
        store::unpack(&packed, copy.path())?;
        block_in_place(|| store::compare_state(copy.path(), &recorded))
            .with_context(|| format!("member {id}"))?;
        store::unpack(&packed, cluster.data_dir(id))?;
    }

    for id in MEMBERS {
        cluster.spawn(id)?;
    }
    cluster.wait_healthy().await?;
    let mut checkpoints = Vec::new();
    for id in MEMBERS {
        checkpoints.push(cluster.metric(id, "quorate_checkpoint_index").await?);
    }
    ensure!(checkpoints.is_sorted_by(|one, next| one > next), "checkpoints are {checkpoints:?}");

    let (_, keys) = recorded.split_once("$ kv list keys/\n").context("the list has the keys")?;
    let keys = keys.lines().filter(|line| line.starts_with('{')).map(serde_json::from_str);
    let keys: Vec<Value> = keys.collect::<Result<_, _>>()?;
    assert_eq!(quorate(&cluster, &["kv", "list", "keys/"])?.json()?, keys);
    put(&cluster, "after", "the upgrade")?;
    let status = equal_states(&cluster).await?;
    assert!(status.level.get() >= 12, "it serves below level 12: {status:?}");

    // The absent voter holds back the levels above 12.
    if quorate(&cluster, &["member", "list"])?.json()?.len() > MEMBERS.len() {
        quorate(&cluster, &["member", "remove", "4"])?.json()?;
    }
    cluster
        .until(async || {
            let status = equal_states(&cluster).await?;
            ensure!(status.level == status.level_known, NotYet(format!("not raised: {status:?}")));
            Ok(())
        })
        .await
}

/// Waits until the members have applied the same entries, and fails unless their state hashes are equal.
async fn equal_states(cluster: &Cluster) -> Result<Status> {
    cluster
        .until(async || {
            let mut statuses = Vec::new();
            for coordinator in cluster.running() {
                let status = coordinator.status().await;
                statuses.push(status.map_err(|failure| NotYet(failure.to_string()))?);
            }
            let first = statuses.remove(0);
            for other in statuses {
                ensure!(other.applied == first.applied, NotYet(format!("{first:?}, {other:?}")));
                ensure!(other.state_hash == first.state_hash, "{first:?} differs from {other:?}");
            }
            Ok(first)
        })
        .await
}
