//! What processes do with messages, as their authors write it.

mod batch_log;
mod batches;
mod handler;
mod hosting;
mod instance;
mod lanes;
mod ledger;
mod output;
mod pause;
mod pipeline;
mod state;
mod supervisor;
mod timers;
mod watchdog;

use std::{fmt, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_client::OwnedPartition;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

pub(crate) use self::{
    batch_log::BatchLog,
    instance::{InstanceOptions, now_ms},
    pause::Pause,
    state::{SavedState, StateHandle, StateStats},
    supervisor::supervise,
    watchdog::Watchdog,
};
pub use self::{
    hosting::Hosting,
    output::{Output, Sent},
};
use crate::{
    control_groups::ControlGroups,
    flow::ProcessName,
    message::Message,
    problems::{ProcessProblems, shortened},
};

/// The longest reason for a failure: it travels over links and into the dead-letter queue.
const WHY_BYTES_MAX: usize = 16 << 10;

/// What a process does with messages.
///
/// ```
/// use quorate_worker::{Failure, Message, Output, Process};
///
/// struct Words;
///
/// impl Process for Words {
///     async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
///         let text = std::str::from_utf8(&message.data).map_err(Failure::refuse)?;
///         for word in text.split_whitespace() {
///             output.send("out", word.to_owned()).key(word.to_owned());
///         }
///         Ok(())
///     }
/// }
/// ```
pub trait Process: Send + 'static {
    /// Whether it saves state ([`Output::save`]). Messages without a key go to one instance then.
    ///
    /// Each message changes the state exactly once, provided that the stateless processes before it are deterministic: for a
    /// redelivered message they must send on the same ports, with the same keys.
    const KEEPS_STATE: bool = false;

    /// Handles a message. What it sends leaves when this returns; after an error nothing does.
    ///
    /// # Errors
    /// [`Failure`] says whether the message is to be tried again. Any error can be returned by `?`: it is tried again.
    fn handle(
        &mut self,
        message: &Message,
        output: &mut Output,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A process that handles several messages as one, such as one insert into a database for a thousand rows.
///
/// ```
/// use quorate_worker::{BatchProcess, Failure, Message, Output};
///
/// struct Sum;
///
/// impl BatchProcess for Sum {
///     async fn handle(&mut self, messages: &[&Message], output: &mut Output) -> Result<(), Failure> {
///         let mut sum = 0_u64;
///         for message in messages {
///             sum += std::str::from_utf8(&message.data)?.parse::<u64>()?;
///         }
///         output.send("out", sum.to_string());
///         Ok(())
///     }
/// }
/// ```
pub trait BatchProcess: Send + 'static {
    /// Handles messages. What it sends came of all of them; it can neither answer them nor save state. After an error each
    /// half is tried for itself, until the message that cannot be handled is alone.
    ///
    /// # Errors
    /// As [`Process::handle`].
    fn handle(
        &mut self,
        messages: &[&Message],
        output: &mut Output,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// Why a message was not handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub(crate) why: Arc<str>,
    pub(crate) kind: FailureKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// Another try may succeed.
    Retry,
    /// None will.
    Final,
    /// The process ended with it. After some tries it fails.
    Crash,
}

impl Failure {
    fn new(kind: FailureKind, why: &impl fmt::Display) -> Self {
        Self { why: shortened(&why.to_string(), WHY_BYTES_MAX).into(), kind }
    }

    /// The message can never be handled: it fails with this reason.
    #[must_use]
    pub fn refuse(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Final, &why)
    }

    /// It cannot be handled now: it is tried again, after a pause that grows. What comes after it waits.
    #[must_use]
    pub fn retry(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Retry, &why)
    }

    /// The process broke on it: it is tried a few times ([`WorkerLimits::attempts_max`](crate::WorkerLimits)), and then fails.
    #[must_use]
    pub fn crash(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Crash, &why)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::retry(error)
    }
}

/// A process of any type.
pub(crate) trait AnyProcess: Send {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// Handles several messages as one. Only for those who say that they do ([`BatchOptions`]).
    fn handle_together<'a>(
        &'a mut self,
        _: &'a [&'a Message],
        _: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async { Err(Failure::refuse("it handles one message at a time")) }.boxed()
    }

    /// Announces a later call of `handle`, whose work may then begin during an earlier one. Only with a [`pipeline`].
    fn send_ahead(&mut self, _: &Message, _state: Option<&Bytes>) {}
}

/// How many messages are handled as one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOptions {
    /// At most so many.
    pub messages_max: usize,
    /// How long to wait for more.
    pub wait: Duration,
}

/// Where an instance runs.
#[derive(Debug, Clone)]
pub(crate) struct ProcessContext {
    /// The logical process: the same for all its shards.
    pub(crate) name: ProcessName,
    /// The shard, if there are several.
    pub(crate) stored_name: ProcessName,
    /// What its network says for its component.
    pub(crate) config: Arc<Value>,
    /// The partition in its newest epoch.
    pub(crate) partition: watch::Receiver<OwnedPartition>,
    /// What must have ended before the process has.
    pub(crate) tasks: TaskTracker,
    /// How long the partition stays the worker's after a sign of life.
    pub(crate) session_ttl: Duration,
    /// What limits its commands. None: nothing.
    pub(crate) groups: Option<Arc<ControlGroups>>,
    /// The largest message that it may emit: key and data.
    pub(crate) message_bytes_max: usize,
    pub(crate) problems: ProcessProblems,
    /// The worker's credentials.
    pub(crate) security: quorate_client::security::Security,
}

impl<P: Process> AnyProcess for P {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Process::handle(self, message, output).boxed()
    }
}

/// A [`BatchProcess`] as a process of any type.
struct Together<P>(P);

impl<P: BatchProcess> AnyProcess for Together<P> {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move { self.0.handle(&[message], output).await }.boxed()
    }

    fn handle_together<'a>(
        &'a mut self,
        messages: &'a [&'a Message],
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.0.handle(messages, output).boxed()
    }
}

type MakeProcess = dyn Fn(&ProcessContext) -> Box<dyn AnyProcess> + Send + Sync;

/// Makes instances of a component.
#[derive(Clone)]
pub(crate) struct ProcessMaker {
    pub(crate) keeps_state: bool,
    pub(crate) batch: Option<BatchOptions>,
    /// Whether others do the work: commands.
    pub(crate) is_command: bool,
    /// Whether the component can see the ids of messages, and so may deduplicate by them.
    pub(crate) sees_ids: bool,
    /// Whether it loses the keys of messages without its author having asked for that.
    pub(crate) drops_keys: bool,
    /// None: its instances are tasks of the worker's runtime.
    pub(crate) hosting: Option<Hosting>,
    /// Maximum number of messages that a process is given before it has finished the first.
    pipeline_depth: usize,
    make: Arc<MakeProcess>,
}

impl ProcessMaker {
    pub(crate) fn new<P: Process>(make: impl Fn(&Value) -> P + Send + Sync + 'static) -> Self {
        Self::with_context(P::KEEPS_STATE, None, move |context| Box::new(make(&context.config)))
    }

    pub(crate) fn of_batches<P: BatchProcess>(
        options: BatchOptions,
        make: impl Fn(&Value) -> P + Send + Sync + 'static,
    ) -> Self {
        Self::of_batches_in_context(options, move |context| make(&context.config))
    }

    pub(crate) fn of_batches_in_context<P: BatchProcess>(
        options: BatchOptions,
        make: impl Fn(&ProcessContext) -> P + Send + Sync + 'static,
    ) -> Self {
        Self::with_context(false, Some(options), move |context| Box::new(Together(make(context))))
    }

    pub(crate) fn with_context(
        keeps_state: bool,
        batch: Option<BatchOptions>,
        make: impl Fn(&ProcessContext) -> Box<dyn AnyProcess> + Send + Sync + 'static,
    ) -> Self {
        Self {
            keeps_state,
            batch,
            is_command: false,
            sees_ids: true,
            drops_keys: false,
            hosting: None,
            pipeline_depth: 1,
            make: Arc::new(make),
        }
    }

    /// The same for commands.
    pub(crate) fn of_commands(self) -> Self {
        Self { is_command: true, sees_ids: false, ..self }
    }

    pub(crate) fn pipelined(self, pipeline_depth: usize) -> Self {
        Self { pipeline_depth, ..self }
    }

    /// Maximum number of concurrent calls of one instance.
    pub(crate) fn concurrency(&self) -> usize {
        self.hosting.filter(|_| self.batch.is_none()).map_or(1, |it| it.concurrency.get())
    }

    pub(crate) fn make(&self, context: &ProcessContext) -> Box<dyn AnyProcess> {
        (self.make)(context)
    }
}

impl fmt::Debug for ProcessMaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessMaker")
            .field("keeps_state", &self.keeps_state)
            .finish_non_exhaustive()
    }
}
