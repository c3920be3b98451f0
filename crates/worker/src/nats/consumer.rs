//! An ephemeral pull consumer without acknowledgements: the offset is in Quorate's store, not on the server.
//!
//! Invariants: messages are yielded in stream order, and one that is lost in transit is an error.
//! At most one bounded pull request is outstanding, and the next is sent only after its messages
//! have been taken.

use std::time::Duration;

use async_nats::{
    Message, StatusCode, Subscriber, datetime,
    jetstream::consumer::{AckPolicy, Config, DeliverPolicy},
};
use futures::StreamExt as _;
use serde_json::{Value, json};

use super::{
    connection::{LOST, TIMEOUT},
    cursor::{Cursor, Start},
    stream::{Stored, Stream},
};

const PULL_MESSAGES_MAX: usize = 4096;
const PULL_BYTES_MAX: usize = 8 << 20;
/// How long a pull request waits for messages. Its expiry is the consumer's heartbeat.
const PULL_WAIT: Duration = Duration::from_secs(2);
/// The inactivity after which the server deletes the consumer, such as when its worker was killed
/// or is blocked by backpressure.
const INACTIVE_MAX: Duration = Duration::from_secs(30);

/// A pull consumer of one stream.
pub(super) struct Consumer<'a> {
    stream: &'a Stream,
    name: &'a str,
    inbox: String,
    messages: Subscriber,
    /// The sequence number before the first one that the consumer may deliver.
    pub(super) starts_after: u64,
    /// How many messages the consumer has delivered.
    delivered: u64,
    /// Whether no message was waiting behind the last one.
    pub(super) is_caught_up: bool,
    pull: Pull,
}

/// The latest pull request.
#[derive(Default)]
struct Pull {
    /// The subject of its status messages.
    reply: String,
    number: u64,
    messages_left: usize,
    bytes_left: usize,
    /// Whether the request ended because the next message exceeds a whole request's byte limit.
    is_blocked: bool,
}

impl<'a> Consumer<'a> {
    pub(super) async fn create(
        stream: &'a Stream,
        name: &'a str,
        filters: &[String],
        start: Start,
    ) -> Result<Self, String> {
        let deliver_policy = match start {
            Start::Beginning => DeliverPolicy::All,
            Start::AfterSequence(it) => DeliverPolicy::ByStartSequence { start_sequence: it + 1 },
            Start::AfterTime(it) => DeliverPolicy::ByStartTime {
                start_time: datetime::from_nanos(i128::from(it) + 1)
                    .map_err(|it| it.to_string())?,
            },
        };
        let (filter, several) = match filters {
            [one] => (Some(one), &[][..]),
            _ => (None, filters),
        };
        let config = Config {
            name: Some(name.into()),
            deliver_policy,
            ack_policy: AckPolicy::None,
            filter_subject: filter.cloned().unwrap_or_default(),
            filter_subjects: several.to_vec(),
            inactive_threshold: INACTIVE_MAX,
            num_replicas: 1,
            memory_storage: true,
            ..Config::default()
        };
        let rest = filter.map_or(format!(".{name}"), |filter| format!(".{name}.{filter}"));
        let request = json!({ "stream_name": stream.name, "config": config });
        let info = stream.call::<Value>(stream.subject("CONSUMER.CREATE", &rest), &request).await?;
        if !several.is_empty()
            && !info.as_ref().is_some_and(|it| it["config"]["filter_subjects"].is_array())
        {
            return Err("several subjects need a server of version 2.10 or later".into());
        }
        let starts_after = info.and_then(|it| it["delivered"]["stream_seq"].as_u64()).unwrap_or(0);
        let client = &stream.connection.client;
        let inbox = client.new_inbox();
        let messages = client.subscribe(format!("{inbox}.*")).await.map_err(|it| it.to_string())?;
        let (delivered, is_caught_up, pull) = (0, false, Pull::default());
        Ok(Self { stream, name, inbox, messages, starts_after, delivered, is_caught_up, pull })
    }

    /// Deletes a consumer, best effort: the server also deletes inactive ones.
    pub(super) async fn delete(stream: &Stream, name: &str) {
        let subject = stream.subject("CONSUMER.DELETE", &format!(".{name}"));
        let _ = stream.connection.request::<Value>(subject, None, "".into()).await;
    }

    /// Sends the next pull request.
    pub(super) async fn pull(&mut self) -> Result<(), String> {
        // 0 is no limit.
        let (batch, bytes) =
            if self.pull.is_blocked { (1, 0) } else { (PULL_MESSAGES_MAX, PULL_BYTES_MAX) };
        let number = self.pull.number + 1;
        let reply = format!("{}.{number}", self.inbox);
        let request =
            json!({ "batch": batch, "max_bytes": bytes, "expires": PULL_WAIT.as_nanos() });
        let subject = self.stream.subject("CONSUMER.MSG.NEXT", &format!(".{}", self.name));
        let client = &self.stream.connection.client;
        let sent = client.publish_with_reply(subject, reply.clone(), request.to_string().into());
        sent.await.map_err(|error| error.to_string())?;
        let (messages_left, bytes_left) = (batch, PULL_BYTES_MAX);
        self.pull = Pull { reply, number, messages_left, bytes_left, is_blocked: false };
        Ok(())
    }

    /// Returns the next message of the latest pull request, or `None` once that request has ended.
    pub(super) async fn next(&mut self) -> Result<Option<Stored>, String> {
        while self.pull.messages_left > 0 && self.pull.bytes_left > 0 {
            let next = self.stream.connection.wait(PULL_WAIT + TIMEOUT, self.messages.next());
            let message = next.await?.ok_or(LOST)?;
            if message.reply.is_some() {
                return self.accept(message).map(Some);
            } else if *message.subject != *self.pull.reply {
                continue;
            }
            match (message.status, message.description.as_deref().unwrap_or_default()) {
                (Some(StatusCode::TIMEOUT), _) => self.is_caught_up = true,
                (_, "Message Size Exceeds MaxBytes") => {
                    self.pull.is_blocked = self.pull.bytes_left == PULL_BYTES_MAX;
                }
                (Some(StatusCode::NO_RESPONDERS), _) => return Err("the consumer is gone".into()),
                (_, description) => return Err(format!("the consumer failed: {description}")),
            }
            break;
        }
        Ok(None)
    }

    /// Whether the latest request expired without a message.
    pub(super) fn is_idle(&self) -> bool {
        self.pull.bytes_left == PULL_BYTES_MAX && !self.pull.is_blocked
    }

    fn accept(&mut self, message: Message) -> Result<Stored, String> {
        let metadata = message.reply.as_deref().and_then(metadata);
        let [sequence, delivered, time, pending] = metadata.ok_or("a message has no metadata")?;
        if delivered != self.delivered + 1 {
            return Err("a message was lost in transit".into());
        }
        (self.delivered, self.is_caught_up) = (delivered, pending == 0);
        self.pull.messages_left -= 1;
        self.pull.bytes_left = self.pull.bytes_left.saturating_sub(message.length);
        let Message { subject, headers, payload: data, .. } = message;
        Ok(Stored { cursor: Cursor { sequence, time }, subject, headers, data })
    }
}

/// Parses stream sequence, consumer sequence, timestamp and pending count from a reply subject, in
/// either of its formats.
fn metadata(reply: &str) -> Option<[u64; 4]> {
    let before = if reply.split('.').count() == 9 { 5 } else { 7 };
    let mut numbers = reply.split('.').skip(before).map(|token| token.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_read_in_both_formats() {
        for reply in ["$JS.ACK.S.c.1.2.3.4.5", "$JS.ACK._.account.S.c.1.2.3.4.5.token"] {
            assert_eq!(metadata(reply), Some([2, 3, 4, 5]));
        }
        assert_eq!(metadata("_INBOX.1"), None);
    }
}
