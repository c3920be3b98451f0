//! Turns the reports of one round into a verdict on each rival, and explains it. Pure.

use quorate_core::ClusterId;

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

    /// Why this member waits, as text that completes "waits for".
    pub(super) fn wait_reason(&self, own: &Side) -> String {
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
        wait_reason(own.cluster(), &cause)
    }

    /// The message of the alert about it.
    pub(super) fn alert(&self, own: &Side, address: &str) -> String {
        let cluster = self.side.cluster();
        format!(
            "cluster {cluster} was found at {address}, in the place of this one, after a restore \
             or recovery, and {}. Nothing was discarded. Back up any data that only it has, and \
             let its machines rejoin with empty data directories. Or start a quorum of it, and \
             switch with `quorate choose {cluster} --config FILE`",
            self.data(own)
        )
    }
}

/// Adds the remedies to the cause of a wait.
pub(super) fn wait_reason(own: ClusterId, cause: &str) -> String {
    format!(
        "an operator: {cause}. This member keeps its data. To join that cluster, stop it and empty \
         its data directory (with node.id, run `quorate member rejoin --config FILE`). To continue \
         with this member's cluster instead, run `quorate choose {own} --config FILE`"
    )
}
