//! Runs a command for as long as a lock or a grant is held.
//!
//! ```text
//!   guard -> command in its own process group -> exit
//!     | keep-alives unacknowledged: SIGTERM, then SIGKILL when the lease expires
//!     | session ended, lock broken: SIGKILL
//!     | grant revoked: SIGTERM, then SIGKILL at the end of the grace period
//!     | SIGINT, SIGTERM: forwarded; a second signal: SIGKILL
//!     | SIGHUP, SIGUSR1, SIGUSR2: forwarded
//! ```
//!
//! Invariants: no descendant of the command runs once what it holds may have passed to another
//! client, unless that was forced manually. The [guard](quorate_supervisor), a supervisor
//! process, enforces this even if this process hangs or dies. It returns only after they have all exited.

mod signals;
mod terminal;

use std::{ffi::OsString, io, pin::pin, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{
    LockLoss, PoolGrant, RevocationNotice, Session, SessionLoss,
    internal::when_some,
    sessions::session::{BootClock, Clock as _},
};
use quorate_core::PoolPolicy;
use quorate_supervisor::{
    Aborted, Daemons, Ended, Guard, Guarded, How, News, Pace, descendants, supervisor_of,
    survivors_of,
};
use rustix::process::{Pid, Signal, test_kill_process};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

pub(super) use self::signals::Signals;
use self::terminal::Terminal;
use crate::{
    failure::{Exit, Failure},
    output::{note, text},
};

/// How long the descendants of a stopped command may outlive it, unless its pool's grace period is longer.
const LINGER: Duration = Duration::from_secs(30);

/// A command, and what it holds.
pub(super) struct Leased<'a> {
    /// What is held, such as `lock backup`.
    pub(super) what: String,
    pub(super) command: &'a [OsString],
    pub(super) environment: &'a [(&'a str, String)],
    pub(super) session: &'a Session,
    /// Whether the user has asked to leave the command's daemons running.
    pub(super) keeps_daemons: bool,
    /// The grant, if that is what is held.
    pub(super) grant: Option<&'a PoolGrant>,
    /// The policy of the grant's pool. The default for a lock.
    pub(super) policy: watch::Receiver<PoolPolicy>,
    /// Receives the id of the supervisor process.
    pub(super) supervisor: watch::Sender<Option<Pid>>,
}

/// What has happened to a command so far.
#[derive(Debug, Default)]
struct Course {
    /// Whether SIGINT or SIGTERM was forwarded.
    is_asked: bool,
    loss: Option<LockLoss>,
    /// The revocation in progress.
    notice: Option<RevocationNotice>,
    /// The last revocation, even if it was cancelled.
    revoked: Option<RevocationNotice>,
    /// When the grace period of the revocation ends.
    kill_at: Option<Instant>,
    /// When the command was first found to have exited before its descendants.
    exited_at: Option<Instant>,
    is_lingering_reported: bool,
    /// When this process last ran, on the boot clock.
    ran_at: Duration,
    /// The last time that it did not run for long: when that ended, and its length.
    pause: Option<(Duration, Duration)>,
}

impl Leased<'_> {
    /// Runs the command, and returns its exit code. Fails if it was stopped because `lost` completed, or by a revocation.
    pub(super) async fn run(
        self,
        lost: impl Future<Output = LockLoss>,
        signals: &mut Signals,
    ) -> Result<ExitCode> {
        let mut terminal = Terminal::open()?;
        let mut guard =
            self.start().context("cannot start the supervisor process for the command")?;
        self.supervisor.send_replace(supervisor_of(&guard));
        let mut lost = pin!(lost);
        let pace = Pace::of(self.session.ttl());
        let mut tick = interval(pace.told_every);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut course = Course { ran_at: BootClock.now(), ..Course::default() };

        loop {
            course.note_pause(pace.grace);
            let group = guard.group();
            tokio::select! {
                biased;
                news = guard.news() => {
                    match &news {
                        Some(News::Stopped(by)) => terminal.command_stopped(&guard, *by),
                        Some(News::Ended(end)) => terminal.command_ended(group, Some(end.how)),
                        None => terminal.command_ended(group, None),
                        Some(_) => {}
                    }
                    course.note_pause(pace.grace);
                    if let Some(outcome) = News::outcome(news) {
                        let ended = self.explain(outcome, &course)?;
                        self.report_daemons(&guard, ended);
                        return match course.revoked {
                            Some(notice) => Err(self.revoked(notice, ended.how).into()),
                            None => Ok(ended.how.exit_code()),
                        };
                    }
                }
                () = terminal.refuse_suspension() => {}
                why = &mut lost, if course.loss.is_none() => {
                    course.loss = Some(why);
                    guard.signal(Signal::KILL);
                }
                new = when_some(self.grant.map(|it| it.revocation_after(course.notice))) => {
                    self.announce(new);
                    if new.is_some() && !course.is_stopping() {
                        guard.signal(Signal::TERM);
                    }
                    course.notice = new;
                    course.revoked = new.or(course.revoked);
                    course.kill_at = new.map(|it| it.deadline);
                }
                () = when_some(course.kill_at.map(sleep_until)) => {
                    course.kill_at = None;
                    guard.signal(Signal::KILL);
                }
                received = signals.next() => {
                    if received.is_stop() && course.is_asked {
                        guard.signal(Signal::KILL);
                    } else if received.signal != Signal::TERM || !course.is_stopping() {
                        guard.signal(received.signal);
                    }
                    course.is_asked |= received.is_stop();
                }
                _ = tick.tick(), if course.loss.is_none() => {
                    guard.extend(valid_until(self.session));
                    terminal.poll(&guard);
                    self.check_lingering(&guard, &mut course);
                }
            }
        }
    }

    fn report_daemons(&self, guard: &Guard, ended: Ended) {
        if ended.stopped_daemons > 0 {
            note(&format!(
                "stopped {} that the command left running; wait for background jobs, or start a daemon with setsid and pass --keep-daemons",
                text::count(ended.stopped_daemons as u64, "background process"),
            ));
        }
        let survivors = survivors_of(guard);
        let Some(first) = survivors.first() else { return };
        note(&format!(
            "the command has left {} running without {}, such as pid {}",
            text::count(survivors.len() as u64, "detached process"),
            self.what,
            first.as_raw_nonzero(),
        ));
    }

    /// Reports the descendants that outlive the command, and kills them in the end.
    fn check_lingering(&self, guard: &Guard, course: &mut Course) {
        if guard.group().is_none_or(|leader| test_kill_process(leader).is_ok()) {
            return;
        }
        let lingered = course.exited_at.get_or_insert_with(Instant::now).elapsed();
        let limit = LINGER.max(Duration::from_millis(self.policy.borrow().grace_ms));
        if lingered >= limit && course.notice.is_none() {
            guard.signal(Signal::KILL);
        } else if lingered >= Duration::from_secs(1) && !course.is_lingering_reported {
            course.is_lingering_reported = true;
            let rest = supervisor_of(guard).and_then(descendants).unwrap_or_default();
            let Some(first) = rest.first() else { return };
            note(&format!(
                "the command has exited; waiting for {} that it started, such as {} (pid {})",
                text::count(rest.len() as u64, "process"),
                text::cell(first.name.as_bytes()),
                first.pid.as_raw_nonzero(),
            ));
        }
    }

    fn start(&self) -> io::Result<Guard> {
        Guard::start(Guarded {
            command: self.command,
            environment: self.environment,
            hidden_variables: &[],
            groups: &[],
            until: valid_until(self.session),
            grace: Pace::of(self.session.ttl()).grace,
            daemons: if self.keeps_daemons { Daemons::Keep } else { Daemons::Stop },
        })
    }

    fn announce(&self, notice: Option<RevocationNotice>) {
        note(&match notice {
            Some(it) => format!(
                "{} is revoked ({}): the command has {:.0} s to stop",
                self.what,
                it.cause,
                it.remaining().as_secs_f64()
            ),
            None => format!("{} is no longer revoked: the command will not be killed", self.what),
        });
    }

    /// Fails unless the command has run to its own end, while it still held its lock or grant.
    fn explain(&self, outcome: Result<Ended, Aborted>, course: &Course) -> Result<Ended, Failure> {
        match (outcome, course.loss) {
            (Err(Aborted::CannotStart(why)), _) => Err(cannot_run(self.command, &why)),
            (_, Some(gone)) => Err(self.lost(gone, course)),
            (Ok(ended), None) => Ok(ended),
            (Err(Aborted::Expired), None) => {
                Err(self.lost(LockLoss::Session(SessionLoss::Unheard), course))
            }
            (Err(Aborted::GuardKilled), None) => Err(Failure::rejected(
                "the supervisor process was killed, so the command was killed, too",
            )),
        }
    }

    fn lost(&self, gone: LockLoss, course: &Course) -> Failure {
        let pause = course.pause.filter(|(end, _)| course.ran_at < *end + self.session.ttl());
        let why = match (gone, pause) {
            (LockLoss::Session(SessionLoss::Unheard), Some((_, length))) => format!(
                "this process was suspended or starved of CPU for {:.1} s, and could not renew its lease",
                length.as_secs_f64()
            ),
            (LockLoss::Session(SessionLoss::Unheard), None) => {
                "the cluster was unreachable for too long".to_owned()
            }
            (LockLoss::Removed, _) => "its key was deleted".to_owned(),
            _ => "its session has ended".to_owned(),
        };
        Failure::new(
            Exit::LockLost,
            format!("the command was stopped because {} was lost: {why}", self.what),
        )
    }

    /// A command that saves its work and exits with 0 has not finished, so its own code must not be returned.
    fn revoked(&self, notice: RevocationNotice, how: How) -> Failure {
        let end = match how {
            How::Exit(code) => format!("exited with code {code}"),
            How::Signal(signal) => format!("was ended by signal {signal}"),
        };
        Failure::new(
            Exit::LockLost,
            format!("the command {end} after {} was revoked ({})", self.what, notice.cause),
        )
    }
}

impl Course {
    /// Returns whether the command may be saving its work. Another SIGTERM could abort that.
    fn is_stopping(&self) -> bool {
        self.is_asked || self.revoked.is_some_and(|it| !it.remaining().is_zero())
    }

    /// Records a pause of this process, if it has not run for longer than `min`.
    fn note_pause(&mut self, min: Duration) {
        let now = BootClock.now();
        let length = now.saturating_sub(std::mem::replace(&mut self.ran_at, now));
        if length > min {
            self.pause = Some((now, length));
        }
    }
}

/// Returns the failure of a command that the supervisor process could not start.
pub(super) fn cannot_run(command: &[OsString], why: &str) -> Failure {
    let program = command.first().map(|program| program.to_string_lossy());
    Failure::usage(format!("cannot run {}: {why}", program.unwrap_or_default()))
}

/// Returns the lease deadline on the boot clock. The clock is read first, so a stall between the
/// two reads can only make the deadline earlier.
fn valid_until(session: &Session) -> Duration {
    let now = BootClock.now();
    now + session.remaining()
}
