//! One instance of a process: takes messages, has them handled, and reports what came of them.
//!
//! Messages are taken and reported several at a time, as many as take about a millisecond, so that fast processes do not pay for
//! each one and slow ones hold up nobody. Saved state and dead letters are committed before their messages are reported.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

use super::{
    BatchLog, Failure, Pause, ProcessContext, ProcessMaker, SavedState,
    batches::BatchInstance,
    handler::{Attempts, Handler},
    lanes::{self, Lane},
    output::{Outcome, outgoing},
    pause::CallCounter,
    state::{Counted, Save},
    watchdog::Watchdog,
};
use crate::{
    directory::Placement,
    failed::{DeadLetterQueue, Letter},
    flow::{Outgoing, ProcessId, Ticket, Work},
    message::{Cause, Message},
    shared_flow::SharedFlow,
    store::ProcessStore,
};

/// How long the messages that are taken at once may take, or as long as writing what they save takes, up to the maximum: else a
/// slow process that keeps state waits for the cluster most of the time.
const BATCH_TIME: Duration = Duration::from_millis(1);
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);
/// How many are taken at once at most. Each may save state, and a transaction is bounded.
const BATCH_MAX: usize = 256;
/// From how many bytes on saves are committed without waiting for more.
const COMMIT_BYTES: usize = 512 << 10;

/// What an instance needs.
#[derive(Debug, Clone)]
pub(crate) struct InstanceOptions {
    pub(crate) store: ProcessStore,
    pub(crate) flow: SharedFlow,
    pub(crate) process: ProcessId,
    pub(crate) context: ProcessContext,
    pub(crate) placement: watch::Receiver<Placement>,
    /// Which of the instances.
    pub(crate) number: usize,
    pub(crate) maker: ProcessMaker,
    pub(crate) state: Option<Arc<SavedState>>,
    /// Locked while a batch is recorded, so that no message gets into two.
    pub(crate) batches: Arc<Mutex<BatchLog>>,
    pub(crate) failed: Arc<DeadLetterQueue>,
    /// How long instances of this process were busy, in microseconds.
    pub(crate) busy_us: Arc<AtomicU64>,
    /// How often a message that made the process crash is tried.
    pub(crate) attempts_max: u32,
    /// How long one attempt may take.
    pub(crate) timeout: Option<Duration>,
    pub(crate) watchdog: Watchdog,
    pub(crate) pause: Arc<Pause>,
}

impl InstanceOptions {
    /// Runs an instance until the process is over, or has fewer instances. `calls` has a counter for each concurrent call.
    pub(super) async fn run(self, calls: Vec<CallCounter>) -> io::Result<()> {
        let ProcessContext { name, partition, tasks, .. } = self.context.clone();
        let watched = self.watchdog.watch(name, move || partition.borrow().may_act());
        if let Some(hosting) = self.maker.hosting {
            return hosting.run(self.work(calls), watched, &tasks).await;
        }
        watched.over(self.work(calls)).await;
        Ok(())
    }

    async fn work(self, calls: Vec<CallCounter>) {
        match (&calls[..], self.maker.batch) {
            ([calls], None) => Instance::new(self, calls.clone(), None).run().await,
            ([calls], Some(batch)) => {
                let handler = Handler::new(&self, calls.clone());
                BatchInstance { options: self, handler }.run(batch).await;
            }
            _ => lanes::run(self, calls).await,
        }
    }

    /// Fails the messages that are dead letters already, and returns the others.
    pub(super) async fn without_dead_letters(&self, mut work: Vec<Work>) -> Vec<Work> {
        let dead = self.failed.redelivered(&work).await;
        if !dead.is_empty() {
            let why = Cause::from("it has failed before, and is in the dead-letter queue");
            work.retain(|it| !dead.contains(&it.ticket));
            self.flow.with(|flow| {
                dead.iter().for_each(|it| flow.handled(self.process, *it, Err(why.clone())))
            });
        }
        work
    }

    pub(super) fn count_busy(&self, since: Instant) {
        // An instance is fully busy when all its lanes are.
        let micros = since.elapsed().as_micros() / self.maker.concurrency() as u128;
        let micros = u64::try_from(micros).unwrap_or(u64::MAX);
        self.busy_us.fetch_add(micros, Ordering::Relaxed);
    }
}

/// Handles one message after the other: an instance, or one of its lanes.
pub(super) struct Instance {
    options: InstanceOptions,
    lane: Option<Lane>,
    handler: Handler,
    /// See [`Placement::role`]. Fixed at the start, like the ids of what is in flight.
    role: Arc<str>,
    /// How long a message took lately, and writing what was saved.
    message_time: Duration,
    save_time: Duration,
    /// What is neither committed nor reported yet.
    handled: Vec<Handled>,
    saves: Vec<Save>,
    save_bytes: usize,
}

/// What came of a message, before anything of it leaves.
type Handled = (Work, Result<(Vec<Outgoing>, Option<Bytes>), Cause>);

impl Instance {
    pub(super) fn new(options: InstanceOptions, calls: CallCounter, lane: Option<Lane>) -> Self {
        let handler = Handler::new(&options, calls);
        let role = options.placement.borrow().role.clone();
        let (message_time, save_time) = (BATCH_TIME, Duration::ZERO);
        let (handled, saves) = (Vec::new(), Vec::new());
        Self {
            options,
            lane,
            handler,
            role,
            message_time,
            save_time,
            handled,
            saves,
            save_bytes: 0,
        }
    }

    async fn run(mut self) {
        let InstanceOptions { flow, process, number, .. } = self.options.clone();
        loop {
            let time = self.save_time.clamp(BATCH_TIME, BATCH_TIME_MAX);
            let count = time.as_nanos() / self.message_time.as_nanos().max(1);
            let count = usize::try_from(count).unwrap_or(BATCH_MAX).clamp(1, BATCH_MAX);
            let Some(work) = flow.work(process, number, count).await else { return };
            self.handle_all(work).await;
        }
    }

    /// Handles messages, and commits and reports their results.
    pub(super) async fn handle_all(&mut self, work: Vec<Work>) {
        let pause = self.options.pause.clone();
        let handle = async {
            let work = self.options.without_dead_letters(work).await;
            let (began, count) = (Instant::now(), u32::try_from(work.len()).unwrap_or(u32::MAX));
            for one in work {
                self.handle(one).await;
            }
            self.message_time = (self.message_time * 3 + began.elapsed() / count.max(1)) / 4;
            self.flush().await;
            self.options.count_busy(began);
        };
        pause.working(handle).await;
    }

    /// Handles one message, again and again until it is done or has failed for good.
    async fn handle(&mut self, work: Work) {
        let message = &work.message;
        // Committed alone, so that a refusal does not make its neighbours run twice.
        let is_suspect = self.options.state.as_ref().is_some_and(|it| it.is_long(&message.key));
        if is_suspect {
            self.flush().await;
        }
        let mut attempts = Attempts::new();
        let result = loop {
            if self.options.pause.is_set() {
                self.flush().await;
                self.options.pause.wait().await;
            }
            match self.attempt(message).await {
                Ok(Outcome { sent, answer }) => {
                    let name = self.options.context.name.process.as_str();
                    break Ok((outgoing(name, &self.role, message, &sent), answer));
                }
                Err(failure) if attempts.is_final(&failure, self.options.attempts_max) => {
                    break Err(failure.why);
                }
                Err(failure) => {
                    self.flush().await;
                    attempts.back_off(&self.options, &failure).await;
                }
            }
        };
        self.handled.push((work, result));
        if is_suspect || self.handled.len() >= BATCH_MAX || self.save_bytes >= COMMIT_BYTES {
            self.flush().await;
        }
    }

    async fn attempt(&mut self, message: &Message) -> Result<Outcome, Failure> {
        let state = self.options.state.as_ref();
        let counted = state.and_then(|state| state.counted(message));
        if let Some(Counted::With(outcome)) = counted {
            return Ok(outcome);
        }
        let value = state.and_then(|state| state.value(&message.key));
        let (outcome, saved) = self.handler.call(&[message], value).await?.into_parts();
        if let Some(value) = saved.filter(|_| counted.is_none()) {
            let Some(state) = state else {
                return Err(Failure::refuse(
                    "it saves state and does not say so (KEEPS_STATE); a command needs `state = true`",
                ));
            };
            let save = state.save(message, value, &outcome)?;
            self.save_bytes += save.size();
            self.saves.push(save);
        }
        Ok(outcome)
    }

    /// Commits and reports what was handled. If the cluster refuses the commit, each message is handled again alone.
    fn flush(&mut self) -> BoxFuture<'_, ()> {
        let flush = async {
            let (mut handled, saves) =
                (std::mem::take(&mut self.handled), std::mem::take(&mut self.saves));
            self.save_bytes = 0;
            if let Some(state) = self.options.state.as_ref().filter(|_| !saves.is_empty()) {
                let began = Instant::now();
                let committed = state.commit(&self.options.store, &saves).await;
                self.save_time = (self.save_time * 3 + began.elapsed()) / 4;
                match (committed, &mut handled[..]) {
                    (Ok(()), _) => {}
                    (Err(error), [(_, result)]) => {
                        *result = Err(format!("its key or state cannot be stored: {error}").into());
                    }
                    (Err(_), _) => {
                        for (work, _) in std::mem::take(&mut handled) {
                            self.handle(work).await;
                            self.flush().await;
                        }
                    }
                }
            }
            let failures = report_done(&self.options, &mut handled);
            self.handled = handled;
            if !failures.is_empty() {
                self.fail(failures).await;
            }
        };
        flush.boxed()
    }

    async fn fail(&mut self, failures: Vec<(Ticket, Letter)>) {
        let InstanceOptions { flow, process, number, failed, .. } = self.options.clone();
        let (tickets, letters): (Vec<_>, Vec<_>) = failures.into_iter().unzip();
        failed.announce(&letters);
        let lane = self.lane.clone();
        let claim = |key: &Bytes| lane.as_ref().is_none_or(|lane| lane.claim(key));
        let (mut rest, retries) =
            (letters.iter().collect(), || flow.with(|it| it.begin_retries(process, number, claim)));
        while let Some(work) = failed.keep_unless(&mut rest, retries).await {
            for one in work {
                self.handle(one).await;
            }
            self.flush().await;
        }
        for (ticket, letter) in tickets.into_iter().zip(letters) {
            flow.with(|flow| flow.handled(process, ticket, Err(letter.why)));
        }
    }
}

/// Reports the messages that succeeded, and returns the others.
fn report_done(options: &InstanceOptions, handled: &mut Vec<Handled>) -> Vec<(Ticket, Letter)> {
    let mut failures = Vec::new();
    options.flow.with(|flow| {
        for (Work { ticket, message }, result) in handled.drain(..) {
            match result {
                Ok((sent, answer)) => {
                    if let Some(answer) = answer {
                        flow.answer(options.process, ticket, answer);
                    }
                    flow.handled(options.process, ticket, Ok(sent));
                }
                Err(why) => failures.push((ticket, Letter { message, why, is_excerpt: false })),
            }
        }
    });
    failures
}

/// The time of day, milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
