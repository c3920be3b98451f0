//! The grants of this worker's partitions, and what it reports of their use. Pure.
//!
//! A grant does not shrink below what its worker has reported as leased, and the worker lowers that amount only after the removed
//! instances have stopped. A report is repeated until the watch shows it.
//!
//! Below feature level 13, a partition with `wait_for_grant` also runs only on what is leased, and a revoked grant ends when the
//! worker reports that it uses nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{
    WatchEvent,
    internal::{GrantView, Observed},
};
use quorate_core::{
    AllocationId, Holder, Name, PartitionId, Resources, SessionId,
    internal::lease::{Units, Use, covers, union},
};
use tokio::time::Instant;

use crate::command::STOP_GRACE;

/// The required allocations that are granted to one session.
#[derive(Debug)]
pub(super) struct Leases {
    session: SessionId,
    pools: BTreeMap<Name, GrantView>,
    grants: BTreeMap<PartitionId, (AllocationId, Observed)>,
}

/// What one partition needs and does.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Its demand, if its use is reported.
    pub(super) demand: Option<Resources>,
    /// Whether any of its processes runs, or is stopping.
    pub(super) is_running: bool,
    /// Whether more runs than its demand accounts for.
    pub(super) has_surplus: bool,
    /// Whether it was assigned together with its grant.
    pub(super) came_with_grant: bool,
}

impl Leases {
    pub(super) fn new(session: SessionId) -> Self {
        Self { session, pools: BTreeMap::new(), grants: BTreeMap::new() }
    }

    /// Applies an event of a pool's watch. Returns whether a partition may have to start or stop.
    pub(super) fn take_in(&mut self, pool: &Name, event: WatchEvent, now: Instant) -> bool {
        let view = self.pools.entry(pool.clone()).or_default();
        let was_loaded = view.is_loaded();
        let Some(changed) = view.apply(event, now) else { return false };
        let known = self.grants.len();
        self.grants.retain(|_, (id, _)| !changed.contains(id));
        let mut is_news = !was_loaded || self.grants.len() < known;
        for id in changed {
            let is_own = |it: &Observed| {
                it.allocation.required && it.allocation.session() == Some(self.session)
            };
            match view.get(&id).filter(is_own).map(|it| (it.allocation.holder.clone(), it)) {
                // After a change of pools, the former one's watch may lag.
                Some((Holder::Partition(partition), seen))
                    if self
                        .grants
                        .get(&partition)
                        .is_none_or(|(_, it)| it.modified < seen.modified) =>
                {
                    self.grants.insert(partition, (id, seen));
                    is_news = true;
                }
                _ => {}
            }
        }
        is_news
    }

    /// Forgets the pools that are not `wanted`, unless this worker holds a lease there. Returns those that are left.
    pub(super) fn retain(&mut self, mut wanted: BTreeSet<Name>) -> BTreeSet<Name> {
        wanted.extend(
            self.grants
                .values()
                .filter(|(_, it)| it.status.is_lease())
                .map(|(id, _)| id.pool.clone()),
        );
        self.pools.retain(|pool, _| wanted.contains(pool));
        self.grants.retain(|_, (id, _)| wanted.contains(&id.pool));
        wanted
    }

    /// Returns whether a partition may start what needs `demand`.
    pub(super) fn allows(&self, partition: &PartitionId, demand: &Resources) -> bool {
        let is_covered = |(_, it): &(AllocationId, Observed)| {
            it.deadline.is_none() && covers(&it.status.leased, demand)
        };
        demand.is_empty() || self.grants.get(partition).is_some_and(is_covered)
    }

    /// Returns by when a running partition must have stopped, if it must. `pool` is the one whose grant it needs.
    pub(super) fn deadline(
        &self,
        partition: &PartitionId,
        pool: Option<&Name>,
        now: Instant,
    ) -> Option<Instant> {
        match self.grants.get(partition) {
            Some((_, seen)) => seen.deadline.filter(|_| pool.is_some() || seen.status.is_lease()),
            None => pool
                .filter(|it| self.pools.get(*it).is_some_and(GrantView::is_loaded))
                .map(|_| now + STOP_GRACE),
        }
    }

    pub(super) fn units(&self, partition: &PartitionId) -> Units {
        self.grants.get(partition).map(|(_, it)| it.status.units.clone()).unwrap_or_default()
    }

    /// Returns the reports that the cluster lacks. `activity` is `None` while a partition's definition is unknown.
    pub(super) fn reports(&self, activity: impl Fn(&PartitionId) -> Option<Activity>) -> Vec<Use> {
        let report = |(partition, (id, seen)): (_, &(AllocationId, Observed))| {
            let Activity { demand, is_running, has_surplus, came_with_grant } =
                activity(partition)?;
            let leased = &seen.status.leased;
            let amount = if seen.deadline.is_some() {
                // A grant that came with the partition ends with its release.
                (!is_running && !came_with_grant).then(Resources::default)?
            } else {
                let demand =
                    demand.map(|it| if came_with_grant { shrinkable(&it, seen) } else { it });
                let used = demand.map(|it| if has_surplus { union(&it, leased) } else { it });
                Some(used.unwrap_or_default()).filter(|it| it != leased)?
            };
            covers(&seen.allocation.amount, &amount).then(|| Use {
                id: id.clone(),
                basis: seen.modified,
                amount,
            })
        };
        self.grants.iter().filter_map(report).collect()
    }
}

/// Returns the part of a demand that a grant provides as plain amounts. Its named units stay until the partition is released.
fn shrinkable(demand: &Resources, grant: &Observed) -> Resources {
    let amounts = demand.iter().filter(|(resource, _)| {
        grant.allocation.amount.get(resource) > 0 && !grant.status.units.contains_key(*resource)
    });
    amounts.map(|(resource, amount)| (resource.clone(), amount)).collect()
}
