//! `lock`: runs a command while a lock is held.
//!
//! ```text
//!   session -> lock -> guard -> command in its own process group -> exit -> release, close
//!                        | keep-alives unacknowledged: SIGTERM, then SIGKILL when the lease expires
//!                        | session ended, lock broken: SIGKILL
//!                        | SIGINT, SIGTERM: forwarded; a second signal: SIGKILL
//! ```
//!
//! Invariants: no process of the command's group runs once the lock may have passed to another
//! client, unless the lock was broken manually. The [guard](quorate_worker::guard), a supervisor
//! process, enforces this even if this process hangs or dies. The lock is released only after the
//! whole group has exited.

mod terminal;

use std::{
    io,
    os::fd::AsFd as _,
    process::{ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result};
use quorate_client::{
    Lock, LockError, LockLoss, Session, SessionLoss, SessionOptions,
    session::{BootClock, Clock as _},
};
use quorate_worker::guard::{Ended, Guard, Guarded, News, Pace};
use rustix::process::Signal;
use tokio::time::{MissedTickBehavior, interval};

use self::terminal::Terminal;
use super::Context;
use crate::{
    args::Lock as Args,
    failure::{Exit, Failure},
    signals::StopSignal,
};

/// The key prefix of all locks.
const PREFIX: &str = "lock/";

/// Acquires the lock, runs the command, and returns the command's exit code.
pub(super) async fn run(context: &Context, args: Args) -> Result<ExitCode> {
    let mut stop = StopSignal::install().context("cannot handle signals")?;
    let client = context.client()?;
    let label = Some(format!("lock {}", args.name));
    let options = SessionOptions { label, ..SessionOptions::new(args.ttl) };
    let session = client.open_session(options).await.map_err(|error| context.explain(&error))?;
    let result = under_lock(context, &session, &args, &mut stop).await;
    // If closing fails, the session expires after its TTL.
    if let Err(error) = session.close().await {
        tracing::debug!(%error, "cannot close the session");
    }
    result
}

async fn under_lock(
    context: &Context,
    session: &Session,
    args: &Args,
    stop: &mut StopSignal,
) -> Result<ExitCode> {
    let lock = tokio::select! {
        lock = acquire(session, args) => lock.map_err(|error| not_taken(context, args, &error))?,
        signal = stop.requested() => {
            return Err(Failure::rejected(format!("stopped by {signal} while waiting for the lock")).into());
        }
    };
    let guard =
        start(args, &lock).context("cannot start the supervisor process for the command")?;
    let terminal = Terminal::open()?;
    let ended = LockedCommand { args, guard, lock: &lock, terminal }.run(stop).await?;
    if let Err(error) = lock.release().await {
        // Closing the session, which comes next, releases the lock too.
        tracing::debug!(%error, "cannot release the lock");
    }
    Ok(ended.how.exit_code())
}

async fn acquire(session: &Session, args: &Args) -> Result<Lock, LockError> {
    let name = format!("{PREFIX}{}", args.name);
    match args.wait {
        None => session.lock(&name).await,
        Some(Duration::ZERO) => {
            session.try_lock(&name).await.and_then(|lock| lock.ok_or(LockError::Timeout))
        }
        Some(limit) => session.lock_within(&name, limit).await,
    }
}

fn not_taken(context: &Context, args: &Args, error: &LockError) -> anyhow::Error {
    match error {
        LockError::Timeout => {
            let message = format!("lock {} is held by another client", args.name);
            let key = format!("{PREFIX}{}/", args.name);
            Failure::rejected(message)
                .hint(format!("`quorate kv list {key}` shows its holder and its waiters"))
                .into()
        }
        LockError::Call(error) => context.explain(error),
        other => Failure::new(Exit::Unavailable, format!("lock {}: {other}", args.name)).into(),
    }
}

fn start(args: &Args, lock: &Lock) -> std::io::Result<Guard> {
    let session = lock.session();
    let environment = [
        ("QUORATE_LOCK_NAME", args.name.to_string()),
        ("QUORATE_LOCK_EPOCH", lock.epoch().to_string()),
        ("QUORATE_LOCK_KEY", String::from_utf8_lossy(&lock.key().bytes).into_owned()),
        ("QUORATE_LOCK_SESSION", session.id().to_string()),
    ];
    Guard::start(Guarded {
        binary: None,
        command: &args.command,
        environment: &environment,
        groups: &[],
        until: valid_until(session),
        grace: Pace::of(session.ttl()).grace,
        stdin: io::stdin().as_fd(),
        stdout: Stdio::inherit(),
    })
}

/// Returns the lease deadline on the boot clock. The clock is read first, so a stall between the
/// two reads can only make the deadline earlier.
fn valid_until(session: &Session) -> Duration {
    let now = BootClock.now();
    now + session.remaining()
}

/// A command that runs while a lock is held.
struct LockedCommand<'a> {
    args: &'a Args,
    guard: Guard,
    lock: &'a Lock,
    terminal: Terminal,
}

impl LockedCommand<'_> {
    /// Waits until the command exits. Fails if it was stopped because the lock was lost.
    async fn run(mut self, stop: &mut StopSignal) -> Result<Ended> {
        let session = self.lock.session();
        let mut tick = interval(Pace::of(session.ttl()).told_every);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut asked, mut gone) = (false, None);
        loop {
            let group = self.guard.group();
            tokio::select! {
                biased;
                news = self.guard.news() => {
                    match &news {
                        Some(News::Stopped(by)) => self.terminal.command_stopped(&self.guard, *by),
                        Some(News::Ended(end)) => self.terminal.command_ended(group, Some(end.how)),
                        None => self.terminal.command_ended(group, None),
                        Some(_) => {}
                    }
                    if let Some(ended) = self.handle_event(news, gone)? {
                        return Ok(ended);
                    }
                }
                () = self.terminal.continued() => self.terminal.resume(&self.guard),
                why = self.lock.lost(), if gone.is_none() => {
                    gone = Some(why);
                    self.guard.signal(Signal::KILL);
                }
                signal = stop.requested() => {
                    let signal = match (asked, signal) {
                        (true, _) => Signal::KILL,
                        (false, "SIGINT") => Signal::INT,
                        (false, _) => Signal::TERM,
                    };
                    asked = true;
                    self.guard.signal(signal);
                }
                _ = tick.tick(), if gone.is_none() => self.guard.extend(valid_until(session)),
            }
        }
    }

    /// Interprets an event from the supervisor. Returns the command's result, or `None` while it
    /// runs.
    fn handle_event(&self, news: Option<News>, gone: Option<LockLoss>) -> Result<Option<Ended>> {
        let name = &self.args.name;
        let failure = match (news, gone) {
            (Some(News::Started(_) | News::Stopped(_)), _) => return Ok(None),
            (Some(News::Failed(why)), _) => {
                let program = self.args.command.first().map(|program| program.to_string_lossy());
                Failure::usage(format!("cannot run {}: {why}", program.unwrap_or_default()))
            }
            (_, Some(gone)) => lost(name.as_str(), gone),
            (Some(News::Ended(ended)), None) if !ended.ran_out => return Ok(Some(ended)),
            // The lease ran out. Some of the command's child processes may have missed the stop
            // signal.
            (Some(News::Ended(_) | News::Late), None) => {
                lost(name.as_str(), LockLoss::Session(SessionLoss::Unheard))
            }
            (None, None) => {
                let message = "the supervisor process was killed, so the command was killed, too";
                Failure::rejected(message)
            }
        };
        Err(failure.into())
    }
}

fn lost(name: &str, gone: LockLoss) -> Failure {
    let why = match gone {
        LockLoss::Session(SessionLoss::Unheard) => "the cluster was unreachable for too long",
        LockLoss::Removed => "its key was deleted",
        _ => "its session has ended",
    };
    let message = format!("the command was stopped because lock {name} was lost: {why}");
    Failure::new(Exit::LockLost, message)
}
