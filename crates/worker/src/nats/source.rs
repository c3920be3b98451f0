//! The JetStream source: a task reads the stream a little ahead, and reconnects after a fault.
//!
//! Invariant: every message after the cursor is yielded in order, or reported as skipped.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_http::Secret;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use super::{
    broker::{Broker, BrokerOptions, NAME_RULE, is_name},
    connection::{Connection, LOST},
    consumer::Consumer,
    cursor::{Cursor, Start},
    stream::{Stored, Stream},
};
use crate::{
    problems::ProblemKind,
    process::{Failure, ProcessContext},
    source::{AnySource, Item, Record, SourceMaker},
};

/// How many messages wait between the task and the source, besides those of one pull request.
const AHEAD_MAX: usize = 32;
/// How long deleting the consumer may delay a stop.
const DELETE_TIMEOUT: Duration = Duration::from_millis(500);
/// A reader that backpressure has delayed for longer is not caught up any more.
const DELAY_MAX: Duration = Duration::from_secs(1);

struct Settings {
    broker: Arc<Broker>,
    stream: String,
    filter: Option<String>,
}

/// An error is the last thing that a task sends.
type Read = Result<(Cursor, Item), String>;

/// `source = { nats = URLS, stream = STREAM, subject = FILTER }`
pub(crate) fn source(
    urls: &Secret,
    options: BrokerOptions,
    stream: String,
    filter: Option<String>,
) -> Result<SourceMaker, String> {
    let is_filter = |it: &str| {
        let mut tokens = it.strip_suffix(".>").unwrap_or(it).split('.');
        it == ">" || tokens.all(|token| token == "*" || is_name(token))
    };
    if !is_name(&stream) {
        return Err(format!("stream: {NAME_RULE}"));
    } else if filter.as_deref().is_some_and(|it| !is_filter(it)) {
        return Err("subject: must be one subject, such as orders.eu, orders.* or orders.>".into());
    }
    let (broker, filter) = (Arc::new(Broker::new(urls, options)?), filter.filter(|it| it != ">"));
    let settings = Arc::new(Settings { broker, stream, filter });
    Ok(SourceMaker::of_items(move |context, resume| {
        let cursor = Cursor::of(resume, &settings.stream).map_err(Failure::retry)?;
        let (settings, context) = (settings.clone(), context.clone());
        Ok(Box::new(NatsSource { settings, context, cursor, reads: None }))
    }))
}

struct NatsSource {
    settings: Arc<Settings>,
    context: ProcessContext,
    /// Of the last item that was yielded.
    cursor: Option<Cursor>,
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
                sender,
                faults: 0,
                was_disconnected: false,
            };
            self.context.tasks.spawn(reader.run());
            receiver
        });
        match reads.recv().await.unwrap_or_else(|| Err("its reader panicked".into())) {
            Ok((cursor, item)) => {
                self.cursor = Some(cursor);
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
}

/// The task of a source.
struct Reader {
    settings: Arc<Settings>,
    context: ProcessContext,
    cursor: Option<Cursor>,
    sender: mpsc::Sender<Read>,
    /// How many connections failed since the last progress.
    faults: u32,
    /// Whether the last one failed because it was lost.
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
            let fault = tokio::select! {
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
        let (mut consumer, mut scanned) = self.resume(stream, name).await?;
        let (mut was_waiting, mut is_overdue) = (false, false);
        loop {
            consumer.pull().await?;
            let (mut first_gap, mut delay) = (None, Duration::ZERO);
            while let Some(message) = consumer.next().await? {
                let sequence = message.cursor.sequence;
                if sequence <= scanned {
                    continue;
                } else if sequence > scanned + 1 && self.settings.filter.is_none() {
                    self.report_deleted(scanned, sequence);
                } else if sequence > scanned + 1 {
                    first_gap.get_or_insert(scanned);
                }
                let began = Instant::now();
                self.send_message(message).await;
                (scanned, delay) = (sequence, delay + began.elapsed());
            }
            // With a filter, gaps are normal, and a consumer that was waiting has seen all that is in them.
            let may_have_missed = !was_waiting || self.settings.filter.is_none();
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
            was_waiting = consumer.is_caught_up && delay < DELAY_MAX;
        }
    }

    /// Creates the consumer, and returns it with the sequence number after which it reads.
    async fn resume<'a>(
        &mut self,
        stream: &'a Stream,
        name: &'a str,
    ) -> Result<(Consumer<'a>, u64), String> {
        let filter = self.settings.filter.clone();
        let (filter, start) = (filter.as_deref(), self.start(stream).await?);
        let consumer = Consumer::create(stream, name, filter, start).await?;
        // A consumer ends with its stream, so what holds now holds as long as it delivers.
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
            let kept_from = if filter.is_some() { first } else { message.cursor.sequence };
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

    /// Moves the offset to the end of the stream, so that the expiry of messages which the filter excludes is not taken for a
    /// loss. False: a message is waiting to be read.
    async fn pass_over_the_rest(
        &mut self,
        stream: &Stream,
        scanned: &mut u64,
    ) -> Result<bool, String> {
        let sequence = stream.extent().await?.last_sequence;
        if sequence <= *scanned {
            return Ok(true);
        } else if stream.next_after(*scanned, self.settings.filter.as_deref()).await?.is_some() {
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

    async fn send_message(&mut self, Stored { cursor, key, data }: Stored) {
        let (position, detail) = cursor.stored(&self.settings.stream);
        let record = Record::new(data).key(key).position(position);
        self.send(cursor, Item::Message { record, detail, receipt: None }).await;
    }

    async fn send(&mut self, cursor: Cursor, item: Item) {
        (self.cursor, self.faults) = (Some(cursor), 0);
        // If the source is gone, this task is about to end.
        let _ = self.sender.send(Ok((cursor, item))).await;
    }

    /// Reports the messages between two sequence numbers.
    fn report_deleted(&self, after: u64, before: u64) {
        let (first, last) = (after + 1, before - 1);
        let doubt = self.settings.filter.as_ref().map(|it| format!("; some may have matched {it}"));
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
