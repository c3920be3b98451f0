//! The supervised program and the pipes to it.
//!
//! Invariant: nothing here blocks on the program, whether it stops reading or floods its output.

use std::{collections::VecDeque, ffi::OsString, io, os::fd::AsFd as _, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use quorate_client::{
    internal::when_some,
    sessions::session::{BootClock, Clock as _},
};
use quorate_supervisor::{Daemons, Guard, Guarded, How, News};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::unix::pipe,
    time::timeout,
};

use super::protocol::{Event, LINE_BYTES_MAX};
use crate::failure::Failure;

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
    output: Option<BufReader<pipe::Receiver>>,
    partial_line: Vec<u8>,
}

impl Program {
    pub(super) async fn start(command: &[OsString], until: Duration) -> Result<Self> {
        let ((stdin, input), (output, stdout)) = (io::pipe()?, io::pipe()?);
        let mut guard = Guard::start(Guarded {
            binary: None,
            command,
            environment: &[],
            groups: &[],
            until,
            // The program's warning is `lost`, which it can survive, instead of SIGTERM.
            grace: Duration::ZERO,
            daemons: Daemons::Stop,
            stdin: stdin.as_fd(),
            stdout: stdout.into(),
        })
        .context("cannot start the supervisor process for the program")?;
        match guard.news().await {
            Some(News::Started(_)) => {}
            Some(News::Failed(why)) => {
                let name = command.first().map(|it| it.to_string_lossy()).unwrap_or_default();
                bail!(Failure::usage(format!("cannot run {name}: {why}")));
            }
            _ => bail!("the supervisor process did not start the program within the TTL"),
        }
        Ok(Self {
            guard,
            until,
            has_ended: false,
            input: Some(pipe::Sender::from_owned_fd(input.into())?),
            unsent: VecDeque::new(),
            output: Some(BufReader::new(pipe::Receiver::from_owned_fd(output.into())?)),
            partial_line: Vec::new(),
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
        let read = self.output.as_mut().map(|it| read_line(it, &mut self.partial_line));
        tokio::select! {
            news = self.guard.news() => return self.interpret(news),
            written = when_some(write) => match written {
                Ok(bytes) => drop(self.unsent.drain(..bytes)),
                // A closed pipe is followed by the program's exit, or by a missed reply.
                Err(_) => self.input = None,
            },
            line = when_some(read) => match line.context("cannot read the program's output")? {
                Some(line) => return Ok(Activity::Line(line)),
                None => self.output = None,
            },
        }
        Ok(Activity::Other)
    }

    fn interpret(&mut self, news: Option<News>) -> Result<Activity> {
        let end = match news {
            Some(News::Ended(ended)) if ended.ran_out => Err(anyhow!(
                "the program was killed at the end of its lease: it did not reply to `lost` in \
                 time, or the sidecar was suspended"
            )),
            Some(News::Ended(ended)) => Ok(Activity::Exited(ended.how)),
            Some(_) => return Ok(Activity::Other),
            None => {
                Err(anyhow!("the supervisor process was killed, so the program was killed, too"))
            }
        };
        self.has_ended = true;
        end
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

/// Reads a line in bounded memory. Returns `None` at the end of the output. Cancel safe.
async fn read_line(
    output: &mut BufReader<pipe::Receiver>,
    line: &mut Vec<u8>,
) -> io::Result<Option<Vec<u8>>> {
    loop {
        let bytes = output.fill_buf().await?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let length = end.unwrap_or(bytes.len());
        line.extend_from_slice(&bytes[..length]);
        line.truncate(LINE_BYTES_MAX + 1);
        output.consume(length + usize::from(end.is_some()));
        if end.is_some() {
            return Ok(Some(std::mem::take(line)));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_testkit::internal::cancelling;

    use super::*;

    #[tokio::test]
    async fn a_line_survives_cancellation_after_every_byte() {
        let (mut writer, reader) = pipe::pipe().unwrap();
        let mut output = BufReader::new(reader);
        let mut partial = Vec::new();
        for byte in b"line" {
            writer.write_u8(*byte).await.unwrap();
            output.fill_buf().await.unwrap();
            assert!(read_line(&mut output, &mut partial).now_or_never().is_none());
        }

        writer.write_u8(b'\n').await.unwrap();
        let line =
            cancelling("the line", async || read_line(&mut output, &mut partial).await).await;
        assert_eq!(line.unwrap().unwrap(), b"line");
    }
}
