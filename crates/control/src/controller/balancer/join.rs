//! Gives workers that joined their share as soon as they are due, regardless of cooldowns and move budgets.
//!
//! Plans only while a worker is due ([`Joins`]), and then only after workers or owners have
//! changed. Any other write costs one read of its event.

use std::time::Duration;

use quorate_core::{
    Command, Key, State,
    internal::policy::digest,
    plan::{Basis, Move},
    rejection::Reason,
};
use quorate_plan::internal::{FleetViews, Gate, Holds, Joiners};

use super::{act, joins::Joins};
use crate::{
    activity::MoveCause,
    controller::{
        followed::Followed,
        runner::{Action, Batch, Outcome},
    },
};

/// Maximum number of moves in one command.
const MOVES_MAX: usize = 10_000;
/// Maximum number of commands in one pass. It bounds the retries while a limit refuses them.
const COMMANDS_MAX: usize = 8;
/// Maximum number of moves that the reason of a command describes.
const DESCRIBED_MAX: usize = 4;

/// Proposes the moves to newly joined workers.
#[derive(Debug, Default)]
pub(super) struct Shares {
    joins: Joins,
    pub(super) joiners: Joiners,
    views: Followed<FleetViews>,
    /// Whether the last plan was empty and nothing relevant has changed since.
    is_settled: bool,
    /// The digest of the policy records, if a joiner of the last plan must wait.
    awaited: Option<u64>,
    batch: Batch<MOVES_MAX>,
}

impl Shares {
    /// Reads the new events. A joiner that waits is also examined in each periodic pass.
    pub(super) fn follow(&mut self, state: &State, now_ms: u64, is_periodic: bool) {
        self.views.follow(state);
        let changed = self.joins.follow(state, now_ms);
        let joiners = self.joins.joiners(state, now_ms);
        self.is_settled &= !changed && joiners.due.is_subset(&self.joiners.due);
        self.is_settled &= self.awaited.is_none_or(|it| !is_periodic && it == digest(state));
        self.joiners = joiners;
    }

    pub(super) fn has_work(&self) -> bool {
        !self.is_settled && !self.joiners.due.is_empty()
    }

    pub(super) fn plan(&mut self, state: &State, now_ms: u64) -> Vec<Action> {
        self.is_settled = true;
        let Some(views) = self.views.current(state) else { return Vec::new() };
        let mut moves = views.share_with(state, &self.joiners);
        let mut waiting: Vec<_> = Holds::of(state, now_ms).closed.into_iter().collect();
        if !moves.is_empty() {
            let mut gate = Gate::of(views.cluster(), state, now_ms);
            let refused = moves.extract_if(.., |it| !gate.accepts(it));
            waiting.extend(refused.flat_map(|it| it.from.into_iter().chain([it.to])));
        }

        waiting.retain(|it| self.joiners.due.contains(it));
        waiting.iter().for_each(|it| self.joins.postpone(it, now_ms));
        self.awaited = (!waiting.is_empty()).then(|| digest(state));
        self.is_settled = moves.is_empty();

        let batches = moves.chunks(self.batch.size(state.settings(), 1)).take(COMMANDS_MAX);
        batches.map(|moves| command(state, moves)).collect()
    }

    pub(super) fn learn(&mut self, command: &Command, outcome: &Outcome) {
        if *outcome != Outcome::Refused(Reason::StalePlan) {
            self.batch.learn(command, outcome);
        }
    }

    pub(super) fn due(&self, state: &State, now_ms: u64) -> Option<Duration> {
        self.joins.next_due_ms(state, now_ms).map(Duration::from_millis)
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
    Action { reason: format!("{}; after a join: {described}", act.reason), ..act }
}
