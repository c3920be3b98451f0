//! Runs partitions only while they have their resources.
//!
//! A partition is assigned together with them, and its revocation is a request to release it. Only what was assigned below feature
//! level 13 may have to wait here: see [`Grants`](crate::host::grants::Grants).

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{
    OwnedPartition,
    internal::{Holder, release_by},
};
use quorate_core::{Name, PartitionId, Resources, internal::lease::Units};
use tokio::time::Instant;

use super::{Incarnation, Owned};
use crate::{
    flow::ProcessName,
    host::{WorkerEvent, leases::Activity},
};

impl Incarnation {
    /// Stops the processes of a revoked partition without a drain, so that they have the whole grace period for saving.
    pub(super) async fn give_up(
        &mut self,
        partition: OwnedPartition,
        holder: &mut Holder,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let id = partition.id().clone();
        self.owned.insert(id.clone(), Owned { partition, is_loading: false, move_task: None });
        self.sync(&id.network, emit).await;
        self.release_revoked(&id.network, holder, emit).await;
    }

    /// Releases the revoked partitions of a network whose processes have stopped.
    pub(super) async fn release_revoked(
        &mut self,
        network: &Name,
        holder: &mut Holder,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let mut stopped = Vec::new();
        for (id, Owned { partition, .. }) in &self.owned {
            if id.network == *network && release_by(partition).is_some() && !self.endings.has(id) {
                stopped.push((id.clone(), partition.epoch()));
            }
        }
        for (id, _) in &stopped {
            self.owned.remove(id);
        }

        self.sync(network, emit).await;
        for (id, epoch) in stopped {
            holder.lifecycle.stopped(&id, epoch, Instant::now());
        }
    }

    /// Returns whether a partition may start processes and instances.
    pub(super) fn is_granted(&self, partition: &OwnedPartition) -> bool {
        let id = partition.id();
        let awaited = self.awaited_grant(id).flatten();
        release_by(partition).is_none()
            && !self.endings.has(id)
            && awaited.is_none_or(|(_, demand)| self.grants.leases.allows(id, demand))
    }

    pub(super) fn units(&self, partition: &OwnedPartition) -> Units {
        let mut units = self.grants.leases.units(partition.id());
        units.extend(partition.all_units().clone());
        units
    }

    /// Starts the grace period of the processes whose grant is revoked, and ends that of those that are no longer `wanted`.
    pub(super) async fn end_revoked(
        &mut self,
        network: &Name,
        wanted: &BTreeMap<ProcessName, OwnedPartition>,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let of_network = self.running.values().filter(|it| it.name.network == *network);
        let revoked = of_network
            .filter_map(|it| Some((it.name.clone(), self.end_of_grace(&it.partition())?)));
        for (name, deadline) in revoked.collect::<Vec<_>>() {
            let Some(running) = self.running.remove(&name) else { continue };
            self.surroundings.flow.with(|flow| flow.stop(running.id));
            self.endings.begin(running, deadline);
        }
        let ended =
            self.endings.finish(|it| it.network == *network && !wanted.contains_key(it)).await;
        self.stopped(ended, emit);
    }

    /// Starts and stops partitions after a change of the grants that this worker waits for.
    pub(super) async fn on_grant_change(&mut self, emit: &mut (impl FnMut(WorkerEvent) + Send)) {
        for network in self.owned.keys().map(|it| it.network.clone()).collect::<BTreeSet<_>>() {
            self.sync(&network, emit).await;
        }
    }

    /// Releases the partitions that still wait here after the feature level was raised. They return together with their grants.
    pub(super) fn return_waiting(&self, holder: &mut Holder) {
        if !self.grants.is_superseded() {
            return;
        }
        for owned in self.waiting.iter().filter_map(|id| self.owned.get(id)) {
            holder.lifecycle.reload(owned.partition.id(), owned.partition.epoch(), Instant::now());
        }
    }

    /// Watches the pools of the partitions, and reports what they use.
    pub(super) fn sync_grants(&mut self) {
        let reported = self.owned.keys().filter_map(|id| self.reported_demand(id)?);
        self.grants.watch(reported.map(|(pool, _)| pool.clone()).collect());
        let uses = self.grants.leases.reports(|id| {
            let demand = self.reported_demand(id)?.map(|(_, demand)| demand.clone());
            let running = || {
                let of_network = self.running.values().filter(|it| it.name.network == id.network);
                of_network.filter(|it| it.partition() == *id)
            };
            let is_ending = self.endings.has(id);
            Some(Activity {
                demand,
                is_running: is_ending || running().next().is_some(),
                has_surplus: is_ending
                    || running()
                        .any(|it| it.has_surplus() || !self.directory.is_placed(&it.name, id)),
                came_with_grant: self.came_with_grant(id),
            })
        });
        self.grants.report(uses);
    }

    /// Returns by when a partition's processes must have stopped, if they must.
    fn end_of_grace(&self, id: &PartitionId) -> Option<Instant> {
        let revoked = self.owned.get(id).and_then(|owned| release_by(&owned.partition));
        if revoked.is_some() || self.came_with_grant(id) {
            return revoked;
        }
        let pool = self.awaited_grant(id).flatten().map(|(pool, _)| pool);
        self.grants.leases.deadline(id, pool, Instant::now())
    }

    fn came_with_grant(&self, id: &PartitionId) -> bool {
        self.owned.get(id).is_some_and(|owned| self.grants.came_with(&owned.partition))
    }

    /// Like [`Self::awaited_grant`], for the partitions whose use this worker reports.
    fn reported_demand(&self, id: &PartitionId) -> Option<Option<(&Name, &Resources)>> {
        if self.came_with_grant(id) {
            self.directory.pooled_demand(id)
        } else {
            self.directory.requirement(id)
        }
    }

    /// Returns the pool whose grant this worker must see before it runs a partition, and its demand. The outer `None` means that
    /// this is not known yet.
    fn awaited_grant(&self, id: &PartitionId) -> Option<Option<(&Name, &Resources)>> {
        if self.came_with_grant(id) { Some(None) } else { self.directory.requirement(id) }
    }
}
