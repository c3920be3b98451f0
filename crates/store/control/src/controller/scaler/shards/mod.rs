//! Reshards processes with `shards = "auto"` by their load. Pure.
//!
//! A process with a fixed count is also resharded if its actual count differs. That can happen
//! because an apply that changes only the options does not make a concurrent decision of the scaler
//! stale.

mod decision;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Key, Load, LoadId, Name, NetworkSpec, Partition, Process, RecordValue as _, State, Worker,
    WorkerState,
    dataflow::definition::ShardCount,
    internal::{Shard, logical_id, logical_name, shard_counts},
    registry::component::{component_label, names_components},
};

use self::decision::{Demand, History};
use super::{
    observed::{Place, places},
    room::{Source, SpareCapacity},
    targets::Targets,
};
use crate::{
    controller::runner::{Action, ActionCount},
    network::{plan_reshard, stored_options},
};

/// The shard history of each process in one network.
#[derive(Debug, Default)]
pub(super) struct Resharder(BTreeMap<Name, History>);

/// The inputs of one reconcile pass over a network.
pub(super) struct Pass<'a> {
    pub(super) state: &'a State,
    pub(super) name: &'a Name,
    pub(super) spec: &'a NetworkSpec,
    pub(super) room: &'a SpareCapacity,
    pub(super) now_ms: u64,
}

impl Resharder {
    /// Reshards at most one process.
    pub(super) fn plan(&mut self, pass: &Pass<'_>) -> Result<Option<Action>, String> {
        let Ok(options) = stored_options(pass.state, pass.name) else { return Ok(None) };
        let option = |id: &Name| options.processes.get(id).map(|it| it.shards).unwrap_or_default();
        self.0.retain(|id, _| option(id) == ShardCount::Auto);
        let mut change = None;
        for first in pass.spec.processes.iter().filter(|it| Shard::of(&it.id).index == 0) {
            let (id, count) = (logical_name(&first.id), Shard::of(&first.id).count);
            let (wanted, why) = match option(&id) {
                ShardCount::Fixed(wanted) if wanted == count => continue,
                ShardCount::Fixed(wanted) => (wanted, "as its options say".to_owned()),
                _ => {
                    let Some(demand) = pass.demand(first)? else { continue };
                    let history = self.0.entry(id.clone()).or_default();
                    (
                        history.decide(&demand, pass.state.settings(), pass.now_ms),
                        demand.to_string(),
                    )
                }
            };
            if wanted != count && change.is_none() {
                change = Some((id, count, wanted, why));
            }
        }
        let Some((id, count, wanted, why)) = change else { return Ok(None) };
        let mut counts = shard_counts(pass.spec);
        counts.insert(id.clone(), wanted);
        let command = plan_reshard(pass.state, pass.name, &counts)
            .map_err(|rejection| format!("process {id} cannot get {wanted} shards: {rejection}"))?;
        Ok(command.map(|command| Action {
            command,
            reason: format!("{id} {count} -> {wanted} shards: {why}"),
            tally: ActionCount::Planned(vec![(if wanted > count { "up" } else { "down" }, 1)]),
        }))
    }
}

impl Pass<'_> {
    /// Computes the demand of the process whose first shard is `first`. Returns `None` if a shard
    /// has no measurement since it last changed.
    fn demand(&self, first: &Process) -> Result<Option<Demand>, String> {
        let all = self.spec.processes.iter().zip(places(self.state, self.name, self.spec)?);
        let own = all.filter(|(it, _)| logical_id(&it.id) == logical_id(&first.id));
        let shards: Vec<Place> = own.map(|(_, place)| place).collect();
        let loads: Option<Vec<u64>> = shards.iter().map(Place::process_load_ppm).collect();
        let Some(loads) = loads else { return Ok(None) };
        let (targets, count) = (Targets::of(self.state, self.name), Shard::of(&first.id).count);
        let target = targets.processes.get(&first.id).copied().or(targets.network);
        let target_ppm = target.map_or(self.state.settings().scale_target_ppm, u64::from);
        let hosts: BTreeSet<&Name> = shards.iter().filter_map(Place::owner).collect();
        let instances = shards.iter().map(|it| it.parallelism).max().unwrap_or(1);
        let is_free = |(name, worker): &(Name, &Worker)| {
            !hosts.contains(name)
                && self.can_run(name, worker, first)
                && self.has_room(name, first, instances)
                && self.load_ppm(name) < target_ppm
        };
        let free = self.state.shared_workers().filter(is_free).count();
        let workers = u32::try_from(hosts.len() + free).unwrap_or(u32::MAX);
        let is_confined = |place: &Place| {
            place.parallelism >= first.parallelism.max
                || place.owner().is_some_and(|worker| {
                    !self.has_room(worker, first, 1)
                        || self.load_ppm(worker) >= self.state.settings().split_load_ppm_above
                })
        };
        Ok(Some(Demand {
            shards: count,
            load_ppm: loads.iter().fold(0, |sum, load| load.saturating_add(sum)),
            target_ppm,
            is_confined: shards.iter().any(is_confined),
            workers: workers.min(count.saturating_add(self.shards_in_pool(first, instances))),
        }))
    }

    /// Returns how many more shards the network's pool could grant. One that it cannot grant would leave its keys unserved.
    fn shards_in_pool(&self, process: &Process, instances: u32) -> u32 {
        let Some((pool, tenant)) = self.spec.policy.source() else { return u32::MAX };
        let sources = [Source::Pool(pool.clone()), Source::Tenant(pool.clone(), tenant.clone())];
        self.room.more(&sources, &process.needs, u32::MAX).0 / instances.max(1)
    }

    fn can_run(&self, name: &Name, worker: &Worker, process: &Process) -> bool {
        let labels = &worker.labels;
        let is_excluded = |group: &Name| {
            self.state.all_in::<Partition>(self.name).any(|(_, it)| {
                it.apart.contains(group) && it.owner.as_ref().is_some_and(|it| it.worker == *name)
            })
        };
        worker.state == WorkerState::Active
            && self.state.may_run(worker, self.name)
            && process.requires.iter().all(|(label, value)| labels.get(label) == Some(value))
            && (!names_components(labels)
                || labels.contains_key(&component_label(&process.component)))
            && !process.anti_affinity.as_ref().is_some_and(is_excluded)
    }

    fn has_room(&self, worker: &Name, process: &Process, instances: u32) -> bool {
        self.room.more(&[Source::Worker(worker.clone())], &process.needs, instances).0 == instances
    }

    fn load_ppm(&self, worker: &Name) -> u64 {
        let key = Key::load(&LoadId::Worker(worker.clone()));
        self.state.get(&key).and_then(|it| Load::of(&it.value)).map_or(0, |load| load.load_ppm)
    }
}
