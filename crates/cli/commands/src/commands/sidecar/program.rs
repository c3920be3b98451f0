//! The supervised program and the pipes to it.
//!
//! Invariant: nothing here blocks on the program, whether it stops reading or floods its output.

use std::{collections::VecDeque, ffi::OsString, time::Duration};

use anyhow::{Context as _, Result, bail};
use quorate_client::{
    internal::when_some,
    sessions::session::{BootClock, Clock as _},
};
use quorate_supervisor::{Aborted, Daemons, Guard, Guarded, How, Line, LineReader, News, Pipes};
use rustix::process::Signal;
use tokio::{io::AsyncWriteExt as _, net::unix::pipe, time::timeout};

use super::protocol::{Event, LINE_BYTES_MAX};
use crate::commands::leased::cannot_run;

/// The most input that the program may leave unread. A map and a `gained` for each partition of the largest set fit in it.
const UNREAD_BYTES_MAX: usize = 256 << 20;
/// Smaller extensions of the deadline are not worth a message to the supervisor.
const EXTENSION_MIN: Duration = Duration::from_millis(10);

/// What the program did.
pub(super) enum Activity {
    /// It wrote a line, which is cut off just above [`LINE_BYTES_MAX`].
    Line(Vec<u8>),
    /// It has exited, and so have the processes that it started.
    Exited(How),
    /// Nothing that needs a response, such as reading input.
    Other,
}

/// A program that is killed at a deadline, or as soon as this process dies.
pub(super) struct Program {
    guard: Guard,
    /// The deadline, on the boot clock.
    until: Duration,
    has_ended: bool,
    input: Option<pipe::Sender>,
    unsent: VecDeque<u8>,
    output: Option<LineReader<pipe::Receiver>>,
}

impl Program {
    pub(super) async fn start(command: &[OsString], until: Duration) -> Result<Self> {
        let (mut guard, Pipes { stdin, stdout, .. }) = Guard::start_piped(Guarded {
            command,
            environment: &[],
            hidden_variables: &[],
            groups: &[],
            until,
            // The program's warning is `lost`, which it can survive, instead of SIGTERM.
            grace: Duration::ZERO,
            daemons: Daemons::Stop,
        })
        .context("cannot start the supervisor process for the program")?;
        match guard.news().await {
            Some(News::Started(_)) => {}
            Some(News::Failed(why)) => bail!(cannot_run(command, &why)),
            _ => bail!("the supervisor process did not start the program within the TTL"),
        }
        let stdout = pipe::Receiver::from_owned_fd(stdout.into())?;
        Ok(Self {
            guard,
            until,
            has_ended: false,
            input: Some(stdin),
            unsent: VecDeque::new(),
            output: Some(LineReader::new(stdout, LINE_BYTES_MAX)),
        })
    }

    /// Extends the deadline. It can never be shortened.
    pub(super) fn extend(&mut self, until: Duration) {
        if until > self.until + EXTENSION_MIN {
            self.until = until;
            self.guard.extend(until);
        }
    }

    /// Queues a line, which is written during [`Self::next`].
    pub(super) fn send(&mut self, event: &Event) {
        serde_json::to_writer(&mut self.unsent, event).expect("events have only string keys");
        self.unsent.push_back(b'\n');
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Returns whether it has left too much input unread.
    pub(super) fn is_stuck(&self) -> bool {
        self.unsent.len() > UNREAD_BYTES_MAX
    }

    /// Waits for the program's next activity. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Activity> {
        if self.is_stuck() {
            bail!("the program was killed: it does not read its standard input");
        }
        let unsent = self.unsent.as_slices().0;
        let write = self.input.as_mut().filter(|_| !unsent.is_empty()).map(|it| it.write(unsent));
        let read = self.output.as_mut().map(LineReader::next);
        tokio::select! {
            outcome = self.guard.wait() => {
                self.has_ended = true;
                return match outcome {
                    Ok(ended) => Ok(Activity::Exited(ended.how)),
                    Err(Aborted::Expired) => bail!(
                        "the program was killed at the end of its lease: it did not reply to `lost` in \
                         time, or the sidecar was suspended"
                    ),
                    // It has started, so only its guard can have failed.
                    Err(Aborted::GuardKilled | Aborted::CannotStart(_)) => {
                        bail!("the supervisor process was killed, so the program was killed, too")
                    }
                };
            }
            written = when_some(write) => match written {
                Ok(bytes) => drop(self.unsent.drain(..bytes)),
                // A closed pipe is followed by the program's exit, or by a missed reply.
                Err(_) => self.input = None,
            },
            line = when_some(read) => match line.context("cannot read the program's output")? {
                Some(Line::Complete(line) | Line::TooLong(line)) => return Ok(Activity::Line(line)),
                Some(Line::Unterminated(_)) | None => self.output = None,
            },
        }
        Ok(Activity::Other)
    }

    /// Asks a program that owns nothing to exit, and kills it after `limit`.
    pub(super) async fn terminate(&mut self, limit: Duration) -> Result<()> {
        self.extend(BootClock.now() + limit * 3);
        // Otherwise its input could end in the middle of a line, such as a long map.
        let flushed = async {
            while !self.is_flushed() && self.input.is_some() && !self.has_ended {
                if self.next().await.is_err() {
                    break;
                }
            }
        };
        drop(timeout(limit, flushed).await);
        self.input = None;
        if !self.end(Signal::TERM, limit).await {
            self.end(Signal::KILL, limit).await;
            bail!("the program was killed: it did not exit within {limit:?} of SIGTERM");
        }
        Ok(())
    }

    /// Signals the program and its descendants, and returns whether they are gone within `limit`.
    pub(super) async fn end(&mut self, signal: Signal, limit: Duration) -> bool {
        self.guard.signal(signal);
        self.unsent.clear();
        let ended = async {
            while !self.has_ended {
                // Output is discarded, so that a full pipe does not block the exit.
                if self.next().await.is_err() {
                    self.output = None;
                }
            }
        };
        timeout(limit, ended).await.is_ok()
    }
}
