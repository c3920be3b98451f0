//! Moves shards between live copies, as an operator would.
//!
//! Moves are no faults, and the cluster may refuse them, for example for a pin or for capacity.
//! The coverage counts those that happened.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use quorate_core::{MemberId, Name, PartitionId};
use tokio::time::sleep;

use super::world::World;
use crate::{
    check::{coverage::Tracker, program::service::Service},
    history::{Nanos, What, program::ProgramEvent},
};

/// The most shards that move at a time.
const SHARDS_MAX: usize = 64;
const REQUEST_WITHIN: Duration = Duration::from_secs(3);
const ARRIVE_WITHIN: Duration = Duration::from_secs(10);
/// How long shards stay with a new owner: at least the first, and up to the second until it works.
/// A program that loads slowly gets its load time on top.
const STAY_MIN: Duration = Duration::from_millis(1_200);
const STAY_MAX: Duration = Duration::from_secs(4);
/// A steady shard without an act for this long may have stalled.
const SILENT_FOR: Duration = Duration::from_secs(2);

/// The worker that each shard should go to.
pub(crate) type Placement = BTreeMap<String, String>;

/// The shards to move, with their owners. Those with acts come first. One that may have stalled
/// stays, because a new grant could hide that.
pub(crate) fn movable(tracker: &Tracker, now: Nanos) -> Placement {
    let service = &tracker.service;
    let recently = now.minus(SILENT_FOR);
    let silent = tracker.silent_shards(recently);
    let mut grants: Vec<_> = service.grants().filter(|it| it.until.is_none()).collect();
    grants.retain(|it| {
        service.server(&it.partition).is_some() && !silent.contains_key(&*it.partition)
    });
    grants.sort_by_key(|it| (service.acts_since(it, recently) == 0, &it.partition));
    grants
        .iter()
        .take(SHARDS_MAX)
        .map(|it| (it.partition.clone(), it.holder.worker.clone()))
        .collect()
}

/// Those of them that one host owns.
pub(super) fn movable_from(tracker: &Tracker, host: MemberId, now: Nanos) -> Placement {
    let mut home = movable(tracker, now);
    home.retain(|shard, _| tracker.service.owner(shard).is_some_and(|it| it.host == Some(host)));
    home
}

/// Sends each shard to the worker that is `steps` after its own.
pub(crate) fn rotated(service: &Service, home: &Placement, steps: usize) -> Placement {
    let rotate = |(shard, owner): (&String, &String)| {
        let workers = candidates(service, shard);
        let at = workers.iter().position(|(name, _)| name == owner)?;
        let (target, _) = workers[(at + steps) % workers.len()];
        (target != owner).then(|| (shard.clone(), target.to_owned()))
    };
    home.iter().filter_map(rotate).collect()
}

/// Sends all shards to one host.
pub(super) fn gathered(service: &Service, home: &Placement, host: MemberId) -> Placement {
    let gather = |shard: &String| {
        let (target, _) = candidates(service, shard).into_iter().find(|it| it.1 == Some(host))?;
        Some((shard.clone(), target.to_owned()))
    };
    home.keys().filter_map(gather).collect()
}

/// The workers of a shard set are named after it. Those of a network have any name.
fn candidates<'a>(service: &'a Service, shard: &str) -> Vec<(&'a str, Option<MemberId>)> {
    let prefix = format!("{}.", shard.split('/').next().unwrap_or(shard));
    let is_set = service.owner(shard).is_some_and(|it| it.worker.starts_with(&prefix));
    service.workers().filter(|(name, _)| !is_set || name.starts_with(&prefix)).collect()
}

impl World {
    /// Moves shards to the next copy, lets it work on them, and moves them back.
    pub(crate) async fn round_trip(&self) {
        let home = self.tracked(|it| movable(it, self.recorder.now()));
        let away = self.tracked(|it| rotated(&it.service, &home, 1));
        self.visit(&away).await;
        self.visit(&home).await;
    }

    /// Moves shards, and gives their new owners time to work. Returns when they arrived.
    pub(crate) async fn visit(&self, placement: &Placement) -> Nanos {
        let moved = self.arrive(placement).await;
        let arrived = self.recorder.now();
        if !moved.is_empty() {
            self.let_work(&moved).await;
        }
        arrived
    }

    /// Moves shards, and waits until they are served. Returns those that the cluster has agreed to move.
    pub(super) async fn arrive(&self, placement: &Placement) -> Vec<String> {
        let moved = self.request_moves(placement).await;
        self.until(ARRIVE_WITHIN, |it| !moved.iter().any(|shard| it.service.is_moving(shard)))
            .await;
        moved
    }

    /// Waits a moment, and then until an owner of these shards has worked.
    pub(super) async fn let_work(&self, shards: &[String]) {
        let since = self.recorder.now();
        sleep(STAY_MIN).await;
        let has_worked = |it: &Tracker| {
            let mut grants = it
                .service
                .grants()
                .filter(|it| it.until.is_none() && shards.contains(&it.partition));
            grants.any(|grant| {
                (!it.activity.has_writes() && it.service.acts_of(grant).next().is_some())
                    || grant.holder.host.is_none_or(|host| it.has_worked(host, since))
            })
        };
        self.until(STAY_MAX - STAY_MIN + self.tracked(Tracker::load_time), has_worked).await;
    }

    /// Returns the shards whose moves the cluster has accepted.
    pub(super) async fn request_moves(&self, placement: &Placement) -> Vec<String> {
        let mut by_target: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (shard, target) in placement {
            if self.tracked(|it| it.service.server(shard).is_some_and(|it| it.worker != *target)) {
                by_target.entry(target).or_default().push(shard.clone());
            }
        }
        let requests =
            by_target.into_iter().map(|(target, shards)| self.request_move(target, shards));
        join_all(requests).await.into_iter().flatten().flatten().collect()
    }

    async fn request_move(&self, target: &str, shards: Vec<String>) -> Option<Vec<String>> {
        let ids = shards.iter().map(|it| PartitionId::parse(it)).collect::<Option<_>>()?;
        let target = Name::new(target).ok()?;
        self.recorder.add(What::Program(ProgramEvent::Move { partitions: shards.clone() }));
        self.client
            .as_ref()?
            .move_partitions(ids, Some(&target))
            .timeout(REQUEST_WITHIN)
            .await
            .ok()?;
        Some(shards)
    }
}
