//! The owner's side of a guard.

use std::{
    ffi::{OsStr, OsString},
    io::{self, PipeReader},
    os::fd::{AsFd as _, BorrowedFd},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use quorate_platform::{
    lease_time,
    supervision::{clock_variable, own_program},
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::{
    net::unix::pipe,
    process::{Child, Command},
};

use super::{
    channel::Channel,
    job::Daemons,
    message::{Aborted, Ended, News, Request},
    process::{Arguments, check_program},
    tree::{descendants, marked},
};

/// The specification of a supervised command and its deadline.
#[derive(Debug)]
pub struct Guarded<'a> {
    /// The program and its arguments.
    pub command: &'a [OsString],
    /// Environment variables to add to those of this process.
    pub environment: &'a [(&'a str, String)],
    /// Environment variables of this process that neither the guard nor the command inherits.
    pub hidden_variables: &'a [String],
    /// The directories of the control groups to join. The command does not start if joining fails.
    pub groups: &'a [PathBuf],
    /// The initial deadline, on the boot clock. It can be extended.
    pub until: Duration,
    /// How long before the deadline the command gets SIGTERM.
    pub grace: Duration,
    /// What happens to its daemons if it ends normally.
    pub daemons: Daemons,
}

/// The owner's ends of a command's standard input and output.
#[derive(Debug)]
pub struct Pipes {
    /// The command's input.
    pub stdin: pipe::Sender,
    /// The reading end of the input, which shows what the command has left unread. Writes fail only after it is dropped.
    pub unread: PipeReader,
    /// The command's output. Read it with a [`LineReader`](crate::LineReader).
    pub stdout: PipeReader,
}

/// The timing for a command whose owner holds a lease (session).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// How long before the session expires the command gets SIGTERM.
    pub grace: Duration,
    /// How often the owner should extend the guard's deadline.
    pub told_every: Duration,
}

impl Pace {
    /// Derives the timing from a session's TTL.
    #[must_use]
    pub fn of(ttl: Duration) -> Self {
        Self { grace: ttl / 4, told_every: (ttl / 20).max(Duration::from_millis(10)) }
    }
}

/// A handle to a supervised command. When it is dropped, or this process exits, the command gets
/// SIGTERM, then SIGKILL within the grace period.
#[derive(Debug)]
pub struct Guard {
    process: Child,
    channel: Channel,
    /// The command's process group, while the job runs.
    group: Option<Pid>,
    /// The name of an environment variable by which the command's descendants are found without their guard. It is
    /// unique, so that a nested guard adds its own.
    mark: String,
    /// An event that was received but not yet returned. An inner `None` means that the guard is
    /// gone.
    pending_event: Option<Option<News>>,
}

impl Guard {
    /// Starts a guard, which starts the command. The command inherits this process's standard streams.
    ///
    /// # Errors
    /// Fails if the guard cannot be started. A failure to start the command is reported by
    /// [`Guard::news`].
    pub fn start(guarded: Guarded<'_>) -> io::Result<Self> {
        Self::spawn(guarded, io::stdin().as_fd(), Stdio::inherit())
    }

    /// Like [`Guard::start`], but with pipes to the command's input and output.
    ///
    /// # Errors
    /// Fails like [`Guard::start`].
    pub fn start_piped(guarded: Guarded<'_>) -> io::Result<(Self, Pipes)> {
        let (unread, input) = io::pipe()?;
        let (stdout, output) = io::pipe()?;
        let stdin = pipe::Sender::from_owned_fd(input.into())?;
        let guard = Self::spawn(guarded, unread.as_fd(), output.into())?;
        Ok((guard, Pipes { stdin, unread, stdout }))
    }

    fn spawn(guarded: Guarded<'_>, stdin: BorrowedFd<'_>, stdout: Stdio) -> io::Result<Self> {
        check_program()?;
        let (channel, theirs) = Channel::pair()?;
        channel.send_file(stdin)?;
        let Guarded { command, environment, hidden_variables, groups, until, grace, daemons } =
            guarded;
        let mark = format!("_QUORATE_JOB_{}_{}", std::process::id(), lease_time().as_nanos());
        let mut guard = Command::new(own_program()?);
        for name in hidden_variables {
            guard.env_remove(name);
        }
        let process = guard
            .arg0("quorate")
            .args(
                Arguments {
                    until,
                    grace,
                    daemons,
                    groups: groups.to_vec(),
                    command: command.to_vec(),
                }
                .to_args(),
            )
            .envs(environment.iter().map(|(name, value)| (name, OsStr::new(value))))
            .envs(clock_variable())
            .env(&mark, "1")
            .stdin(Stdio::from(theirs))
            .stdout(stdout)
            .process_group(0)
            .spawn()?;
        Ok(Self { process, channel, group: None, mark, pending_event: None })
    }

    /// Extends the command's deadline to `until`, on the boot clock.
    pub fn extend(&self, until: Duration) {
        self.send(Request::Until(until));
    }

    /// Sends SIGINT, SIGTERM or SIGKILL to the command and all its descendants, and any other signal to its process group.
    /// After the first three, the command has not ended until all its descendants have.
    pub fn signal(&self, signal: Signal) {
        self.send(Request::Signal(signal));
        // Send SIGKILL directly too, in case the guard itself is stopped.
        if let (Signal::KILL, Some(supervisor)) = (signal, supervisor_of(self)) {
            for process in descendants(supervisor).unwrap_or_default() {
                let _ = kill_process(process.pid, signal);
            }
        }
    }

    fn send(&self, request: Request) {
        // `news` detects a dead guard. A guard that does not read is stopped, and enforces its
        // deadline when it resumes.
        let _ = self.channel.send(&request.to_string());
    }

    /// Returns the guard's next event, or `None` if the guard was killed, in which case the command
    /// has been killed too. Cancel safe: a received event is kept until it is returned.
    pub async fn news(&mut self) -> Option<News> {
        if self.pending_event.is_none() {
            let news = self.channel.receive().await.as_deref().and_then(News::parse);
            match &news {
                Some(News::Started(group)) => self.group = Some(*group),
                Some(News::Ended(_)) => self.group = None,
                _ => {}
            }
            self.pending_event = Some(news);
        }
        match &self.pending_event {
            None | Some(Some(News::Started(_) | News::Stopped(_))) => {}
            Some(None) => self.orphaned().await,
            Some(Some(News::Late | News::Failed(_) | News::Ended(_))) => {
                // The guard exits after a final event: reap it.
                let _ = self.process.wait().await;
            }
        }
        self.pending_event.take().flatten()
    }

    /// Waits until the command and its descendants are gone. Cancel safe.
    ///
    /// # Errors
    /// Fails if the command did not run to its own end.
    pub async fn wait(&mut self) -> Result<Ended, Aborted> {
        loop {
            if let Some(outcome) = News::outcome(self.news().await) {
                return outcome;
            }
        }
    }

    /// Returns the command's process group, between the guard's `Started` and `Ended` events.
    pub fn group(&self) -> Option<Pid> {
        self.group
    }

    /// Kills a command whose guard has died, and waits until it is gone.
    async fn orphaned(&mut self) {
        let Some(group) = self.group else { return };
        loop {
            let mut others = survivors_of(self);
            others.retain(|pid| kill_process(*pid, Signal::KILL).is_ok());
            let has_members = kill_process_group(group, Signal::KILL).is_ok()
                && test_kill_process_group(group).is_ok();
            if !has_members && others.is_empty() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.group = None;
        let _ = self.process.wait().await;
    }
}

/// Returns the descendants of a command that have outlived its guard.
#[must_use]
pub fn survivors_of(guard: &Guard) -> Vec<Pid> {
    marked(&format!("{}=1", guard.mark))
}

/// Returns the process id of a guard that has not been reaped.
#[must_use]
pub fn supervisor_of(guard: &Guard) -> Option<Pid> {
    Pid::from_raw(guard.process.id()?.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::{super::message::How, *};
    use crate::testing::cancelling;

    #[tokio::test]
    async fn a_program_that_cannot_be_a_guard_is_not_started_again() {
        let guarded = Guarded {
            command: &["true".into()],
            environment: &[],
            hidden_variables: &[],
            groups: &[],
            until: lease_time(),
            grace: Duration::ZERO,
            daemons: Daemons::Stop,
        };
        let error = Guard::start(guarded).unwrap_err();
        assert!(error.to_string().contains("serve_if_guard"), "{error}");
    }

    #[tokio::test]
    async fn what_was_heard_is_told_though_the_listener_was_called_away() {
        let (channel, theirs) = Channel::pair().unwrap();
        let theirs = Channel::new(theirs).unwrap();
        let process = Command::new("sleep").arg("1000").kill_on_drop(true).spawn().unwrap();
        let mut guard =
            Guard { process, channel, group: None, mark: String::new(), pending_event: None };
        let ended = || News::Ended(Ended { how: How::Exit(0), ran_out: false, stopped_daemons: 0 });
        theirs.send(&ended().to_string()).unwrap();
        drop(theirs);
        // Heard, while the guard's process is still there.
        while guard.pending_event.is_none() {
            tokio::select! {
                biased;
                news = guard.news() => panic!("its process has not ended: {news:?}"),
                () = tokio::task::yield_now() => {}
            }
        }
        guard.process.start_kill().unwrap();
        let event = cancelling("the exit", async || guard.news().await).await;
        assert!(matches!(event, Some(News::Ended(Ended { how: How::Exit(0), .. }))), "{event:?}");
    }
}
