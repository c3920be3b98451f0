//! Runs a source: submits its messages under backpressure, and commits its offset.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    AnySource, Item, Lag, Record, Resume, SourceMaker, cursors,
    lag::{SAMPLE_EVERY, Trend},
    position::StoredPosition,
    replay::{BOUND_AHEAD_MIN, Replay},
    spill::Spilled,
    waiting::counted,
};
use crate::{
    backoff::Backoff,
    directory::{PORT, Placement},
    failed::{DeadLetterQueue, EXCERPT_BYTES, PendingDeadLetter},
    flow::{DoneNumbers, Outgoing, ProcessId, ProcessName, RootEvent},
    message::{Cause, Message, MessageId, Origin},
    problems::ProblemKind,
    process::{Failure, FailureKind, ProcessContext},
    shared_flow::SharedFlow,
    store::{Fence, ProcessStore},
};

/// The minimum interval between two offset commits.
const STORE_EVERY: Duration = Duration::from_millis(200);
/// How often a replay is checked for its end.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// After this long without a message, a source stores that it has none in flight.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Beyond this many takeovers in a row, messages are submitted one at a time until the offset
/// advances: a poison message must not kill worker after worker.
const TAKEOVERS_MAX: u64 = 2;
/// The maximum backoff for a failing source.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(10);
/// When a source is stopped: the timeouts for collecting the messages that it has accepted, and for
/// storing them.
const CLOSE_MAX: Duration = Duration::from_secs(1);
const SPILL_MAX: Duration = Duration::from_secs(5);

/// The dependencies and settings of a running source.
#[derive(Debug, Clone)]
pub(crate) struct SourceOptions {
    pub(crate) store: ProcessStore,
    pub(crate) failed: Arc<DeadLetterQueue>,
    /// The sender of this channel is dropped when the process stops.
    pub(crate) placement: watch::Receiver<Placement>,
    pub(crate) flow: SharedFlow,
    pub(crate) process: ProcessId,
    pub(crate) context: ProcessContext,
    pub(crate) maker: SourceMaker,
    /// Set to true to submit nothing more, and exit once all is finished and the offset is stored.
    pub(crate) stop: watch::Receiver<bool>,
    /// Like `stop`, but only after replaying what earlier runs left unfinished.
    pub(crate) hold: CancellationToken,
    /// The total time blocked by backpressure, in microseconds.
    pub(crate) held_us: Arc<AtomicU64>,
}

struct Running {
    options: SourceOptions,
    /// [`Origin::source`] of its messages.
    origin: u64,
    stored: StoredPosition,
    /// The salt for records without a position, which no other run replays.
    run_salt: u64,
    spilled: Spilled,
    /// How many of this run's first messages are spilled ones.
    replayed: u64,
    source: Option<Box<dyn AnySource>>,
    /// Whether the closed source has more to yield. `None` until it is closed.
    drains: Option<bool>,
    /// The item that waits for capacity.
    ready: Option<Item>,
    /// The only copy of a message that waits for capacity in the dead-letter queue.
    failing: Option<(MessageId, Record)>,
    /// The finished messages of this run, numbered from 1.
    done: DoneNumbers,
    /// How many messages of this run the stored offset covers.
    written: u64,
    /// The messages after `written`.
    submitted: VecDeque<Submitted>,
    write_at: Instant,
    replay: Replay,
    /// The next bound's lead over the last message. 0 if none with a position was sent lately.
    ahead: u64,
    /// The total size of what this run has submitted.
    bytes: u64,
    trend: Trend,
    sample_at: Instant,
}

#[derive(Default)]
struct Submitted {
    position: Bytes,
    detail: Bytes,
    receipt: Option<oneshot::Sender<Option<Cause>>>,
    /// The only copy of a message that is neither finished nor replayable.
    copy: Option<Box<(MessageId, Record)>>,
    /// The value of [`Running::bytes`] before this message.
    bytes_before: u64,
}

/// Runs a source until its process ends, or it is stopped and has drained.
pub(crate) async fn run(options: SourceOptions) {
    let mut placement = options.placement.clone();
    let ProcessName { network, process } = &options.context.name;
    let mut running = Running {
        origin: Origin::of_source(network.as_str(), process.as_str(), 0, 0).source,
        options,
        stored: StoredPosition::default(),
        run_salt: rand::random(),
        spilled: Spilled::default(),
        replayed: 0,
        source: None,
        drains: None,
        ready: None,
        failing: None,
        done: DoneNumbers::default(),
        written: 0,
        submitted: VecDeque::new(),
        write_at: Instant::now(),
        replay: Replay::default(),
        ahead: 0,
        bytes: 0,
        trend: Trend::default(),
        sample_at: Instant::now() + SAMPLE_EVERY,
    };
    tokio::select! {
        () = running.run() => {}
        () = async { while placement.changed().await.is_ok() {} } => {}
    }
    if *running.options.stop.borrow() {
        // A move timed out. Without the offset, the next owner would redeliver finished messages.
        let _ = timeout(CLOSE_MAX, running.store()).await;
    }
    running.spill().await;
}

impl Running {
    async fn run(&mut self) {
        super::offset_check::respond(&self.options).await;
        self.take_over().await;
        self.options.context.startup.loaded();
        let (mut backoff, mut stop) = (Backoff::up_to(RETRY_MAX), self.options.stop.clone());
        loop {
            let opened_at = Instant::now();
            let Err(failure) = self.pump().await else { return };
            self.source = None;
            self.options
                .context
                .problems
                .note(ProblemKind::Source, format!("reopening the source: {failure}"));
            if opened_at.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            self.settle().await;
            let (hold, may_hold) = (self.options.hold.clone(), self.number() >= self.replay.bound);
            tokio::select! {
                biased;
                () = stop.wait_for(|stop| *stop).map(drop) => break,
                () = hold.cancelled(), if may_hold => break,
                () = backoff.wait() => {}
            }
        }
        self.release_bound().await;
    }

    /// Reads the position, counts the takeover, and replays what the last run has spilled.
    async fn take_over(&mut self) {
        let (store, mut backoff) = (self.options.store.clone(), Backoff::up_to(RETRY_MAX));
        let found = loop {
            match StoredPosition::read(&store).await {
                Ok(found) => break found,
                Err(why) => store.problems.note(ProblemKind::Source, why),
            }
            backoff.wait().await;
        };
        let mut stored = found.clone().unwrap_or_default();
        if found.is_none() {
            stored.renew_ids();
        }
        if found.is_some() {
            self.replay = Replay::begin(&store, self.origin, stored.bound).await;
        }
        stored.bound = Some(self.replay.bound);
        stored.takeovers = stored.takeovers.saturating_add(1);
        self.write(stored).await;
        let (spilled, messages) = Spilled::load(&store).await;
        (self.spilled, self.replayed) = (spilled, messages.len() as u64);
        for (id, record) in messages {
            let position = self.stored.position.clone().unwrap_or_default();
            self.admit(id, record, Submitted { position, ..Submitted::default() }, false).await;
        }
    }

    /// Opens the source and submits its messages until it is stopped or fails permanently.
    async fn pump(&mut self) -> Result<(), Failure> {
        let SourceOptions { flow, process, mut stop, hold, held_us, maker, context, .. } =
            self.options.clone();
        let StoredPosition { position, detail, .. } = self.stored.clone();
        let cursors = cursors::load(&self.options.store).await;
        let number = self.number();
        self.source = Some(maker.open(&context, &Resume { position, detail, cursors, number })?);
        let (never, mut backoff) = (AtomicU64::new(0), Backoff::up_to(RETRY_MAX));
        let (mut has_ended, mut retry_at) = (false, None);
        let (waited_us, mut held) = (self.replay.waited_us.clone(), pin!(hold.cancelled()));
        let (mut is_held, mut check) = (hold.is_cancelled(), pin!(sleep(CHECK_EVERY)));
        loop {
            let is_stopped = *stop.borrow() || is_held && self.number() >= self.replay.bound;
            if is_stopped && !self.close() {
                has_ended = true;
                self.ready.take_if(|item| !item.is_only_copy());
            }
            let is_idle = self.done.low() == self.sent();
            if is_stopped && has_ended && is_idle && self.ready.is_none() {
                self.store().await;
                self.release_bound().await;
                return Ok(());
            }
            let one_by_one = self.stored.takeovers > TAKEOVERS_MAX && !is_idle;
            let wants_capacity =
                self.ready.as_ref().is_some_and(|it| !one_by_one || it.is_only_copy());
            let wants_next = self.ready.is_none() && !has_ended && retry_at.is_none();
            let can_store = self.can_store();
            let source = self.source.as_mut().expect("it was opened above");
            tokio::select! {
                // In this order, so that an always-ready source checks for capacity once per
                // message.
                biased;
                () = sleep_until(self.write_at), if can_store => self.store().await,
                () = &mut check => check.as_mut().reset(self.check().await),
                () = &mut held, if !is_held => is_held = true,
                item = counted(async { source.next().await }, &waited_us).inspect(|it| context.startup.record(it)), if wants_next => match item {
                    Ok(item) => {
                        if item.is_none() {
                            self.replay.bound = 0;
                        }
                        (has_ended, self.ready) = (item.is_none(), item);
                        backoff.reset();
                    }
                    Err(failure) if failure.kind == FailureKind::Final => return Err(failure),
                    Err(failure) => {
                        context.problems.note(ProblemKind::Source, format!("the source fails: {failure}"));
                        waited_us.store(0, Ordering::Relaxed);
                        retry_at = Some(Instant::now() + backoff.next_delay());
                    }
                },
                news = counted(flow.root(process, wants_capacity), if wants_capacity { &held_us } else { &never }) => {
                    let Some(news) = news else { return Ok(()) };
                    self.apply_events(news.events);
                    if let Some(item) = self.ready.take_if(|_| news.has_room && wants_capacity) {
                        self.take(item).await;
                    }
                }
                () = async { sleep_until(retry_at.unwrap_or_else(Instant::now)).await }, if retry_at.is_some() => retry_at = None,
                Ok(()) = stop.changed() => {}
            }
        }
    }

    /// Does the periodic work. Returns when it is next due.
    async fn check(&mut self) -> Instant {
        let has_caught_up = self.source.as_ref().and_then(|source| source.has_caught_up());
        let has_caught_up = if self.ready.is_some() { Some(false) } else { has_caught_up };
        let last = (self.origin, self.number());
        self.replay.check(&self.options.store, last, has_caught_up).await;
        if self.write_at.elapsed() >= IDLE_AFTER {
            self.release_bound().await;
        }
        if Instant::now() >= self.sample_at {
            self.sample_at = Instant::now() + SAMPLE_EVERY;
            self.report_lag();
        }
        if self.replay.bound > 0 { Instant::now() + CHECK_EVERY } else { self.sample_at }
    }

    fn report_lag(&mut self) {
        let Some(unread) = self.source.as_mut().and_then(|source| source.unread()) else { return };
        let (low, problems) = (self.done.low(), &self.options.context.problems);
        let (lag, finished) = match unread {
            Lag::Messages(count) => {
                (Lag::Messages(count + self.sent() - low + u64::from(self.ready.is_some())), low)
            }
            Lag::Bytes(bytes) => {
                let finished = self
                    .submitted
                    .get(self.index(low + 1))
                    .map_or(self.bytes, |it| it.bytes_before);
                (
                    Lag::Bytes(
                        bytes + self.bytes - finished
                            + self.ready.as_ref().map_or(0, Item::line_bytes),
                    ),
                    finished,
                )
            }
        };
        problems.set_status("lag", Some(lag.to_string()));
        if let Some(time) = self.trend.add(lag, finished) {
            let text = format!(
                "it is {lag} behind its input, and that has been growing for {} s",
                time.as_secs()
            );
            problems.note(ProblemKind::Lag, text);
        }
    }

    /// Stores a higher bound if the next message would exceed the present one.
    async fn raise_bound(&mut self) {
        self.ahead = self.ahead.max(BOUND_AHEAD_MIN);
        if self.stored.bound <= Some(self.number()) {
            self.write_bound(self.number() + self.ahead).await;
            self.ahead *= 2;
        }
    }

    /// Stores that nothing is in flight, if that is the case.
    async fn release_bound(&mut self) {
        if self.submitted.is_empty()
            && self.stored.bound > Some(self.replay.bound.max(self.number()))
        {
            self.ahead = 0;
            self.write_bound(self.replay.bound).await;
        }
    }

    async fn write_bound(&mut self, bound: u64) {
        // Spilled messages are deleted only with their position.
        let spilled = std::mem::take(&mut self.spilled);
        self.write(StoredPosition { bound: Some(bound), ..self.stored.clone() }).await;
        (self.spilled, self.write_at) = (spilled, self.write_at.max(Instant::now()));
    }

    /// Closes the source once. Returns whether it has more to yield.
    fn close(&mut self) -> bool {
        *self
            .drains
            .get_or_insert_with(|| self.source.as_mut().is_some_and(|source| source.close()))
    }

    async fn take(&mut self, item: Item) {
        let (is_only_copy, bytes) = (item.is_only_copy(), item.line_bytes());
        if matches!(&item, Item::Message { record, .. } if !record.position.is_empty()) {
            self.raise_bound().await;
        }
        match item {
            Item::Message { record, detail, receipt } => {
                let id = self.next_id(&record, &detail);
                let submitted = Submitted {
                    position: record.position.clone(),
                    detail,
                    receipt,
                    ..Submitted::default()
                };
                self.admit(id, record, submitted, is_only_copy).await;
            }
            Item::Rejected { record, detail, why } => {
                let id = self.next_id(&record, &detail);
                let submitted =
                    Submitted { position: record.position.clone(), detail, ..Submitted::default() };
                self.reject(self.excerpt(id, record, &why), submitted).await;
            }
            Item::Progress { position, detail } => {
                self.submit(Vec::new(), Submitted { position, detail, ..Submitted::default() });
            }
            Item::Commit { position, detail } => {
                self.settle().await;
                self.write(StoredPosition {
                    position: Some(position),
                    detail,
                    ..self.stored.clone()
                })
                .await;
            }
            Item::Cursors(changes) => {
                self.settle().await;
                cursors::write(&self.options.store, &changes).await;
            }
            Item::Restart { position, detail } => {
                self.settle().await;
                let mut next =
                    StoredPosition { position: Some(position), detail, ..self.stored.clone() };
                next.renew_ids();
                (next.bound, self.replay.bound) = (Some(0), 0);
                self.write(next).await;
            }
        }
        self.bytes += bytes;
    }

    /// Submits a message, or makes it a dead letter if it is too large, lacks its key field or has an
    /// unconnected port.
    async fn admit(
        &mut self,
        id: MessageId,
        mut record: Record,
        mut submitted: Submitted,
        is_only_copy: bool,
    ) {
        let key = self.options.maker.key_field.as_ref().map(|field| field.key(&record.data));
        if let Some(Ok(key)) = &key {
            record.key = key.clone();
        }
        let port = record.port.as_deref().unwrap_or(PORT);
        let refusal = key
            .and_then(Result::err)
            .or_else(|| self.options.placement.borrow().check_port(port).err());
        let (size, max) = (record.size(), self.options.context.message_bytes_max);
        if size > max {
            let why = format!("it has {size} bytes; the worker's message_bytes_max allows {max}");
            self.reject(self.excerpt(id, record, &why), submitted).await;
        } else if let Some(why) = refusal {
            self.failing = is_only_copy.then(|| (id, record.clone()));
            let message = self.outgoing(id, record).message;
            let letter = PendingDeadLetter { message, why: why.into(), is_excerpt: false };
            self.reject(letter, submitted).await;
            self.failing = None;
        } else {
            submitted.copy = is_only_copy.then(|| Box::new((id, record.clone())));
            let outgoing = self.outgoing(id, record);
            self.submit(vec![outgoing], submitted);
        }
    }

    fn excerpt(&self, id: MessageId, mut record: Record, why: &str) -> PendingDeadLetter {
        record.key.truncate(EXCERPT_BYTES);
        record.data.truncate(EXCERPT_BYTES);
        let message = self.outgoing(id, record).message;
        PendingDeadLetter { message, why: why.into(), is_excerpt: true }
    }

    async fn reject(&mut self, letter: PendingDeadLetter, mut submitted: Submitted) {
        self.options.failed.store(std::slice::from_ref(&letter)).await;
        // The sender may be gone.
        let _ = submitted.receipt.take().map(|receipt| receipt.send(Some(letter.why)));
        self.submit(Vec::new(), submitted);
    }

    /// Returns the number of the last message submitted by any run.
    fn number(&self) -> u64 {
        self.stored.number + self.submitted.len() as u64
    }

    fn next_origin(&self) -> Origin {
        Origin { source: self.origin, number: self.number() + 1, settled: self.stored.number }
    }

    fn next_id(&self, record: &Record, detail: &[u8]) -> MessageId {
        let origin = self.next_origin();
        if self.source.as_ref().is_some_and(|source| source.has_unique_offsets()) {
            return self.stored.id_by_offset(origin.source, &[&record.position, detail].concat());
        }
        let salt = match self.stored.salt {
            _ if record.position.is_empty() => self.run_salt,
            0 => return MessageId::of_origin(origin),
            salt => salt,
        };
        MessageId::salted(salt, origin.number, &record.position).into_stable()
    }

    fn outgoing(&self, id: MessageId, Record { key, data, port, .. }: Record) -> Outgoing {
        let message = Message { id, key, data, origin: self.next_origin(), hops: 1 };
        Outgoing { port: port.unwrap_or_else(|| PORT.into()), message }
    }

    fn submit(&mut self, outgoing: Vec<Outgoing>, submitted: Submitted) {
        self.submitted.push_back(Submitted { bytes_before: self.bytes, ..submitted });
        self.options.flow.with(|flow| flow.hand_in(self.options.process, outgoing));
    }

    /// Returns how many messages this run has submitted.
    fn sent(&self) -> u64 {
        self.written + self.submitted.len() as u64
    }

    /// Returns the index in `submitted` of a message of this run.
    fn index(&self, number: u64) -> usize {
        usize::try_from(number - self.written - 1).expect("it is in memory")
    }

    fn apply_events(&mut self, events: Vec<(u64, RootEvent)>) {
        for (number, event) in events {
            // Failures are dead-lettered where they happen, and a source ignores responses.
            let RootEvent::Finished(failure) = event else { continue };
            let at = self.index(number);
            self.submitted[at].copy = None;
            // The sender may be gone.
            let _ = self.submitted[at].receipt.take().map(|receipt| receipt.send(failure));
            self.done.insert(number);
        }
    }

    /// Waits until everything that was submitted is finished, and stores that.
    async fn settle(&mut self) {
        while self.done.low() < self.sent() {
            let news = self.options.flow.root(self.options.process, false).await;
            // The process has stopped and this task will be cancelled. The offset must not advance.
            let Some(news) = news else { return std::future::pending().await };
            self.apply_events(news.events);
        }
        self.store().await;
    }

    /// Spilled messages are deleted together, so none is settled before all are finished.
    fn can_store(&self) -> bool {
        self.written < self.done.low() && self.replayed <= self.done.low()
    }

    /// Commits the offset up to which all messages are finished.
    async fn store(&mut self) {
        if !self.can_store() {
            return;
        }
        self.write_at = Instant::now() + STORE_EVERY;
        let (low, last) = (self.done.low(), self.index(self.done.low()));
        let Submitted { position, detail, .. } = &self.submitted[last];
        let (position, detail) = (Some(position.clone()), detail.clone());
        let (number, salt) = (self.stored.number + low - self.written, self.stored.salt);
        if self.ahead > 0 {
            // Enough for the time until the next write.
            self.ahead = (2 * (low - self.written)).max(BOUND_AHEAD_MIN);
        }
        let bound = Some(self.replay.bound.max(if self.ahead > 0 {
            self.number() + self.ahead
        } else {
            0
        }));
        self.write(StoredPosition { number, takeovers: 0, position, salt, detail, bound }).await;
        self.submitted.drain(..=last);
        self.written = low;
    }

    async fn write(&mut self, next: StoredPosition) {
        // Only a stored position lets processes delete their deduplication records.
        let (store, spilled) = (&self.options.store.with_reserve(true), &self.spilled);
        let mut backoff = Backoff::up_to(RETRY_MAX);
        // Without it, the next takeover would replay everything. An operator can raise the limit.
        while let Err(error) =
            store.write("its offset", |it| spilled.delete(next.put(store, it))).await
        {
            store.problems.note(ProblemKind::Source, format!("cannot store its offset: {error}"));
            backoff.wait().await;
        }
        (self.stored, self.spilled) = (next, Spilled::default());
    }

    /// Saves the unfinished messages that the source cannot replay.
    async fn spill(mut self) {
        if let Some(failing) = self.failing.take() {
            let copy = Some(Box::new(failing));
            self.submitted.push_back(Submitted { copy, ..Submitted::default() });
        }
        let mut rest = Vec::from_iter(self.ready.take());
        if let (true, Some(mut source)) = (self.close(), self.source.take()) {
            let deadline = Instant::now() + CLOSE_MAX;
            while Instant::now() < deadline
                && let Ok(Ok(Some(item))) = tokio::time::timeout_at(deadline, source.next()).await
            {
                rest.push(item);
            }
        }
        for item in rest.into_iter().filter(Item::is_only_copy) {
            if let Item::Message { record, .. } = item {
                let copy = Some(Box::new((self.next_id(&record, &[]), record)));
                self.submitted.push_back(Submitted { copy, ..Submitted::default() });
            }
        }
        let messages: Vec<_> =
            self.submitted.into_iter().filter_map(|it| Some(*it.copy?)).collect();
        let count = messages.len();
        if count == 0 && self.replayed <= self.written {
            return;
        }

        let store = ProcessStore { fence: Fence::Session, ..self.options.store };
        let why = match timeout(SPILL_MAX, Spilled::add(&store, messages, self.options.placement))
            .await
        {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        let ProcessName { network, process } = &store.name;
        tracing::error!(%network, %process, count, why, "cannot save unfinished messages; they may be lost");
    }
}
