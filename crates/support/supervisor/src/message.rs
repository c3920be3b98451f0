//! The protocol between a guard and its owner: one short text per message.
//!
//! Pure. Both ends are the same binary, so the protocol is not versioned.

use std::{fmt, process::ExitCode, time::Duration};

use rustix::process::{Pid, Signal};

/// A message from the owner to the guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// The command may run until this time on the boot clock.
    Until(Duration),
    /// Send this signal to the command.
    Signal(Signal),
}

/// An event that the guard reports to its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum News {
    /// The command is running, in the process group with this id.
    Started(Pid),
    /// The command was stopped (suspended) by this signal, and has not exited.
    Stopped(Signal),
    /// The command was not started, because its deadline had already passed.
    Late,
    /// The command could not be started, for this reason.
    Failed(String),
    /// The command has exited, and so have its descendants, except for daemons that were to be kept.
    Ended(Ended),
}

/// Why a command did not run to its own end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Aborted {
    /// It could not be started, for this reason.
    CannotStart(String),
    /// Its deadline has stopped it, or had passed before its start.
    Expired,
    /// Its guard was killed, so it was killed too.
    GuardKilled,
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// The exit code or the terminating signal.
    pub how: How,
    /// Whether the deadline caused a SIGTERM or SIGKILL.
    pub ran_out: bool,
    /// How many descendants were stopped because it had ended normally.
    pub stopped_daemons: usize,
}

/// The exit status of an OS process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// The process exited with this code.
    Exit(i32),
    /// The process was terminated by this signal.
    Signal(i32),
}

impl How {
    /// Returns the exit code as shells report it: 128 plus the number for a signal.
    pub fn exit_code(self) -> ExitCode {
        let code = match self {
            Self::Exit(code) => code,
            Self::Signal(signal) => 128 + signal,
        };
        u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Until(until) => write!(f, "until {}", until.as_nanos()),
            Self::Signal(signal) => write!(f, "signal {}", signal.as_raw()),
        }
    }
}

impl Request {
    /// Parses an order. Returns `None` if `text` is malformed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (word, number) = text.split_once(' ')?;
        match word {
            "until" => Some(Self::Until(Duration::from_nanos(number.parse().ok()?))),
            "signal" => Some(Self::Signal(signal(number)?)),
            _ => None,
        }
    }
}

impl fmt::Display for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started(group) => write!(f, "started {}", group.as_raw_nonzero()),
            Self::Stopped(signal) => write!(f, "stopped {}", signal.as_raw()),
            Self::Late => f.write_str("late"),
            Self::Failed(why) => write!(f, "failed {why}"),
            Self::Ended(Ended { how, ran_out, stopped_daemons }) => {
                let (word, number) = match how {
                    How::Exit(code) => ("exit", code),
                    How::Signal(signal) => ("signal", signal),
                };
                let why = if *ran_out { "ran-out" } else { "itself" };
                write!(f, "ended {why} {stopped_daemons} {word} {number}")
            }
        }
    }
}

impl News {
    /// Returns the command's outcome, unless it still runs. `news` is `None` if the guard was killed.
    #[must_use]
    pub fn outcome(news: Option<Self>) -> Option<Result<Ended, Aborted>> {
        match news {
            Some(Self::Started(_) | Self::Stopped(_)) => None,
            Some(Self::Ended(ended)) if !ended.ran_out => Some(Ok(ended)),
            Some(Self::Ended(_) | Self::Late) => Some(Err(Aborted::Expired)),
            Some(Self::Failed(why)) => Some(Err(Aborted::CannotStart(why))),
            None => Some(Err(Aborted::GuardKilled)),
        }
    }

    /// Parses an event. Returns `None` if `text` is malformed.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        match word {
            "started" => Some(Self::Started(Pid::from_raw(rest.parse().ok()?)?)),
            "stopped" => Some(Self::Stopped(signal(rest)?)),
            "late" => Some(Self::Late),
            "failed" => Some(Self::Failed(rest.to_owned())),
            "ended" => {
                let (why, rest) = rest.split_once(' ')?;
                let (daemons, how) = rest.split_once(' ')?;
                let stopped_daemons = daemons.parse().ok()?;
                let (word, number) = how.split_once(' ')?;
                let number = number.parse().ok()?;
                let how = match word {
                    "exit" => How::Exit(number),
                    "signal" => How::Signal(number),
                    _ => return None,
                };
                Some(Self::Ended(Ended { how, ran_out: why == "ran-out", stopped_daemons }))
            }
            _ => None,
        }
    }
}

fn signal(number: &str) -> Option<Signal> {
    Signal::from_named_raw(number.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read_as_they_were_written() {
        for request in [
            Request::Until(Duration::new(12_345, 678_901_234)),
            Request::Signal(Signal::INT),
            Request::Signal(Signal::KILL),
        ] {
            assert_eq!(Request::parse(&request.to_string()), Some(request));
        }
        for text in ["", "until", "until soon", "signal 0", "signal 1000", "begone 1"] {
            assert_eq!(Request::parse(text), None, "{text}");
        }
    }

    #[test]
    fn news_are_read_as_they_were_written() {
        for news in [
            News::Started(Pid::INIT),
            News::Stopped(Signal::TSTP),
            News::Late,
            News::Failed("no such file (os error 2)".to_owned()),
            News::Ended(Ended { how: How::Exit(7), ran_out: false, stopped_daemons: 2 }),
            News::Ended(Ended { how: How::Signal(9), ran_out: true, stopped_daemons: 0 }),
        ] {
            assert_eq!(News::parse(&news.to_string()), Some(news));
        }
        for text in ["", "started", "started 0", "ended", "ended itself exit", "ended itself x 1"] {
            assert_eq!(News::parse(text), None, "{text}");
        }
    }
}
