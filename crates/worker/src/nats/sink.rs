//! The JetStream sink: publishes a batch, and waits for the stream's acknowledgements.
//!
//! Invariant: a message is published only when the previous one with its key is acknowledged. A server can reject a message
//! and accept the next, so the order on one connection is not enough. Different keys are in flight concurrently.
//!
//! Clustered servers from 2.10.14 to 2.10.29 remember the id of a message before they store it,
//! even if they then reject it. They acknowledge its retry as a duplicate with sequence 0, and
//! store nothing. Such an id is replaced by the next of a fixed series, so that a redelivery
//! reaches the id that was stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_nats::{
    HeaderMap, HeaderName, HeaderValue,
    header::NATS_MESSAGE_ID,
    jetstream::{ErrorCode, publish::PublishAck, response::Response},
};
use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use quorate_http::Secret;
use tokio::{sync::Semaphore, time::Instant};

use super::{
    broker::{Broker, BrokerOptions, is_name},
    connection::{Connection, TIMEOUT},
    key_header,
};
use crate::{
    flow::ProcessName,
    message::{Message, MessageId},
    process::{BatchOptions, BatchProcess, Failure, FailureKind, Output, ProcessMaker},
};

/// A batch is what arrived while the previous one was being published.
const BATCH: BatchOptions = BatchOptions { messages_max: 1024, wait: Duration::ZERO };
/// Bounds what is queued behind a request, whose timeout is running.
const IN_FLIGHT_BYTES_MAX: u32 = 4 << 20;
const TOO_LARGE: [ErrorCode; 2] =
    [ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM, ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM];

/// `sink = { nats = URLS, subject = SUBJECT }`
pub(crate) fn sink(
    urls: &Secret,
    options: BrokerOptions,
    subject: String,
) -> Result<ProcessMaker, String> {
    if !subject.split('.').all(is_name) {
        return Err("subject: must be a subject without wildcards, such as orders.scored".into());
    }
    let broker = Arc::new(Broker::new(urls, options)?);
    Ok(ProcessMaker::of_batches_in_context(BATCH, move |context| NatsSink {
        broker: broker.clone(),
        subject: subject.clone(),
        name: context.name.clone(),
        connection: None,
        acknowledged: BTreeSet::new(),
        attempts: Mutex::default(),
    }))
}

struct NatsSink {
    broker: Arc<Broker>,
    subject: String,
    name: ProcessName,
    connection: Option<Connection>,
    /// The messages of a failed batch that the stream has stored. The batch's retries may outlast
    /// the stream's duplicate window.
    acknowledged: BTreeSet<MessageId>,
    attempts: Mutex<BTreeMap<MessageId, Attempts>>,
}

/// The retry state of a message whose publication has failed.
#[derive(Debug, Clone, Copy, Default)]
struct Attempts {
    /// How many of the message's ids the server remembers without having stored it.
    spent_ids: u32,
    /// The time after which no earlier attempt can still be stored. `None` if not known yet.
    settled_at: Option<Instant>,
}

impl BatchProcess for NatsSink {
    async fn handle(&mut self, messages: &[&Message], _: &mut Output) -> Result<(), Failure> {
        let connection = match self.connection.take().filter(|it| !it.is_broken()) {
            Some(connection) => connection,
            None => Connection::open(&self.broker, &self.name).await.map_err(Failure::retry)?,
        };
        let unsent = messages.iter().copied().filter(|it| !self.acknowledged.contains(&it.id));
        let publisher = Publisher {
            connection: &connection,
            subject: &self.subject,
            attempts: &self.attempts,
            capacity: Semaphore::new(IN_FLIGHT_BYTES_MAX as usize),
        };
        let (stored, failure) = publisher.publish_all(sequences(unsent)).await;
        if failure.as_ref().is_none_or(|it| it.kind == FailureKind::Final) {
            self.connection = Some(connection);
        }
        if let Some(failure) = failure {
            self.acknowledged.extend(stored);
            return Err(failure);
        }
        for message in messages {
            self.acknowledged.remove(&message.id);
        }
        Ok(())
    }
}

/// Splits a batch into the messages of each key. Those without a key are independent.
fn sequences<'a>(messages: impl Iterator<Item = &'a Message>) -> Vec<Vec<&'a Message>> {
    let (mut sequences, mut places) = (Vec::new(), BTreeMap::new());
    for message in messages {
        let new = sequences.len();
        let at =
            if message.key.is_empty() { new } else { *places.entry(&message.key).or_insert(new) };
        if at == new {
            sequences.push(Vec::new());
        }
        sequences[at].push(message);
    }
    sequences
}

struct Publisher<'a> {
    connection: &'a Connection,
    subject: &'a str,
    attempts: &'a Mutex<BTreeMap<MessageId, Attempts>>,
    capacity: Semaphore,
}

impl Publisher<'_> {
    /// Returns the messages that are stored, and why the others are not.
    async fn publish_all(
        &self,
        sequences: Vec<Vec<&Message>>,
    ) -> (Vec<MessageId>, Option<Failure>) {
        let mut running = FuturesUnordered::new();
        for sequence in sequences {
            running.push(self.publish_in_order(sequence));
        }
        let (mut stored, mut first_failure) = (Vec::new(), None);
        while let Some((ids, result)) = running.next().await {
            stored.extend(ids);
            if let Err(failure) = result {
                // Send nothing more, but still collect the outstanding responses.
                self.capacity.close();
                first_failure.get_or_insert(failure);
            }
        }
        (stored, first_failure)
    }

    async fn publish_in_order(
        &self,
        messages: Vec<&Message>,
    ) -> (Vec<MessageId>, Result<(), Failure>) {
        let mut stored = Vec::new();
        for message in messages {
            let bytes = u32::try_from(message.size()).unwrap_or(u32::MAX).min(IN_FLIGHT_BYTES_MAX);
            let Ok(_permit) = self.capacity.acquire_many(bytes).await else { break };
            if let Err(failure) = self.publish(message).await {
                return (stored, Err(failure));
            }
            stored.push(message.id);
        }
        (stored, Ok(()))
    }

    async fn publish(&self, message: &Message) -> Result<(), Failure> {
        let mut attempts = self.attempts.lock().remove(&message.id).unwrap_or_default();
        let failure = loop {
            match self.attempt(message, &mut attempts).await {
                Ok(true) => return Ok(()),
                // Sequence 0 is also the response while an earlier attempt is being replicated.
                Ok(false)
                    if Instant::now()
                        < *attempts.settled_at.get_or_insert(Instant::now() + TIMEOUT) =>
                {
                    break Failure::retry(
                        self.explain("the server has not stored an earlier attempt"),
                    );
                }
                Ok(false) => attempts.spent_ids += 1,
                Err(failure) => break failure,
            }
        };
        if failure.kind != FailureKind::Final {
            self.attempts.lock().insert(message.id, attempts);
        }
        Err(failure)
    }

    fn explain(&self, why: &str) -> String {
        format!("cannot publish to NATS subject {}: {why}", self.subject)
    }

    /// Publishes once. Returns false if the server knows the id but has not stored the message.
    async fn attempt(&self, message: &Message, attempts: &mut Attempts) -> Result<bool, Failure> {
        let Self { connection, subject, .. } = self;
        let explain = |why: &str| self.explain(why);
        let mut headers = HeaderMap::new();
        // A stream deduplicates across its subjects, and a broadcast gives two sinks the same message.
        let id = match attempts.spent_ids {
            0 => format!("{}:{subject}", message.id),
            spent => format!("{}-{spent}:{subject}", message.id),
        };
        headers.insert(NATS_MESSAGE_ID, id);
        key_header::insert(&mut headers, &message.key);
        let (bytes, max) =
            (wire_size(&headers) + message.data.len(), connection.client.max_payload());
        if bytes > max {
            let why =
                format!("it has {bytes} bytes with headers; the server's max_payload is {max}");
            return Err(Failure::refuse(explain(&why)));
        }
        let response = connection.request((*subject).into(), Some(headers), message.data.clone());
        let why = match response.await {
            Ok(Some(Response::Ok(PublishAck { sequence, duplicate, .. }))) => {
                return Ok(sequence > 0 || !duplicate);
            }
            Ok(Some(Response::Err { error })) if TOO_LARGE.contains(&error.kind()) => {
                return Err(Failure::refuse(explain(&error.to_string())));
            }
            Ok(Some(Response::Err { error })) => {
                attempts.settled_at = Some(Instant::now());
                error.to_string()
            }
            Ok(None) => "no stream is available for this subject".into(),
            Err(why) => {
                attempts.settled_at = None;
                why
            }
        };
        Err(Failure::retry(explain(&why)))
    }
}

fn wire_size(headers: &HeaderMap) -> usize {
    let line = |(name, values): (&HeaderName, &Vec<HeaderValue>)| {
        AsRef::<str>::as_ref(name).len() + values[0].as_str().len() + ": \r\n".len()
    };
    "NATS/1.0\r\n\r\n".len() + headers.iter().map(line).sum::<usize>()
}
