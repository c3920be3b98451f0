//! Proposes the changes of standbys. A plan may read all replicated partitions, so plans are spaced by how many it has read.

use std::collections::BTreeMap;

use quorate_core::{
    Command, Key, Name, PartitionId, Replicas, State,
    dataflow::definition::OwnershipOptions,
    internal::{
        policy::{PolicyCommand, ownership_options},
        replicas::ReplicaStep,
        shard_set,
        timing::{PLAN_MS, TICK_MS},
    },
    registry::plan::Basis,
};
use quorate_plan::{
    cluster::ClusterView,
    internal::{StandbyLedger, place_standbys},
};

use super::{Action, Now, act, batches};
use crate::controller::followed::Followed;

/// The pause after a plan grows by a millisecond for this many partitions.
const PARTITIONS_PER_MS: u64 = 25;

/// Times are on the leader's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Standbys {
    /// The sets and networks that ask for standbys. `None` after options have changed.
    networks: Option<BTreeMap<Name, OwnershipOptions>>,
    /// Whether no other is known to have standbys left.
    is_cleared: bool,
    pub(super) ledger: StandbyLedger,
    /// When the next plan may find something to do.
    due_ms: Option<u64>,
    rests_until_ms: u64,
}

impl Standbys {
    pub(super) fn forget_options(&mut self) {
        self.networks = None;
        self.is_cleared = false;
        self.ledger.forget();
    }

    /// Asks for a plan, since something has changed.
    pub(super) fn wake(&mut self, now: Now) {
        if self.networks.as_ref().is_none_or(|it| !it.is_empty()) {
            self.due_ms = Some(self.due_ms.unwrap_or(u64::MAX).min(now.elapsed_ms));
        }
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        Some(self.due_ms?.max(self.rests_until_ms))
    }

    /// Returns whether a plan has waited long enough for grants, which go first.
    pub(super) fn is_overdue(&self, now: Now) -> bool {
        self.next_ms().is_some_and(|at_ms| at_ms + TICK_MS <= now.elapsed_ms)
    }

    pub(super) fn plan(
        &mut self,
        view: &mut Followed<ClusterView>,
        state: &State,
        now: Now,
        size: usize,
    ) -> Vec<Action> {
        if self.next_ms().is_none_or(|at_ms| now.elapsed_ms < at_ms) {
            return Vec::new();
        }
        self.due_ms = None;
        let networks = &*self.networks.get_or_insert_with(|| {
            let names = shard_set::names(state).into_iter();
            let all = names.map(|name| (name.clone(), ownership_options(state, &name)));
            all.filter(|(_, options)| options.standbys > 0).collect()
        });
        let is_unwanted = |(id, it): &(PartitionId, &Replicas)| {
            !(networks.contains_key(&id.network) || it.standbys.is_empty() && it.error.is_empty())
        };
        let mut steps = Vec::new();
        if !self.is_cleared {
            let unwanted = state.all::<Replicas>().filter(is_unwanted);
            steps.extend(unwanted.map(|(id, _)| (id, ReplicaStep::Clear)));
            self.is_cleared = steps.is_empty();
        }
        let mut acts = Vec::new();

        if !networks.is_empty()
            && let Some(view) = view.current(state)
        {
            let now_ms = now.unix_ms.max(state.time_ms());
            let plan = place_standbys(view, state, networks, &mut self.ledger, now_ms);
            let pause_ms = PLAN_MS + plan.read as u64 / PARTITIONS_PER_MS;
            self.rests_until_ms = now.elapsed_ms + pause_ms;
            self.due_ms = plan.next_ms.map(|at_ms| now.elapsed_ms + at_ms.saturating_sub(now_ms));
            steps.extend(plan.steps);
            let reason = "a move is cancelled, since its target does not catch up";
            acts.extend(batches(PolicyCommand::Cancel, &plan.cancellations, size, reason));
            for (id, standby) in plan.diversions {
                let basis = Basis::of(state, [Key::partition(&id)]);
                let command = Command::MovePartitions { moves: vec![(id, Some(standby))], basis };
                acts.push(act(command, "its target has not caught up, and another standby has"));
            }
        }
        acts.extend(batches(PolicyCommand::Replicate, &steps, size, "standbys are placed"));
        if !acts.is_empty() {
            self.due_ms = Some(now.elapsed_ms + TICK_MS);
        }
        acts
    }
}
