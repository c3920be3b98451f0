//! Runs partitions only while their pools grant what they need.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::OwnedPartition;
use quorate_core::{Name, PartitionId};
use tokio::time::Instant;

use super::Incarnation;
use crate::{
    flow::ProcessName,
    host::{WorkerEvent, grants::GrantNews, leases::Activity},
};

impl Incarnation {
    pub(super) async fn on_grant_news(
        &mut self,
        news: GrantNews,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        match news {
            GrantNews::Unchanged => return self.sync_grants(),
            GrantNews::Ended(name) => self.stopped(vec![name], emit),
            GrantNews::Changed => {}
        }
        for network in self.owned.keys().map(|it| it.network.clone()).collect::<BTreeSet<_>>() {
            self.sync(&network, emit).await;
        }
    }

    /// Returns whether a partition may start processes and instances.
    pub(super) fn is_granted(&self, id: &PartitionId) -> bool {
        let requirement = self.directory.requirement(id).flatten();
        !self.grants.is_ending(id)
            && requirement.is_none_or(|(_, demand)| self.grants.leases.allows(id, demand))
    }

    /// Starts the grace period of the processes whose grant is revoked, and ends that of those that are no longer `wanted`.
    pub(super) async fn end_revoked(
        &mut self,
        network: &Name,
        wanted: &BTreeMap<ProcessName, OwnedPartition>,
        emit: &mut (impl FnMut(WorkerEvent) + Send),
    ) {
        let of_network = self.running.values().filter(|it| it.name.network == *network);
        let revoked = of_network.filter_map(|it| {
            let id = it.partition();
            let pool = self.directory.requirement(&id).flatten().map(|(pool, _)| pool);
            Some((it.name.clone(), self.grants.leases.deadline(&id, pool, Instant::now())?))
        });
        for (name, deadline) in revoked.collect::<Vec<_>>() {
            let Some(running) = self.running.remove(&name) else { continue };
            self.surroundings.flow.with(|flow| flow.stop(running.id));
            self.grants.end(running, deadline);
        }
        let ended =
            self.grants.finish(|it| it.network == *network && !wanted.contains_key(it)).await;
        self.stopped(ended, emit);
    }

    /// Watches the pools that the partitions need, and reports what they use.
    pub(super) fn sync_grants(&mut self) {
        let requirements = self.owned.keys().filter_map(|id| self.directory.requirement(id)?);
        self.grants.watch(requirements.map(|(pool, _)| pool.clone()).collect());
        let uses = self.grants.leases.reports(|id| {
            let demand = self.directory.requirement(id)?.map(|(_, demand)| demand.clone());
            let running = || {
                self.running
                    .values()
                    .filter(|it| it.name.network == id.network && it.partition() == *id)
            };
            let is_ending = self.grants.is_ending(id);
            let has_surplus = is_ending
                || running().any(|it| it.has_surplus() || !self.directory.is_placed(&it.name, id));
            Some(Activity {
                demand,
                is_running: is_ending || running().next().is_some(),
                has_surplus,
            })
        });
        self.grants.report(uses);
    }
}
