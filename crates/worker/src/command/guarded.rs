//! A supervised command that runs only while the worker holds the lease on its partition.

use std::{ffi::OsString, io::PipeReader, pin::pin, time::Duration};

use futures::FutureExt as _;
use quorate_client::sessions::session::{BootClock, Clock as _};
use quorate_core::internal::lease::command_variables;
use quorate_supervisor::{Aborted, Daemons, Guard, Guarded, How, Line, LineReader, Pace, Pipes};
use rustix::{io::ioctl_fionread, process::Signal};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, Take},
    net::unix::pipe,
    sync::{oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{CommandSpec, pipe::OutputPipe};
use crate::process::{Failure, ProcessContext};

/// Grace period between SIGTERM and SIGKILL. Shortened if the worker's session TTL is short.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(2);
/// Without this variable, Python buffers its output until 8 KiB have accumulated.
const UNBUFFERED: &str = "PYTHONUNBUFFERED";

/// A command that runs under a supervisor process (guard). Dropping it sends SIGTERM, then SIGKILL
/// after the grace period.
#[derive(Debug)]
pub(super) struct GuardedCommand {
    /// The command's standard input. `None` once closed.
    pub(super) stdin: Option<pipe::Sender>,
    /// Its reading end, which shows what the command has left unread. Closed once the command has replied.
    pub(super) unread: Option<PipeReader>,
    /// How many bytes were written to it.
    pub(super) written: usize,
    stdout: LineReader<Take<OutputPipe>>,
    ending: oneshot::Receiver<Exit>,
    exit: Option<Exit>,
    stop: Option<DropGuard>,
}

/// A command's exit status. An `Err` is not caused by any message: the command could not be
/// started, or the lease expired.
type Exit = Result<How, Failure>;

/// An output line or the exit of a command.
#[derive(Debug)]
pub(super) enum Event {
    Line(Line),
    /// The command has exited, and all its output has been read.
    Exit(How),
}

impl GuardedCommand {
    pub(super) fn start(
        spec: &CommandSpec,
        context: &ProcessContext,
        line_bytes_max: usize,
    ) -> Result<Self, Failure> {
        let command: Vec<OsString> = spec.command.iter().map(OsString::from).collect();
        let partition = context.partition.borrow().clone();
        let mut environment = vec![
            ("QUORATE_CONFIG", config_text(&context.config)),
            ("QUORATE_NETWORK", context.name.network.to_string()),
            ("QUORATE_PROCESS", context.name.process.to_string()),
            ("QUORATE_PARTITION", partition.id().to_string()),
            ("QUORATE_EPOCH", partition.epoch().to_string()),
            ("QUORATE_FENCING_TOKEN", partition.epoch().token().to_string()),
        ];
        let units = command_variables(&context.units);
        environment.extend(units.iter().map(|(name, value)| (name.as_str(), value.clone())));
        if spec.is_streaming && std::env::var_os(UNBUFFERED).is_none() {
            environment.push((UNBUFFERED, "1".to_owned()));
        }
        let groups =
            context.groups.as_ref().map(|groups| groups.of(&context.stored_name)).transpose();
        let groups = groups.map_err(|error| {
            Failure::retry(format!("its control group cannot be made: {error}"))
        })?;
        let (guard, Pipes { stdin, unread, stdout }) = Guard::start_piped(Guarded {
            command: &command,
            environment: &environment,
            hidden_variables: &context.secret_variables,
            groups: &groups.unwrap_or_default(),
            until: until(context),
            grace: Pace::of(context.session_ttl).grace.min(STOP_GRACE),
            daemons: Daemons::Stop,
        })?;
        // A command that prints while it stops must not die of a broken pipe.
        let kept_open = stdout.try_clone()?;
        let stdout = OutputPipe::new(stdout.into())?;
        let stop = CancellationToken::new();
        let (exit_sender, ending) = oneshot::channel();
        let program = spec.command.first().cloned().unwrap_or_default();
        // Stopping the process waits for this task.
        let supervised = supervise(guard, program, context.clone(), stop.clone(), exit_sender);
        context.tasks.spawn(supervised.map(move |()| drop(kept_open)));
        Ok(Self {
            stdin: Some(stdin),
            stdout: LineReader::new(stdout.take(u64::MAX), line_bytes_max),
            unread: Some(unread),
            written: 0,
            ending,
            exit: None,
            stop: Some(stop.drop_guard()),
        })
    }

    /// Returns the next output line, or the exit status after the last line. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Event, Failure> {
        loop {
            if let Some(exit) = &self.exit {
                return match self.stdout.next().await? {
                    Some(line) => Ok(Event::Line(line)),
                    None => exit.clone().map(Event::Exit),
                };
            }
            let exit = tokio::select! {
                biased;
                exit = &mut self.ending => exit,
                Some(line) = self.stdout.next().map(Result::transpose) => return Ok(Event::Line(line?)),
            };
            self.exit =
                Some(exit.unwrap_or_else(|_| Err(Failure::retry("the worker is stopping"))));
            // A process that the supervisor cannot find may hold the pipe open: read only what is in it now.
            let pipe = self.stdout.input();
            pipe.set_limit(pipe.get_ref().available()?);
        }
    }

    /// Returns the failure of a command that has exited without reading any input, which no message can have caused.
    pub(super) fn failed_start(&self, component: &str) -> Option<Failure> {
        let how = *self.exit.as_ref()?.as_ref().ok()?;
        let unread = ioctl_fionread(self.unread.as_ref()?).ok()?;
        let why = describe_exit(component, how) + " before it read its input";
        (unread == self.written as u64).then(|| Failure::cannot_start(why))
    }

    /// Sets whether the next line is expected within microseconds.
    pub(super) fn expect_soon(&mut self, is_expected: bool) {
        self.stdout.input().get_mut().expect_soon(is_expected);
    }

    /// Returns the incomplete line read so far.
    pub(super) fn partial_line(&mut self) -> &mut Vec<u8> {
        &mut self.stdout.partial
    }

    /// Sends SIGTERM, and SIGKILL after the grace period. The output stays readable.
    pub(super) fn terminate(&mut self) {
        self.stop = None;
    }
}

/// Describes the exit status of a component's command.
pub(super) fn describe_exit(component: &str, how: How) -> String {
    match how {
        How::Exit(code) => format!("{component} ended with exit code {code}"),
        How::Signal(signal) => format!("{component} was ended by signal {signal}"),
    }
}

/// Returns the value of `QUORATE_CONFIG`: a string verbatim, anything else as JSON.
fn config_text(config: &Value) -> String {
    match config {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the command's deadline on the boot clock. Reading the clock first errs on the early
/// side.
fn until(context: &ProcessContext) -> Duration {
    let now = BootClock.now();
    now + context.partition.borrow().remaining()
}

/// Waits for the grace period of a command that was asked to stop: that of a revocation, or else the usual one.
async fn grace(mut kill_at: watch::Receiver<Option<Instant>>) {
    let usual = Instant::now() + STOP_GRACE;
    loop {
        let until = kill_at.borrow_and_update().unwrap_or(usual);
        tokio::select! {
            () = sleep_until(until) => return,
            Ok(()) = kill_at.changed() => {}
        }
    }
}

/// Extends the guard's deadline and forwards stop signals until the command exits.
async fn supervise(
    mut guard: Guard,
    program: String,
    context: ProcessContext,
    stop: CancellationToken,
    exit_sender: oneshot::Sender<Exit>,
) {
    let mut ticks = interval(Pace::of(context.session_ttl).told_every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut term = pin!(stop.cancelled().fuse());
    let mut kill = pin!(stop.cancelled().then(|()| grace(context.kill_at.clone())).fuse());
    let outcome = loop {
        tokio::select! {
            outcome = guard.wait() => break outcome,
            _ = ticks.tick() => guard.extend(until(&context)),
            () = &mut term => guard.signal(Signal::TERM),
            () = &mut kill => guard.signal(Signal::KILL),
        }
    };

    let exit = outcome.map(|ended| ended.how).map_err(|aborted| match aborted {
        Aborted::CannotStart(why) => {
            Failure::cannot_start(format!("cannot start {program}: {why}"))
        }
        Aborted::Expired => Failure::retry("the worker may not act any more"),
        Aborted::GuardKilled => Failure::retry("its guard was killed"),
    });
    // The receiver may have been dropped.
    let _ = exit_sender.send(exit);
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write as _};

    use super::*;
    use crate::testing::cancelling;

    #[tokio::test]
    async fn output_and_exit_survive_cancellation() {
        let (reader, mut writer) = io::pipe().unwrap();
        let stdout = LineReader::new(OutputPipe::new(reader.into()).unwrap().take(u64::MAX), 16);
        let (exit, ending) = oneshot::channel();
        let mut command = GuardedCommand {
            stdin: None,
            unread: None,
            written: 0,
            stdout,
            ending,
            exit: None,
            stop: None,
        };

        writer.write_all(b"li").unwrap();
        while command.partial_line().is_empty() {
            assert!(command.next().now_or_never().is_none());
            tokio::task::yield_now().await;
        }

        writer.write_all(b"ne\n").unwrap();
        exit.send(Ok(How::Exit(3))).unwrap();
        let mut next = async || cancelling("an event", async || command.next().await).await;
        assert!(matches!(next().await, Ok(Event::Line(Line::Complete(it))) if it == b"line"));
        assert!(matches!(next().await, Ok(Event::Exit(How::Exit(3)))));
    }
}
