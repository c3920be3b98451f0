//! Asks a coordinator of any cluster for its report.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    ClusterId, Identity, MemberId, RestoreEpoch, internal::restore::UNKNOWN_TTL_MS,
};
use quorate_proto::v1;
use quorate_storage::{LogId, Membership};
use tokio::time::Instant;

use super::writes;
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
    /// It was stored when a member yielded, so its sender may not run.
    pub(super) is_remembered: bool,
}

impl Report {
    pub(super) fn new(wire: v1::ClusterReport) -> Self {
        Self { address: wire.peer_address.clone(), wire, at: Instant::now(), is_remembered: false }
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

    pub(super) fn member(&self) -> (ClusterId, MemberId) {
        (self.cluster(), MemberId(self.wire.member_id))
    }

    pub(super) fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.cluster(),
            restore_epoch: RestoreEpoch(self.wire.restore_epoch),
        }
    }

    /// Whether it has the parts that take time.
    pub(super) fn is_full(&self) -> bool {
        self.wire.last_write.is_some()
    }

    /// The member's last write. A stored report may have only a revision, which counts locks too.
    pub(super) fn last_write(&self) -> v1::WritePosition {
        self.wire.last_write.unwrap_or_else(|| {
            let write = writes::at_revision(self.identity(), self.wire.last_write_revision);
            writes::attributed(write, self.identity(), self.wire.lineage.as_ref())
        })
    }

    /// What its cluster may have granted. A report that is old or not full excludes nothing.
    pub(super) fn leases(&self) -> v1::ClusterLeases {
        let mut leases = self.wire.leases.unwrap_or_default();
        leases.restore_epoch = leases.restore_epoch.max(self.wire.restore_epoch);
        let has_started = self.wire.lineage.is_none() || self.wire.age_ms.is_some();
        if self.is_remembered || self.wire.leases.is_none() && has_started {
            leases.ttl_ms = leases.ttl_ms.max(UNKNOWN_TTL_MS);
        }
        leases
    }

    /// What the member knows that its cluster must outrank.
    pub(super) fn rival_leases(&self) -> Option<v1::ClusterLeases> {
        self.wire.rivalry.as_ref()?.rival_leases
    }

    pub(crate) fn choice(&self) -> Option<&v1::ClusterChoice> {
        self.wire.rivalry.as_ref()?.choice.as_ref()
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.choice().is_some_and(|it| it.rejected_cluster_ids.contains(&self.wire.cluster_id))
    }

    pub(super) fn has_yielded(&self) -> bool {
        self.is_rejected() || self.remembered().next().is_some()
    }

    /// The stored reports of the clusters that the member has yielded to.
    pub(super) fn remembered(&self) -> impl Iterator<Item = Self> {
        let stored = self.wire.rivalry.iter().flat_map(|it| &it.yields_to);
        stored.map(|wire| Self { is_remembered: true, ..Self::new(wire.clone()) })
    }

    /// Returns the parts that stay true while the member is down.
    pub(super) fn to_stored(&self) -> v1::ClusterReport {
        let mut wire = self.wire.clone();
        wire.peer_address.clone_from(&self.address);
        wire.age_ms = wire.age_ms.map(|_| 0);
        wire.rivalry = wire.rivalry.map(|_| v1::Rivalry::default());
        wire.has_quorum = false;
        wire.has_running_quorum = false;
        wire.last_log = None;
        wire.applied_index = 0;
        wire
    }

    /// The addresses of its members, and of the rivals that it knows.
    pub(crate) fn contacts(&self) -> impl Iterator<Item = &String> {
        let rivals = self.wire.rivalry.iter().flat_map(|it| &it.yields_to);
        self.addresses().chain(rivals.map(|it| &it.peer_address))
    }

    /// Term and index of its last log entry, which order logs as Raft's elections do.
    pub(crate) fn last_log(&self) -> Option<(u64, u64)> {
        self.wire.last_log.map(|it| (it.term, it.index))
    }

    /// The peer addresses in its membership.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.wire.membership.iter().flat_map(|it| &it.members).map(|it| &it.peer_address)
    }

    /// Asks the coordinator at `address`. `None`: no member of a cluster runs there.
    ///
    /// # Errors
    /// Returns the cause if it is unknown whether one does.
    pub(crate) async fn ask(
        peer: &dyn Peer,
        address: &str,
        request: v1::CompareRequest,
        timeout: Duration,
    ) -> Result<Option<Self>, String> {
        let asking = async {
            // A call alone would not wait for a slow lookup.
            peer.connect().await?;
            match peer.compare(request).await {
                Ok(response) => Ok(response.receiver.map(Self::new)),
                Err(error) if error.kind == PeerErrorKind::NotReady => Ok(None),
                Err(error) => Err(error),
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

/// Returns the latest of the operator's choices that these members know.
pub(crate) fn latest_choice(reports: &[Report]) -> Option<&v1::ClusterChoice> {
    reports.iter().filter_map(Report::choice).max_by_key(|it| rank_of(it))
}

/// Orders choices. Two that were made on both sides of a partition can have the same number.
pub(super) fn rank_of(choice: &v1::ClusterChoice) -> (u64, u64, &[u64]) {
    (choice.sequence, choice.chosen_cluster_id, &choice.rejected_cluster_ids)
}
