//! A long-lived command that gets one message a line and answers each with a line.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::AsyncWriteExt as _,
    time::{Instant, timeout},
};

use super::{
    CommandSpec,
    guarded::{Event, GuardedCommand, describe_exit},
    json, output_bytes_max,
    reader::{Line, excerpt},
    reply::{Classified, Done, classify},
};
use crate::{
    flow::ProcessName,
    guard::How,
    message::Message,
    problems::ProblemKind,
    process::{AnyProcess, Failure, Output, ProcessContext},
};

/// After this long without a line, the output is checked for a reply that lacks its newline.
const IDLE: Duration = Duration::from_millis(100);
/// How long a proper reply may take to follow a line that resembles one.
const DOUBT: Duration = Duration::from_secs(5);

/// See the module. Started with its first message, and anew after it has ended.
pub(super) struct LineCommand {
    spec: Arc<CommandSpec>,
    context: ProcessContext,
    keeps_state: bool,
    /// Invariant: between messages, its input ends with a whole line.
    running: Option<GuardedCommand>,
    last_id: u64,
    /// Whether its last reply followed other text on the same line. The next such reply counts without a wait.
    prefixes_replies: bool,
}

/// What ends the wait for a reply.
enum Outcome {
    Reply(Result<Done, Failure>),
    /// The program has ended, perhaps after a reply, or must be replaced.
    Restart(Result<Done, Failure>),
}

impl LineCommand {
    pub(super) fn new(spec: Arc<CommandSpec>, context: ProcessContext, keeps_state: bool) -> Self {
        Self { spec, context, keeps_state, running: None, last_id: 0, prefixes_replies: false }
    }

    async fn ask(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let mut running = match self.running.take() {
            Some(running) => running,
            None => {
                GuardedCommand::start(&self.spec, &self.context, output_bytes_max(&self.context))?
            }
        };
        self.last_id += 1;
        let line =
            json::request(self.last_id, message, output.state().filter(|_| self.keeps_state));
        let (mut stdin, mut is_written) = (running.stdin.take(), false);
        // Concurrent with reading: a program may fill its output pipe before it has read a large message.
        let write = async {
            if let Some(stdin) = &mut stdin {
                is_written = stdin.write_all(line.as_bytes()).await.is_ok();
            }
            std::future::pending().await
        };
        let outcome = tokio::select! {
            biased;
            never = write => never,
            outcome = self.await_reply(&mut running, &message.data) => outcome?,
        };
        if is_written && matches!(outcome, Outcome::Reply(_)) {
            running.stdin = stdin;
            self.running = Some(running);
        }
        let (Outcome::Reply(result) | Outcome::Restart(result)) = outcome;
        let done = result?;
        done.warning(self.keeps_state).into_iter().for_each(|text| self.warn(text));
        done.apply(message.id, self.keeps_state, output)
    }

    async fn await_reply(
        &mut self,
        running: &mut GuardedCommand,
        input: &[u8],
    ) -> Result<Outcome, Failure> {
        let (id, component) = (self.last_id, &self.spec.component);
        let mut doubtful: Option<(Instant, Result<Done, Failure>)> = None;
        let (mut near_miss, mut checked_bytes) = (None, 0);
        loop {
            let is_due = |since: Instant| since.elapsed() >= DOUBT;
            if let Some((_, result)) = doubtful.take_if(|it| is_due(it.0)) {
                self.prefixes_replies = result.is_ok();
                self.warn("a reply had a wrong id, or other text before it on its line");
                return Ok(Outcome::Reply(result));
            }
            if let Some((_, line)) = near_miss.take_if(|it: &mut (_, String)| is_due(it.0)) {
                self.warn(&format!("no reply to message {id} yet; this line is not one: {line}"));
            }
            let line = match timeout(IDLE, running.next()).await.ok().transpose()? {
                Some(Event::Line(Line::Complete(line) | Line::Unterminated(line))) => line,
                Some(Event::Line(Line::TooLong(_))) => {
                    let max = output_bytes_max(&self.context);
                    let why = format!("{component} wrote a line longer than {max} bytes");
                    return Ok(Outcome::Restart(Err(Failure::refuse(why))));
                }
                Some(Event::Exit(how)) => {
                    let why = format!("{} before it replied", describe_exit(component, how));
                    let reply = doubtful.filter(|_| how == How::Exit(0));
                    return Ok(Outcome::Restart(reply.map_or(Err(Failure::crash(why)), |it| it.1)));
                }
                None => {
                    let partial = running.partial_line();
                    let is_new =
                        std::mem::replace(&mut checked_bytes, partial.len()) != partial.len();
                    if !(is_new
                        && partial.ends_with(b"}")
                        && str::from_utf8(partial).is_ok_and(json::is_document))
                    {
                        continue;
                    }
                    std::mem::take(partial)
                }
            };
            checked_bytes = 0;
            match classify(&line, id, input) {
                Classified::Reply(result) => {
                    self.prefixes_replies = false;
                    return Ok(Outcome::Reply(result));
                }
                Classified::Doubtful(Ok(done)) if self.prefixes_replies => {
                    return Ok(Outcome::Reply(Ok(done)));
                }
                Classified::Doubtful(result) => doubtful = Some((Instant::now(), result)),
                Classified::NearMiss => near_miss = Some((Instant::now(), excerpt(&line))),
                Classified::Log => {}
            }
            let ProcessName { network, process } = &self.context.name;
            tracing::info!(%network, %process, component, line = excerpt(&line), "a command says");
        }
    }

    fn warn(&self, text: &str) {
        self.context.problems.note(ProblemKind::Output, text);
    }
}

impl AnyProcess for LineCommand {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.ask(message, output).boxed()
    }
}
