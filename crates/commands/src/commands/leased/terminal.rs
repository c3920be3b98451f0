//! Job control for `lock` and `pool run`. Only the foreground process group may read the terminal, and Ctrl-C and
//! Ctrl-Z go to that group.
//!
//! ```text
//!   command reads -> is stopped by the terminal -> gets the terminal, resumes
//!   Ctrl-Z        -> is stopped                 -> this job takes the terminal back, and stops too
//!   fg            -> this job resumes           -> the command gets the terminal, resumes
//! ```
//!
//! The command runs in its own process group, and is moved to the foreground when it first uses the
//! terminal, as a shell does with its jobs. Until then this process receives Ctrl-C and forwards
//! it, and the rest of the job, such as a pager behind a pipe, keeps the terminal.

use std::fs::File;

use anyhow::{Context as _, Result};
use nix::sys::signal::{SigSet, SigmaskHow, Signal as Masked};
use quorate_worker::guard::{Guard, How};
use rustix::{
    process::{Pid, Signal, getpgrp, kill_current_process_group},
    termios::{tcgetpgrp, tcsetpgrp},
};
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};

/// The controlling terminal, which is passed between this job and the command.
#[derive(Debug)]
pub(super) struct Terminal {
    /// `None` if this process has no controlling terminal.
    device: Option<File>,
    continued: Signals,
    /// Whether this job was stopped because the command was.
    stopped: bool,
}

impl Terminal {
    /// Opens this process's controlling terminal, if it has one.
    ///
    /// # Errors
    /// Fails if the SIGCONT handler cannot be installed.
    pub(super) fn open() -> Result<Self> {
        let device = File::options().read(true).write(true).open("/dev/tty").ok();
        let continued = SignalKind::from_raw(Signal::CONT.as_raw());
        let continued = signal(continued).context("cannot handle signals")?;
        Ok(Self { device, continued, stopped: false })
    }

    /// Handles a stop of the command by the signal `by`: gives it the terminal, or stops this job
    /// too.
    pub(super) fn command_stopped(&mut self, guard: &Guard, by: Signal) {
        let Some(group) = guard.group() else { return };
        let wanted = matches!(by, Signal::TTIN | Signal::TTOU);
        let foreground_group = self.foreground_group();
        if wanted && (foreground_group == Some(group) || self.give(group)) {
            guard.signal(Signal::CONT);
        } else if wanted && foreground_group.is_some() || foreground_group == Some(group) {
            self.take_from(group);
            self.stopped = true;
            // Stop the whole job, including any script that started this process.
            let _ = kill_current_process_group(Signal::TSTP);
        }
        // Otherwise another process stopped the command, and is left to resume it.
    }

    /// Waits until this job is resumed by SIGCONT.
    pub(super) async fn continued(&mut self) {
        self.continued.recv().await;
    }

    /// Resumes the command if this job was stopped together with it.
    pub(super) fn resume(&mut self, guard: &Guard) {
        if let (true, Some(group)) = (std::mem::take(&mut self.stopped), guard.group()) {
            // If this job is in the background, the command resumes without the terminal.
            self.give(group);
            guard.signal(Signal::CONT);
        }
    }

    /// Reclaims the terminal after the command in `group` has exited. `how` is `None` if the exit
    /// status is unknown.
    pub(super) fn command_ended(&self, group: Option<Pid>, how: Option<How>) {
        let had = group.is_some_and(|group| self.take_from(group));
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
        // A background process that calls `tcsetpgrp` is stopped by SIGTTOU unless it blocks that
        // signal.
        let mask = SigSet::from(Masked::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
        let taken = tcsetpgrp(device, getpgrp()).is_ok();
        if let Ok(before) = mask {
            let _ = before.thread_set_mask();
        }
        taken
    }
}
