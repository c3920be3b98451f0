//! The guard itself: a small process that only supervises one command.
//!
//! It has one thread and no locks, and never blocks on the owner, so the deadline is enforced
//! whatever happens to the owner.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    os::fd::AsFd as _,
    path::PathBuf,
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use quorate_platform::{lease_time, supervision::LeaseTimer};
use tokio::{
    runtime::Builder,
    signal::unix::{Signal, SignalKind, signal},
};

use super::{
    channel::Channel,
    deadline::Deadline,
    job::{Daemons, Job},
    message::{Ended, How, News, Request},
};

/// The internal first argument that makes a program run as a guard.
pub(super) const GUARD: &str = "__guard";

/// Whether this program has called [`serve_if_guard`], so that a copy of it can be a guard.
static CAN_GUARD: AtomicBool = AtomicBool::new(false);

/// The command-line arguments of a guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Arguments {
    /// The initial deadline, on the boot clock.
    pub(super) until: Duration,
    /// How long before the deadline the command gets SIGTERM.
    pub(super) grace: Duration,
    pub(super) daemons: Daemons,
    /// The control groups that the command must join.
    pub(super) groups: Vec<PathBuf>,
    /// The command and its arguments.
    pub(super) command: Vec<OsString>,
}

impl Arguments {
    pub(super) fn to_args(&self) -> Vec<OsString> {
        let nanos = |time: Duration| OsString::from(time.as_nanos().to_string());
        let daemons = OsString::from(if self.daemons == Daemons::Keep { "keep" } else { "stop" });
        let own = [OsString::from(GUARD), nanos(self.until), nanos(self.grace), daemons];
        let count = OsString::from(self.groups.len().to_string());
        let groups = self.groups.iter().map(|group| group.clone().into_os_string());
        let own = own.into_iter().chain([count]).chain(groups);
        own.chain(self.command.iter().cloned()).collect()
    }

    /// Parses the arguments. Returns `None` if they are not those of a guard.
    fn parse(mut args: impl Iterator<Item = OsString>) -> Option<Self> {
        if args.next()? != GUARD {
            return None;
        }
        let mut nanos = || args.next()?.to_str()?.parse().ok().map(Duration::from_nanos);
        let (until, grace) = (nanos()?, nanos()?);
        let daemons = if args.next()? == "keep" { Daemons::Keep } else { Daemons::Stop };
        let count: usize = args.next()?.to_str()?.parse().ok()?;
        let groups = args.by_ref().take(count).map(PathBuf::from).collect();
        Some(Self { until, grace, daemons, groups, command: args.collect() })
    }
}

/// Runs as a guard if this program was started as one, and returns the code to exit with. Otherwise
/// returns `None`. Call it first in `main`.
#[must_use]
pub fn serve_if_guard() -> Option<ExitCode> {
    CAN_GUARD.store(true, Ordering::Relaxed);
    let arguments = Arguments::parse(env::args_os().skip(1))?;
    // Single-threaded: a guard waits for few things, and there may be many guards.
    let runtime = Builder::new_current_thread().enable_all().build();
    let ran = runtime.and_then(|runtime| runtime.block_on(run(arguments)));
    Some(match ran {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Standard error is the only place left to report this.
            let _ = writeln!(io::stderr(), "the supervisor process of a command failed: {error}");
            ExitCode::FAILURE
        }
    })
}

/// Fails if a copy of this program would run its `main` again, instead of supervising a command.
pub(super) fn check_program() -> io::Result<()> {
    const HINT: &str = "a program that runs commands must call `serve_if_guard` first in `main`";
    CAN_GUARD.load(Ordering::Relaxed).then_some(()).ok_or_else(|| io::Error::other(HINT))
}

/// Runs a command under a deadline.
async fn run(arguments: Arguments) -> io::Result<()> {
    // Ignore broadcast signals, such as a service manager's. The owner decides what to forward.
    let _ignored = [
        signal(SignalKind::interrupt()),
        signal(SignalKind::terminate()),
        signal(SignalKind::hangup()),
        signal(SignalKind::quit()),
        signal(SignalKind::user_defined1()),
        signal(SignalKind::user_defined2()),
    ];
    let mut children = signal(SignalKind::child())?;
    let owner = Channel::new(io::stdin().as_fd().try_clone_to_owned()?)?;
    let stdin = owner.receive_file().await?;
    let mut timer = LeaseTimer::new()?;

    let mut deadline = Deadline::new(arguments.until, arguments.grace);
    if !deadline.may_start(lease_time()) {
        notify(&owner, &News::Late);
        return Ok(());
    }
    // The guard joins the control groups itself, and the command inherits them.
    let join = |group: &PathBuf| fs::write(group.join("cgroup.procs"), "0");
    let joined = arguments.groups.iter().try_for_each(join);
    let started = joined
        .and_then(|()| Job::start(&arguments.command, stdin, arguments.grace, arguments.daemons));
    let mut job = match started {
        Ok(job) => job,
        Err(error) => {
            notify(&owner, &News::Failed(error.to_string()));
            return Ok(());
        }
    };
    notify(&owner, &News::Started(job.id()));
    let how = guard(&mut job, &mut deadline, &owner, &mut children, &mut timer).await;
    let ended = Ended { how, ran_out: deadline.ran_out(), stopped_daemons: job.stopped_daemons };
    notify(&owner, &News::Ended(ended));
    Ok(())
}

/// Enforces the deadline and the owner's orders until the job is over.
async fn guard(
    job: &mut Job,
    deadline: &mut Deadline,
    owner: &Channel,
    children: &mut Signal,
    timer: &mut LeaseTimer,
) -> How {
    let mut owned = true;
    loop {
        if let Some(how) = job.poll(lease_time()) {
            return how;
        }
        if let Some(signal) = deadline.due(lease_time()) {
            job.signal(signal);
        }
        let next = deadline.next().into_iter().chain(job.next()).min();
        tokio::select! {
            biased;
            () = timer.wait(next) => {}
            _ = children.recv() => {
                if let Some(signal) = job.stopped() {
                    notify(owner, &News::Stopped(signal));
                }
            }
            request = owner.receive(), if owned => {
                match request.as_deref().and_then(Request::parse) {
                    Some(Request::Until(until)) => deadline.extend(until),
                    Some(Request::Signal(signal)) => job.signal(signal),
                    None => {
                        owned = false;
                        deadline.abandon(lease_time());
                    }
                }
            }
        }
    }
}

/// Sends an event, best effort: the owner may be gone, or not reading.
fn notify(owner: &Channel, news: &News) {
    let _ = owner.send(&news.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_read_as_they_were_given() {
        let command = ["sh", "-c", "exit 3"].map(OsString::from).to_vec();
        let (until, grace) = (Duration::new(12, 345), Duration::from_millis(6));
        let groups = vec![PathBuf::from("/sys/fs/cgroup/a b")];
        let arguments = Arguments { until, grace, daemons: Daemons::Keep, groups, command };
        assert_eq!(Arguments::parse(arguments.to_args().into_iter()), Some(arguments));
        let other = ["kv", "get", "k"].map(OsString::from);
        assert_eq!(Arguments::parse(other.into_iter()), None);
    }
}
