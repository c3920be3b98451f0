//! Gives workers that joined their share as soon as they are due, regardless of cooldowns and move budgets.
//!
//! Plans only while a worker is due ([`Joins`]), and then only after workers or owners have
//! changed. Any other write costs one read of its event.

use std::time::Duration;

use quorate_core::{
    Command, Key, Settings, State,
    internal::{
        policy::{Motion, digest},
        timing::PLAN_MS,
    },
    plan::{Basis, Move},
    rejection::Reason,
};
use quorate_plan::{
    Strategies,
    internal::{FleetViews, Joiners},
};

use super::{
    Balancer, act,
    joins::{Joins, serves_joins},
};
use crate::{
    activity::{ControllerName, HoldReason, MoveCause},
    controller::{
        followed::Followed,
        runner::{Action, Batch, Controller, Now, Outcome, Pace, Plan},
    },
};

/// Maximum number of moves in one command.
const MOVES_MAX: usize = 10_000;
/// Maximum number of commands in one pass. It bounds the retries while a limit refuses them.
const COMMANDS_MAX: usize = 8;
/// Maximum number of moves that the reason of a command describes.
const DESCRIBED_MAX: usize = 4;

/// The controller that moves partitions to newly joined workers.
#[derive(Debug, Default)]
pub(in crate::controller) struct JoinBalancer {
    joins: Joins,
    joiners: Joiners,
    views: Followed<FleetViews>,
    /// Whether the last plan was empty and nothing relevant has changed since.
    is_settled: bool,
    /// The digest of the policy records, if moves of the last plan wait for their groups.
    awaited: Option<u64>,
    batch: Batch<MOVES_MAX>,
}

impl Controller for JoinBalancer {
    const NAME: ControllerName = ControllerName::Balancer;
    const PACE: Pace = Pace::OnChange(|_| PLAN_MS);
    const ASSISTS: bool = true;

    fn held(settings: &Settings) -> Option<HoldReason> {
        Balancer::held(settings).or((!serves_joins(settings)).then_some(HoldReason::Disabled))
    }

    fn follow(&mut self, state: &State, now: Now) -> bool {
        self.views.follow(state);
        let changed = self.joins.follow(state, now.unix_ms);
        let joiners = self.joins.joiners(state, now.unix_ms);
        self.is_settled &= !changed && joiners.due.is_subset(&self.joiners.due);
        self.is_settled &= self.awaited.is_none_or(|it| it == digest(state));
        self.joiners = joiners;
        !self.is_settled && !self.joiners.due.is_empty()
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let views = self.views.current(state);
        let mut moves = views.map(|it| it.share_with(state, &self.joiners)).unwrap_or_default();
        let (mut motion, count) = (Motion::of(state), moves.len());
        moves.retain(|it| motion.admit(state, &it.partition, now.unix_ms));
        self.awaited = (moves.len() < count).then(|| digest(state));
        self.is_settled = moves.is_empty();
        let batches = moves.chunks(self.batch.size(state.settings(), 1)).take(COMMANDS_MAX);
        Ok(batches.map(|moves| command(state, moves)).collect())
    }

    fn learn(&mut self, _: &State, command: &Command, outcome: &Outcome) -> Vec<Action> {
        if *outcome != Outcome::Refused(Reason::StalePlan) {
            self.batch.learn(command, outcome);
        }
        Vec::new()
    }

    fn due(&self, state: &State, now: Now) -> Option<Duration> {
        self.joins.next_due_ms(state, now.unix_ms).map(Duration::from_millis)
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
