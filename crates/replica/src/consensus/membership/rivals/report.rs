//! Asks a coordinator of any cluster and any release for its report.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use quorate_storage::{LogId, Membership};
use tokio::time::Instant;

use crate::{
    consensus::wire,
    transport::{Peer, PeerErrorKind},
};

/// A member's report, as it was received.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) wire: v1::ClusterReport,
    /// Where the member responds.
    pub(crate) address: String,
    /// The instant that its ages refer to.
    pub(super) at: Instant,
    /// The member runs a release before 0.4.0, which reports no log, periods or lineage.
    pub(crate) is_legacy: bool,
}

impl Report {
    pub(super) fn new(wire: v1::ClusterReport) -> Self {
        Self { address: wire.peer_address.clone(), wire, at: Instant::now(), is_legacy: false }
    }

    /// The report of a member with this log, and nothing else.
    pub(crate) fn of_log(
        (cluster, member): (ClusterId, MemberId),
        membership: &Membership,
        last: Option<LogId>,
    ) -> Self {
        let mut wire = v1::ClusterReport::default();
        (wire.cluster_id, wire.member_id) = (cluster.get(), member.get());
        wire.membership = Some(wire::to_membership(membership));
        wire.last_log = last.map(wire::to_log_id);
        Self::new(wire)
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        ClusterId(self.wire.cluster_id)
    }

    /// Term and index of its last log entry, which order logs as Raft's elections do.
    pub(crate) fn last_log(&self) -> Option<(u64, u64)> {
        self.wire.last_log.map(|it| (it.term, it.index))
    }

    /// The peer addresses in its membership.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.wire.membership.iter().flat_map(|it| &it.members).map(|it| &it.peer_address)
    }

    /// Asks the coordinator at `address`, on behalf of `cluster`. A command has no `sender`. `None`:
    /// no member of a cluster runs there.
    ///
    /// # Errors
    /// Returns the cause if it is unknown whether one does.
    pub(crate) async fn ask(
        (peer, address): (&dyn Peer, &str),
        (cluster, sender): (ClusterId, Option<&v1::ClusterReport>),
        timeout: Duration,
    ) -> Result<Option<Self>, String> {
        let mut request = v1::CompareRequest::default();
        request.sender = sender.cloned();
        let asking = async {
            // A call alone would not wait for a slow lookup.
            peer.connect().await?;
            match peer.compare(request).await {
                Ok(response) => Ok(response.receiver.map(Self::new)),
                Err(error) => match error.kind {
                    PeerErrorKind::Invalid => Ok(identify(peer, cluster).await),
                    PeerErrorKind::NotReady => Ok(None),
                    _ => Err(error),
                },
            }
        };
        match tokio::time::timeout(timeout, asking).await {
            Ok(Ok(report)) => Ok(report.map(|it| Self { address: address.to_owned(), ..it })),
            Ok(Err(error)) if error.message.to_lowercase().contains("connection refused") => {
                Ok(None)
            }
            Ok(Err(error)) => Err(error.message),
            Err(_) => Err(format!("no response within {timeout:?}")),
        }
    }
}

/// Groups reports by cluster.
pub(crate) fn by_cluster(reports: Vec<Report>) -> BTreeMap<ClusterId, Vec<Report>> {
    let mut clusters: BTreeMap<_, Vec<_>> = BTreeMap::new();
    reports.into_iter().for_each(|it| clusters.entry(it.cluster()).or_default().push(it));
    clusters
}

/// Builds the report of an older release from its identity.
async fn identify(peer: &dyn Peer, cluster: ClusterId) -> Option<Report> {
    let ask = |cluster_id| {
        peer.identify(v1::IdentifyRequest { cluster_id, with_vitals: true, ..Default::default() })
    };
    let mut found = ask(cluster.get()).await.ok().filter(|it| it.cluster_id != 0)?;
    let mut wire = v1::ClusterReport::default();
    if found.cluster_id != cluster.get() {
        if found.removed_sender {
            wire.lineage.get_or_insert_default().former_cluster_ids = vec![cluster.get()];
            wire.age_ms = Some(0);
        }
        // Only its own cluster gets the vitals.
        found = ask(found.cluster_id).await.ok()?;
    }
    (wire.cluster_id, wire.member_id) = (found.cluster_id, found.member_id);
    wire.has_quorum = found.vitals.is_some_and(|it| it.role() == v1::MemberRole::Leader);
    wire.last_write_revision = found.marks.last().map_or(0, |mark| mark.revision);
    wire.cluster_name = found.cluster_name;
    Some(Report { is_legacy: true, ..Report::new(wire) })
}
