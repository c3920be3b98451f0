//! Sets the offset of a source that is not running.

use bytes::Bytes;
use quorate_client::{Client, Error, TransactionBuilder};
use quorate_core::{Name, Record, internal::network_key};

use super::position::{StoredPosition, parse, text};

/// A source's stored offset, read in order to replace it.
#[derive(Debug, Clone)]
pub struct Rewind {
    keys: [String; 3],
    exists: bool,
    /// The offset with renewed ids, so that replayed messages count again.
    stored: StoredPosition,
}

impl Rewind {
    /// Reads the offset. A corrupt one counts as the beginning.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies a read.
    pub async fn read(client: &Client, network: &Name, source: &Name) -> Result<Self, Error> {
        let keys = ["position", "source", "sent"]
            .map(|area| network_key(&network, format_args!("{area}/{source}")));
        let found = client.get(&keys[0]).await?.value;
        let parsed = found.as_ref().and_then(|found| match &found.value {
            Record::Entry(entry) => parse(&entry.value),
            _ => None,
        });
        // The number continues, so that later messages settle the deduplication records of earlier ones.
        let (number, _, position) = parsed.unwrap_or_default();
        let mut stored = StoredPosition { number, position, ..StoredPosition::default() };
        stored.renew_ids();
        Ok(Self { keys, exists: found.is_some(), stored })
    }

    /// Whether the process has ever run as a source.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Returns the stored offset: `None` at the beginning, and empty if the source has no offsets.
    #[must_use]
    pub fn offset(&self) -> Option<&Bytes> {
        self.stored.position.as_ref()
    }

    /// Adds the writes that make the source resume after `offset`, or at its beginning.
    pub fn write(&self, offset: Option<&Bytes>, to: TransactionBuilder) -> TransactionBuilder {
        let StoredPosition { number, salt, .. } = self.stored;
        to.put(&self.keys[0], text(number, 0, offset))
            .put(&self.keys[1], text(number, salt, None))
            .put(&self.keys[2], text(number, 0, None))
    }
}
