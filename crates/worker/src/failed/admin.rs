//! The operator's side of dead-letter queues: list, retry, drop.
//!
//! A retry sends a letter under its original id and deletes it only afterwards, and only if no
//! worker has rewritten it meanwhile. An interrupted retry therefore loses nothing, and saved state
//! deduplicates a second attempt.

use bytes::Bytes;
use quorate_client::{Client, Error, entries};
use quorate_core::{Name, Revision, internal::network_key};

use super::{
    FailedMessage, failed_prefix,
    format::{Body, StoredLetter},
};
use crate::{
    caller::{Caller, Sending},
    message::MessageId,
    store::read_prefix,
};

/// A failed message in a dead-letter queue.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The process at which the message failed.
    pub process: String,
    /// The message id.
    pub id: String,
    /// The message and why it failed.
    pub message: FailedMessage,
    /// Whether only the start of the message is stored, so that it cannot be retried.
    pub is_excerpt: bool,
    network: Name,
    modified: Revision,
}

impl DeadLetter {
    /// Lists the dead letters of a network, or of one of its processes, in the order in which they
    /// first failed.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies the read.
    pub async fn list(
        client: &Client,
        network: &Name,
        process: Option<&Name>,
    ) -> Result<Vec<Self>, Error> {
        let mut found = Vec::new();
        for entry in read_prefix(client, &failed_prefix(network, process)).await?.entries {
            let suffix = String::from_utf8_lossy(&entry.suffix);
            let names = process.map_or(suffix.split_once('/'), |it| Some((it.as_str(), &suffix)));
            let (Some((process, id)), Ok(StoredLetter { body, order, excerpt })) =
                (names, serde_json::from_slice(&entry.value))
            else {
                tracing::warn!(%network, key = ?suffix, "skipping an entry that is not a failed message");
                continue;
            };
            let (message, is_whole) = match body {
                Body::Inline(message) => (message, true),
                Body::Parts { why, at_ms, key_bytes, bytes } => {
                    let parts = read_prefix(client, &parts_prefix(network, process, id)).await?;
                    let parts: Vec<Bytes> = parts.entries.into_iter().map(|it| it.value).collect();
                    let mut data = Bytes::from(parts.concat());
                    data.truncate(bytes);
                    let (is_whole, key) =
                        (data.len() == bytes, data.split_to(key_bytes.min(data.len())));
                    (FailedMessage { why, at_ms, key, data }, is_whole)
                }
            };
            let (process, id, network) = (process.to_owned(), id.to_owned(), network.clone());
            let (is_excerpt, modified) = (excerpt || !is_whole, entry.modified);
            found.push((
                (entry.created, order),
                Self { process, id, message, is_excerpt, network, modified },
            ));
        }
        found.sort_by_key(|(order, _)| *order);
        Ok(found.into_iter().map(|(_, letter)| letter).collect())
    }

    /// Resends the message under its original id, as soon as `caller` has capacity.
    pub async fn resend(&self, caller: &Caller) -> Sending {
        let id = MessageId::parse(self.id.as_bytes()).unwrap_or_else(|| MessageId(rand::random()));
        caller.submit(Some(id), self.message.key.clone(), self.message.data.clone()).await
    }

    /// Deletes the letter, unless the message has failed again since it was listed.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies the write.
    pub async fn delete(&self, client: &Client) -> Result<(), Error> {
        let Self { network, process, id, .. } = self;
        let key = format!("{}{process}/{id}", failed_prefix(network, None));
        let unchanged = client.transaction().when_modified_at(key.clone(), self.modified);
        unchanged
            .delete(key)
            .delete(entries(parts_prefix(network, process, id)))
            .commit()
            .await
            .map(drop)
    }
}

/// The number of failed messages that a process has discarded because its dead-letter queue was
/// full.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Overflow {
    /// The process whose queue overflowed.
    pub process: Name,
    /// The count since it was last cleared.
    pub discarded: u64,
    key: String,
    modified: Revision,
}

impl Overflow {
    /// Lists the overflow counts of a network.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies the read.
    pub async fn list(client: &Client, network: &Name) -> Result<Vec<Self>, Error> {
        let prefix = network_key(&network, "overflow/");
        let found = read_prefix(client, &prefix).await?.entries.into_iter().filter_map(|entry| {
            let process = Name::new(std::str::from_utf8(&entry.suffix).ok()?).ok()?;
            let discarded = String::from_utf8_lossy(&entry.value).parse().unwrap_or(0);
            Some(Self {
                key: format!("{prefix}{process}"),
                process,
                discarded,
                modified: entry.modified,
            })
        });
        Ok(found.collect())
    }

    /// Resets the count, unless it has grown since it was listed.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies the write.
    pub async fn clear(&self, client: &Client) -> Result<(), Error> {
        let unchanged = client.transaction().when_modified_at(self.key.as_str(), self.modified);
        unchanged.delete(self.key.as_str()).commit().await.map(drop)
    }
}

fn parts_prefix(network: &Name, process: &str, id: &str) -> String {
    network_key(&network, format_args!("failed-parts/{process}/{id}/"))
}
