//! Runs an unmodified program per batch: messages are its input lines, and each output line becomes
//! a message.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_supervisor::{How, Line};
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;

use super::{
    CommandSpec, OUTPUTS_MAX,
    guarded::{Event, GuardedCommand, describe_exit},
    output_bytes_max,
};
use crate::{
    directory::PORT,
    message::Message,
    process::{AnyProcess, Failure, Output, ProcessContext},
};

/// Which keys the output lines get. The program itself never sees keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum BatchKeys {
    /// No key.
    Drop,
    /// The key of the input line with the same line number.
    Line,
    /// The group's key: the program runs once for each key in a batch.
    Group,
}

/// A process that runs a command to completion for each batch of messages.
pub(super) struct BatchCommand {
    spec: Arc<CommandSpec>,
    context: ProcessContext,
    keys: BatchKeys,
}

impl BatchCommand {
    pub(super) fn new(spec: Arc<CommandSpec>, context: ProcessContext, keys: BatchKeys) -> Self {
        Self { spec, context, keys }
    }

    async fn run(&mut self, messages: &[&Message], output: &mut Output) -> Result<(), Failure> {
        let mut groups: BTreeMap<Bytes, Vec<&Message>> = BTreeMap::new();
        for message in messages {
            let key =
                if self.keys == BatchKeys::Group { message.key.clone() } else { Bytes::new() };
            groups.entry(key).or_default().push(message);
        }
        let mut total = (0, 0);
        for (key, group) in groups {
            let lines = self.run_once(&group, &mut total).await?;
            if self.keys == BatchKeys::Line && group.len() > 1 && lines.len() != group.len() {
                // Bisection ends at a single message, whose key is given to all output lines.
                return Err(Failure::refuse("the number of output lines differs"));
            }
            for (line, message) in lines.into_iter().zip(group.iter().cycle()) {
                let key = if self.keys == BatchKeys::Line { &message.key } else { &key };
                output.send(PORT, line).key(key.clone());
            }
        }
        Ok(())
    }

    /// Runs the program on `messages` and returns its output lines. `total` accumulates the lines
    /// and bytes of the whole batch.
    async fn run_once(
        &self,
        messages: &[&Message],
        total: &mut (usize, usize),
    ) -> Result<Vec<Bytes>, Failure> {
        let component = &self.spec.component;
        if messages.iter().any(|message| message.data.contains(&b'\n')) {
            return Err(Failure::refuse(format!(
                "{component} reads lines, and it has a line break"
            )));
        }
        let mut input = Vec::new();
        for message in messages {
            input.extend_from_slice(&message.data);
            input.push(b'\n');
        }
        let mut running =
            GuardedCommand::start(&self.spec, &self.context, self.context.message_bytes_max)?;
        let stdin = running.stdin.take();
        let mut unwritten = input.as_slice();
        let write = async {
            if let Some(mut stdin) = stdin {
                // A program may exit without reading all its input. Only the exit code matters.
                let _ = stdin.write_all_buf(&mut unwritten).await;
            }
            std::future::pending().await
        };
        let result = tokio::select! {
            result = self.collect(&mut running, total) => result,
            never = write => never,
        };
        running.written = input.len() - unwritten.len();
        result.map_err(|failure| running.failed_start(component).unwrap_or(failure))
    }

    /// Reads the output until the program exits or exceeds a limit.
    async fn collect(
        &self,
        running: &mut GuardedCommand,
        (lines, bytes): &mut (usize, usize),
    ) -> Result<Vec<Bytes>, Failure> {
        let (component, bytes_max) = (&self.spec.component, output_bytes_max(&self.context));
        let mut output = Vec::new();
        while *lines <= OUTPUTS_MAX && *bytes <= bytes_max {
            match running.next().await? {
                Event::Line(Line::Complete(line) | Line::Unterminated(line)) => {
                    (*lines, *bytes) = (*lines + 1, *bytes + line.len());
                    output.push(line.into());
                }
                Event::Line(Line::TooLong(_)) => {
                    let max = self.context.message_bytes_max;
                    return Err(Failure::refuse(format!(
                        "{component} wrote a line longer than message_bytes_max ({max} bytes)"
                    )));
                }
                Event::Exit(How::Exit(code)) if self.spec.ok.contains(&code) => return Ok(output),
                Event::Exit(how @ How::Exit(_)) => {
                    return Err(Failure::refuse(describe_exit(component, how)));
                }
                Event::Exit(how) => return Err(Failure::crash(describe_exit(component, how))),
            }
        }
        Err(Failure::refuse(format!(
            "{component} wrote more than {OUTPUTS_MAX} lines or {bytes_max} bytes"
        )))
    }
}

impl AnyProcess for BatchCommand {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move { self.run(&[message], output).await }.boxed()
    }

    fn handle_batch<'a>(
        &'a mut self,
        messages: &'a [&'a Message],
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.run(messages, output).boxed()
    }
}
