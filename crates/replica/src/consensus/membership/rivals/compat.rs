//! Responses to rivals of releases before 0.5.0. They apply rules of their own, and exit for good where a newer
//! member would wait.

use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1::{self, ClusterReport};

use super::{Report, Rivals, Side, survey::Reach};

/// More than the latency of any report.
const MARGIN_MS: u64 = 60_000;
/// Release 0.4.0 notes its leader every second.
const LEADER_AGE_MS_MAX: u64 = 2_000;

/// Adapts this member's report to a rival of release 0.4.0.
pub(super) fn adapt(report: &mut Report, rival: &ClusterReport) {
    if report.wire.restore_epoch > rival.restore_epoch {
        // It exits for a successor that has started, even if it has data that the successor lacks.
        if report.has_yielded() || report.last_write().restore_epoch <= rival.restore_epoch {
            report.wire.age_ms = None;
        }
    } else if report.wire.has_quorum {
        // It exits for a predecessor that had a leader when it started.
        let mut period = v1::ServedPeriod::default();
        period.began_ms_ago = rival.age_ms.unwrap_or(0).saturating_add(MARGIN_MS);
        report.wire.served = vec![period];
    }
}

/// Whether a peer of release 0.4.0 has a leader. It reports `has_quorum` only to other clusters.
pub(super) fn has_leader(peer: &ClusterReport) -> bool {
    peer.served.last().is_some_and(|it| it.ended_ms_ago < LEADER_AGE_MS_MAX)
}

impl Rivals {
    /// Whether to tell the sender that its cluster was replaced. A release before 0.4.0 then exits, even as
    /// a leader with a quorum, so this member first checks that its cluster has none.
    pub(crate) async fn has_replaced(&self, request: &v1::IdentifyRequest) -> bool {
        let former = ClusterId(request.cluster_id);
        let sender = (former, MemberId(request.from));
        let own = Side::of(&[self.report()]);
        let compares_itself = self.known.lock().requests.contains_key(&sender);
        if !own.replaces(former) || compares_itself || self.members.contact.is_suspended() {
            return false;
        }
        if own.is_forced() {
            return true;
        }

        let Ok(report) = self.full_report().await else { return false };
        if [0, former.get()].contains(&report.last_write().cluster_id) {
            return false;
        }
        let mut reports = self.survey(Reach::Outside, &report, self.members.contact_max / 2).await;
        reports.retain(|it| it.cluster() == former);
        reports.iter().any(|it| it.member() == sender) && !Side::of(&reports).has_quorum
    }
}
