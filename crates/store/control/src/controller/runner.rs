//! The `Controller` trait and the loop that runs a controller.
//!
//! ```text
//! time is up, or something changed --> leads? --> follow --> held back? --> plan (beside consensus)
//!                                                                               | acts
//!                                  count <-- learn <-- propose here, one by one <'
//! ```
//!
//! A controller only decides. The runner does the rest: it schedules reconcile passes, checks
//! leadership and the settings that pause the controller, proposes its commands and reports their
//! outcomes.
//!
//! Invariants: on a new leader, a controller knows only the state and the times of its revisions. A
//! periodic controller first plans after this coordinator has led for one interval. Commands that
//! are rejected or have an unknown outcome are planned again in a later pass.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use quorate_core::{
    Command, Event, Origin, Reply, Request, Revision, SessionId, Settings, State, Term,
    internal::policy::PolicyCommand, store::rejection::Reason,
};
use quorate_plan::Strategies;
use quorate_platform::log;
use quorate_replica::{clock::Clock, periodic::Periodic, store::Overdue};
use quorate_storage::View;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::changes::are_few;
use crate::{
    activity::{ControllerName, HoldReason},
    coordinator::Coordinator,
};

/// Timeout of a proposal.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum pause after a command that failed or changed nothing.
const BACKOFF: Duration = Duration::from_millis(200);

/// A controller follows up to this many changes on the thread that serves clients, which takes about a millisecond.
const INLINE_CHANGES_MAX: usize = 256;

/// A reconcile loop's decision logic. `Default` is the empty state that it has on a new leader.
pub(super) trait Controller: Default + Send + Sync + 'static {
    /// The name under which its activity is counted.
    const NAME: ControllerName;
    /// When reconcile passes run.
    const PACE: Pace;
    /// Maximum number of plans in one pass, if each is rejected as stale.
    const PLANS_MAX: usize = 1;
    /// Whether it assists another controller of the same name. Only that one reports passes and holds.
    const ASSISTS: bool = false;
    /// If set, a periodic controller also has passes on changes, with this pause before each.
    const FOLLOWS_AFTER: Option<Duration> = None;

    /// Returns the controller's name for the history and logs.
    fn label() -> &'static str {
        Self::NAME.as_str()
    }

    /// Returns why the settings pause this controller, if they do.
    fn held(settings: &Settings) -> Option<HoldReason>;

    /// Discards state gathered as the leader. Called in each new term, and in each pass while
    /// another member leads.
    fn reset(self, _state: &State) -> Self {
        Self::default()
    }

    /// Returns the pause after a change-driven pass, given the configured one and the time that planning took.
    fn rest(_state: &State, rest: Duration, _planned: Duration) -> Duration {
        rest
    }

    /// Returns whether the next pass waits if this command fails or changes nothing.
    fn backs_off(_command: &Command) -> bool {
        true
    }

    /// Says that the next pass is a periodic one.
    fn tick(&mut self) {}

    /// Catches up with changes to the state, even while paused. Its cost must follow the number of
    /// changes, unless the history lacks them. Returns false if there is nothing to plan.
    fn follow(&mut self, _state: &State, _now: Now) -> bool {
        true
    }

    /// Receives the leader's knowledge of which sessions are overdue, before each plan.
    fn check_sessions(
        &mut self,
        _state: &State,
        _now: Now,
        _overdue: impl FnOnce(Vec<SessionId>) -> Overdue,
    ) {
    }

    /// Computes the commands to propose. Pure, and may be slow.
    fn plan(&mut self, state: &State, strategies: &Strategies, now: Now) -> Plan;

    /// Receives a command's outcome along with the latest state. Returns fallback commands to try
    /// instead.
    fn learn(&mut self, _state: &State, _command: &Command, _outcome: &Outcome) -> Vec<Action> {
        Vec::new()
    }

    /// Returns the delay after which a pass must run even if nothing changes.
    fn due(&self, _state: &State, _now: Now) -> Option<Duration> {
        None
    }

    /// Returns the number of records that the controller is waiting on.
    fn waiting(&self) -> usize {
        0
    }
}

/// The schedule of a controller's reconcile passes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pace {
    /// Periodically, with this interval in milliseconds.
    Every(fn(&Settings) -> u64),
    /// On every change, with a pause of this many milliseconds after each pass, so that a burst is
    /// planned together.
    OnChange(fn(&Settings) -> u64),
}

/// The time of a reconcile pass.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// Milliseconds on a monotonic clock.
    pub(super) elapsed_ms: u64,
    /// Unix time in milliseconds.
    pub(super) unix_ms: u64,
}

/// The actions to take in order, or the condition in the state that pauses the controller.
pub(super) type Plan = Result<Vec<Action>, HoldReason>;

/// A command that a controller wants to propose.
#[derive(Debug, Clone)]
pub(super) struct Action {
    pub(super) command: Command,
    /// Human-readable reason, recorded in the history.
    pub(super) reason: String,
    /// How to count the command in metrics once it is applied.
    pub(super) tally: ActionCount,
}

/// How to derive a command's action counts, labelled as in [`ControllerName::actions`].
#[derive(Debug, Clone)]
pub(super) enum ActionCount {
    /// Fixed counts, known at planning time.
    Planned(Vec<(&'static str, u64)>),
    /// One action for each change that the reply counts.
    Changes(&'static str),
    /// Derived from the event that the command produced.
    Event(fn(&Event) -> Vec<&'static str>),
}

/// The outcome of a proposed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Applied with this number of changes. 0 means that the command was stale.
    Done(u32),
    /// Rejected by a limit or because the state had changed.
    Refused(Reason),
    /// The proposal got no response and may or may not have been applied.
    Unknown,
}

/// When to run the next reconcile pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// On the next change, or after this delay.
    Wait(Option<Duration>),
    /// After the usual pause, since there may be more to do.
    Again,
    /// After a backoff, because a command failed or changed nothing.
    Retry,
    /// Immediately, because the plan was stale.
    Replan,
}

/// Runs a controller until `stop`.
pub(super) async fn run<C: Controller>(
    (coordinator, clock, stop): (Coordinator, Arc<dyn Clock>, CancellationToken),
) {
    let started = Instant::now();
    let runner = Runner::<C> {
        coordinator,
        clock,
        started,
        term: None,
        controller: None,
        followed: None,
        planned: Duration::ZERO,
        is_periodic: false,
    };
    match C::PACE {
        Pace::Every(interval_ms) => {
            stop.run_until_cancelled(runner.reconcile_every(interval_ms)).await;
        }
        Pace::OnChange(rest_ms) => {
            stop.run_until_cancelled(runner.reconcile_on_change(rest_ms)).await;
        }
    }
}

struct Runner<C> {
    coordinator: Coordinator,
    clock: Arc<dyn Clock>,
    started: Instant,
    /// The term led at the last pass. `None` if this coordinator was not the leader.
    term: Option<Term>,
    /// `None` before the first pass and while planning.
    controller: Option<C>,
    /// The revision that the controller has last followed in this term.
    followed: Option<Revision>,
    /// How long the last pass took to plan.
    planned: Duration,
    /// Whether the timer has started the present pass.
    is_periodic: bool,
}

impl<C: Controller> Runner<C> {
    async fn reconcile_every(mut self, interval_ms: fn(&Settings) -> u64) {
        let mut periodic = Periodic::new(interval_ms);
        let mut applied = self.coordinator.applied();
        let mut next = Next::Wait(None);
        loop {
            let rest = C::FOLLOWS_AFTER.filter(|_| self.term.is_some());
            let changed = async {
                let rest = if next == Next::Retry { rest?.max(BACKOFF) } else { rest? };
                sleep(rest).await;
                let Next::Wait(due) = next else { return Some(()) };
                let left = due.unwrap_or(Duration::MAX).saturating_sub(rest);
                timeout(left, applied.changed()).await.map_or(Some(()), Result::ok)
            };
            self.is_periodic = tokio::select! {
                biased;
                () = periodic.next(self.coordinator.store()) => true,
                Some(()) = changed => false,
            };
            applied.mark_unchanged();
            for _ in 0..C::PLANS_MAX {
                next = self.reconcile().await;
                if next != Next::Replan {
                    break;
                }
            }
            // A short interval or a slow plan must not starve the other passes.
            if C::FOLLOWS_AFTER.is_some() && self.term.is_some() && self.is_periodic {
                self.is_periodic = false;
                next = self.reconcile().await;
            }
        }
    }

    async fn reconcile_on_change(mut self, rest_ms: fn(&Settings) -> u64) {
        let mut applied = self.coordinator.applied();
        loop {
            applied.mark_unchanged();
            let next = self.reconcile().await;
            let rest = Duration::from_millis(rest_ms(self.coordinator.view().state.settings()));
            let planned = std::mem::take(&mut self.planned);
            let rest = match next {
                Next::Retry => rest.max(BACKOFF),
                _ if self.term.is_none() => rest,
                _ => C::rest(&self.coordinator.view().state, rest, planned),
            };
            // A timer cannot wait for less.
            match rest < Duration::from_millis(1) {
                true => tokio::task::yield_now().await,
                false => sleep(rest).await,
            }
            if self.term.is_none() && !self.coordinator.store().may_lead().await {
                return;
            }
            if let Next::Wait(due) = next {
                let changed = timeout(due.unwrap_or(Duration::MAX), applied.changed()).await;
                if matches!(changed, Ok(Err(_))) {
                    return;
                }
            }
        }
    }

    async fn reconcile(&mut self) -> Next {
        let term = self.coordinator.store().leads();
        let is_new = term != self.term;
        self.term = term;
        let (view, now) = (self.coordinator.view(), self.now());
        let mut controller = self.controller.take().unwrap_or_default();
        if is_new || term.is_none() {
            controller = controller.reset(&view.state);
            self.followed = None;
        }
        if term.is_none() {
            self.record_pass(Some(HoldReason::NotLeading), 0);
            self.controller = Some(controller);
            return Next::Wait(None);
        }
        let begins = is_new && self.is_periodic;
        if self.is_periodic {
            controller.tick();
        }
        let began = Instant::now();
        let Some((mut controller, has_work)) = self.follow(controller, &view, now).await else {
            return Next::Retry;
        };
        let followed = began.elapsed();
        let held = begins.then_some(HoldReason::NotLeading);
        let held = held.or_else(|| C::held(view.state.settings()));
        if held.is_some() || !has_work {
            let due = controller.due(&view.state, now).filter(|_| held.is_none());
            self.record_pass(held, controller.waiting());
            self.controller = Some(controller);
            return Next::Wait(due);
        }
        let overdue = |sessions| self.coordinator.store().overdue_sessions(sessions);
        controller.check_sessions(&view.state, now, overdue);
        let (strategies, state) = (self.coordinator.planner().strategies(), view.state.clone());
        let plan = move || {
            let began = Instant::now();
            let planned = controller.plan(&state, &strategies, now);
            (controller, planned, followed + began.elapsed())
        };
        // A panic was already reported where it was caught.
        let planned = self.coordinator.planner().run(plan).await;
        let Ok((mut controller, planned, took)) = planned else { return Next::Retry };
        self.coordinator.activity().note(C::NAME, |counts| counts.planned += took);
        self.planned = took;
        let (held, acts) = planned.map_or_else(|held| (Some(held), Vec::new()), |it| (None, it));
        let next = match acts.is_empty() {
            true => Next::Wait(controller.due(&view.state, now)),
            false => {
                // It would keep every record in memory that the commands replace.
                drop(view);
                self.propose_all(&mut controller, acts).await
            }
        };
        self.record_pass(held, controller.waiting());
        self.controller = Some(controller);
        next
    }

    /// Lets the controller follow the state: here, or on a planning thread if it has much to read. Returns `None` after a panic.
    async fn follow(&mut self, mut controller: C, view: &Arc<View>, now: Now) -> Option<(C, bool)> {
        let seen = self.followed.replace(view.state.revision());
        let is_brief = seen.is_some_and(|seen| are_few(&view.state, seen, INLINE_CHANGES_MAX));
        let view = Arc::clone(view);
        let follow = move || {
            let has_work = controller.follow(&view.state, now);
            (controller, has_work)
        };
        if is_brief { Some(follow()) } else { self.coordinator.planner().run(follow).await.ok() }
    }

    /// Proposes the commands one at a time. A rejected command does not block the rest.
    async fn propose_all(&self, controller: &mut C, acts: Vec<Action>) -> Next {
        let mut next = Next::Again;
        let mut acts = VecDeque::from(acts);
        while let Some(Action { command, reason, tally }) = acts.pop_front() {
            let origin = Origin::new(C::label(), &reason);
            let request = Request { origin, ..Request::from(command) };
            let outcome = self.propose(&request, &tally).await;
            let state = &self.coordinator.view().state;
            let instead = controller.learn(state, &request.command, &outcome);
            match outcome {
                Outcome::Refused(Reason::StalePlan) => next = Next::Replan,
                // No backoff: a smaller batch may be accepted, and is planned next.
                Outcome::Refused(_) if items(&request.command) > 1 => {}
                _ if !C::backs_off(&request.command) => {}
                Outcome::Done(0) | Outcome::Refused(_) | Outcome::Unknown => next = Next::Retry,
                Outcome::Done(_) => {}
            }
            instead.into_iter().rev().for_each(|act| acts.push_front(act));
        }
        next
    }

    async fn propose(&self, request: &Request, tally: &ActionCount) -> Outcome {
        let (controller, reason) = (C::label(), &*request.origin.reason);
        let deadline = Instant::now() + TIMEOUT;
        let outcome = match self.coordinator.store().propose_here(request, deadline).await {
            Ok(committed) => committed.outcome,
            Err(unanswered) => {
                log::debug!(controller, %unanswered, "no outcome; it is planned again");
                return Outcome::Unknown;
            }
        };
        let changed = match outcome.result {
            Ok(Reply::Changed { changed }) => changed,
            Ok(_) => 1,
            Err(rejection) => {
                log::debug!(controller, reason, %rejection, "a controller was refused");
                self.coordinator.activity().note(C::NAME, |counts| counts.refused += 1);
                return Outcome::Refused(rejection.reason);
            }
        };
        if changed > 0 {
            match request.command {
                // A semaphore grants thousands of times per second. The others are logged as events.
                Command::GrantAllocations { .. }
                | Command::AssignPartitions { .. }
                | Command::MovePartitions { .. }
                | Command::Policy(_) => {
                    log::debug!(controller, reason, changed, "a controller acted")
                }
                _ => log::info!(controller, reason, changed, "a controller acted"),
            }
            let done = self.count(tally, changed, outcome.revision);
            self.coordinator.activity().note(C::NAME, |counts| {
                done.into_iter().for_each(|(action, count)| {
                    *counts.done.entry(action).or_default() += count;
                });
            });
        }
        Outcome::Done(changed)
    }

    fn count(&self, tally: &ActionCount, changed: u32, at: Revision) -> Vec<(&'static str, u64)> {
        match tally {
            ActionCount::Planned(counts) => counts.clone(),
            ActionCount::Changes(action) => vec![(action, changed.into())],
            ActionCount::Event(actions) => {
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

    fn record_pass(&self, held: Option<HoldReason>, waiting: usize) {
        if C::ASSISTS || C::FOLLOWS_AFTER.is_some() && !self.is_periodic {
            return;
        }
        // Change-driven controllers count no passes while another member leads.
        let is_look = self.term.is_some() || self.is_periodic;
        self.coordinator.activity().note(C::NAME, |counts| {
            counts.looks += u64::from(is_look);
            (counts.held, counts.waiting) = (held, waiting);
        });
    }
}

/// Returns the hold reason of a controller that pauses during maintenance.
pub(super) fn held(settings: &Settings, enabled: u64) -> Option<HoldReason> {
    match (settings.maintenance, enabled) {
        (1, _) => Some(HoldReason::Maintenance),
        (_, 0) => Some(HoldReason::Disabled),
        _ => None,
    }
}

/// Adaptive batch size: halved after a rejection, doubled after a success, up to `MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch<const MAX: usize>(usize);

impl<const MAX: usize> Default for Batch<MAX> {
    fn default() -> Self {
        Self(MAX)
    }
}

impl<const MAX: usize> Batch<MAX> {
    /// Returns the batch size for items that each change at most `changes` records.
    pub(super) fn size(self, settings: &Settings, changes: usize) -> usize {
        let max = usize::try_from(settings.command_changes_max).unwrap_or(usize::MAX);
        self.0.min(max / changes).max(1)
    }

    /// Adapts the size to an outcome. A rejected batch is taken to have hit a limit, such as its
    /// size in bytes.
    pub(super) fn learn(&mut self, command: &Command, outcome: &Outcome) {
        match outcome {
            Outcome::Done(_) => self.0 = (self.0 * 2).min(MAX),
            Outcome::Refused(_) => self.0 = (items(command) / 2).max(1),
            Outcome::Unknown => {}
        }
    }
}

/// Returns the number of items in a batch command.
pub(super) fn items(command: &Command) -> usize {
    match command {
        Command::AssignPartitions { grants } => grants.len(),
        Command::MovePartitions { moves, .. } => moves.len(),
        Command::GrantAllocations { ids } => ids.len(),
        Command::RevokeAllocations { revocations } => revocations.len(),
        Command::EndAllocations { ends } => ends.len(),
        Command::RequireAllocations { partitions } => partitions.len(),
        Command::ManageConnections { steps } => steps.len(),
        Command::Policy(PolicyCommand::Replicate(steps)) => steps.len(),
        Command::Policy(PolicyCommand::Admit(moves)) => moves.len(),
        Command::Policy(PolicyCommand::Advance(ids) | PolicyCommand::Cancel(ids)) => ids.len(),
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
