//! Keeps the standbys of partitions, lets owners hand over to ready ones, and paces the splits of a resize.
//!
//! Without standbys or a resize, a pass costs one read of each new event.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Kind, Name, Network, OwnerState, PartitionId, PartitionState, Replicas, Revision, Settings,
    State,
    definition::OwnershipOptions,
    internal::{
        policy::{
            self, Motion, PolicyCommand, PolicyStep, due, of_partitions_where, ownership_options,
        },
        replicas::ReplicaStep,
        status,
        timing::PLAN_MS,
    },
};
use quorate_plan::{Strategies, cluster::ClusterView, internal::place_standbys};

use super::{
    changes,
    deadlines::{act, batch_size},
    followed::Followed,
    runner::{Controller, Now, Pace, Plan},
};
use crate::activity::{ControllerName, HoldReason};

/// One in this many shards of a set, and at least one, splits at a time.
const SPLITTING_SHARE: usize = 16;

/// The controller of standbys and splits.
#[derive(Debug, Default)]
pub(super) struct Replicator {
    /// The revision and the digest of the policy records that were last followed.
    seen: Option<(Revision, u64)>,
    /// The networks that ask for standbys. `None` after options have changed.
    networks: Option<BTreeMap<Name, OwnershipOptions>>,
    /// Whether the last plan was empty, and nothing that it depends on has changed since.
    is_settled: bool,
    next_ms: Option<u64>,
    view: Followed<ClusterView>,
}

impl Controller for Replicator {
    const NAME: ControllerName = ControllerName::Assigner;
    const PACE: Pace = Pace::OnChange(|_| PLAN_MS);
    const ASSISTS: bool = true;

    fn held(_: &Settings) -> Option<HoldReason> {
        None
    }

    fn rest(_: &State, rest: Duration, planned: Duration) -> Duration {
        rest.max(4 * planned)
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        let before = self.seen.replace((state.revision(), policy::digest(state)));
        let changed = before.and_then(|(seen, _)| changes::since(state, seen));
        self.networks.take_if(|_| changed.is_none());
        for key in changed.into_iter().flatten().map(|it| it.key) {
            self.networks.take_if(|_| changes::is_options(key));
            self.is_settled &= !matches!(
                key.kind,
                Kind::Worker
                    | Kind::Partition
                    | Kind::PartitionStatus
                    | Kind::Replicas
                    | Kind::Setting
                    | Kind::Role
                    | Kind::Account
            );
        }
        self.is_settled &=
            self.next_ms.take_if(|at_ms| *at_ms <= now.unix_ms.max(state.time_ms())).is_none()
                && before.is_some_and(|(_, digest)| digest == policy::digest(state));
        self.view.follow(state);
        let exists = |kind| state.records_of(kind).next().is_some();
        match &self.networks {
            Some(networks) => !self.is_settled && (!networks.is_empty() || exists(Kind::Replicas)),
            None => exists(Kind::Network),
        }
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let now_ms = now.unix_ms.max(state.time_ms());
        let networks = &*self.networks.get_or_insert_with(|| {
            let all = state
                .all::<Network>()
                .map(|(name, _)| (name.clone(), ownership_options(state, &name)));
            all.filter(|(_, options)| options.standbys > 0).collect()
        });
        let is_unwanted = |(id, it): &(PartitionId, &Replicas)| {
            !(networks.contains_key(&id.network) || it.standbys.is_empty() && it.error.is_empty())
        };
        let mut steps: Vec<_> = state
            .all::<Replicas>()
            .filter(is_unwanted)
            .map(|(id, _)| (id, ReplicaStep::Clear))
            .collect();
        if networks.is_empty() {
            self.view = Followed::default();
        } else if let Some(view) = self.view.current(state) {
            let plan = place_standbys(view, state, networks, now_ms);
            self.next_ms = plan.next_ms;
            steps.extend(plan.steps);
        }
        let (size, mut acts) = (batch_size(state), Vec::new());
        for ids in handovers(state, networks, now_ms).chunks(size) {
            acts.push(act(PolicyCommand::Advance(ids.to_vec()), "a standby takes over".to_owned()));
        }
        for (steps, reason) in [(splits(state), "a shard splits"), (steps, "standbys are placed")] {
            acts.extend(
                steps
                    .chunks(size)
                    .map(|it| act(PolicyCommand::Replicate(it.to_vec()), reason.to_owned())),
            );
        }
        self.is_settled = acts.is_empty();
        Ok(acts)
    }

    fn due(&self, _: &State, now: Now) -> Option<Duration> {
        Some(Duration::from_millis(self.next_ms?.saturating_sub(now.unix_ms)))
    }
}

/// Returns the moving partitions that need not wait for the next round of deadlines.
fn handovers(
    state: &State,
    networks: &BTreeMap<Name, OwnershipOptions>,
    now_ms: u64,
) -> Vec<PartitionId> {
    let mut motion = Motion::of(state);
    let ready =
        of_partitions_where(state, |it| it.moving_ms.is_some()).filter_map(|(id, record)| {
            let options = networks.get(&id.network)?;
            let step =
                due(state, (&id, state.partition(&id)?, record), || options.clone(), now_ms)?;
            (step == PolicyStep::Release && motion.admit(state, &id, now_ms)).then_some(id)
        });
    ready.collect()
}

/// Returns the shards to split next. A shard counts against the limit until all its children are served, so a program that
/// cannot load them stops the resize.
fn splits(state: &State) -> Vec<(PartitionId, ReplicaStep)> {
    let is_served = |id: &PartitionId| {
        state.partition(id).is_some_and(|it| it.state == PartitionState::Assigned)
            && status::of_partition(state, id).is_none_or(|it| it.state == OwnerState::Serving)
    };
    let can_save =
        |id: &PartitionId| policy::of_partition(state, id).is_none_or(|it| !it.failures.is_unsaved);
    let pending: Vec<_> =
        state.all::<Replicas>().filter(|(_, it)| it.splits_into.is_some()).collect();
    let of_set = |parents: &[(PartitionId, &Replicas)]| {
        let before = parents[0].1.shard_counts.last().copied().unwrap_or(1);
        let shards =
            state.all_in::<Replicas>(&parents[0].0.network).filter(|(_, it)| it.parent.is_none());
        let paused: BTreeSet<u32> =
            shards.filter(|(id, _)| !is_served(id)).map(|(id, _)| id.index % before).collect();
        let room = (before as usize / SPLITTING_SHARE).max(1).saturating_sub(paused.len());
        let next = parents.iter().filter(|(id, _)| is_served(id) && can_save(id)).take(room);
        next.map(|(id, _)| (id.clone(), ReplicaStep::Split)).collect::<Vec<_>>()
    };
    pending.chunk_by(|a, b| a.0.network == b.0.network).flat_map(of_set).collect()
}
