//! The API for writing processes: the traits that handle messages, and their errors.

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
mod startup;
mod state;
mod supervisor;
mod timers;
mod watchdog;

use std::{fmt, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_client::OwnedPartition;
use quorate_core::internal::lease::Units;
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

pub(crate) use self::{
    batch_log::BatchLog,
    instance::{InstanceOptions, now_ms},
    pause::Pause,
    startup::Startup,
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

/// Maximum size of a failure's reason, which is sent over links and stored in the dead-letter
/// queue.
const WHY_BYTES_MAX: usize = 16 << 10;

/// A dataflow operator that handles one message at a time.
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
    /// Whether the process saves state ([`Output::save`]). If so, all messages without a key go to
    /// one instance.
    ///
    /// Each message changes the state exactly once, provided that the stateless processes before it are deterministic: for a
    /// redelivered message they must send on the same ports, with the same keys.
    const KEEPS_STATE: bool = false;

    /// Handles a message. Its outputs are sent after this returns, and discarded if it returns an
    /// error.
    ///
    /// # Errors
    /// The [`Failure`] decides whether the message is retried. Any error propagated with `?` causes
    /// a retry.
    fn handle(
        &mut self,
        message: &Message,
        output: &mut Output,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A process that handles messages in batches, such as one database insert for a thousand rows.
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
    /// Handles a batch. The outputs descend from all its messages. A batch that fails permanently
    /// is bisected to isolate the failing message.
    ///
    /// Only [`Output::send`] takes effect. A batch has no single key or caller: using state or
    /// timers fails its messages, and a response is dropped with a warning.
    ///
    /// # Errors
    /// As [`Process::handle`].
    fn handle(
        &mut self,
        messages: &[&Message],
        output: &mut Output,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// The reason why a message was not handled, and whether to retry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub(crate) why: Arc<str>,
    pub(crate) kind: FailureKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// Transient: retried without limit.
    Retry,
    /// Permanent: never retried.
    Final,
    /// The process crashed: retried a limited number of times.
    Crash,
    /// The component did not start, so the message is not at fault. It is retried until the partition has moved.
    Start,
}

impl Failure {
    fn new(kind: FailureKind, why: &impl fmt::Display) -> Self {
        Self { why: shortened(&why.to_string(), WHY_BYTES_MAX).into(), kind }
    }

    /// Reports a permanent failure: the message is not retried, and goes to the dead-letter queue
    /// with this reason.
    #[must_use]
    pub fn refuse(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Final, &why)
    }

    /// Reports a transient failure: the message is retried with backoff, and later messages wait
    /// behind it.
    #[must_use]
    pub fn retry(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Retry, &why)
    }

    /// Reports a crash: the message gets a limited number of attempts
    /// ([`WorkerLimits::attempts_max`](crate::WorkerLimits)), and then fails permanently.
    #[must_use]
    pub fn crash(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Crash, &why)
    }

    pub(crate) fn cannot_start(why: impl fmt::Display) -> Self {
        Self::new(FailureKind::Start, &why)
    }
}

/// Reports that a component could not be created, which no message has caused.
#[must_use]
pub fn start_failure(why: &str) -> Failure {
    Failure::cannot_start(why)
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

/// A type-erased process.
pub(crate) trait AnyProcess: Send {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// Handles a batch. Called only for components that declare [`BatchOptions`].
    fn handle_batch<'a>(
        &'a mut self,
        _: &'a [&'a Message],
        _: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async { Err(Failure::refuse("it handles one message at a time")) }.boxed()
    }

    /// Announces a later call of `handle`, whose work may then begin during an earlier one. Only with a [`pipeline`].
    fn send_ahead(&mut self, _: &Message, _state: Option<&Bytes>) {}
}

/// The limits on forming a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOptions {
    /// Maximum number of messages in a batch.
    pub messages_max: usize,
    /// How long to wait for more messages after the first.
    pub wait: Duration,
}

/// The environment in which an instance runs.
#[derive(Debug, Clone)]
pub(crate) struct ProcessContext {
    /// The logical process: the same for all its shards.
    pub(crate) name: ProcessName,
    /// The name of this shard, or of the process if it is unsharded.
    pub(crate) stored_name: ProcessName,
    /// The process's `config` from the network definition.
    pub(crate) config: Arc<Value>,
    /// The partition in its newest epoch.
    pub(crate) partition: watch::Receiver<OwnedPartition>,
    /// Tasks that must end before the process counts as stopped.
    pub(crate) tasks: TaskTracker,
    /// How long the worker's lease on the partition lasts after a keep-alive.
    pub(crate) session_ttl: Duration,
    /// The control groups that limit commands, if configured.
    pub(crate) groups: Option<Arc<ControlGroups>>,
    /// The named units of the partition.
    pub(crate) units: Arc<Units>,
    /// The environment variables that commands do not inherit.
    pub(crate) secret_variables: Arc<[String]>,
    /// When commands that were asked to stop are killed, if the grant was revoked.
    pub(crate) kill_at: watch::Receiver<Option<tokio::time::Instant>>,
    /// Maximum size of an emitted message: key and data.
    pub(crate) message_bytes_max: usize,
    pub(crate) problems: ProcessProblems,
    pub(crate) startup: Arc<Startup>,
    /// The worker's credentials.
    pub(crate) security: quorate_client::access::security::Security,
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

/// Adapts a [`BatchProcess`] to `AnyProcess`.
struct BatchAdapter<P>(P);

impl<P: BatchProcess> AnyProcess for BatchAdapter<P> {
    fn handle<'a>(
        &'a mut self,
        message: &'a Message,
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move { self.0.handle(&[message], output).await }.boxed()
    }

    fn handle_batch<'a>(
        &'a mut self,
        messages: &'a [&'a Message],
        output: &'a mut Output,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        self.0.handle(messages, output).boxed()
    }
}

type MakeProcess = dyn Fn(&ProcessContext) -> Box<dyn AnyProcess> + Send + Sync;

/// The factory and properties of a component's instances.
#[derive(Clone)]
pub(crate) struct ProcessMaker {
    pub(crate) keeps_state: bool,
    pub(crate) batch: Option<BatchOptions>,
    /// Whether the component runs OS commands.
    pub(crate) is_command: bool,
    /// Whether the component can see the ids of messages, and so may deduplicate by them.
    pub(crate) sees_ids: bool,
    /// Whether the component drops message keys without its author having asked for that.
    pub(crate) drops_keys: bool,
    /// If `None`, instances are tasks of the worker's runtime.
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
        Self::with_context(false, Some(options), move |context| {
            Box::new(BatchAdapter(make(context)))
        })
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

    /// Marks the component as one that runs OS commands, which do not see message ids.
    pub(crate) fn of_commands(self) -> Self {
        Self { is_command: true, sees_ids: false, ..self }
    }

    pub(crate) fn pipelined(self, pipeline_depth: usize) -> Self {
        Self { pipeline_depth, ..self }
    }

    /// Returns the maximum number of concurrent calls of one instance.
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
