//! The JetStream source: a task reads the stream a little ahead, and reconnects after a fault.
//!
//! Invariant: every message after the cursor is yielded in order, or reported as skipped.

use std::{sync::Arc, time::Duration};

use async_nats::datetime;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use quorate_http::Secret;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    ReadOptions, StartOption, Subjects,
    broker::{Broker, BrokerOptions, NAME_RULE, is_name},
    connection::{Connection, LOST},
    consumer::Consumer,
    cursor::{Cursor, Start},
    envelope::envelope,
    key_header,
    stream::{Stored, Stream, nanos},
};
use crate::{
    problems::ProblemKind,
    process::{Failure, ProcessContext},
    source::{AnySource, Item, Lag, Record, SourceMaker},
};

/// How many messages wait between the task and the source, besides those of one pull request.
const AHEAD_MAX: usize = 32;
/// How long deleting the consumer may delay a stop.
const DELETE_TIMEOUT: Duration = Duration::from_millis(500);
/// A reader that backpressure has delayed for longer than this no longer counts as caught up.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// How often the end of the stream is looked up, for the lag.
const END_EVERY: Duration = Duration::from_secs(2);

struct Settings {
    broker: Arc<Broker>,
    stream: String,
    /// Subject filters. Empty means all subjects.
    filters: Vec<String>,
    begin: Begin,
    has_envelope: bool,
}

/// Where a source without a stored offset begins.
#[derive(Debug, Clone, Copy)]
enum Begin {
    At(Start),
    AfterLast,
}

/// The stream status that a reader shares with its source.
#[derive(Debug, Default)]
struct Seen {
    /// The stream's last sequence number.
    last: Option<u64>,
    has_caught_up: bool,
}

/// An item from the reader task. After an error, the task sends nothing more.
type Read = Result<(Cursor, Item), String>;

/// `source = { nats = URLS, stream = STREAM, subject = FILTERS, start = START, envelope = BOOL }`
pub(crate) fn source(
    urls: &Secret,
    broker: BrokerOptions,
    stream: String,
    options: ReadOptions,
) -> Result<SourceMaker, String> {
    if !is_name(&stream) {
        return Err(format!("stream: {NAME_RULE}"));
    }
    let (filters, begin) = (filters(options.subject)?, begin(options.start)?);
    let (broker, has_envelope) =
        (Arc::new(Broker::new(urls, broker)?), options.envelope == Some(true));
    let settings = Arc::new(Settings { broker, stream, filters, begin, has_envelope });
    Ok(SourceMaker::of_items(move |context, resume| {
        let cursor = Cursor::of(resume, &settings.stream).map_err(Failure::retry)?;
        let is_new = cursor.is_none() && resume.position.as_deref().is_none_or(|it| it != b"0");
        let (settings, context, seen) = (settings.clone(), context.clone(), Arc::default());
        Ok(Box::new(NatsSource { settings, context, cursor, is_new, seen, reads: None }))
    }))
}

fn filters(subjects: Option<Subjects>) -> Result<Vec<String>, String> {
    let is_filter = |it: &String| {
        let mut tokens = it.strip_suffix(".>").unwrap_or(it).split('.');
        it == ">" || tokens.all(|token| token == "*" || is_name(token))
    };
    let filters = match subjects {
        None => return Ok(Vec::new()),
        Some(Subjects::One(one)) => vec![one],
        Some(Subjects::Several(all)) => all,
    };
    if filters.is_empty() || !filters.iter().all(is_filter) {
        return Err("subject: must be one subject, such as orders.eu, orders.* or orders.>, or a list of them".into());
    }
    Ok(if filters.iter().any(|it| it == ">") { Vec::new() } else { filters })
}

fn begin(start: Option<StartOption>) -> Result<Begin, String> {
    let text = match start {
        None | Some(StartOption::Sequence(0 | 1)) => return Ok(Begin::At(Start::Beginning)),
        Some(StartOption::Sequence(first)) => {
            return Ok(Begin::At(Start::AfterSequence(first - 1)));
        }
        Some(StartOption::Text(text)) => text,
        Some(StartOption::Time(time)) => time.to_string(),
    };
    Ok(match text.as_str() {
        "first" => Begin::At(Start::Beginning),
        "new" => Begin::AfterLast,
        time => {
            let rule = r#"start: must be "first", "new", a sequence number, or a time such as "2026-01-31T08:00:00Z""#;
            let time = datetime::parse_rfc3339(time).map_err(|_| rule)?;
            Begin::At(Start::AfterTime(nanos(time).saturating_sub(1)))
        }
    })
}

struct NatsSource {
    settings: Arc<Settings>,
    context: ProcessContext,
    /// The cursor of the last yielded item.
    cursor: Option<Cursor>,
    /// Whether the start offset has yet to be stored.
    is_new: bool,
    seen: Arc<Mutex<Seen>>,
    reads: Option<mpsc::Receiver<Read>>,
}

impl NatsSource {
    async fn read(&mut self) -> Result<Option<Item>, Failure> {
        let reads = self.reads.get_or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(AHEAD_MAX);
            let (settings, context) = (self.settings.clone(), self.context.clone());
            let reader = Reader {
                settings,
                context,
                cursor: self.cursor,
                is_new: self.is_new,
                seen: self.seen.clone(),
                sender,
                faults: 0,
                was_disconnected: false,
            };
            self.context.tasks.spawn(reader.run());
            receiver
        });
        match reads.recv().await.unwrap_or_else(|| Err("its reader panicked".into())) {
            Ok((cursor, item)) => {
                (self.cursor, self.is_new) = (Some(cursor).filter(|it| it.sequence > 0), false);
                Ok(Some(item))
            }
            Err(why) => {
                self.reads = None;
                Err(Failure::retry(format!("NATS stream {}: {why}", self.settings.stream)))
            }
        }
    }
}

impl AnySource for NatsSource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>> {
        self.read().boxed()
    }

    fn has_unique_offsets(&self) -> bool {
        true
    }

    fn has_caught_up(&self) -> Option<bool> {
        Some(
            self.seen.lock().has_caught_up
                && self.reads.as_ref().is_some_and(mpsc::Receiver::is_empty),
        )
    }

    fn unread(&mut self) -> Option<Lag> {
        let read = self.cursor.map(|it| it.sequence);
        let unread = self.seen.lock().last?.saturating_sub(read.unwrap_or(u64::MAX));
        Some(Lag::Messages(unread))
    }
}

/// The background task that reads the stream for a source.
struct Reader {
    settings: Arc<Settings>,
    context: ProcessContext,
    cursor: Option<Cursor>,
    is_new: bool,
    seen: Arc<Mutex<Seen>>,
    sender: mpsc::Sender<Read>,
    /// How many connections failed since the last progress.
    faults: u32,
    /// Whether the last connection failed because it was lost.
    was_disconnected: bool,
}

impl Reader {
    /// Reads until the source is dropped, or two connections in a row have failed. One fault is routine: a server restarted,
    /// or deleted the consumer during backpressure.
    async fn run(mut self) {
        let (Settings { broker, stream, .. }, sender) =
            (&*self.settings.clone(), self.sender.clone());
        let why = loop {
            let opened = tokio::select! {
                opened = Connection::open(broker, &self.context.name) => opened,
                () = sender.closed() => return,
            };
            let stream = match opened {
                Ok(connection) => Stream::new(connection, stream, broker.options.domain.as_deref()),
                Err(why) => break why,
            };
            let consumer = format!("quorate-{:016x}", rand::random::<u64>());
            let seen = self.seen.clone();
            let fault = tokio::select! {
                never = follow_end(&stream, &seen) => never,
                Err(why) = self.read(&stream, &consumer) => Some(why),
                () = sender.closed() => None,
            };
            let _ = timeout(DELETE_TIMEOUT, Consumer::delete(&stream, &consumer)).await;
            let Some(why) = fault else { return };
            (self.faults, self.was_disconnected) = (self.faults + 1, why == LOST);
            if self.faults > 1 {
                break why;
            }
            tracing::info!(stream = stream.name, why, "reconnecting to NATS");
        };
        // The source may be gone.
        let _ = sender.send(Err(why)).await;
    }

    async fn read(&mut self, stream: &Stream, name: &str) -> Result<(), String> {
        if self.is_new {
            self.begin(stream, name).await?;
        }
        let (mut consumer, mut scanned) = self.resume(stream, name).await?;
        let (mut was_waiting, mut is_overdue) = (false, false);
        loop {
            consumer.pull().await?;
            let (mut first_gap, mut delay) = (None, Duration::ZERO);
            while let Some(message) = consumer.next().await? {
                let sequence = message.cursor.sequence;
                if sequence <= scanned {
                    continue;
                } else if sequence > scanned + 1 && self.settings.filters.is_empty() {
                    self.report_deleted(scanned, sequence);
                } else if sequence > scanned + 1 {
                    first_gap.get_or_insert(scanned);
                }
                let began = Instant::now();
                self.send_message(message).await;
                (scanned, delay) = (sequence, delay + began.elapsed());
            }
            // With a filter, gaps are normal, and a consumer that was waiting has seen all that is in them.
            let may_have_missed = !was_waiting || self.settings.filters.is_empty();
            if let Some(gap) = first_gap.or(consumer.is_idle().then_some(scanned))
                && may_have_missed
                && let first = stream.extent().await?.first.sequence
                && first > gap + 1
            {
                self.report_deleted(gap, first);
            }
            let was_overdue = std::mem::take(&mut is_overdue);
            if consumer.is_idle() {
                is_overdue = !self.pass_over_the_rest(stream, &mut scanned).await?;
                if is_overdue && was_overdue {
                    return Err("the consumer has stopped delivering".into());
                }
                self.faults = 0;
            }
            self.seen.lock().has_caught_up |= consumer.is_caught_up;
            was_waiting = consumer.is_caught_up && delay < DELAY_MAX;
        }
    }

    /// Turns the option `start` into a stored offset, so that a restart skips nothing.
    async fn begin(&mut self, stream: &Stream, name: &str) -> Result<(), String> {
        let last = stream.extent().await?.last_sequence;
        let sequence = match self.settings.begin {
            Begin::At(Start::Beginning) => return Ok(()),
            Begin::AfterLast => last,
            Begin::At(Start::AfterSequence(sequence)) if sequence > last => {
                return Err(format!("start = {} is beyond its last message, {last}", sequence + 1));
            }
            Begin::At(Start::AfterSequence(sequence)) => sequence,
            Begin::At(time) => {
                let name = format!("{name}-start");
                let starts_after = Consumer::create(stream, &name, &[], time).await?.starts_after;
                Consumer::delete(stream, &name).await;
                starts_after
            }
        };
        let time = if sequence > 0 { stream.time_of(sequence).await? } else { None };
        let cursor = Cursor { sequence, time: time.unwrap_or(0) };
        let (position, detail) = cursor.stored(&self.settings.stream);
        self.send(cursor, Item::Commit { position, detail }).await;
        Ok(())
    }

    /// Creates the consumer, and returns it with the sequence number after which it reads.
    async fn resume<'a>(
        &mut self,
        stream: &'a Stream,
        name: &'a str,
    ) -> Result<(Consumer<'a>, u64), String> {
        let settings = self.settings.clone();
        let (filter, start) = (&settings.filters, self.start(stream).await?);
        let consumer = Consumer::create(stream, name, filter, start).await?;
        // A consumer dies with its stream, so this check stays valid for as long as it delivers.
        if self.start(stream).await? != start {
            return Err("it changed while the source was connecting".into());
        }
        let mut scanned = match start {
            Start::AfterSequence(sequence) => sequence,
            _ => consumer.starts_after,
        };
        if let Some(Cursor { sequence, .. }) =
            self.cursor.filter(|it| start != Start::AfterSequence(it.sequence))
        {
            self.report(format!(
                "it was recreated or lost messages since sequence {sequence} was read; unread messages of \
                 the old stream are lost, and reading continues at sequence {}",
                scanned + 1
            ));
        }
        // A message with malformed headers breaks the client library's connection, unless it is fetched like this.
        if self.was_disconnected
            && let Some(message) = stream.next_after(scanned, filter).await?
            && message.cursor.sequence > scanned
        {
            let first = stream.extent().await?.first.sequence;
            let kept_from = if filter.is_empty() { message.cursor.sequence } else { first };
            if kept_from > scanned + 1 {
                self.report_deleted(scanned, kept_from);
            }
            scanned = message.cursor.sequence;
            self.send_message(message).await;
        }
        Ok((consumer, scanned))
    }

    async fn start(&self, stream: &Stream) -> Result<Start, String> {
        let extent = stream.extent().await?;
        let Some(cursor) = self.cursor else { return Ok(Start::Beginning) };
        cursor.start(extent, stream.time_of(cursor.sequence).await?)
    }

    /// Moves the offset to the end of the stream, so that the expiry of filtered-out messages is
    /// not mistaken for a loss. Returns false if a message is waiting to be read.
    async fn pass_over_the_rest(
        &mut self,
        stream: &Stream,
        scanned: &mut u64,
    ) -> Result<bool, String> {
        let sequence = stream.extent().await?.last_sequence;
        if sequence <= *scanned {
            return Ok(true);
        } else if stream.next_after(*scanned, &self.settings.filters).await?.is_some() {
            return Ok(false);
        }
        let time = stream.time_of(sequence).await?.or(self.cursor.map(|it| it.time));
        // An offset without a timestamp would not show that the stream was recreated.
        if let Some(cursor) = time.filter(|it| *it > 0).map(|time| Cursor { sequence, time }) {
            let (position, detail) = cursor.stored(&self.settings.stream);
            self.send(cursor, Item::Progress { position, detail }).await;
        }
        *scanned = sequence;
        Ok(true)
    }

    async fn send_message(&mut self, message: Stored) {
        let key = message.headers.as_ref().map(key_header::get).unwrap_or_default();
        let cursor = message.cursor;
        let data = if self.settings.has_envelope { envelope(&message) } else { message.data };
        let (position, detail) = cursor.stored(&self.settings.stream);
        let record = Record::new(data).key(key).position(position);
        self.send(cursor, Item::Message { record, detail, receipt: None }).await;
    }

    async fn send(&mut self, cursor: Cursor, item: Item) {
        (self.cursor, self.is_new, self.faults) =
            (Some(cursor).filter(|it| it.sequence > 0), false, 0);
        // If the source is gone, this task is about to end.
        let _ = self.sender.send(Ok((cursor, item))).await;
    }

    /// Reports the messages strictly between two sequence numbers as lost.
    fn report_deleted(&self, after: u64, before: u64) {
        let (first, last) = (after + 1, before - 1);
        let filters = Some(&self.settings.filters).filter(|it| !it.is_empty());
        let doubt = filters.map(|it| format!("; some may have matched {}", it.join(" or ")));
        self.report(format!(
            "messages {first} to {last} expired or were deleted before they were read{}",
            doubt.unwrap_or_default()
        ));
    }

    fn report(&self, text: String) {
        let text = format!("NATS stream {}: {text}", self.settings.stream);
        self.context.problems.note(ProblemKind::Input, text);
    }
}

/// Keeps the stream's last sequence number current, also while backpressure holds up the reader. Never returns.
async fn follow_end<T>(stream: &Stream, seen: &Mutex<Seen>) -> T {
    loop {
        // The reader hits the same faults, and reports them.
        let extent = stream.extent().await.ok();
        seen.lock().last = extent.map(|it| it.last_sequence);
        sleep(END_EVERY).await;
    }
}
