//! One instance of a process: takes messages, calls the handler, and reports the results.
//!
//! Messages are taken and reported in groups of about a millisecond of work, which amortizes the
//! overhead for fast processes without delaying the results of slow ones. Saved state and dead
//! letters are committed before their messages are reported; the instance continues while a
//! [`Committer`] commits its state.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

use super::{
    BatchLog, Failure, Hosting, Pause, ProcessContext, ProcessMaker, SavedState, StateHandle,
    batches::BatchInstance,
    handler::{Attempts, Handler},
    lanes::{self, Lane},
    output::{Outcome, outgoing},
    pause::CallCounter,
    state::{Committer, Counted, Done, Flushed, Save, report},
    watchdog::Watchdog,
};
use crate::{
    directory::Placement,
    failed::{DeadLetterQueue, PendingDeadLetter},
    flow::{ProcessId, Ticket, Work},
    message::{Cause, Message},
    shared_flow::SharedFlow,
    store::ProcessStore,
};

/// The target processing time for one group of messages.
const BATCH_TIME: Duration = Duration::from_millis(1);
/// Maximum number of messages in one group.
const BATCH_MAX: usize = 256;
/// The size at which results are passed on without waiting for the rest of their group.
const BATCH_BYTES: usize = 512 << 10;

/// The dependencies and settings of an instance.
#[derive(Debug, Clone)]
pub(crate) struct InstanceOptions {
    pub(crate) store: ProcessStore,
    pub(crate) flow: SharedFlow,
    pub(crate) process: ProcessId,
    pub(crate) context: ProcessContext,
    pub(crate) placement: watch::Receiver<Placement>,
    /// The index of this instance.
    pub(crate) number: usize,
    pub(crate) maker: ProcessMaker,
    pub(crate) state: Option<Arc<SavedState>>,
    pub(crate) state_handle: Arc<StateHandle>,
    /// The time to live of a saved value.
    pub(crate) state_ttl: Option<Duration>,

    /// Locked while a batch is recorded, so that no message is recorded in two batches.
    pub(crate) batches: Arc<Mutex<BatchLog>>,
    pub(crate) failed: Arc<DeadLetterQueue>,
    /// The total busy time of this process's instances, in microseconds.
    pub(crate) busy_us: Arc<AtomicU64>,
    /// Maximum number of attempts for a message that crashes the process.
    pub(crate) attempts_max: u32,
    /// The timeout of one attempt.
    pub(crate) timeout: Option<Duration>,
    pub(crate) watchdog: Watchdog,
    pub(crate) pause: Arc<Pause>,
}

impl InstanceOptions {
    /// Runs an instance until the process stops, or the instance is scaled away. `calls` has a
    /// counter for each concurrent call.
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
            ([calls], None) => {
                let committer = Committer::start(&self);
                Instance::new(self, calls.clone(), committer, None).run().await;
            }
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

/// A sequential message handler: an instance, or one of its lanes.
pub(super) struct Instance {
    options: InstanceOptions,
    lane: Option<Lane>,
    handler: Handler,
    /// See [`Placement::role`]. Fixed at the start, like the ids of what is in flight.
    role: Arc<str>,
    /// `None` if the process keeps no state.
    committer: Option<Committer>,
    /// A moving average of the processing time per message.
    message_time: Duration,
    /// Results that are not passed on yet, and their size.
    done: Vec<Done>,
    done_bytes: usize,
    failures: Vec<(Ticket, PendingDeadLetter)>,
}

impl Instance {
    pub(super) fn new(
        options: InstanceOptions,
        calls: CallCounter,
        committer: Option<Committer>,
        lane: Option<Lane>,
    ) -> Self {
        Self {
            handler: Handler::new(&options, calls),
            role: options.placement.clone().borrow().role.clone(),
            options,
            lane,
            committer,
            message_time: BATCH_TIME,
            done: Vec::new(),
            done_bytes: 0,
            failures: Vec::new(),
        }
    }

    fn lane_number(&self) -> usize {
        self.lane.as_ref().map_or(0, Lane::number)
    }

    async fn run(mut self) {
        let InstanceOptions { flow, process, number, pause, .. } = self.options.clone();
        let committer = self.committer.clone();
        let set_busy = |is_busy| committer.iter().for_each(|it| it.set_busy(is_busy));
        loop {
            let count = BATCH_TIME.as_nanos() / self.message_time.as_nanos().max(1);
            let count = usize::try_from(count).unwrap_or(BATCH_MAX);
            let count = count.min(BATCH_MAX).max(self.options.maker.pipeline_depth);
            let work = tokio::select! {
                biased;
                work = flow.work(process, number, count) => work,
                Some(()) = OptionFuture::from(committer.as_ref().map(|it| it.refusal(0))) => Some(Vec::new()),
            };
            let Some(work) = work else { return pause.working(self.flush()).await };
            set_busy(true);
            self.handle_all(work).await;
            set_busy(false);
        }
    }

    /// Handles messages, and passes their results on. A lane also waits until they are reported: it holds their keys.
    pub(super) async fn handle_all(&mut self, work: Vec<Work>) {
        let pause = self.options.pause.clone();
        let handle = async {
            let work = self.options.without_dead_letters(work).await;
            let began = Instant::now();
            Hosting::entered(self.options.maker.hosting, self.handle_batch(work)).await;
            if self.pass_on() || self.lane.is_some() || !self.failures.is_empty() {
                self.flush().await;
            }
            self.options.count_busy(began);
        };
        pause.working(handle).await;
    }

    async fn handle_batch(&mut self, work: Vec<Work>) {
        // Excludes the wait for an interpreter, which would shrink batches just when they should be
        // large.
        let (began, count) = (Instant::now(), u32::try_from(work.len()).unwrap_or(u32::MAX));
        let mut rest = work.into_iter();
        loop {
            self.handler.send_ahead(rest.as_slice(), self.options.state.as_deref());
            let Some(one) = rest.next() else { break };
            self.handle(one).await;
        }
        self.message_time = (self.message_time * 3 + began.elapsed() / count.max(1)) / 4;
    }

    /// Handles one message, retrying until it succeeds or fails permanently.
    async fn handle(&mut self, work: Work) {
        let mut attempts = Attempts::new();
        let (outcome, save) = loop {
            if self.options.pause.is_set() {
                self.flush().await;
                self.options.pause.wait().await;
            }
            let InstanceOptions { state, flow, process, .. } = &self.options;
            let (counted, value) =
                state.as_ref().map(|it| it.read(&work.message)).unwrap_or_default();
            if matches!(counted, Some(Counted::OnFormerPath)) {
                // Not a dead letter, whose retry would count again.
                let why = crate::message::OUTCOME_UNKNOWN;
                return flow.with(|flow| flow.handled(*process, work.ticket, Err(why.into())));
            }
            match self.attempt(&work.message, counted, value).await {
                Ok(result) => break result,
                Err(failure) if attempts.is_final(&failure, self.options.attempts_max) => {
                    return self.add_failure(work, failure.why);
                }
                Err(failure) => {
                    self.flush().await;
                    attempts.back_off(&self.options, &failure).await;
                }
            }
        };
        let name = self.options.context.name.process.as_str();
        let sent = outgoing(name, &self.role, &work.message, &outcome.sent);
        let (answer, lane) = (outcome.answer.clone(), self.lane_number());
        let done = Done { work, sent, answer, save, lane };
        self.done_bytes += done.size();
        self.done.push(done);
        if (self.done.len() >= BATCH_MAX || self.done_bytes >= BATCH_BYTES) && self.pass_on() {
            self.flush().await;
        }
    }

    async fn attempt(
        &mut self,
        message: &Message,
        counted: Option<Counted>,
        value: Option<Bytes>,
    ) -> Result<(Arc<Outcome>, Option<Save>), Failure> {
        let state = self.options.state.as_ref();
        let (outcome, changes) = match counted {
            Some(Counted::With(outcome)) => return Ok((outcome, None)),
            Some(Counted::Hidden) => Default::default(),
            _ => self.handler.call(&[message], value).await?.into_parts(),
        };
        match state {
            Some(state) if !matches!(counted, Some(Counted::OutputsUnknown | Counted::Saw(_))) => {
                state.save(message, changes, outcome)
            }
            None if !changes.is_empty() => Err(Failure::refuse(
                "it uses state or timers and does not say so (KEEPS_STATE); Python needs `state=True`, a command `state = true`",
            )),
            _ => Ok((outcome.into(), None)),
        }
    }

    fn add_failure(&mut self, Work { ticket, message }: Work, why: Cause) {
        let why = message.timer().map_or(why.clone(), |name| format!("timer {name}: {why}").into());
        self.failures.push((ticket, PendingDeadLetter { message, why, is_excerpt: false }));
    }

    /// Passes results to the committer, or reports them if there is no state. Returns whether a flush must follow.
    fn pass_on(&mut self) -> bool {
        self.done_bytes = 0;
        let Some(committer) = &self.committer else {
            report(&self.options, self.done.drain(..));
            return false;
        };
        committer.push(self.lane_number(), &mut self.done)
    }

    /// Waits until all results so far are committed and reported.
    fn flush(&mut self) -> BoxFuture<'_, ()> {
        let flush = async {
            self.pass_on();
            let lane = self.lane_number();
            while let Some(committer) = &self.committer {
                match committer.flush(lane).await {
                    Flushed::Done => break,
                    Flushed::Starved => self.handle_own().await,
                    Flushed::Refused(why, refused) => self.recover(why, refused).await,
                }
            }
            if !self.failures.is_empty() {
                let failures = std::mem::take(&mut self.failures);
                self.fail(failures).await;
            }
        };
        flush.boxed()
    }

    /// Handles due firings and expiries, which may free the quota that this instance waits for.
    async fn handle_own(&mut self) {
        let InstanceOptions { flow, process, number, .. } = &self.options;
        let claim = |key: &Bytes| self.lane.as_ref().is_none_or(|lane| lane.claim(key));
        for work in flow.with(|flow| flow.begin_own(*process, *number, claim)) {
            self.handle(work).await;
        }
        self.pass_on();
    }

    /// Recovers after the cluster has rejected the first of these results of one key. That message
    /// fails; the others are rolled back and handled again.
    async fn recover(&mut self, why: Cause, mut refused: Vec<Done>) {
        for done in refused.iter_mut().rev() {
            if let Some((state, save)) = self.options.state.as_ref().zip(done.save.take()) {
                state.roll_back(&done.work.message, save);
            }
        }
        let mut work = refused.into_iter().map(|it| it.work);
        work.next().into_iter().for_each(|first| self.add_failure(first, why.clone()));
        for one in work {
            self.handle(one).await;
            // Flush after each: if the cause persists, every rejection would otherwise rerun all
            // later messages.
            self.flush().await;
        }
    }

    async fn fail(&mut self, failures: Vec<(Ticket, PendingDeadLetter)>) {
        let InstanceOptions { flow, process, number, failed, .. } = self.options.clone();
        let (tickets, letters): (Vec<_>, Vec<_>) = failures.into_iter().unzip();
        failed.announce(&letters);
        let lane = self.lane.clone();
        let claim = |key: &Bytes| lane.as_ref().is_none_or(|lane| lane.claim(key));
        let (mut rest, retries) =
            (letters.iter().collect(), || flow.with(|it| it.begin_retries(process, number, claim)));
        while let Some(work) = failed.store_until(&mut rest, retries).await {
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

/// Returns the wall-clock time, in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
