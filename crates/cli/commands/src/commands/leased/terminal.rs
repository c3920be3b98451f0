//! Job control for `lock` and `pool run`. Only the foreground process group may read the terminal, and Ctrl-C and
//! Ctrl-Z go to that group.
//!
//! ```text
//!   command reads -> is stopped by the terminal -> gets the terminal, resumes
//!   pager reads   -> is stopped by the terminal -> gets the terminal back, resumes
//!   Ctrl-Z        -> either is stopped          -> resumes
//! ```
//!
//! A shell regains the terminal only when this process stops, and a stopped process cannot renew its lease. So Ctrl-Z is refused.
//!
//! The command runs in its own process group, and is moved to the foreground when it first uses the
//! terminal, as a shell does with its jobs. Until then this process receives Ctrl-C and forwards
//! it, and the rest of the job, such as a pager behind a pipe, keeps the terminal.

use std::fs::File;

use anyhow::{Context as _, Result};
use nix::unistd;
use quorate_supervisor::{Guard, How, stop_signals};
use rustix::{
    process::{Pid, Signal, getpgrp, kill_current_process_group, kill_process_group},
    termios::{tcgetpgrp, tcsetpgrp},
};
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};

use crate::output::{note, without_terminal_stop};

const NOT_SUSPENDED: &str =
    "not suspended, since its lease would expire: stop the command with Ctrl-C, or start it with &";

/// The controlling terminal, which is passed between this job and the command.
#[derive(Debug)]
pub(super) struct Terminal {
    /// `None` if this process has no controlling terminal.
    device: Option<File>,
    suspensions: Signals,
    background_reads: Signals,
    background_writes: Signals,
    /// Whether a signal has stopped the other processes of this job, such as the rest of a pipeline.
    is_job_stopped: bool,
    /// Whether the command is stopped until it gets the terminal.
    is_wanted: bool,
}

impl Terminal {
    /// Opens this process's controlling terminal, if it has one.
    ///
    /// # Errors
    /// Fails if a signal handler cannot be installed.
    pub(super) fn open() -> Result<Self> {
        let device = File::options().read(true).write(true).open("/dev/tty").ok();
        let listen =
            |it: Signal| signal(SignalKind::from_raw(it.as_raw())).context("cannot handle signals");
        Ok(Self {
            device,
            suspensions: listen(Signal::TSTP)?,
            background_reads: listen(Signal::TTIN)?,
            background_writes: listen(Signal::TTOU)?,
            is_job_stopped: false,
            is_wanted: false,
        })
    }

    /// Handles a stop of the command by the signal `by`.
    pub(super) fn command_stopped(&mut self, guard: &Guard, by: Signal) {
        if matches!(by, Signal::TTIN | Signal::TTOU) {
            self.is_wanted = true;
            self.offer(guard);
            if self.is_wanted {
                note("the command waits for the terminal: bring this job to the foreground");
            }
        } else if by == Signal::TSTP && self.foreground_group() == guard.group() {
            note(NOT_SUSPENDED);
            resume(guard);
        }
        // Otherwise another process stopped the command, and is left to resume it.
    }

    /// Refuses the next signal that would suspend this job. The next poll resumes its other processes. Cancel safe.
    pub(super) async fn refuse_suspension(&mut self) {
        tokio::select! {
            biased;
            _ = self.suspensions.recv() => note(NOT_SUSPENDED),
            _ = self.background_reads.recv() => {}
            _ = self.background_writes.recv() => {}
        }
        self.is_job_stopped = true;
    }

    /// Handles what no signal reports: this job's return to the foreground, and stops of the command's descendants.
    ///
    /// The terminal signals the whole group, but the guard learns only of the command's own stop. There is none if the
    /// command handles the signal, or waits in `vfork` for a child that has stopped.
    pub(super) fn poll(&mut self, guard: &Guard) {
        let Some(group) = guard.group().filter(|_| self.device.is_some()) else { return };
        if self.is_job_stopped {
            self.take_from(group);
            self.resume_job();
            return;
        }
        if self.is_wanted {
            self.offer(guard);
            return;
        }

        // The guard reports the command itself. A second SIGCONT could cancel a Ctrl-Z without the note.
        let stops = stop_signals(|pid| pid != group && is_in_group(pid, group));
        if let Some(by) = stops.into_iter().find(|by| *by != Signal::STOP) {
            self.command_stopped(guard, by);
        }
    }

    /// Resumes the other processes of this job, if it is in the foreground. Otherwise they would only stop again.
    fn resume_job(&mut self) {
        if self.is_job_stopped && self.foreground_group() == Some(getpgrp()) {
            self.is_job_stopped = false;
            let _ = kill_current_process_group(Signal::CONT);
        }
    }

    /// Resumes a command that waits for the terminal, if this job has it now. A shell's `fg` sends no signal to a job that runs.
    fn offer(&mut self, guard: &Guard) {
        let Some(group) = guard.group().filter(|_| self.is_wanted) else { return };
        if self.foreground_group() == Some(group) || self.give(group) {
            self.is_wanted = false;
            resume(guard);
        }
    }

    /// Reclaims the terminal after the command in `group` has exited. `how` is `None` if the exit
    /// status is unknown.
    pub(super) fn command_ended(&mut self, group: Option<Pid>, how: Option<How>) {
        let had = group.is_some_and(|group| self.take_from(group));
        self.resume_job();
        if had && how == Some(How::Signal(Signal::INT.as_raw())) {
            // The Ctrl-C was meant for the whole job.
            let _ = kill_current_process_group(Signal::INT);
        }
    }

    fn foreground_group(&self) -> Option<Pid> {
        tcgetpgrp(self.device.as_ref()?).ok()
    }

    /// Moves `group` to the foreground, only if this job is in the foreground. Returns whether it
    /// did.
    fn give(&self, group: Pid) -> bool {
        self.foreground_group() == Some(getpgrp())
            && self.device.as_ref().is_some_and(|device| tcsetpgrp(device, group).is_ok())
    }

    /// Reclaims the terminal, only if `group` is in the foreground. Returns whether it did.
    fn take_from(&self, group: Pid) -> bool {
        let Some(device) = self.device.as_ref().filter(|_| self.foreground_group() == Some(group))
        else {
            return false;
        };
        without_terminal_stop(|| tcsetpgrp(device, getpgrp()).is_ok())
    }
}

/// Signals the group directly, so that the next poll cannot find the same stop again.
fn resume(guard: &Guard) {
    if let Some(group) = guard.group() {
        // It may have exited just now.
        let _ = kill_process_group(group, Signal::CONT);
    }
}

/// Uses nix, because rustix's `getpgid` assumes a positive result, and kernel threads are in group 0.
fn is_in_group(pid: Pid, group: Pid) -> bool {
    let pid = unistd::Pid::from_raw(pid.as_raw_nonzero().get());
    unistd::getpgid(Some(pid)).is_ok_and(|found| found.as_raw() == group.as_raw_nonzero().get())
}
