//! The reason of a partition that is served and not on its way. The planners are asked, so that nothing is guessed.
//!
//! ```text
//! lift all restraints, and plan --> it stays: no worker is better
//!                              \--> it moves: put the restraints back one by one. The first that stops the move is the reason.
//! ```
//!
//! A restraint that an operator can end with a command is lifted by applying that command to a copy of the state. So a plan also
//! sees what follows from it, such as the new loads once the partitions that close the gate are resumed.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Key, Name, Operation, PartitionId, Record, Stamp, State, Transaction, apply,
    internal::{
        link::Trust,
        policy::{PolicyCommand, is_owed, needs_gate, of_partition, plans_shares},
        timing::PATIENCE_MS,
    },
    registry::plan::{Move, MoveReason},
};

use super::{Inquiry, Reason, ReasonCause, Reasons, moving::unsaved};
use crate::cluster::{
    balancing::{
        join::Joiners,
        restraints::{
            HOT_PPM, Restraints, is_tolerated, relative_loads, restrained_plan,
            without_reported_loads,
        },
    },
    explanations::links,
    holds::{Cause, Holds},
    moves::gate::Gate,
    placement::usage::Usage,
    policy::BalancePolicy,
    view::{ClusterView, fleet_views::FleetViews},
};

/// What can keep a partition from a better worker. Of several, the reason names the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Restraint {
    /// Placement avoids some links.
    Links,
    /// Workers have failed with this partition or with others.
    Failures,
    Pin,
    /// A failed save, a probation or dying standbys tie it to its owner.
    Trouble,
    /// Maintenance mode is on, or the balancer is off.
    Pause,
    ClosedGate,
    AwaitedWorkers,
    Backoff,
    Cooldown,
    /// Other partitions move in its place, or use up the budget.
    OtherMoves,
}

type Lifted = BTreeSet<Restraint>;

/// A served partition, with what restrains it.
struct Subject<'a> {
    state: &'a State,
    holds: &'a Holds,
    now_ms: u64,
    inquiry: Inquiry<'a>,
    id: &'a PartitionId,
    owner: &'a Name,
    /// Its number in the view, and its owner's.
    number: u32,
    home: u32,
    /// The partitions whose failed moves close its gate.
    closers: Vec<PartitionId>,
    /// The partitions that its owner could run, and that wait for other workers to return.
    awaiting: Vec<PartitionId>,
    /// The partitions of the view that are in their cooldown.
    cooling: BTreeSet<u32>,
    /// The workers of its fleet that lack their share. Cooldowns do not apply to their shares.
    joiners: Joiners,
}

/// Returns `None` if the partition has no owner, or is not in the view.
pub(super) fn reason(
    reasons: &Reasons<'_>,
    id: &PartitionId,
    inquiry: Inquiry<'_>,
) -> Option<Reason> {
    let subject = Subject::of(reasons, id, inquiry)?;
    let Some((mut lifted, mut planned)) = subject.least_restrained_move() else {
        return Some(subject.without_better_worker());
    };

    while let Some(restraint) = lifted.pop_first() {
        match subject.plan(&lifted) {
            Some(still_planned) => planned = still_planned,
            None => return Some(subject.restrained_by(restraint, &planned)),
        }
    }
    let text = format!("it is about to move to {}", subject.goal(&planned));
    Some(Reason::new(ReasonCause::AboutToMove, text).about(subject.visible(&planned.to)))
}

impl<'a> Subject<'a> {
    fn of<'s: 'a>(
        reasons: &'a Reasons<'s>,
        id: &'a PartitionId,
        inquiry: Inquiry<'a>,
    ) -> Option<Self> {
        let Reasons { state, now_ms, .. } = *reasons;
        let view = inquiry.view;
        let owner = &state.partition(id)?.owner.as_ref()?.worker;
        let home = view.worker(owner)?;

        let mut awaiting = Vec::new();
        for (other, held) in &reasons.holds.held {
            if !matches!(held.cause, Cause::CrashLoop | Cause::Failed)
                && let Some(number) = view.partition(other)
                && hosts(view, home).any(|worker| view.lacks(number, worker).is_none())
            {
                awaiting.push(other.clone());
            }
        }

        let loads = relative_loads(view);
        let mut cooling = BTreeSet::new();
        let mut has_cooldowns = false;
        for (number, spec) in (0..).zip(view.partitions()) {
            let Some(granted_ms) = granted_ms(state, &spec.id) else { continue };
            let age_ms = now_ms.abs_diff(granted_ms);
            if age_ms >= state.settings().balance_cooldown_ms {
                continue;
            }
            has_cooldowns = true;
            let load = spec.worker.as_ref().and_then(|worker| loads.get(worker));
            if age_ms < PATIENCE_MS || load.is_none_or(|ppm| *ppm <= HOT_PPM) {
                cooling.insert(number);
            }
        }

        let mut uneven = BTreeSet::new();
        if has_cooldowns && plans_shares(state.settings()) {
            let outliers =
                loads.into_iter().filter(|(_, ppm)| !is_tolerated(state.settings(), *ppm));
            uneven = without_reported_loads(view, outliers.map(|(name, _)| name).collect());
        }

        // Planning shares is expensive, and those of other fleets cannot move this partition.
        let fleet: BTreeSet<&Name> =
            hosts(view, home).map(|worker| &view.workers[worker as usize].name).collect();
        uneven.retain(|name| fleet.contains(name));
        let has_shares = fleet.len() > 1
            && (!uneven.is_empty() || fleet.iter().any(|name| is_owed(state, name)));
        let mut joiners = if has_shares { (inquiry.joiners)() } else { Joiners::default() };
        for workers in [&mut joiners.due, &mut joiners.expected, &mut joiners.unstable] {
            workers.retain(|name| fleet.contains(name));
        }
        joiners.uneven = uneven;
        joiners.now_ms = now_ms;

        let closers = Gate::of(view, state, now_ms).closers(id);
        let number = view.partition(id)?;
        let holds = &reasons.holds;
        Some(Self {
            state,
            holds,
            now_ms,
            inquiry,
            id,
            owner,
            number,
            home,
            closers,
            awaiting,
            cooling,
            joiners,
        })
    }

    /// Returns a move of the partition, and the restraints that were lifted for it.
    ///
    /// Lifting some restraints also changes what is better for the partition: without avoided links, for example, a dead link is
    /// no reason to move. So those are lifted only if there is no move without.
    fn least_restrained_move(&self) -> Option<(Lifted, Move)> {
        use Restraint::{
            AwaitedWorkers, Backoff, ClosedGate, Cooldown, Failures, Links, OtherMoves, Pause, Pin,
            Trouble,
        };
        let stages: [&[Restraint]; 5] = [
            &[Pin, Trouble, Pause, Backoff, Cooldown, OtherMoves],
            &[ClosedGate],
            &[AwaitedWorkers],
            &[Failures],
            &[Links],
        ];

        let mut lifted = Lifted::new();
        for stage in stages {
            let count = lifted.len();
            lifted.extend(stage.iter().filter(|restraint| self.is_under(**restraint)));
            if lifted.len() > count
                && let Some(planned) = self.plan(&lifted)
            {
                return Some((lifted, planned));
            }
        }
        None
    }

    /// Returns whether a restraint is in force, whether or not it stops a move.
    fn is_under(&self, restraint: Restraint) -> bool {
        let Self { state, holds, .. } = self;
        let view = self.inquiry.view;
        let joiners = &self.joiners;
        let settings = state.settings();
        match restraint {
            Restraint::Links => !holds.links.links.is_empty(),
            Restraint::Failures => {
                !holds.closed.is_empty()
                    || view.is_tied(self.number, |tie| {
                        tie.failed_ms.is_some() || !tie.failed_on.is_empty()
                    })
            }
            Restraint::Pin => of_partition(state, self.id)
                .is_some_and(|facts| facts.pinned.as_ref() == Some(self.owner)),
            Restraint::Trouble => {
                view.is_tied(self.number, |tie| tie.must_stay || tie.probation == Some(self.home))
            }
            Restraint::Pause => settings.maintenance == 1 || settings.balance_enabled == 0,
            Restraint::ClosedGate => !self.closers.is_empty(),
            Restraint::AwaitedWorkers => !self.awaiting.is_empty(),
            Restraint::Backoff => !joiners.expected.is_empty() || !joiners.unstable.is_empty(),
            Restraint::Cooldown => {
                self.cooling.contains(&self.number) || !joiners.pinned.is_empty()
            }
            Restraint::OtherMoves => true,
        }
    }

    /// Returns the move that the balancer would start for the partition without these restraints.
    fn plan(&self, lifted: &Lifted) -> Option<Move> {
        if self.is_under(Restraint::Pause) && !lifted.contains(&Restraint::Pause) {
            return None;
        }
        let now_ms = self.now_ms;
        let state = self.state_without(lifted);
        let joiners = self.joiners_without(lifted);
        let mut view = self.view_without(&state, lifted);

        let goes_first = lifted.contains(&Restraint::OtherMoves);
        let mut policy = BalancePolicy::of(state.settings());
        let mut in_flight = Vec::new();
        if goes_first {
            policy.moved_ppm_max = u32::MAX;
            policy.moved_load_ppm_max = u32::MAX;
        } else {
            let leaving = view.sums.leaving.iter().map(|number| &view.partitions[*number as usize]);
            in_flight.extend(leaving.filter_map(|spec| spec.worker.clone()));
        }

        let excluded = &joiners.expected | &joiners.unstable;
        let restraints = Restraints::new(&excluded, &in_flight, now_ms);
        let (plan, _) = restrained_plan(&mut view, &policy, restraints);
        let waves = if goes_first { usize::MAX } else { 1 };
        let mut moves: Vec<Move> = plan.waves.into_iter().take(waves).flatten().collect();
        if !joiners.due.is_empty() || !joiners.uneven.is_empty() {
            let mut views = FleetViews::of_view(self.inquiry.view.clone());
            moves.extend(views.share_with(&state, &joiners).moves);
        }

        let mut gate = Gate::of(&view, &state, now_ms);
        let is_closed = !gate.closers(self.id).is_empty();
        moves.retain(|planned| planned.partition == *self.id);
        moves.into_iter().find(|planned| match goes_first {
            true => !is_closed || !needs_gate(&state, self.id, Some(&planned.to)),
            false => gate.accepts(planned),
        })
    }

    fn state_without(&self, lifted: &Lifted) -> State {
        let mut state = self.state.clone();
        for restraint in lifted {
            let command = match restraint {
                Restraint::Links => ignore_links(),
                Restraint::Pin => Command::Policy(PolicyCommand::Unpin(vec![self.id.clone()])),
                Restraint::ClosedGate => {
                    Command::Policy(PolicyCommand::Resume(self.closers.clone()))
                }
                Restraint::AwaitedWorkers => {
                    Command::Policy(PolicyCommand::Resume(self.awaiting.clone()))
                }
                _ => continue,
            };
            // If the command is rejected, an operator could not lift the restraint either.
            let stamp = Stamp::at(state.time_ms());
            apply(&mut state, stamp, &command);
        }
        state
    }

    fn joiners_without(&self, lifted: &Lifted) -> Joiners {
        let view = self.inquiry.view;
        let mut joiners = self.joiners.clone();
        if lifted.contains(&Restraint::Backoff) {
            joiners.due.append(&mut joiners.expected);
            joiners.due.append(&mut joiners.unstable);
        }
        if lifted.contains(&Restraint::Cooldown) {
            joiners.pinned.remove(self.id);
            joiners.arranged.clear();
        }

        let has_shares = !joiners.due.is_empty() || !joiners.uneven.is_empty();
        if has_shares && lifted.contains(&Restraint::OtherMoves) {
            let others = view.partitions().iter().filter(|spec| spec.id != *self.id);
            joiners.pinned.extend(others.map(|spec| spec.id.clone()));
        }
        joiners
    }

    fn view_without(&self, state: &State, lifted: &Lifted) -> ClusterView {
        let mut view = self.inquiry.view.clone();
        view.tie(state, &Holds::within(state, &view.selection, self.now_ms));

        for (number, spec) in (0..).zip(&mut view.partitions) {
            let is_cooling = self.cooling.contains(&number);
            spec.rests |= match number == self.number {
                true => is_cooling && !lifted.contains(&Restraint::Cooldown),
                false => is_cooling || lifted.contains(&Restraint::OtherMoves),
            };
        }

        let tie = view.ties.of.entry(self.number).or_default();
        if lifted.contains(&Restraint::Trouble) {
            tie.must_stay = false;
            if tie.probation.take_if(|worker| *worker == self.home).is_some() {
                tie.claims.retain(|worker| *worker != self.home);
            }
        }
        if lifted.contains(&Restraint::Failures) {
            tie.failed_on.clear();
            tie.failed_ms = None;
            view.ties.closed.clear();
            view.ties.failing.clear();
        }
        view
    }

    fn restrained_by(&self, restraint: Restraint, planned: &Move) -> Reason {
        let state = self.state;
        let owner = self.owner;
        let target = self.visible(&planned.to);
        let mut reason = match restraint {
            Restraint::Links => {
                let text = "a link that it would use has failed";
                Reason::new(ReasonCause::Link, text).about(target)
            }
            Restraint::Failures => {
                let text =
                    "a better worker has failed recently, or is kept for a partition on probation";
                Reason::new(ReasonCause::Failed, text).about(target)
            }
            Restraint::Pin => {
                Reason::new(ReasonCause::Pin, format!("it is pinned to worker {owner}"))
                    .about(owner)
            }
            Restraint::Trouble => self.trouble(),
            Restraint::Pause if state.settings().maintenance == 1 => {
                Reason::new(ReasonCause::Maintenance, "maintenance mode is on")
            }
            Restraint::Pause => {
                Reason::new(ReasonCause::Disabled, "the setting balance_enabled is 0")
            }
            Restraint::ClosedGate => {
                let by = &self.closers[0];
                let text = format!("the gate is closed until {by} is served or resumed");
                Reason::new(ReasonCause::GateClosed, text)
            }
            Restraint::AwaitedWorkers => {
                let text =
                    format!("balancing pauses while {} waits for its owner", self.awaiting[0]);
                Reason::new(ReasonCause::AwaitingWorkers, text)
            }
            Restraint::Backoff => {
                let text =
                    "a worker that has just joined, or keeps restarting, gets no partitions yet";
                Reason::new(ReasonCause::WorkerBackoff, text).about(target)
            }
            Restraint::Cooldown => self.cooldown(),
            Restraint::OtherMoves => {
                Reason::new(ReasonCause::UnderWay, "other partitions move first")
            }
        };
        reason.text = format!("{}; otherwise it could move to {}", reason.text, self.goal(planned));
        reason
    }

    fn trouble(&self) -> Reason {
        let Self { state, holds, .. } = self;
        if let Some(unsaved) = unsaved(state, self.id) {
            return unsaved;
        }
        match holds.without_standbys.get(self.id) {
            Some(until_ms) if !holds.probation.contains_key(self.id) => {
                Reason::new(ReasonCause::Standby, "its standbys keep dying").until(*until_ms)
            }
            _ => {
                let text = format!("it is on probation on worker {}", self.owner);
                Reason::new(ReasonCause::CrashLoop, text).about(self.owner)
            }
        }
    }

    fn cooldown(&self) -> Reason {
        let state = self.state;
        match granted_ms(state, self.id).filter(|_| self.cooling.contains(&self.number)) {
            Some(granted_ms) => {
                let text = "it was assigned recently, and is in its cooldown";
                let until_ms = granted_ms.saturating_add(state.settings().balance_cooldown_ms);
                Reason::new(ReasonCause::Cooldown, text).until(until_ms)
            }
            None => Reason::new(ReasonCause::Cooldown, "an operator has moved partitions recently"),
        }
    }

    /// Explains a partition that would stay without any restraint.
    fn without_better_worker(&self) -> Reason {
        let Self { state, holds, .. } = self;
        let usage = Usage::without_traffic(self.inquiry.view);
        let mut others = usage.view.worker_numbers().filter(|worker| *worker != self.home);
        if !others.any(|worker| usage.fits(self.number, worker)) {
            return Reason::new(ReasonCause::NoBetterWorker, "no other worker can take it");
        }

        if usage.each_cut(self.number, self.home).any(|cut| cut.trust == Trust::Dead)
            && let Some(link) =
                links::describe(state, &holds.links, &|id| id == self.id).remove(self.id)
        {
            return Reason::new(ReasonCause::NoBetterWorker, link.text);
        }
        let text = "moving it would improve neither the balance nor the traffic by enough";
        Reason::new(ReasonCause::Balanced, text)
    }

    /// Names the target of a move, and what the move is for.
    fn goal(&self, planned: &Move) -> String {
        let target = self.visible(&planned.to);
        let worker = target.map_or("another worker".to_owned(), |name| format!("worker {name}"));
        match &planned.reason {
            // The return to a former owner has this reason too.
            MoveReason::Balance => worker,
            reason => format!("{worker}, because {reason}"),
        }
    }

    fn visible<'n>(&self, worker: &'n Name) -> Option<&'n Name> {
        (self.inquiry.may_name)(worker).then_some(worker)
    }
}

/// Returns the workers of the fleet of `home`.
fn hosts(view: &ClusterView, home: u32) -> impl Iterator<Item = u32> {
    let fleet = view.fleets[home as usize];
    view.worker_numbers().filter(move |worker| view.fleets[*worker as usize] == fleet)
}

/// Returns when a partition's epoch began. If the history no longer has that event, it returns the time of the oldest.
fn granted_ms(state: &State, id: &PartitionId) -> Option<u64> {
    let partition = state.partition(id).filter(|partition| partition.owner.is_some())?;
    let history = state.history();
    let event = history.get(partition.epoch?.revision).or_else(|| history.get(history.oldest()));
    Some(event.map_or(state.time_ms(), |event| event.time_ms))
}

fn ignore_links() -> Command {
    let setting = Name::new("partition_link_avoidance").expect("the constant is a valid name");
    let record = Record::Setting("0".into());
    let put = Operation::Put { key: Key::setting(&setting), record, return_previous: false };
    Command::Transaction(Transaction { success: vec![put], ..Transaction::default() })
}
