//! Runs a command for as long as a lock or a grant is held.
//!
//! ```text
//!   guard -> command in its own process group -> exit
//!     | keep-alives unacknowledged: SIGTERM, then SIGKILL when the lease expires
//!     | session ended, lock broken: SIGKILL
//!     | grant revoked: SIGTERM, then SIGKILL at the end of the grace period
//!     | SIGINT, SIGTERM: forwarded; a second signal: SIGKILL
//! ```
//!
//! Invariants: no process of the command's group runs once what it holds may have passed to another
//! client, unless that was forced manually. The [guard](quorate_worker::guard), a supervisor
//! process, enforces this even if this process hangs or dies. It returns only after the whole group has exited.

mod terminal;

use std::{
    ffi::OsString,
    io,
    os::fd::AsFd as _,
    pin::pin,
    process::{ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{
    LockLoss, PoolGrant, RevocationNotice, Session, SessionLoss,
    internal::when_some,
    session::{BootClock, Clock as _},
};
use quorate_worker::guard::{Ended, Guard, Guarded, How, News, Pace};
use rustix::process::{Pid, Signal};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep_until},
};

use self::terminal::Terminal;
use crate::{
    failure::{Exit, Failure},
    output::note,
    signals::StopSignal,
};

/// A command, and what it holds.
pub(super) struct Leased<'a> {
    /// What is held, such as `lock backup`.
    pub(super) what: String,
    pub(super) command: &'a [OsString],
    pub(super) environment: &'a [(&'a str, String)],
    pub(super) session: &'a Session,
    /// The grant, if that is what is held.
    pub(super) grant: Option<&'a PoolGrant>,
    /// Told the command's process group.
    pub(super) group: watch::Sender<Option<Pid>>,
}

impl Leased<'_> {
    /// Runs the command, and returns its exit code. Fails if it was stopped because `lost` completed, or by a revocation.
    pub(super) async fn run(
        self,
        lost: impl Future<Output = LockLoss>,
        stop: &mut StopSignal,
    ) -> Result<ExitCode> {
        let mut guard =
            self.start().context("cannot start the supervisor process for the command")?;
        let (mut terminal, mut lost) = (Terminal::open()?, pin!(lost));
        let mut tick = interval(Pace::of(self.session.ttl()).told_every);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut asked, mut gone) = (false, None);
        let (mut notice, mut revoked, mut kill_at) = (None, None, None);
        loop {
            let group = guard.group();
            self.group.send_replace(group);
            tokio::select! {
                biased;
                news = guard.news() => {
                    match &news {
                        Some(News::Stopped(by)) => terminal.command_stopped(&guard, *by),
                        Some(News::Ended(end)) => terminal.command_ended(group, Some(end.how)),
                        None => terminal.command_ended(group, None),
                        Some(_) => {}
                    }
                    if let Some(ended) = self.handle_event(news, gone)? {
                        return revoked.map_or(Ok(ended.how.exit_code()), |it| Err(self.revoked(it, ended.how).into()));
                    }
                }
                () = terminal.continued() => terminal.resume(&guard),
                why = &mut lost, if gone.is_none() => {
                    gone = Some(why);
                    guard.signal(Signal::KILL);
                }
                new = when_some(self.grant.map(|it| it.revocation_after(notice))) => {
                    self.announce(new);
                    if new.is_some() && notice.is_none() {
                        guard.signal(Signal::TERM);
                    }
                    (notice, revoked, kill_at) = (new, new.or(revoked), new.map(|it| it.deadline));
                }
                () = when_some(kill_at.map(sleep_until)) => {
                    kill_at = None;
                    guard.signal(Signal::KILL);
                }
                signal = stop.requested() => {
                    let signal = match (asked, signal) {
                        (true, _) => Signal::KILL,
                        (false, "SIGINT") => Signal::INT,
                        (false, _) => Signal::TERM,
                    };
                    asked = true;
                    guard.signal(signal);
                }
                _ = tick.tick(), if gone.is_none() => guard.extend(valid_until(self.session)),
            }
        }
    }

    fn start(&self) -> io::Result<Guard> {
        Guard::start(Guarded {
            binary: None,
            command: self.command,
            environment: self.environment,
            groups: &[],
            until: valid_until(self.session),
            grace: Pace::of(self.session.ttl()).grace,
            stdin: io::stdin().as_fd(),
            stdout: Stdio::inherit(),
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

    /// Interprets an event from the supervisor. Returns the command's result, or `None` while it
    /// runs.
    fn handle_event(&self, news: Option<News>, gone: Option<LockLoss>) -> Result<Option<Ended>> {
        let failure = match (news, gone) {
            (Some(News::Started(_) | News::Stopped(_)), _) => return Ok(None),
            (Some(News::Failed(why)), _) => {
                let program = self.command.first().map(|program| program.to_string_lossy());
                Failure::usage(format!("cannot run {}: {why}", program.unwrap_or_default()))
            }
            (_, Some(gone)) => self.lost(gone),
            (Some(News::Ended(ended)), None) if !ended.ran_out => return Ok(Some(ended)),
            // The lease ran out. Some of the command's child processes may have missed the stop
            // signal.
            (Some(News::Ended(_) | News::Late), None) => {
                self.lost(LockLoss::Session(SessionLoss::Unheard))
            }
            (None, None) => {
                let message = "the supervisor process was killed, so the command was killed, too";
                Failure::rejected(message)
            }
        };
        Err(failure.into())
    }

    fn lost(&self, gone: LockLoss) -> Failure {
        let why = match gone {
            LockLoss::Session(SessionLoss::Unheard) => "the cluster was unreachable for too long",
            LockLoss::Removed => "its key was deleted",
            _ => "its session has ended",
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

/// Returns the lease deadline on the boot clock. The clock is read first, so a stall between the
/// two reads can only make the deadline earlier.
fn valid_until(session: &Session) -> Duration {
    let now = BootClock.now();
    now + session.remaining()
}
