//! A source that emits the lines that a command writes.
//!
//! A command that exits successfully is finished. Any other exit is a failure, so the source is reopened with backoff
//! and raises an alert. On a graceful stop the command is terminated and its pipe is read to the end.

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_supervisor::{How, Line};

use super::super::{
    CommandSpec,
    guarded::{Event, GuardedCommand, describe_exit},
};
use crate::{
    failed::EXCERPT_BYTES,
    flow::ProcessName,
    process::{Failure, ProcessContext},
    source::{AnySource, Item, Record},
};

/// A source that emits one record per output line of a command.
pub(super) struct CommandSource {
    spec: CommandSpec,
    context: ProcessContext,
    running: GuardedCommand,
    /// A last line without a newline. Only the exit status shows whether it is complete.
    unterminated: Option<Vec<u8>>,
    is_closed: bool,
}

impl CommandSource {
    pub(super) fn open(spec: CommandSpec, context: &ProcessContext) -> Result<Self, Failure> {
        let mut running = GuardedCommand::start(&spec, context, context.message_bytes_max)?;
        // A source command gets no input.
        running.stdin = None;
        Ok(Self { spec, context: context.clone(), running, unterminated: None, is_closed: false })
    }

    async fn read(&mut self) -> Result<Option<Item>, Failure> {
        let rejected =
            |line, why| Item::Rejected { record: Record::new(line), detail: Bytes::new(), why };
        let how = loop {
            match self.running.next().await.map_err(Failure::refuse)? {
                Event::Line(Line::Complete(line)) => return Ok(Some(Record::new(line).into())),
                Event::Line(Line::Unterminated(line)) => self.unterminated = Some(line),
                Event::Line(Line::TooLong(line)) => {
                    let start = line[..line.len().min(EXCERPT_BYTES)].to_vec();
                    let max = self.context.message_bytes_max;
                    let why = format!("the line is longer than message_bytes_max ({max} bytes)");
                    return Ok(Some(rejected(start, why)));
                }
                Event::Exit(how) => break how,
            }
        };
        let is_ok = matches!(how, How::Exit(code) if self.spec.ok.contains(&code));
        let exit = describe_exit(&self.spec.component, how);
        match self.unterminated.take() {
            Some(line) if is_ok => Ok(Some(Record::new(line).into())),
            Some(line) => Ok(Some(rejected(line, format!("incomplete line: {exit}")))),
            None if self.is_closed => Ok(None),
            None if is_ok => {
                let ProcessName { network, process } = &self.context.name;
                tracing::warn!(%network, %process, exit, "source command finished; not restarting it");
                Ok(None)
            }
            None => Err(Failure::refuse(exit)),
        }
    }
}

impl AnySource for CommandSource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>> {
        self.read().boxed()
    }

    fn close(&mut self) -> bool {
        self.is_closed = true;
        self.running.terminate();
        true
    }

    fn has_caught_up(&self) -> Option<bool> {
        Some(true)
    }
}
