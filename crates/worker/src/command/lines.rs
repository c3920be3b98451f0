//! A long-lived command that receives one message per line and replies to each with a line.
//!
//! By default a line is written only after the reply to the previous one. Any reply can ask for a
//! retry, which must hold back later messages, and a program may read more of its input than it
//! uses. A component can opt in to pipelining.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_supervisor::{How, Line};
use tokio::{
    io::AsyncWriteExt as _,
    net::unix::pipe::Sender,
    task::coop::consume_budget,
    time::{Instant, timeout},
};

use super::{
    CommandSpec,
    excerpt::excerpt,
    guarded::{Event, GuardedCommand, describe_exit},
    json, output_bytes_max,
    reply::{Classified, Done, classify},
    requests::{Request, Requests},
};
use crate::{
    flow::ProcessName,
    message::Message,
    problems::ProblemKind,
    process::{AnyProcess, Failure, Output, ProcessContext},
};

/// After this long without a line, the output is checked for a reply that lacks its newline.
const IDLE: Duration = Duration::from_millis(100);
/// How long a proper reply may take to follow a line that resembles one.
const DOUBT: Duration = Duration::from_secs(5);
/// When messages follow each other more closely than this, the thread blocks for a reply.
const FAST: Duration = Duration::from_micros(500);

/// A process that speaks the line protocol with a command. The command is started for the first
/// message, and restarted for the next message after it exits.
pub(super) struct LineCommand {
    spec: Arc<CommandSpec>,
    context: ProcessContext,
    keeps_state: bool,
    /// Invariant: between messages, the whole line of every finished message has been written to
    /// this command.
    running: Option<GuardedCommand>,
    requests: Requests,
    /// When the latest exchange began.
    asked_at: Option<Instant>,
    /// Whether the last reply followed other text on the same line. If so, the next such reply is
    /// accepted without waiting.
    prefixes_replies: bool,
}

/// The result of waiting for a reply.
enum Outcome {
    Reply(Result<Done, Failure>),
    /// The program has ended, perhaps after a reply, or must be replaced.
    Restart(Result<Done, Failure>),
}

impl LineCommand {
    pub(super) fn new(spec: Arc<CommandSpec>, context: ProcessContext, keeps_state: bool) -> Self {
        let requests = Requests::default();
        Self {
            spec,
            context,
            keeps_state,
            running: None,
            requests,
            asked_at: None,
            prefixes_replies: false,
        }
    }

    async fn ask(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let request = self.requests.begin(message, output.state());
        let outcome = self.exchange(request).await;
        if self.running.is_none() {
            self.requests.restart();
        }
        // Blocking reads never yield.
        consume_budget().await;
        outcome?.apply(message.id, self.keeps_state, output)
    }

    /// Writes the queued lines and waits for the reply to `request`. Keeps the program only if it
    /// can continue.
    async fn exchange(&mut self, mut request: Request) -> Result<Done, Failure> {
        let mut running = match self.running.take() {
            Some(running) => running,
            None => {
                GuardedCommand::start(&self.spec, &self.context, output_bytes_max(&self.context))?
            }
        };
        let mut stdin = running.stdin.take();
        if let Some(stdin) = stdin.as_ref().filter(|_| !self.requests.unwritten().is_empty()) {
            let bytes = stdin.try_write(self.requests.unwritten()).unwrap_or(0);
            self.requests.wrote(bytes);
            running.written += bytes;
        }
        let now = Instant::now();
        let is_fast = self.asked_at.replace(now).is_some_and(|before| now - before < FAST);
        running.expect_soon(is_fast && self.requests.unwritten().is_empty());
        match self.await_reply(&mut running, &mut stdin, &mut request).await? {
            Outcome::Reply(result) if self.requests.is_written(&request) => {
                running.stdin = stdin;
                running.unread = None;
                self.running = Some(running);
                result
            }
            Outcome::Reply(result) | Outcome::Restart(result) => result,
        }
    }

    /// Returns the program's next event, or `None` if there is none within `IDLE`.
    async fn next_event(
        &mut self,
        running: &mut GuardedCommand,
        stdin: &mut Option<Sender>,
    ) -> Result<Option<Event>, Failure> {
        let mut written = 0;
        // Concurrent with reading: a program may fill its output pipe before it has read a large message.
        let write = async {
            while let Some(stdin) = stdin.as_mut().filter(|_| !self.requests.unwritten().is_empty())
                && let Ok(bytes @ 1..) = stdin.write(self.requests.unwritten()).await
            {
                self.requests.wrote(bytes);
                written += bytes;
            }
            std::future::pending().await
        };
        let event = tokio::select! {
            biased;
            never = write => never,
            event = timeout(IDLE, running.next()) => event.ok().transpose(),
        };
        running.written += written;
        event
    }

    async fn await_reply(
        &mut self,
        running: &mut GuardedCommand,
        stdin: &mut Option<Sender>,
        request: &mut Request,
    ) -> Result<Outcome, Failure> {
        let id = request.id;
        let mut doubtful = match request.early_reply.take() {
            Some(Classified::Doubtful(Ok(done))) if self.prefixes_replies => {
                return Ok(Outcome::Reply(Ok(done)));
            }
            Some(Classified::Doubtful(result)) => Some((Instant::now(), result)),
            Some(Classified::Reply(result)) => return Ok(Outcome::Reply(result)),
            _ => None,
        };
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
            let line = match self.next_event(running, stdin).await? {
                Some(Event::Line(Line::Complete(line) | Line::Unterminated(line))) => line,
                Some(Event::Line(Line::TooLong(_))) => {
                    return Ok(Outcome::Restart(Err(self.too_long())));
                }
                Some(Event::Exit(how)) => {
                    let why = describe_exit(&self.spec.component, how) + " before it replied";
                    let failure = running
                        .failed_start(&self.spec.component)
                        .unwrap_or_else(|| Failure::crash(why));
                    let reply = doubtful.filter(|_| how == How::Exit(0));
                    return Ok(Outcome::Restart(reply.map_or(Err(failure), |it| it.1)));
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
            match classify(&line, id, &request.data) {
                Classified::Reply(result) => {
                    self.prefixes_replies = false;
                    return Ok(Outcome::Reply(result));
                }
                Classified::Doubtful(Ok(done)) if self.prefixes_replies => {
                    return Ok(Outcome::Reply(Ok(done)));
                }
                _ if self.requests.keep_early_reply(&line) => continue,
                Classified::Doubtful(result) => doubtful = Some((Instant::now(), result)),
                Classified::NearMiss => near_miss = Some((Instant::now(), excerpt(&line))),
                Classified::Log => {}
            }
            let (ProcessName { network, process }, component) =
                (&self.context.name, &self.spec.component);
            tracing::info!(%network, %process, component, line = excerpt(&line), "a command says");
        }
    }

    fn too_long(&self) -> Failure {
        let (component, max) = (&self.spec.component, output_bytes_max(&self.context));
        let why = format!("{component} wrote a line longer than {max} bytes");
        // The line may belong to another message. After a crash, messages are retried one at a
        // time.
        if self.requests.has_any_ahead() { Failure::crash(why) } else { Failure::refuse(why) }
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

    fn send_ahead(&mut self, message: &Message, state: Option<&Bytes>) {
        self.requests.send_ahead(message, state);
    }
}
