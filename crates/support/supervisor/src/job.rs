//! A command with all its descendants, whichever process groups and sessions they are in.
//!
//! | how the command ends | its descendants |
//! | --- | --- |
//! | after a stop signal | got that signal too, and are awaited until SIGKILL is sent |
//! | in any other way | get SIGTERM, and SIGKILL after the grace period |
//! | normally, with [`Daemons::Keep`] | are killed if they are in its process group, or below a process that is; the others stay |
//!
//! Only SIGKILL goes past a nested guard. Its owner forwards the other signals, and a second SIGTERM may abort a save.
//!
//! This process is a subreaper, so it has a child for as long as any descendant lives. The fallback of `platform` neither
//! adopts nor finds descendants: signals reach only the process group, which is killed as soon as the command has exited.
//!
//! Invariant: the process group is not signalled long after its leader is reaped, since its id may then be reused.

use std::{
    ffi::OsString,
    io,
    ops::RangeInclusive,
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    process::{Command, Stdio},
    time::Duration,
};

use quorate_platform::{lifeline::Lifeline, supervision::adopt_orphans};
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, kill_process_group,
        wait, waitid, waitpgid, waitpid,
    },
};

use super::{
    message::How,
    tree::{Descendant, descendants, extract_subtrees},
};

/// The exit codes with which a shell reports that a signal has ended its last command.
const SIGNALLED: RangeInclusive<i32> = 129..=159;

/// What happens to the descendants that have left a command's process group, when the command ends normally.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemons {
    /// They are stopped like all others.
    Stop,
    /// They keep running, without what the command has held.
    Keep,
}

/// A running command.
#[derive(Debug)]
pub(super) struct Job {
    /// The command's process id, which is also the id of its process group.
    leader: Pid,
    grace: Duration,
    daemons: Daemons,
    /// How many descendants were stopped because the command had ended normally.
    pub(super) stopped_daemons: usize,
    /// The last stop signal. SIGKILL is final.
    stop: Option<Signal>,
    /// The command's exit status, once it is reaped.
    exit: Option<How>,
    /// When the descendants of a command that ended unasked are killed.
    kill_at: Option<Duration>,
    is_subreaper: bool,
    _lifeline: Lifeline,
}

impl Job {
    /// Starts a command in a new process group, with the environment of this process.
    ///
    /// # Errors
    /// Fails if the program cannot be spawned.
    pub(super) fn start(
        command: &[OsString],
        stdin: Option<OwnedFd>,
        grace: Duration,
        daemons: Daemons,
    ) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::InvalidInput, "a command is missing");
        let (program, arguments) = command.split_first().ok_or_else(missing)?;
        let stdin = stdin.map_or_else(Stdio::null, Stdio::from);
        let is_subreaper = adopt_orphans()?;
        let lifeline = Lifeline::new()?;
        let child = Command::new(program).args(arguments).stdin(stdin).process_group(0).spawn()?;
        // Dropping `child` neither kills nor reaps it: `Job` does both.
        let leader = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let leader = leader.expect("process ids are positive and fit");
        lifeline.attach(leader);
        Ok(Self {
            leader,
            grace,
            daemons,
            stopped_daemons: 0,
            stop: None,
            exit: None,
            kill_at: None,
            is_subreaper,
            _lifeline: lifeline,
        })
    }

    /// Returns the process group id.
    pub(super) fn id(&self) -> Pid {
        self.leader
    }

    /// Returns when [`Self::poll`] must be called although no child has exited.
    pub(super) fn next(&self) -> Option<Duration> {
        self.kill_at
    }

    /// Sends SIGINT, SIGTERM and SIGKILL to all descendants, and other signals to the process group.
    pub(super) fn signal(&mut self, signal: Signal) {
        let is_stop = matches!(signal, Signal::INT | Signal::TERM | Signal::KILL);
        if is_stop && self.stop != Some(Signal::KILL) {
            self.stop = Some(signal);
            self.kill_at = None;
        }
        // Listed first, so that what a handler starts in order to save is not signalled.
        let mut others = descendants(getpid()).unwrap_or_default();
        if signal != Signal::KILL {
            extract_subtrees(&mut others, Descendant::is_guard);
        }
        if self.exit.is_none() {
            send(kill_process_group, self.leader, signal);
            others.retain(|it| is_stop && !self.is_in_group(it));
        }
        others.iter().for_each(|it| send(kill_process, it.pid, signal));
    }

    /// Returns the signal that has stopped the command since the last call, if any.
    pub(super) fn stopped(&self) -> Option<Signal> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::Pid(self.leader), options).ok()??;
        status.stopping_signal().and_then(Signal::from_named_raw)
    }

    /// Reaps what has exited. Returns the command's exit status once the job is over.
    pub(super) fn poll(&mut self, now: Duration) -> Option<How> {
        let was_running = self.exit.is_none();
        let has_children = self.reap();
        let how = self.exit?;
        if !has_children && self.is_subreaper {
            return Some(how);
        }

        if was_running {
            let is_normal =
                self.stop.is_none() && matches!(how, How::Exit(code) if !SIGNALLED.contains(&code));
            let mut rest = match descendants(getpid()) {
                Some(rest) if !is_normal || self.daemons == Daemons::Stop => rest,
                rest => {
                    self.kill_attached(rest.unwrap_or_default());
                    return Some(how);
                }
            };
            extract_subtrees(&mut rest, Descendant::is_guard);
            if is_normal {
                self.stopped_daemons = rest.len();
            }
            let unasked = rest.iter().filter(|it| !self.was_asked(it, how));
            unasked.for_each(|it| send(kill_process, it.pid, Signal::TERM));
            self.kill_at = self.stop.is_none().then_some(now + self.grace);
        }
        // SIGKILL is repeated, since a process may have forked just before it.
        if self.stop == Some(Signal::KILL) || self.kill_at.is_some_and(|at| at <= now) {
            self.signal(Signal::KILL);
        }
        None
    }

    /// Returns whether any child is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.leader && self.exit.is_none() => {
                    let signal = status.terminating_signal().map(How::Signal);
                    self.exit = signal.or(status.exit_status().map(How::Exit));
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Returns whether a stop signal has reached a process. Shells start background processes with SIGINT ignored.
    fn was_asked(&self, process: &Descendant, how: How) -> bool {
        let got_interrupt = match self.stop {
            Some(Signal::INT) => true,
            Some(_) => return true,
            // A terminal sends Ctrl-C to the whole group.
            None => how == How::Signal(Signal::INT.as_raw()) && self.is_in_group(process),
        };
        got_interrupt && !process.ignores(Signal::INT)
    }

    fn is_in_group(&self, process: &Descendant) -> bool {
        process.group == self.leader.as_raw_nonzero().get()
    }

    /// Kills and reaps the rest of the group, and what its members have started. Its leader was reaped just now, and ids
    /// are assigned cyclically.
    fn kill_attached(&self, mut rest: Vec<Descendant>) {
        let mut attached = extract_subtrees(&mut rest, |it| self.is_in_group(it));
        attached.retain(|it| kill_process(it.pid, Signal::KILL).is_ok());
        send(kill_process_group, self.leader, Signal::KILL);

        // Each becomes a child of this process when its parent, which comes first, has died.
        for process in attached {
            while matches!(waitpid(Some(process.pid), WaitOptions::empty()), Err(Errno::INTR)) {}
        }
        while let Ok(_) | Err(Errno::INTR) = waitpgid(self.leader, WaitOptions::empty()) {}
    }
}

/// Signals a process or a group that may have exited.
fn send(kill: fn(Pid, Signal) -> Result<(), Errno>, target: Pid, signal: Signal) {
    let _ = kill(target, signal);
    if matches!(signal, Signal::INT | Signal::TERM) {
        // A stopped process would not act on the signal.
        let _ = kill(target, Signal::CONT);
    }
}
