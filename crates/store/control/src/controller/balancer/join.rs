//! Gives each worker the share that it is owed, regardless of cooldowns and move budgets, and records when it has it.
//!
//! Plans a scope only while one of its workers is due ([`Joins`]) or uneven, and then only after its workers, owners or policy
//! records have changed. Any other write costs one read of its event.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Command, Key, Name, Revision, SessionId, State,
    internal::{
        owned_by,
        policy::{PolicyCommand, is_served, plans_shares},
        timing::RETRY_MS,
    },
    registry::plan::{Basis, Move},
    store::rejection::Reason,
};
use quorate_plan::internal::{FleetViews, Gate, Holds, Joiners, Scope, Selection};

use super::{act, joins::Joins};
use crate::{
    activity::MoveCause,
    controller::{
        changes,
        followed::{Followed, PolicyChanges},
        runner::{Action, ActionCount, Batch, Outcome},
        scheduler::PARTITIONS_MAX,
    },
};

/// Maximum number of commands in one pass. It bounds the retries while a limit refuses them.
const COMMANDS_MAX: usize = 128;
/// Maximum number of moves that the reason of a command describes.
const DESCRIBED_MAX: usize = 4;

/// Proposes the moves to the workers that lack their share.
#[derive(Debug, Default)]
pub(super) struct Shares {
    joins: Joins,
    pub(super) joiners: Joiners,
    /// What the last periodic pass has found, until the next plan takes it.
    uneven: BTreeSet<Name>,
    views: Followed<FleetViews>,
    /// When each of them was last used. They take twice the memory of any other view, and are needed only while workers join.
    used_ms: BTreeMap<Scope, u64>,
    /// The scopes whose due workers must wait: their last plan was empty, and nothing in them has changed since. Each periodic
    /// pass clears it, since a wait can also end with time.
    waiting: BTreeSet<Scope>,
    /// Followed only while there are such.
    policies: PolicyChanges,
    batch: Batch<PARTITIONS_MAX>,
}

impl Shares {
    /// Reads the new events. A worker that waits is also examined in each periodic pass.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64, is_periodic: bool) {
        if is_periodic {
            self.used_ms.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < RETRY_MS);
            self.views.retain(|scope| self.used_ms.contains_key(scope));
        }
        self.views.follow(state);
        let seen = self.joins.seen();
        self.joins.follow(state, now_ms, is_periodic);
        let joiners = self.joins.joiners(state, now_ms);

        if is_periodic {
            self.waiting.clear();
        }
        if self.waiting.is_empty() {
            self.policies = PolicyChanges::default();
        } else {
            self.end_waits(state, seen, &(&joiners.due - &self.joiners.due));
        }
        self.joiners = joiners;
    }

    /// Ends the waits of the scopes that have changed after `seen`, or have one of the `newly_due` workers.
    fn end_waits(&mut self, state: &State, seen: Revision, newly_due: &BTreeSet<Name>) {
        let Some(changes) = changes::since(state, seen) else { return self.waiting.clear() };
        let scopes = self.views.scopes();
        for change in changes {
            if change.is_placement_setting() {
                self.waiting.clear();
            } else if let Some(id) = change.key.as_partition() {
                self.waiting.remove(scopes.of_network(&id.network));
            }
            for worker in change.workers() {
                self.waiting.remove(scopes.of_worker(worker));
            }
        }
        for worker in newly_due.iter().filter_map(|name| state.worker(name)) {
            self.waiting.remove(scopes.of_worker(worker));
        }
        for scope in self.policies.follow(state, scopes) {
            self.waiting.remove(&scope);
        }
    }

    /// Lets the next plan even out the fleets of these workers.
    pub(super) fn correct(&mut self, state: &State, uneven: BTreeSet<Name>) {
        if plans_shares(state.settings()) {
            self.uneven = uneven;
        }
    }

    pub(super) fn has_work(&self, state: &State) -> bool {
        !self.uneven.is_empty() || !self.due_scopes(state).is_empty()
    }

    /// Returns the workers that are due, by scope, except in the scopes that wait.
    fn due_scopes(&self, state: &State) -> BTreeMap<Scope, BTreeSet<Name>> {
        let mut due = BTreeMap::<Scope, BTreeSet<Name>>::new();
        for name in &self.joiners.due {
            let Some(worker) = state.worker(name) else { continue };
            let scope = self.views.scopes().of_worker(worker);
            if !self.waiting.contains(scope) {
                due.entry(scope.clone()).or_default().insert(name.clone());
            }
        }
        due
    }

    pub(super) fn plan(&mut self, state: &State, now_ms: u64) -> Vec<Action> {
        self.joiners.uneven = std::mem::take(&mut self.uneven);
        let due = self.due_scopes(state);
        let uneven = self.joiners.uneven.iter().filter_map(|name| state.worker(name));
        let uneven = uneven.map(|worker| self.views.scopes().of_worker(worker));
        let mut scopes: BTreeSet<Scope> = uneven.chain(due.keys()).cloned().collect();

        let mut moves = Vec::new();
        let mut with_shares = Vec::new();
        let mut moving = BTreeSet::new();
        for scope in &scopes {
            let Some((_, views)) = self.views.current(state, &[scope.clone()].into()).pop() else {
                continue;
            };
            let selection = FleetViews::cluster(views).selection().clone();
            let holds = Holds::within(state, &selection, now_ms);
            let plan = views.share_under(state, &self.joiners, &holds);

            let due = due.get(scope).cloned().unwrap_or_default();
            let served = settled(state, &selection, &(&(&due - &plan.unsettled) - &holds.closed));
            let is_done = plan.moves.is_empty() && served.len() == due.len();
            if is_done && !self.used_ms.contains_key(scope) {
                // Workers that were there before their set need only this one plan.
                self.views.retain(|kept| kept != scope);
            } else {
                self.used_ms.insert(scope.clone(), now_ms);
            }

            with_shares.extend(served);
            if !plan.moves.is_empty() {
                moves.extend(plan.moves);
                moving.insert(scope.clone());
            }
        }
        if !moves.is_empty() {
            let views = self.views.current(state, &moving);
            let clusters: Vec<_> = views.iter().map(|(_, it)| FleetViews::cluster(it)).collect();
            let mut gate = Gate::of_views(&clusters, state, now_ms);
            moves.retain(|planned| gate.accepts(planned));
            // Each owner then learns of its moves in one message, and releases the partitions in one write.
            moves.sort_by(|a, b| a.from.cmp(&b.from));
        }

        // A command may be refused, so its scope is planned again.
        let known = self.views.scopes();
        for planned in &moves {
            scopes.remove(known.of_network(&planned.partition.network));
        }
        for worker in with_shares.iter().filter_map(|(name, _)| state.worker(name)) {
            scopes.remove(known.of_worker(worker));
        }
        self.waiting.append(&mut scopes);
        if !self.waiting.is_empty() {
            self.policies = PolicyChanges::since(state);
        }

        let batches = moves.chunks(self.batch.size(state.settings(), 1)).take(COMMANDS_MAX);
        let mut acts: Vec<Action> = batches.map(|moves| command(state, moves)).collect();
        acts.extend(with_shares.chunks(PARTITIONS_MAX).map(settle));
        acts
    }

    pub(super) fn learn(&mut self, command: &Command, outcome: &Outcome) {
        let is_move = matches!(command, Command::MovePartitions { .. });
        if is_move && *outcome != Outcome::Refused(Reason::StalePlan) {
            self.batch.learn(command, outcome);
        }
    }

    pub(super) fn due(&self, state: &State, now_ms: u64) -> Option<Duration> {
        self.joins.next_due_ms(state, now_ms).map(Duration::from_millis)
    }
}

/// Returns those of `workers` that serve all that was planned for them.
fn settled(
    state: &State,
    selection: &Selection,
    workers: &BTreeSet<Name>,
) -> Vec<(Name, SessionId)> {
    let targets: BTreeSet<&Name> =
        selection.started_unsettled(state).filter_map(|(_, it)| it.target.as_ref()).collect();
    let mut settled = Vec::new();
    for name in workers.iter().filter(|name| !targets.contains(name)) {
        let Some(session) = state.worker(name).and_then(|worker| worker.session) else { continue };
        let mut owned = owned_by(state, name).filter_map(|(key, ..)| key.as_partition()).peekable();
        let has_share = match owned.peek() {
            Some(_) => owned.all(|id| is_served(state, &id)),
            // An empty worker is owed nothing, unless it is empty because it cannot load.
            None => !has_left_unserved(state, selection, session),
        };
        if has_share {
            settled.push((name.clone(), session));
        }
    }
    settled
}

/// Returns whether a session has failed with several partitions that are still unserved. A single one may fail everywhere.
fn has_left_unserved(state: &State, selection: &Selection, session: SessionId) -> bool {
    let failed =
        selection.active(state).filter(|(_, facts)| facts.failures.sessions.contains(&session));
    failed.filter(|(id, _)| !is_served(state, id)).count() > 1
}

fn settle(workers: &[(Name, SessionId)]) -> Action {
    Action {
        command: Command::Policy(PolicyCommand::Settle(workers.to_vec())),
        reason: "workers have their shares".to_owned(),
        tally: ActionCount::Planned(Vec::new()),
    }
}

fn command(state: &State, moves: &[Move]) -> Action {
    let described = moves
        .iter()
        .take(DESCRIBED_MAX)
        .filter_map(|it| Some(format!("{} from {} to {}", it.partition, it.from.as_ref()?, it.to)));
    let described = described.collect::<Vec<_>>().join(", ");
    let workers = moves.iter().flat_map(|it| it.from.iter().chain([&it.to])).map(Key::worker);
    let basis =
        Basis::of(state, workers.chain(moves.iter().map(|it| Key::partition(&it.partition))));
    let moves = moves.iter().map(|it| (it.partition.clone(), it.to.clone(), MoveCause::Balance));
    let act = act(&moves.collect::<Vec<_>>(), basis);
    Action { reason: format!("{}; for their shares: {described}", act.reason), ..act }
}
