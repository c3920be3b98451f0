//! Runs the checks when they are due, and proposes the resulting alert changes.
//!
//! Due checks run concurrently, each in its own task, so one that hangs or panics does not affect
//! the others. Cluster-wide results go in one command that the leader proposes locally. Results for
//! the local machine go in another, which is forwarded to the leader.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_core::{
    AlertContent, AlertId, Command, Name, Origin, Request, Severity, State, Term,
    internal::{ACTION_PREFIX, policy::PolicyCommand},
};
use quorate_platform::{log, task};
use quorate_replica::{
    clock::Clock,
    config::{RecoveryAction, RecoveryActions},
    members,
};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    action::{command_of, run_program},
    check::{Checks, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope},
    evaluator::{Evaluator, Verdict},
    member_marks::MemberMarks,
};
use crate::{
    activity::{PanicPlace, Panics, panic_message},
    coordinator::Coordinator,
};

/// Timeout of a proposal: the next run proposes again.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum interval between passes, so that changed settings are noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum pause between passes, even if a check is due. Checks that cannot run now are retried.
const REST_MIN: Duration = Duration::from_millis(50);
/// Maximum number of alerts that one command raises.
const RAISED_MAX: usize = 1_000;
/// The origin label of alert changes in the history.
const LABEL: &str = "health";

/// Runs until `stop`.
pub(super) async fn run(
    coordinator: Coordinator,
    (checks, actions): (Checks, RecoveryActions),
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
) {
    let now = Instant::now();
    let due = |check: &Arc<dyn HealthCheck>| Due {
        check: check.clone(),
        action: actions.get(&check.name()).cloned(),
        last: now,
        evaluator: Evaluator::default(),
    };
    let checks: Vec<_> = checks.iter().map(due).collect();
    for name in actions.keys().filter(|name| !checks.iter().any(|due| due.check.name() == **name)) {
        log::error!(check = %name, "health.actions names a check that does not exist; its action never runs");
    }
    if checks.is_empty() {
        // Exiting before `stop` would shut down the coordinator.
        return stop.cancelled().await;
    }
    let orphans = Orphans { last: now, evaluator: Evaluator::default() };
    let marks = MemberMarks::new(&coordinator);
    let (term, recovered) = (None, None);
    let mut monitor = Monitor { coordinator, clock, checks, orphans, marks, term, recovered };
    loop {
        let now = Instant::now();
        let next = monitor.next().clamp(now + REST_MIN, now + POLL_INTERVAL);
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep_until(next) => {}
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = monitor.run_due_checks() => {}
        }
    }
}

/// A check with its last run time and evaluator.
struct Due {
    check: Arc<dyn HealthCheck>,
    /// The configured action. It replaces the recovery that the check requests.
    action: Option<RecoveryAction>,
    last: Instant,
    evaluator: Evaluator,
}

/// Alerts whose check or member is gone; cleared automatically.
struct Orphans {
    last: Instant,
    evaluator: Evaluator,
}

struct Monitor {
    coordinator: Coordinator,
    clock: Arc<dyn Clock>,
    checks: Vec<Due>,
    orphans: Orphans,
    /// Client for the members' state marks.
    marks: MemberMarks,
    /// The term led at the last pass. `None` if this coordinator was not the leader.
    term: Option<Term>,
    /// When the last recovery action began.
    recovered: Option<Instant>,
}

type Standing = BTreeMap<AlertId, Severity>;

impl Monitor {
    /// Returns when the next check is due.
    fn next(&self) -> Instant {
        let view = self.coordinator.view();
        let settings = view.state.settings();
        if self.is_held(&view.state) {
            return Instant::now() + POLL_INTERVAL;
        }
        let leads = self.coordinator.store().leads().is_some();
        let runs = self.checks.iter();
        let runs = runs.filter(|due| leads || due.check.scope() == Scope::Member);
        let due = runs.map(|due| due.last + due.check.pace(settings).interval);
        due.min().unwrap_or_else(|| Instant::now() + POLL_INTERVAL)
    }

    /// Returns whether checks are paused: they are disabled, or this coordinator is out of contact
    /// and could not report alerts.
    fn is_held(&self, state: &State) -> bool {
        state.settings().health_enabled == 0 || !*self.coordinator.in_contact().borrow()
    }

    async fn run_due_checks(&mut self) {
        let term = self.coordinator.store().leads();
        if term != self.term {
            let of_cluster =
                self.checks.iter_mut().filter(|due| due.check.scope() == Scope::Cluster);
            of_cluster.for_each(|due| due.evaluator.reset());
            self.orphans.evaluator.reset();
            self.term = term;
        }
        let context = Arc::new(self.context());
        let settings = context.state.settings();
        if self.is_held(&context.state) {
            return;
        }
        let now = Instant::now();
        let wanted = |due: &Due| due.check.scope() == Scope::Member || term.is_some();
        let due =
            self.checks.iter().enumerate().filter(|(_, due)| {
                wanted(due) && now >= due.last + due.check.pace(settings).interval
            });
        let due: Vec<usize> = due.map(|(at, _)| at).collect();
        let panics = self.coordinator.panics();
        let runs =
            due.iter().map(|&at| ran(self.checks[at].check.clone(), context.clone(), panics));
        let ran = futures::future::join_all(runs).await;
        if self.coordinator.store().leads() != term {
            return;
        }
        let mut verdicts: [Verdict; 2] = Default::default();
        for (at, (found, took)) in due.into_iter().zip(ran) {
            let of_cluster = self.evaluate(at, found, took, &context).await;
            let to = usize::from(self.checks[at].check.scope() == Scope::Member);
            verdicts[to].raise.extend(of_cluster.raise);
            verdicts[to].clear.extend(of_cluster.clear);
        }
        if term.is_some() && now >= self.orphans.last + Pace::of(settings).interval {
            self.orphans.last = now;
            verdicts[0].clear.extend(self.evaluate_orphans(&context));
        }
        let [of_cluster, own] = verdicts;
        self.propose(of_cluster, Scope::Cluster).await;
        self.propose(own, Scope::Member).await;
    }

    fn context(&self) -> HealthContext {
        let view = self.coordinator.view();
        HealthContext {
            state: view.state.clone(),
            now_ms: self.clock.unix_ms(),
            member: self.coordinator.member_id(),
            members: members::list(&view),
            unheard: self.coordinator.store().unheard(),
            progress: self.coordinator.store().progress(),
            marks: self.marks.clone(),
            read_error: self.coordinator.store().last_read_error(),
            rivals: self.coordinator.store().rivals(),
            separate: self.coordinator.store().separate_clusters(),
        }
    }

    /// Evaluates one run of a check, and runs recovery actions before their alerts are raised.
    async fn evaluate(
        &mut self,
        at: usize,
        found: Result<Findings, String>,
        took: Duration,
        context: &HealthContext,
    ) -> Verdict {
        let due = &mut self.checks[at];
        let (name, scope) = (due.check.name(), due.check.scope());
        due.last = Instant::now();
        let activity = self.coordinator.health_activity();
        let mut findings = match found {
            Ok(findings) => findings,
            Err(error) => {
                log::warn!(check = %name, error, "a health check failed");
                activity.checked(&name, None, took);
                return Verdict::default();
            }
        };
        let me = context.member.to_string();
        let mut standing = standing(&context.state, |id| id.check == name);
        if scope == Scope::Member {
            findings.retain(|subject, _| *subject == me);
            standing.retain(|id, _| id.subject == me);
        }
        activity.checked(&name, Some(findings.len()), took);
        let pace = due.check.pace(context.state.settings());
        let action = due.action.clone();
        if action.is_some() {
            findings.values_mut().for_each(|it| it.recovery = Recovery::Custom);
        }
        let mut verdict = due.evaluator.evaluate(&name, findings.clone(), &standing, pace);
        for (id, recovery, message) in std::mem::take(&mut verdict.recover) {
            if !self.may_recover(&context.state) {
                self.checks[at].evaluator.defer(&id, recovery);
            } else if let Some((action, finding)) = action.as_ref().zip(findings.get(&id.subject)) {
                let outcome = self.act(action, (&id, &message), scope).await;
                verdict.annotate(id, finding, &outcome);
            } else {
                self.recover(at, (&id, &recovery, &message), context).await;
            }
        }
        verdict
    }

    /// Returns the alerts to clear because their check or member no longer exists.
    fn evaluate_orphans(&mut self, context: &HealthContext) -> Vec<AlertId> {
        let scopes: BTreeMap<Name, Scope> =
            self.checks.iter().map(|due| (due.check.name(), due.check.scope())).collect();
        let is_member =
            |subject: &str| context.members.iter().any(|it| it.id.to_string() == subject);
        let standing = standing(&context.state, |id| match scopes.get(&id.check) {
            None => true,
            Some(Scope::Member) => !is_member(&id.subject),
            Some(Scope::Cluster) => false,
        });
        let pace = Pace::of(context.state.settings());
        let any = Name::new("none").expect("the text is a valid name");
        self.orphans.evaluator.evaluate(&any, Findings::new(), &standing, pace).clear
    }

    /// Takes the turn for a recovery action. Returns false if another ran within `health_recovery_interval_ms`.
    fn may_recover(&mut self, state: &State) -> bool {
        let rest = Duration::from_millis(state.settings().health_recovery_interval_ms);
        let is_due = self.recovered.is_none_or(|last| last.elapsed() >= rest);
        if is_due {
            self.recovered = Some(Instant::now());
        }
        is_due
    }

    /// Runs a configured action, and describes its outcome.
    async fn act(
        &self,
        action: &RecoveryAction,
        (id, message): (&AlertId, &str),
        scope: Scope,
    ) -> String {
        let view = self.coordinator.view();
        let done = match action {
            RecoveryAction::Command(arguments) => {
                run_program(arguments, (id, message), Pace::of(view.state.settings()).timeout).await
            }
            _ => match command_of(action, id, &view.state) {
                Ok(command) => {
                    self.propose_one(command, &reason(&format!("{id}: {message}")), scope).await
                }
                Err(error) => Err(error),
            },
        };
        let outcome = done.map_or_else(|error| format!("failed: {error}"), |()| "ran".to_owned());
        log::warn!(%id, %action, outcome, "a recovery action was due");
        format!("{ACTION_PREFIX}{action} {outcome}")
    }

    /// Runs the recovery action that a check requests.
    async fn recover(
        &self,
        at: usize,
        (id, recovery, message): (&AlertId, &Recovery, &str),
        context: &HealthContext,
    ) {
        let settings = context.state.settings();
        log::info!(%id, ?recovery, message, "running the recovery action of a health check");
        match recovery {
            Recovery::None => {}
            Recovery::DrainWorker(name) => {
                let command = Command::Policy(PolicyCommand::DrainServing(name.clone()));
                let reason = reason(&format!("{id}: {message}"));
                drop(self.propose_one(command, &reason, Scope::Cluster).await);
            }
            Recovery::Custom => {
                let check = self.checks[at].check.clone();
                let limit = check.pace(settings).timeout;
                let recovery = AssertUnwindSafe(check.recover(context, &id.subject)).catch_unwind();
                match timeout(limit, recovery).await {
                    Ok(Ok(Ok(()))) => {}
                    Ok(Ok(Err(error))) => log::warn!(%id, error, "the recovery action failed"),
                    Ok(Err(panic)) => {
                        let panics = self.coordinator.panics();
                        panics.caught(PanicPlace::Check, panic_message(&*panic));
                    }
                    Err(_) => log::warn!(%id, "the recovery action timed out"),
                }
            }
        }
    }

    /// Proposes the alert changes. If that fails, the next run finds them again.
    async fn propose(&self, verdict: Verdict, scope: Scope) {
        let Verdict { mut raise, clear, .. } = verdict;
        let view = self.coordinator.view();
        let standing = standing(&view.state, |_| true);
        let room = room(&view.state, standing.len(), clear.len());
        let fits = bounded(&mut raise, &standing, room);
        if fits > 0 {
            log::warn!(dropped = fits, "too many alerts: some are not raised (alerts_max)");
            self.coordinator.health_activity().dropped(fits);
        }
        let mut clear = Some(clear).filter(|clear| !clear.is_empty());
        while clear.is_some() || !raise.is_empty() {
            let some = raise.drain(..raise.len().min(RAISED_MAX)).collect::<Vec<_>>();
            let clear = clear.take().unwrap_or_default();
            let reason = format!("{} raised, {} cleared", some.len(), clear.len());
            drop(self.propose_one(Command::SetAlerts { raise: some, clear }, &reason, scope).await);
        }
    }

    /// Logs a failure, and returns it too.
    async fn propose_one(
        &self,
        command: Command,
        reason: &str,
        scope: Scope,
    ) -> Result<(), String> {
        let origin = Origin::new(LABEL, reason);
        let request = Request { origin, ..Request::from(command) };
        let deadline = Instant::now() + TIMEOUT;
        let committed = match scope {
            Scope::Cluster => self.coordinator.store().propose_here(&request, deadline).await,
            Scope::Member => self.coordinator.propose(request, deadline).await,
        };
        match committed.map(|committed| committed.outcome.result) {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(rejection)) => {
                log::warn!(%rejection, "the state refused it");
                Err(rejection.message)
            }
            Err(unanswered) => {
                log::debug!(%unanswered, "it has no outcome");
                Err(unanswered.to_string())
            }
        }
    }
}

/// Runs a check in its own task, with its timeout. Returns the result and the duration.
async fn ran(
    check: Arc<dyn HealthCheck>,
    context: Arc<HealthContext>,
    panics: &Panics,
) -> (Result<Findings, String>, Duration) {
    let began = Instant::now();
    let limit = check.pace(context.state.settings()).timeout;
    let mut task = task::spawn(async move { check.check(&context).await });
    let found = match timeout(limit, &mut task).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => {
            panics.caught(PanicPlace::Check, &error);
            Err(error.to_string())
        }
        Err(_) => {
            task.abort();
            Err(format!("it took longer than {} ms", limit.as_millis()))
        }
    };
    (found, began.elapsed())
}

/// Returns the active alerts that match `wanted`.
fn standing(state: &State, wanted: impl Fn(&AlertId) -> bool) -> Standing {
    let alerts = state.alerts().map(|(id, alert)| (id, alert.severity));
    alerts.filter(|(id, _)| wanted(id)).collect()
}

/// Returns how many more alerts fit under `alerts_max`.
fn room(state: &State, standing: usize, cleared: usize) -> usize {
    let max = usize::try_from(state.settings().alerts_max).unwrap_or(usize::MAX);
    (max + cleared).saturating_sub(standing)
}

/// Keeps the `room` most severe new alerts, and all updates to active ones. Returns how many were
/// dropped.
fn bounded(raise: &mut Vec<(AlertId, AlertContent)>, standing: &Standing, room: usize) -> usize {
    raise.sort_by_key(|(_, raised)| std::cmp::Reverse(raised.severity));
    let before = raise.len();
    let mut new = 0;
    raise.retain(|(id, _)| {
        new += usize::from(!standing.contains_key(id));
        standing.contains_key(id) || new <= room
    });
    before - raise.len()
}

/// Truncates `text` to fit the state's limit of 1 KiB for a reason.
fn reason(text: &str) -> String {
    text.chars().take(250).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raised(subject: &str, severity: Severity) -> (AlertId, AlertContent) {
        let check = Name::new("check").unwrap();
        let raised = AlertContent { severity, message: String::new(), value: 0 };
        (AlertId { check, subject: subject.into() }, raised)
    }

    #[test]
    fn what_matters_most_is_raised_where_not_all_is() {
        let (warning, critical) = (Severity::Warning, Severity::Critical);
        let (known, _) = raised("a", warning);
        let standing = Standing::from([(known, critical)]);
        let mut raise = vec![
            raised("a", warning),
            raised("b", warning),
            raised("c", critical),
            raised("d", warning),
        ];
        assert_eq!(bounded(&mut raise, &standing, 2), 1);
        let left: Vec<_> = raise.iter().map(|(id, _)| id.subject.as_str()).collect();
        assert_eq!(left, ["c", "a", "b"], "a is raised already, and needs no room");
    }
}
