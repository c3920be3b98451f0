//! Gives each worker the share that it is owed, regardless of cooldowns and move budgets, and records when it has it.
//!
//! Plans only while a worker is due ([`Joins`]) or uneven, and then only after workers or owners have
//! changed. Any other write costs one read of its event.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Command, Key, Name, SessionId, State,
    internal::{
        owned_by,
        policy::{PolicyCommand, active, digest, is_served, plans_shares},
        started_unsettled,
        timing::RETRY_MS,
    },
    registry::plan::{Basis, Move},
    store::rejection::Reason,
};
use quorate_plan::internal::{FleetViews, Gate, Holds, Joiners, Scope};

use super::{act, joins::Joins};
use crate::{
    activity::MoveCause,
    controller::{
        followed::Followed,
        runner::{Action, ActionCount, Batch, Outcome},
    },
};

/// Maximum number of moves in one command.
const MOVES_MAX: usize = 10_000;
/// Maximum number of commands in one pass. It bounds the retries while a limit refuses them.
const COMMANDS_MAX: usize = 8;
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
    /// Whether the last plan was empty and nothing relevant has changed since.
    is_settled: bool,
    /// The digest of the policy records, if a worker of the last plan must wait.
    awaited: Option<u64>,
    batch: Batch<MOVES_MAX>,
}

impl Shares {
    /// Reads the new events. A worker that waits is also examined in each periodic pass.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64, is_periodic: bool) {
        if is_periodic {
            self.used_ms.retain(|_, at_ms| now_ms.abs_diff(*at_ms) < RETRY_MS);
            self.views.retain(|scope| self.used_ms.contains_key(scope));
        }
        self.views.follow(state);
        let changed = self.joins.follow(state, now_ms, is_periodic);
        let joiners = self.joins.joiners(state, now_ms);
        self.is_settled &= !changed && joiners.due.is_subset(&self.joiners.due);
        self.is_settled &= self.awaited.is_none_or(|it| !is_periodic && it == digest(state));
        self.joiners = joiners;
    }

    /// Lets the next plan even out the fleets of these workers.
    pub(super) fn correct(&mut self, state: &State, uneven: BTreeSet<Name>) {
        if plans_shares(state.settings()) {
            self.uneven = uneven;
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.uneven.is_empty() || (!self.is_settled && !self.joiners.due.is_empty())
    }

    pub(super) fn plan(&mut self, state: &State, now_ms: u64) -> Vec<Action> {
        self.is_settled = true;
        self.joiners.uneven = std::mem::take(&mut self.uneven);
        let holds = Holds::of(state, now_ms);
        let lacking = self.joiners.due.union(&self.joiners.uneven);
        let workers = lacking.filter_map(|name| state.worker(name));
        let scopes: BTreeSet<Scope> =
            workers.map(|worker| self.views.scopes().of_worker(worker)).collect();

        let mut moves = Vec::new();
        let mut waiting = holds.closed.clone();
        let mut clusters = Vec::new();
        for (scope, views) in self.views.current(state, &scopes) {
            self.used_ms.insert(scope.clone(), now_ms);
            let plan = views.share_under(state, &self.joiners, &holds);
            waiting.extend(plan.unsettled);
            if !plan.moves.is_empty() {
                moves.extend(plan.moves);
                clusters.push(FleetViews::cluster(views));
            }
        }
        if !moves.is_empty() {
            let mut gate = Gate::of_views(&clusters, state, now_ms);
            moves.retain(|planned| gate.accepts(planned));
        }

        let settled = settled(state, &(&self.joiners.due - &waiting));
        self.awaited = (settled.len() < self.joiners.due.len()).then(|| digest(state));
        self.is_settled = moves.is_empty() && settled.is_empty();

        let batches = moves.chunks(self.batch.size(state.settings(), 1)).take(COMMANDS_MAX);
        let mut acts: Vec<Action> = batches.map(|moves| command(state, moves)).collect();
        acts.extend(settled.chunks(MOVES_MAX).map(settle));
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
fn settled(state: &State, workers: &BTreeSet<Name>) -> Vec<(Name, SessionId)> {
    let targets: BTreeSet<&Name> =
        started_unsettled(state).filter_map(|(.., it)| it.target.as_ref()).collect();
    let mut settled = Vec::new();
    for name in workers.iter().filter(|name| !targets.contains(name)) {
        let Some(session) = state.worker(name).and_then(|worker| worker.session) else { continue };
        let mut owned = owned_by(state, name).filter_map(|(key, ..)| key.as_partition()).peekable();
        let has_share = match owned.peek() {
            Some(_) => owned.all(|id| is_served(state, &id)),
            // An empty worker is owed nothing, unless it is empty because it cannot load.
            None => !has_left_unserved(state, session),
        };
        if has_share {
            settled.push((name.clone(), session));
        }
    }
    settled
}

/// Returns whether a session has failed with several partitions that are still unserved. A single one may fail everywhere.
fn has_left_unserved(state: &State, session: SessionId) -> bool {
    let failed = active(state).filter(|(_, facts)| facts.failures.sessions.contains(&session));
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
