//! Turns the reports of one round into a verdict on each rival, and explains it. Pure.

use quorate_core::{ClusterId, internal::restore::UNKNOWN_TTL_MS};
use quorate_proto::v1::ClusterLeases;

use super::{
    report::{Report, by_cluster, latest_choice},
    side::{Side, is_quorum, most_recent},
    verdict::{Verdict, verdict},
};

/// Another cluster in the place of this one.
pub(super) struct Rival {
    pub(super) side: Side,
    /// Its report with the latest write.
    pub(super) report: Report,
    /// Where a member has just responded.
    pub(super) running_at: Option<String>,
    /// What this member does about it.
    pub(super) verdict: Verdict,
}

/// Why a member serves nothing.
#[derive(Clone)]
pub(super) struct Wait {
    pub(super) cause: String,
    /// How many writes each side has. `None`: the member has not compared them since it started.
    pub(super) writes: Option<String>,
}

/// Returns this member's side and its rivals. `reports` are those of running members, including this one.
pub(super) fn judge(cluster: ClusterId, reports: Vec<Report>) -> (Side, Vec<Rival>) {
    let choice = latest_choice(&reports).cloned().unwrap_or_default();
    let side_of = |reports: &[Report]| {
        let side = Side::of(reports);
        Side { is_rejected: choice.rejected_cluster_ids.contains(&side.id), ..side }
    };
    let mut others = by_cluster(reports);
    let ours = others.remove(&cluster).unwrap_or_default();
    let own = side_of(&ours);

    let running: Vec<_> = others.values().map(|it| Side::of(it)).collect();
    for remembered in ours.iter().flat_map(Report::remembered) {
        if running.iter().any(|it| it.has_started && it.replaces(remembered.cluster())) {
            continue;
        }
        // A remembered write may never have been committed. Its member knows, and so does any quorum.
        let reports = others.entry(remembered.cluster()).or_default();
        let is_update = |it: &Report| !it.is_remembered && it.member() == remembered.member();
        if !is_quorum(reports) && !reports.iter().any(is_update) {
            reports.push(remembered);
        }
    }

    let rivals = others.values().filter_map(|reports| {
        let side = Some(side_of(reports)).filter(|it| own.is_rival(it))?;
        Some(Rival {
            report: most_recent(reports)?.clone(),
            running_at: reports.iter().find(|it| !it.is_remembered).map(|it| it.address.clone()),
            verdict: verdict(&own, &side),
            side,
        })
    });
    let rivals = rivals.collect();
    (own, rivals)
}

impl Rival {
    /// Returns the leases that the cluster of `member` must outrank before it grants anything, if there are any.
    pub(super) fn leases_to_outrank(&self, member: &Report, own: &Side) -> Option<ClusterLeases> {
        // A member that yields decides this when it resumes.
        if self.verdict == Verdict::Yield {
            return None;
        }

        let mut leases = self.side.leases;
        let is_related = self.side.is_kin(own) || self.side.has_started;
        // Clients remember the revisions of the rival's writes, even if it has had no holder.
        let has_written = self.side.has_started && self.side.has_data_beyond(own);
        if has_written || is_related && self.side.has_predecessor_beside(own) {
            leases.ttl_ms = leases.ttl_ms.max(UNKNOWN_TTL_MS);
        }

        // While this member waited, the rival may have switched to the next epoch unseen.
        let own_epoch = member.leases().restore_epoch;
        if member.remembered().any(|it| it.cluster() == self.side.cluster()) {
            leases.restore_epoch = leases.restore_epoch.max(own_epoch.saturating_add(1));
        }
        (leases.ttl_ms > 0 && leases.restore_epoch >= own_epoch).then_some(leases)
    }

    /// Says which side has data of its own.
    fn data(&self, own: &Side) -> String {
        let only = |side: &Side| format!("only cluster {} has data of its own", side.cluster());
        match (own.has_data_beyond(&self.side), self.side.has_data_beyond(own)) {
            (true, true) => "both have data of their own".to_owned(),
            (true, false) => only(own),
            (false, true) => only(&self.side),
            (false, false) => "neither has data of its own".to_owned(),
        }
    }

    /// Says how many writes would be lost with each side.
    fn writes(&self, own: &Side) -> String {
        let when = if self.running_at.is_some() { "" } else { ", as of when it last responded" };
        format!(
            "This cluster, {}, has {} that the other lacks. Cluster {} has {} that this one \
             lacks{when}",
            own.cluster(),
            own.describe_writes_beyond(&self.side),
            self.side.cluster(),
            self.side.describe_writes_beyond(own),
        )
    }

    /// Why this member waits for it.
    pub(super) fn wait(&self, own: &Side) -> Wait {
        let rival = format!("cluster {} at {}", self.side.cluster(), self.report.address);
        let data = self.data(own);
        let cause = match self.verdict {
            Verdict::Hold => format!(
                "{rival} serves in the place of its own, and {data}. The wait ends if that cluster \
                 yields to a quorum of this one"
            ),
            _ => format!(
                "its cluster was replaced by {rival}, after a restore or recovery, and {data}"
            ),
        };
        Wait { cause, writes: Some(self.writes(own)) }
    }

    /// The message of the alert about it.
    pub(super) fn alert(&self, own: &Side, address: &str) -> String {
        let cluster = self.side.cluster();
        format!(
            "cluster {cluster} was found at {address}, in the place of this one, after a restore \
             or recovery, and {}. {}. Nothing was discarded. Back up any data that only it has, \
             and let its machines rejoin with empty data directories. Or switch to it with \
             `quorate choose {cluster} --config FILE`, while a quorum of it runs",
            self.data(own),
            self.writes(own)
        )
    }
}

impl Wait {
    /// Adds the remedies for a member of `own`. The text completes "waits for".
    pub(super) fn explain(&self, own: ClusterId) -> String {
        let cause = &self.cause;
        let writes = self.writes.as_deref().unwrap_or("It has not compared their writes yet");
        format!(
            "an operator: {cause}. {writes}. This member keeps its data. To continue with its \
             cluster, run `quorate choose {own} --config FILE`. To join the other cluster instead, \
             stop this member and empty its data directory (with node.id, run `quorate member \
             rejoin --config FILE`)"
        )
    }
}
