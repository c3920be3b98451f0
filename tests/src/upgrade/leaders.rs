//! Leader changes between two steps of the upgrade: transfers between all members, and the death of each as leader.
//!
//! Releases may differ in how they encode a transfer's vote request. A voter that misreads it refuses
//! its vote, and an ordinary election follows. So a transfer is sent once, and its target must win the
//! very next term. When the target is the only member of its release, it needs a vote from the other.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use quorate_core::MemberId;

use super::{Binaries, Release};
use crate::{cluster::Cluster, crash::Load};

/// Acknowledged writes under each leader.
const WRITES_PER_LEADER: u64 = 100;

/// Every ordered pair of three members. Each transfer starts where the previous one ended.
const PAIRS: [(u64, u64); 6] = [(1, 2), (2, 3), (3, 1), (1, 3), (3, 2), (2, 1)];

/// Transfers leadership between all pairs of members, then kills each while it leads. Returns a summary.
pub(super) async fn change(
    cluster: &mut Cluster,
    load: &Load,
    binaries: Binaries<'_>,
    releases: &BTreeMap<MemberId, Release>,
) -> Result<String> {
    let mut transfers = Vec::new();
    for (source, target) in PAIRS.map(|(source, target)| (MemberId(source), MemberId(target))) {
        // On a busy machine, an election may have moved the leadership since.
        transfer(cluster, source).await?;
        let from = transfer(cluster, target).await?;
        transfers.push(format!("{}->{}", releases[&from], releases[&target]));
        load.go_on(WRITES_PER_LEADER, cluster).await?;
    }
    let mut kills = Vec::new();
    for (&id, &release) in releases {
        transfer(cluster, id).await?;
        cluster.kill(id)?;
        let successor = cluster.wait_leader().await?;
        kills.push(format!("{release}->{}", releases[&successor]));
        load.go_on(WRITES_PER_LEADER, cluster).await?;
        cluster.use_binary(binaries.of(release));
        cluster.spawn(id)?;
        cluster.wait_caught_up(id).await?;
    }
    Ok(format!("transfers {}; leader kills {}", transfers.join(" "), kills.join(" ")))
}

/// Makes `target` the leader unless it is already, and returns the previous leader.
async fn transfer(cluster: &Cluster, target: MemberId) -> Result<MemberId> {
    let from = cluster.wait_leader().await?;
    if from == target {
        return Ok(from);
    }
    let transferred = async {
        let before = cluster.coordinator(from).status().await?.term;
        cluster.coordinator(target).lead().await?;
        let after = cluster.coordinator(target).status().await?;
        ensure!(
            after.leads() && after.term.get() == before.get() + 1,
            "the target does not lead in the term after {before}: {after:?}"
        );
        Ok(from)
    };
    let failed = || format!("transfer from member {from} to {target}\n{}", cluster.logs());
    transferred.await.with_context(failed)
}
