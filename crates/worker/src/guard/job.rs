//! A command and everything in its process group.
//!
//! Invariant: the group id cannot be reused before [`Group::end`] has killed the whole group, since
//! the leader is not reaped until then.

use std::{
    ffi::OsString,
    io,
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    process::{Command, Stdio},
};

use quorate_platform::lifeline::Lifeline;
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process_group, wait, waitid, waitpgid,
    },
};

use super::message::How;

/// The process group of a running command.
#[derive(Debug)]
pub(super) struct Group {
    /// The command's process id, which is also the group id.
    leader: Pid,
    _lifeline: Lifeline,
}

impl Group {
    /// Starts a command in a new process group, with the environment of this process.
    ///
    /// # Errors
    /// Fails if the program cannot be spawned.
    pub(super) fn start(command: &[OsString], stdin: Option<OwnedFd>) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::InvalidInput, "a command is missing");
        let (program, arguments) = command.split_first().ok_or_else(missing)?;
        let stdin = stdin.map_or_else(Stdio::null, Stdio::from);
        let lifeline = Lifeline::new()?;
        let child = Command::new(program).args(arguments).stdin(stdin).process_group(0).spawn()?;
        // Dropping `child` neither kills nor reaps it: `Group` does both.
        let leader = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let leader = leader.expect("process ids are positive and fit");
        lifeline.attach(leader);
        Ok(Self { leader, _lifeline: lifeline })
    }

    /// Returns the process group id.
    pub(super) fn id(&self) -> Pid {
        self.leader
    }

    /// Sends a signal to the whole group.
    pub(super) fn signal(&self, signal: Signal) {
        // The leader exists, at least as a zombie, so the group exists.
        let _ = kill_process_group(self.leader, signal);
        if matches!(signal, Signal::INT | Signal::TERM) {
            // A stopped process would not act on the signal.
            let _ = kill_process_group(self.leader, Signal::CONT);
        }
    }

    /// Returns the signal that has stopped the command since the last call, if any.
    pub(super) fn stopped(&self) -> Option<Signal> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::Pid(self.leader), options).ok()??;
        status.stopping_signal().and_then(Signal::from_named_raw)
    }

    /// Returns the command's exit status without reaping it. Other members of its group may still
    /// run.
    pub(super) fn ended(&self) -> Option<How> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(self.leader), options).ok()??;
        let signal = status.terminating_signal().map(How::Signal);
        signal.or(status.exit_status().map(How::Exit))
    }

    /// Kills the rest of the group and reaps all of it. Orphaned descendants are reparented to this
    /// process (a subreaper), so none is missed.
    pub(super) fn end(self) {
        self.signal(Signal::KILL);
        loop {
            match waitpgid(self.leader, WaitOptions::empty()) {
                Ok(_) | Err(Errno::INTR) => {}
                // No member is left.
                Err(_) => return,
            }
        }
    }
}

/// Reaps exited orphans that were reparented to this process, so that zombies do not fill the
/// process table. Call it only after [`Group::ended`] has returned `None`. Returns the command's
/// exit status if it has exited since.
pub(super) fn reap_orphans(group: &Group) -> Option<How> {
    loop {
        match wait(WaitOptions::NOHANG) {
            // The leader exited just now. Its id is not reused this soon, since ids are assigned
            // cyclically.
            Ok(Some((pid, status))) if pid == group.leader => {
                let signal = status.terminating_signal().map(How::Signal);
                return signal.or(status.exit_status().map(How::Exit));
            }
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Ok(None) | Err(_) => return None,
        }
    }
}
