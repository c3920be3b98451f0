//! Proposes the changes of standbys, for the scopes in which something has changed or a time has come. A plan may read all
//! replicated partitions of its scope, so plans are spaced by how many they have read.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Edge, Key, Kind, Link, Name, PartitionId, PartitionStatus, Replicas, Revision, Set,
    State,
    dataflow::definition::OwnershipOptions,
    internal::{
        network_of_key,
        policy::{PolicyCommand, ownership_options},
        replicas::ReplicaStep,
        shard_set,
        timing::{PLAN_MS, TICK_MS},
    },
    registry::plan::Basis,
};
use quorate_plan::{
    cluster::ClusterView,
    internal::{Holds, Scope, Scopes, Selection, StandbyLedger, place_standbys},
};

use super::{Action, Now, act, batches};
use crate::controller::{
    changes::{self, Changed},
    followed::{Followed, PolicyChanges},
};

/// The pause after a plan grows by a millisecond for this many partitions.
const PARTITIONS_PER_MS: u64 = 25;

/// Times are on the leader's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Standbys {
    /// The sets and networks that ask for standbys. `None` until they are read, and again if the history lacks some changes.
    networks: Option<BTreeMap<Name, OwnershipOptions>>,
    /// The others that may have standbys left. `None` means all.
    unchecked: Option<BTreeSet<Name>>,
    /// The scopes with standbys that have been planned.
    scopes: BTreeMap<Scope, Planned>,
    policies: PolicyChanges,
    /// When the next plan may find something to do.
    due_ms: Option<u64>,
    rests_until_ms: u64,
}

/// What the last plan of a scope has left to the next.
#[derive(Debug, Default)]
struct Planned {
    /// What the scope contained.
    selection: Selection,
    ledger: StandbyLedger,
    /// Until when a plan would find nothing to do. 0 after a change in the scope.
    idle_until_ms: u64,
}

impl Standbys {
    /// Reads the events after `seen`. Returns whether they may affect an operation, a deadline or a standby.
    pub(super) fn follow(
        &mut self,
        state: &State,
        scopes: &Scopes,
        seen: Option<Revision>,
    ) -> bool {
        let Some(changes) = seen.and_then(|seen| changes::since(state, seen)) else {
            self.forget_options();
            return true;
        };

        let mut has_changed = false;
        for (scope, planned) in &mut self.scopes {
            let selection = scopes.select(scope);
            if planned.selection != selection {
                planned.selection = selection;
                planned.forget();
                has_changed = true;
            }
        }
        for change in changes {
            has_changed |= self.read(state, &change, scopes);
        }
        has_changed
    }

    /// Asks for a plan, since something has changed.
    pub(super) fn wake(&mut self, now: Now) {
        let has_leftovers = self.unchecked.as_ref().is_none_or(|names| !names.is_empty());
        if has_leftovers || self.networks.as_ref().is_none_or(|it| !it.is_empty()) {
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
        views: &mut Followed<ClusterView>,
        state: &State,
        now: Now,
        size: usize,
    ) -> Vec<Action> {
        if self.next_ms().is_none_or(|at_ms| now.elapsed_ms < at_ms) {
            return Vec::new();
        }
        let networks = self.networks.take().unwrap_or_else(|| replicated_networks(state));
        let mut steps = self.clear_unwanted(state, &networks);
        let retry_ms = now.elapsed_ms + TICK_MS;
        let clears_ms = (!steps.is_empty()).then_some(retry_ms);
        let due = self.due_scopes(state, views.scopes(), &networks, now);
        self.networks = Some(networks);

        let mut acts = Vec::new();
        if !due.is_empty() {
            let now_ms = now.unix_ms.max(state.time_ms());
            let mut read = 0;
            for (scope, view) in views.current(state, &due.keys().cloned().collect()) {
                let Planned { selection, ledger, idle_until_ms } =
                    self.scopes.entry(scope.clone()).or_default();
                selection.clone_from(view.selection());
                let holds = Holds::within(state, selection, now_ms);
                let plan = place_standbys(view, state, &due[scope], ledger, &holds, now_ms);
                let is_idle = plan.steps.is_empty()
                    && plan.cancellations.is_empty()
                    && plan.diversions.is_empty();
                let next_ms =
                    plan.next_ms.map(|at_ms| now.elapsed_ms + at_ms.saturating_sub(now_ms));
                *idle_until_ms = if is_idle { next_ms.unwrap_or(u64::MAX) } else { retry_ms };
                read += plan.read as u64;

                steps.extend(plan.steps);
                let reason = "a move is cancelled, since its target does not catch up";
                acts.extend(batches(PolicyCommand::Cancel, &plan.cancellations, size, reason));
                acts.extend(plan.diversions.into_iter().map(|(id, to)| divert(state, id, to)));
            }
            self.rests_until_ms = now.elapsed_ms + PLAN_MS + read / PARTITIONS_PER_MS;
        }
        acts.extend(batches(PolicyCommand::Replicate, &steps, size, "standbys are placed"));

        let times = self.scopes.values().map(|planned| planned.idle_until_ms);
        self.due_ms = times.filter(|at_ms| *at_ms < u64::MAX).chain(clears_ms).min();
        acts
    }

    fn forget_options(&mut self) {
        self.networks = None;
        self.unchecked = None;
        self.scopes.values_mut().for_each(Planned::forget);
    }

    /// Returns whether a change matters.
    fn read(&mut self, state: &State, change: &Changed<'_>, scopes: &Scopes) -> bool {
        let key = change.key;
        // A split waits for the grants of the new shards.
        let partition = key.as_partition().or_else(|| change.holder().cloned());
        let status = || key.id::<PartitionStatus>();
        if let Some(id) = partition.or_else(status).or_else(|| key.id::<Replicas>()) {
            if let Some(planned) = self.scopes.get_mut(scopes.of_network(&id.network)) {
                planned.ledger.note(id);
                planned.idle_until_ms = 0;
            }
        } else if changes::is_options(key)
            && let Some(name) = key.id::<Set>().or_else(|| network_of_key(&key.bytes))
        {
            // A set may have had a scope of its own until now, and a later set of this name must not find its ledger.
            self.forget(&Scope::Sets(name.clone()));
            if let Some(scope) = scopes.find(&name) {
                self.forget(scope);
            }
            if let Some(networks) = &mut self.networks {
                networks.remove(&name);
                networks.extend(replicated(state, name.clone()));
            }
            if let Some(unchecked) = &mut self.unchecked {
                unchecked.insert(name);
            }
        } else if key.kind == Kind::Worker {
            for worker in change.workers() {
                self.forget(scopes.of_worker(worker));
            }
        } else if let Some(link) = key.id::<Link>() {
            for worker in [link.from, link.to].iter().filter_map(|name| state.worker(name)) {
                self.forget(scopes.of_worker(worker));
            }
        } else if let Some(edge) = key.id::<Edge>() {
            self.forget(scopes.of_network(edge.from.set()));
        } else if matches!(key.kind, Kind::Role | Kind::Account) || change.is_placement_setting() {
            self.scopes.values_mut().for_each(Planned::forget);
        } else {
            return false;
        }
        true
    }

    fn forget(&mut self, scope: &Scope) {
        if let Some(planned) = self.scopes.get_mut(scope) {
            planned.forget();
        }
    }

    /// Returns the steps that remove the standbys of the sets and networks that ask for none.
    fn clear_unwanted(
        &mut self,
        state: &State,
        networks: &BTreeMap<Name, OwnershipOptions>,
    ) -> Vec<(PartitionId, ReplicaStep)> {
        let is_unwanted = |(id, it): &(PartitionId, &Replicas)| {
            !(networks.contains_key(&id.network) || it.standbys.is_empty() && it.error.is_empty())
        };
        let unwanted: Vec<(PartitionId, &Replicas)> = match &self.unchecked {
            None => state.all::<Replicas>().filter(is_unwanted).collect(),
            Some(names) => {
                let records = names.iter().flat_map(|name| state.all_in::<Replicas>(name));
                records.filter(is_unwanted).collect()
            }
        };
        self.unchecked = Some(unwanted.iter().map(|(id, _)| id.network.clone()).collect());
        unwanted.into_iter().map(|(id, _)| (id, ReplicaStep::Clear)).collect()
    }

    /// Returns the scopes to plan now, each with its share of `networks`. Forgets the scopes that have none of them.
    fn due_scopes(
        &mut self,
        state: &State,
        scopes: &Scopes,
        networks: &BTreeMap<Name, OwnershipOptions>,
        now: Now,
    ) -> BTreeMap<Scope, BTreeMap<Name, OwnershipOptions>> {
        let mut due = BTreeMap::<Scope, BTreeMap<Name, OwnershipOptions>>::new();
        for (name, options) in networks {
            due.entry(scopes.of_network(name).clone())
                .or_default()
                .insert(name.clone(), options.clone());
        }
        self.scopes.retain(|scope, _| due.contains_key(scope));
        if due.is_empty() {
            // No plan will follow, so its snapshot would only keep old records in memory.
            self.policies = PolicyChanges::default();
            return due;
        }

        let with_new_policies = self.policies.follow(state, scopes);
        due.retain(|scope, _| {
            let planned = self.scopes.get(scope);
            with_new_policies.contains(scope)
                || planned.is_none_or(|planned| planned.idle_until_ms <= now.elapsed_ms)
        });
        due
    }
}

impl Planned {
    /// Asks for a full plan, since something other than a partition has changed.
    fn forget(&mut self) {
        self.ledger.forget();
        self.idle_until_ms = 0;
    }
}

/// Returns the sets and networks that ask for standbys.
fn replicated_networks(state: &State) -> BTreeMap<Name, OwnershipOptions> {
    shard_set::names(state).into_iter().filter_map(|name| replicated(state, name)).collect()
}

fn replicated(state: &State, name: Name) -> Option<(Name, OwnershipOptions)> {
    let options = ownership_options(state, &name);
    (options.standbys > 0).then_some((name, options))
}

fn divert(state: &State, id: PartitionId, standby: Name) -> Action {
    let basis = Basis::of(state, [Key::partition(&id)]);
    let command = Command::MovePartitions { moves: vec![(id, Some(standby))], basis };
    act(command, "its target has not caught up, and another standby has")
}
