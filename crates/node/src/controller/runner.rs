//! What every controller is, and what runs it.
//!
//! ```text
//! time is up, or something changed --> leads? --> follow --> held back? --> plan (beside consensus)
//!                                                                               | acts
//!                                  count <-- learn <-- propose here, one by one <'
//! ```
//!
//! A controller decides; everything else is here: when it looks, whether this coordinator leads, what the
//! settings say against it, and what becomes of its commands.
//!
//! Invariants: a new leader's controller knows nothing but the state, and when its revisions were made. A periodic one plans for the
//! first time when this coordinator has led for one interval. What is refused or has no outcome is planned
//! again at a later look.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use quorate_core::{
    Command, Event, Origin, Reply, Request, Revision, Settings, State, Term, rejection::Reason,
};
use quorate_plan::Strategies;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    activity::{ControllerName, HoldReason},
    clock::Clock,
    coordinator::Coordinator,
    periodic::Periodic,
};

/// A proposal without an outcome is given up after this time.
const PATIENCE: Duration = Duration::from_secs(10);
/// The shortest rest after a command that came to nothing.
const BACKOFF: Duration = Duration::from_millis(200);

/// A controller. Its default knows nothing, as that of a new leader.
pub(super) trait Controller: Default + Send + Sync + 'static {
    /// Which one it is.
    const NAME: ControllerName;
    /// When it looks.
    const PACE: Pace;
    /// How often it plans at one look, when each plan comes too late.
    const PLANS_MAX: usize = 1;
    /// Whether it assists another controller of the same name. Only that one reports passes and holds.
    const ASSISTS: bool = false;

    /// Its name in the history and in logs.
    fn label() -> &'static str {
        Self::NAME.as_str()
    }

    /// What the settings say against acting.
    fn held(settings: &Settings) -> Option<HoldReason>;

    /// Forgets what it learned as the leader. Called in each new term, and at each pass while another leads.
    fn reset(self, _state: &State) -> Self {
        Self::default()
    }

    /// Takes in what has changed, also while it is held back. Cheap. False: there is nothing to plan.
    fn follow(&mut self, _state: &State, _now: Now) -> bool {
        true
    }

    /// Plans what is to be done. Pure, and may take a while.
    fn plan(&mut self, state: &State, strategies: &Strategies, now: Now) -> Plan;

    /// Learns what came of a command, from the newest state. Gives what is to be tried instead.
    fn learn(&mut self, _state: &State, _command: &Command, _outcome: &Outcome) -> Vec<Act> {
        Vec::new()
    }

    /// After what time it must look although nothing changes.
    fn due(&self, _state: &State, _now: Now) -> Option<Duration> {
        None
    }

    /// How many records it waits for.
    fn waiting(&self) -> usize {
        0
    }
}

/// When a controller looks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pace {
    /// Periodically, with this interval in milliseconds.
    Every(fn(&Settings) -> u64),
    /// When something has changed, with a rest of this many milliseconds after each look: what arrives in a
    /// burst is planned together.
    OnChange(fn(&Settings) -> u64),
}

/// The time of a look.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// Milliseconds of a clock that does not go back.
    pub(super) elapsed_ms: u64,
    /// Milliseconds since 1970.
    pub(super) unix_ms: u64,
}

/// What is to be done, in this order, or what in the state holds the controller back.
pub(super) type Plan = Result<Vec<Act>, HoldReason>;

/// What a controller wants to do.
#[derive(Debug, Clone)]
pub(super) struct Act {
    /// The command.
    pub(super) command: Command,
    /// Why, in words, for the history.
    pub(super) reason: String,
    /// What it counts as when it is done.
    pub(super) tally: Tally,
}

/// How often a command did what, by [`ControllerName::actions`].
#[derive(Debug, Clone)]
pub(super) enum Tally {
    /// As planned.
    Planned(Vec<(&'static str, u64)>),
    /// One action for each change that the reply counts.
    Changes(&'static str),
    /// By the event that it made.
    Event(fn(&Event) -> Vec<&'static str>),
}

/// What came of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It was applied, with this number of changes. 0: the state had overtaken it.
    Done(u32),
    /// It was refused, by a limit or because the state had changed.
    Refused(Reason),
    /// Nothing is known of it.
    Unknown,
}

/// When to look again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// When something has changed, or after this time.
    Wait(Option<Duration>),
    /// After the usual rest: there may be more to do.
    Again,
    /// After a longer rest: something came to nothing.
    Retry,
    /// At once: the plan came too late.
    Replan,
}

/// Runs a controller until `stop`.
pub(super) async fn run<C: Controller>(
    (coordinator, clock, stop): (Coordinator, Arc<dyn Clock>, CancellationToken),
) {
    let started = Instant::now();
    let runner = Runner::<C> { coordinator, clock, started, term: None, controller: None };
    match C::PACE {
        Pace::Every(interval_ms) => {
            stop.run_until_cancelled(runner.look_every(interval_ms)).await;
        }
        Pace::OnChange(rest_ms) => {
            stop.run_until_cancelled(runner.look_on_change(rest_ms)).await;
        }
    }
}

struct Runner<C> {
    coordinator: Coordinator,
    clock: Arc<dyn Clock>,
    started: Instant,
    /// The term in which it looked last.
    term: Option<Term>,
    /// None: it has yet to look, or is planning.
    controller: Option<C>,
}

impl<C: Controller> Runner<C> {
    async fn look_every(mut self, interval_ms: fn(&Settings) -> u64) {
        let mut periodic = Periodic::new(interval_ms);
        loop {
            periodic.next(&self.coordinator).await;
            for _ in 0..C::PLANS_MAX {
                if self.look().await != Next::Replan {
                    break;
                }
            }
        }
    }

    async fn look_on_change(mut self, rest_ms: fn(&Settings) -> u64) {
        let mut applied = self.coordinator.applied();
        loop {
            applied.mark_unchanged();
            let next = self.look().await;
            let rest = Duration::from_millis(rest_ms(self.coordinator.view().state.settings()));
            sleep(if next == Next::Retry { rest.max(BACKOFF) } else { rest }).await;
            if let Next::Wait(due) = next {
                let changed = timeout(due.unwrap_or(Duration::MAX), applied.changed()).await;
                if matches!(changed, Ok(Err(_))) {
                    return;
                }
            }
        }
    }

    async fn look(&mut self) -> Next {
        let term = self.coordinator.leads();
        let is_new = term != self.term;
        self.term = term;
        let (view, now) = (self.coordinator.view(), self.now());
        let mut controller = self.controller.take().unwrap_or_default();
        if is_new || term.is_none() {
            controller = controller.reset(&view.state);
        }
        if term.is_none() {
            self.looked(Some(HoldReason::NotLeading), 0);
            self.controller = Some(controller);
            return Next::Wait(None);
        }
        let began = Instant::now();
        let has_work = controller.follow(&view.state, now);
        let followed = began.elapsed();
        let begins = is_new && matches!(C::PACE, Pace::Every(_));
        let held = begins.then_some(HoldReason::NotLeading);
        let held = held.or_else(|| C::held(view.state.settings()));
        if held.is_some() || !has_work {
            let due = controller.due(&view.state, now).filter(|_| held.is_none());
            self.looked(held, controller.waiting());
            self.controller = Some(controller);
            return Next::Wait(due);
        }
        let (strategies, state) = (self.coordinator.planner().strategies(), view.state.clone());
        let plan = move || {
            let began = Instant::now();
            let planned = controller.plan(&state, &strategies, now);
            (controller, planned, followed + began.elapsed())
        };
        // That it panicked was reported where it happened.
        let planned = self.coordinator.planner().run(plan).await;
        let Ok((mut controller, planned, took)) = planned else { return Next::Retry };
        self.coordinator.activity().note(C::NAME, |counts| counts.planned += took);
        let (held, acts) = planned.map_or_else(|held| (Some(held), Vec::new()), |it| (None, it));
        let next = match acts.is_empty() {
            true => Next::Wait(controller.due(&view.state, now)),
            false => self.carry_out(&mut controller, acts).await,
        };
        self.looked(held, controller.waiting());
        self.controller = Some(controller);
        next
    }

    /// Proposes commands one by one. One that is refused keeps no other back.
    async fn carry_out(&self, controller: &mut C, acts: Vec<Act>) -> Next {
        let mut next = Next::Again;
        let mut acts = VecDeque::from(acts);
        while let Some(Act { command, reason, tally }) = acts.pop_front() {
            let origin = Origin::new(C::label(), &reason);
            let request = Request { origin, ..Request::from(command) };
            let outcome = self.propose(&request, &tally).await;
            let state = &self.coordinator.view().state;
            let instead = controller.learn(state, &request.command, &outcome);
            match outcome {
                Outcome::Refused(Reason::StalePlan) => next = Next::Replan,
                // Fewer of them may be taken, and are planned soon.
                Outcome::Refused(_) if items(&request.command) > 1 => {}
                Outcome::Done(0) | Outcome::Refused(_) | Outcome::Unknown => next = Next::Retry,
                Outcome::Done(_) => {}
            }
            instead.into_iter().rev().for_each(|act| acts.push_front(act));
        }
        next
    }

    async fn propose(&self, request: &Request, tally: &Tally) -> Outcome {
        let (controller, reason) = (C::label(), &*request.origin.reason);
        let deadline = Instant::now() + PATIENCE;
        let outcome = match self.coordinator.propose_here(request, deadline).await {
            Ok(committed) => committed.outcome,
            Err(unanswered) => {
                tracing::debug!(controller, %unanswered, "no outcome; it is planned again");
                return Outcome::Unknown;
            }
        };
        let changed = match outcome.result {
            Ok(Reply::Changed { changed }) => changed,
            Ok(_) => 1,
            Err(rejection) => {
                tracing::debug!(controller, reason, %rejection, "a controller was refused");
                self.coordinator.activity().note(C::NAME, |counts| counts.refused += 1);
                return Outcome::Refused(rejection.reason);
            }
        };
        if changed > 0 {
            tracing::info!(controller, reason, changed, "a controller acted");
            let done = self.count(tally, changed, outcome.revision);
            self.coordinator.activity().note(C::NAME, |counts| {
                done.into_iter().for_each(|(action, count)| {
                    *counts.done.entry(action).or_default() += count;
                });
            });
        }
        Outcome::Done(changed)
    }

    fn count(&self, tally: &Tally, changed: u32, at: Revision) -> Vec<(&'static str, u64)> {
        match tally {
            Tally::Planned(counts) => counts.clone(),
            Tally::Changes(action) => vec![(action, changed.into())],
            Tally::Event(actions) => {
                let view = self.coordinator.view();
                let event = view.state.history().get(at).into_iter();
                event.flat_map(|event| actions(event)).map(|action| (action, 1)).collect()
            }
        }
    }

    fn now(&self) -> Now {
        let elapsed_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now { elapsed_ms, unix_ms: self.clock.unix_ms() }
    }

    fn looked(&self, held: Option<HoldReason>, waiting: usize) {
        if C::ASSISTS {
            return;
        }
        // Whoever looks at every change looks at nothing while another leads.
        let is_look = self.term.is_some() || matches!(C::PACE, Pace::Every(_));
        self.coordinator.activity().note(C::NAME, |counts| {
            counts.looks += u64::from(is_look);
            (counts.held, counts.waiting) = (held, waiting);
        });
    }
}

/// What holds a controller back that rests while the cluster is maintained.
pub(super) fn held(settings: &Settings, enabled: u64) -> Option<HoldReason> {
    match (settings.maintenance, enabled) {
        (1, _) => Some(HoldReason::Maintenance),
        (_, 0) => Some(HoldReason::Disabled),
        _ => None,
    }
}

/// How many items one command may have: fewer after too many were refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch<const MAX: usize>(usize);

impl<const MAX: usize> Default for Batch<MAX> {
    fn default() -> Self {
        Self(MAX)
    }
}

impl<const MAX: usize> Batch<MAX> {
    /// The number of items, when each changes at most `changes` records.
    pub(super) fn size(self, settings: &Settings, changes: usize) -> usize {
        let max = usize::try_from(settings.command_changes_max).unwrap_or(usize::MAX);
        self.0.min(max / changes).max(1)
    }

    /// Learns what came of a command. What refuses one of many items is a limit, such as its bytes.
    pub(super) fn learn(&mut self, command: &Command, outcome: &Outcome) {
        match outcome {
            Outcome::Done(_) => self.0 = (self.0 * 2).min(MAX),
            Outcome::Refused(_) => self.0 = (items(command) / 2).max(1),
            Outcome::Unknown => {}
        }
    }
}

/// How many items a command is about.
pub(super) fn items(command: &Command) -> usize {
    match command {
        Command::AssignPartitions { grants } => grants.len(),
        Command::MovePartitions { moves, .. } => moves.len(),
        Command::GrantAllocations { ids } => ids.len(),
        Command::RevokeAllocations { revocations } => revocations.len(),
        Command::EndAllocations { ends } => ends.len(),
        Command::RequireAllocations { partitions } => partitions.len(),
        Command::ManageConnections { steps } => steps.len(),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_is_refused_has_fewer_items_next_time() {
        let settings = Settings::default();
        let mut batch = Batch::<1_000>::default();
        let of = |count| Command::GrantAllocations { ids: vec![id(); count] };
        batch.learn(&of(1_000), &Outcome::Refused(Reason::LimitExceeded));
        assert_eq!(batch.size(&settings, 1), 500);
        batch.learn(&of(500), &Outcome::Unknown);
        assert_eq!(batch.size(&settings, 1), 500, "nothing was learnt");
        batch.learn(&of(1), &Outcome::Refused(Reason::LimitExceeded));
        assert_eq!(batch.size(&settings, 1), 1, "never none");
        (0..20).for_each(|_| batch.learn(&of(1), &Outcome::Done(1)));
        assert_eq!(batch.size(&settings, 1), 1_000);
        let few = Settings { command_changes_max: 10, ..settings };
        assert_eq!(batch.size(&few, 3), 3);
    }

    fn id() -> quorate_core::AllocationId {
        quorate_core::AllocationId { pool: quorate_core::fixtures::name("p"), number: 1, part: 0 }
    }
}
