//! Sums up the reports of one cluster's members. Pure.

use std::{collections::BTreeSet, slice};

use quorate_core::ClusterId;
use quorate_proto::v1::{ClusterLeases, Lineage, WritePosition};

use super::{report::Report, writes};

/// What the reports of its members say about a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Side {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) restore_epoch: u64,
    pub(super) lineage: Option<Lineage>,
    /// It was restored or recovered, and has served since.
    pub(super) has_started: bool,
    pub(super) last_write: WritePosition,
    /// What it may have granted.
    pub(super) leases: ClusterLeases,
    /// The clusters that a member has yielded to.
    pub(crate) yields_to: BTreeSet<ClusterId>,
    /// An operator has chosen another cluster.
    pub(super) is_rejected: bool,
    /// A running member has not yielded, so it may still accept a write.
    pub(super) is_active: bool,
    /// A quorum has just confirmed its leader.
    pub(super) has_quorum: bool,
    /// A majority of its voters responds, with or without a leader.
    pub(crate) has_running_quorum: bool,
    /// Where its members run.
    pub(super) addresses: BTreeSet<String>,
    /// Where else its members could run.
    pub(super) configured: BTreeSet<String>,
}

impl Side {
    /// Sums up reports of one cluster.
    pub(crate) fn of(reports: &[Report]) -> Self {
        let mut side = Self { has_running_quorum: is_quorum(reports), ..Self::default() };
        for report in reports {
            let wire = &report.wire;
            side.id = wire.cluster_id;
            side.name.clone_from(&wire.cluster_name);
            side.restore_epoch = side.restore_epoch.max(wire.restore_epoch);
            side.yields_to.extend(report.remembered().map(|it| it.cluster()));
            side.is_rejected |= report.is_rejected();
            side.is_active |= !report.is_remembered && !report.has_yielded();
            side.has_quorum |= wire.has_quorum;
            side.has_running_quorum |= wire.has_quorum || wire.has_running_quorum;
            side.addresses.extend(report.addresses().cloned());
            side.addresses.extend([report.address.clone(), wire.peer_address.clone()]);
            side.configured.extend(wire.configured_addresses.iter().cloned());
            side.leases = covering(side.leases, report.leases());
        }
        side.last_write = most_recent(reports).map(Report::last_write).unwrap_or_default();

        // A complete lineage has the cluster's id.
        let rank =
            |it: &&Report| (it.wire.lineage.as_ref().map(|it| it.cluster_id), it.wire.age_ms);
        if let Some(Report { wire, .. }) = reports.iter().max_by_key(rank) {
            side.lineage.clone_from(&wire.lineage);
            side.has_started = wire.age_ms.is_some();
        }
        side.addresses.remove("");
        side
    }

    /// The side of a cluster that is about to be made from the `former` ones. It is newer than all that exist.
    pub(crate) fn planned(name: &str, former: &[u64]) -> Self {
        let lineage = Lineage { former_cluster_ids: former.to_vec(), ..Default::default() };
        let restore_epoch = u64::MAX;
        Self { name: name.to_owned(), restore_epoch, lineage: Some(lineage), ..Self::default() }
    }

    pub(super) fn cluster(&self) -> ClusterId {
        ClusterId(self.id)
    }

    fn former(&self) -> &[u64] {
        self.lineage.as_ref().map_or(&[], |it| &it.former_cluster_ids)
    }

    pub(crate) fn replaces(&self, other: ClusterId) -> bool {
        self.former().contains(&other.get())
    }

    /// Whether one was made from the other, or both from a third.
    pub(super) fn is_kin(&self, other: &Self) -> bool {
        self.replaces(other.cluster())
            || other.replaces(self.cluster())
            || self.former().iter().any(|id| other.former().contains(id))
    }

    /// Whether these are two clusters in the place of one. With only the name in common, one may have
    /// been restored from the backup of an unrelated cluster, or of a successor.
    pub(crate) fn is_rival(&self, other: &Self) -> bool {
        let is_restored = self.lineage.is_some() || other.lineage.is_some();
        let is_related = self.is_kin(other) || is_restored && self.name == other.name;
        let (old, new) = if self.is_newer(other) { (other, self) } else { (self, other) };
        self.id != other.id && is_related && !new.is_apart_from(old)
    }

    /// Whether this cluster was set up beside `old` and not in its place, as a restore drill is: it has a configuration of its
    /// own, and has never had to do with a machine on which `old` runs now. It may use machines that `old` has given up.
    fn is_apart_from(&self, old: &Self) -> bool {
        let former = self.lineage.iter().flat_map(|it| &it.former_addresses);
        let mut known = self.places().chain(&self.configured).chain(former);
        // Equal configurations may spell the members' addresses differently, or name only seeds that are down.
        let has_own_configuration =
            !self.configured.is_empty() && self.configured != old.configured;
        has_own_configuration && !known.any(|address| old.addresses.contains(address))
    }

    /// The addresses at which it runs, or has started.
    pub(super) fn places(&self) -> impl Iterator<Item = &String> {
        self.addresses.iter().chain(self.lineage.iter().map(|it| &it.first_address))
    }

    /// Whether it continues a cluster that `other` does not, so that `other` knows nothing of what that has granted.
    pub(super) fn has_predecessor_beside(&self, other: &Self) -> bool {
        self.former().iter().any(|id| *id != other.id && !other.former().contains(id))
    }

    /// Keeps only the reports of this cluster and of its rivals. A former address may belong to any cluster.
    pub(crate) fn retain_related(&self, reports: &mut Vec<Report>) {
        reports.retain(|it| {
            it.cluster() == self.cluster() || self.is_rival(&Self::of(slice::from_ref(it)))
        });
    }

    pub(super) fn is_newer(&self, other: &Self) -> bool {
        let rank =
            |one: &Self, other: &Self| (one.replaces(other.cluster()), one.restore_epoch, one.id);
        rank(self, other) > rank(other, self)
    }

    pub(super) fn is_forced(&self) -> bool {
        self.lineage.as_ref().is_some_and(|it| it.is_forced)
    }

    /// Whether it was restored or recovered, and has not served yet.
    pub(super) fn is_newcomer(&self) -> bool {
        self.lineage.is_some() && !self.has_started
    }

    /// Whether it has a write that `other` is not known to have.
    pub(super) fn has_data_beyond(&self, other: &Self) -> bool {
        let write = &self.last_write;
        let includes = |it: &WritePosition| {
            it.cluster_id == write.cluster_id && writes::compare(it, write).is_ge()
        };
        write.revision > 0 && write.cluster_id != other.id && !other.last_writes().any(includes)
    }

    /// Says how many writes it has that `other` lacks.
    pub(super) fn describe_writes_beyond(&self, other: &Self) -> String {
        if !self.has_data_beyond(other) {
            return "no write".to_owned();
        }

        let mut shared = WritePosition::default();
        for own in self.last_writes() {
            for theirs in other.last_writes().filter(|it| it.cluster_id == own.cluster_id) {
                let earlier = std::cmp::min_by(*own, *theirs, writes::compare);
                shared = std::cmp::max_by(shared, earlier, writes::compare);
            }
        }
        // Writes were not counted below feature level 12.
        let is_exact = shared.count > 0 || shared.revision == 0;
        let bound = if is_exact { "" } else { "at least " };
        match self.last_write.count.saturating_sub(shared.count) {
            0 => "an unknown number of writes".to_owned(),
            1 => format!("{bound}1 write"),
            count => format!("{bound}{count} writes"),
        }
    }

    /// Its last write, and the last that it has of each predecessor.
    fn last_writes(&self) -> impl Iterator<Item = &WritePosition> {
        self.lineage.iter().flat_map(|it| &it.source_writes).chain([&self.last_write])
    }
}

/// Returns leases that include both.
pub(super) fn covering(mut one: ClusterLeases, other: ClusterLeases) -> ClusterLeases {
    one.restore_epoch = one.restore_epoch.max(other.restore_epoch);
    one.ttl_ms = one.ttl_ms.max(other.ttl_ms);
    one.revision = one.revision.max(other.revision);
    one
}

/// Returns the report with the latest write.
pub(super) fn most_recent(reports: &[Report]) -> Option<&Report> {
    reports.iter().max_by(|one, other| writes::compare(&one.last_write(), &other.last_write()))
}

/// Whether the running members among these are a majority of the voters.
pub(crate) fn is_quorum(reports: &[Report]) -> bool {
    let running = || reports.iter().filter(|it| !it.is_remembered);
    let runs = |id: &&u64| running().any(|it| it.wire.member_id == **id);
    let is_majority = |ids: &[u64]| 2 * ids.iter().filter(runs).count() > ids.len();

    let newest = running().max_by_key(|it| it.last_log());
    let configs = newest.and_then(|it| it.wire.membership.as_ref()).map(|it| &it.configs);
    configs.is_some_and(|all| !all.is_empty() && all.iter().all(|it| is_majority(&it.ids)))
}
