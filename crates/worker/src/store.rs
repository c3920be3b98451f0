//! How a process reads and writes its entries in the store, below `networks/NETWORK/`.
//!
//! Invariants: a write is fenced by the partition's epoch. An error that a retry cannot fix is
//! returned; any other is retried, and reported if it persists.
//!
//! The shards of a process share its entries. A reshard ends the epochs of all former shards at one revision, and they learn
//! no later one, since no partition has their names any more. So nothing that they write lands after a successor has loaded.

use std::{collections::BTreeMap, future::IntoFuture, pin::pin, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_client::{Client, Error, OwnedPartition, Reason, TransactionBuilder, entries};
use quorate_core::{
    KeyedRecord, Record, Revision, SessionId,
    internal::network_key,
    internal::{Shard, logical_id},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::watch;
use tonic::Code;

use crate::{
    backoff::Backoff,
    flow::ProcessName,
    problems::{ProcessProblems, Retrying},
};

/// Size of the parts of a large value. Halved while the cluster's `value_bytes_max` refuses it.
pub(crate) const PART_BYTES: usize = 256 << 10;
const PART_BYTES_MIN: usize = 256;
const RETRY_MAX: Duration = Duration::from_secs(1);

/// One process's handle to the store.
#[derive(Debug, Clone)]
pub(crate) struct ProcessStore {
    pub(crate) client: Client,
    pub(crate) name: ProcessName,
    pub(crate) problems: ProcessProblems,
    pub(crate) fence: Fence,
    /// The worker's session.
    pub(crate) session: SessionId,
    /// Whether writes may use the reserve beyond a quota. For writes that lead to freeing space.
    pub(crate) uses_reserve: bool,
}

/// What a write is conditional on.
#[derive(Debug, Clone)]
pub(crate) enum Fence {
    /// The partition, in its newest epoch.
    Partition(watch::Receiver<OwnedPartition>),
    /// The worker's session: for a process that has left its partition, and whose successor waits until it has stopped.
    Session,
}

/// The entries below a prefix.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<StoredEntry>,
    /// The revision of the first page.
    pub(crate) revision: Revision,
}

#[derive(Debug)]
pub(crate) struct StoredEntry {
    /// The key without the prefix.
    pub(crate) suffix: Bytes,
    pub(crate) value: Bytes,
    pub(crate) created: Revision,
    pub(crate) modified: Revision,
}

impl ProcessStore {
    /// Returns `networks/NETWORK/AREA/PROCESS`, with the logical process.
    pub(crate) fn key(&self, area: &str) -> String {
        network_key(&self.name.network, format_args!("{area}/{}", logical_id(&self.name.process)))
    }

    pub(crate) fn shard(&self) -> Shard {
        Shard::of(&self.name.process)
    }

    /// Whether a message key belongs to this shard of the process.
    pub(crate) fn owns(&self, key: &[u8]) -> bool {
        self.shard().owns(key)
    }

    /// Returns a copy that does or does not use the reserve of quotas.
    pub(crate) fn with_reserve(&self, uses_reserve: bool) -> Self {
        Self { uses_reserve, ..self.clone() }
    }

    /// Retries a read until it succeeds.
    pub(crate) async fn read<T, F>(&self, what: &str, read: impl Fn() -> F) -> T
    where
        F: IntoFuture<Output = Result<T, Error>>,
    {
        let (mut retrying, mut backoff) = (Retrying::default(), Backoff::up_to(RETRY_MAX));
        loop {
            match read().await {
                Ok(value) => return value,
                Err(error) => {
                    retrying.failed(&self.problems, format!("cannot read {what}: {error}"))
                }
            }
            backoff.wait().await;
        }
    }

    /// Reads the value of `networks/NETWORK/AREA/PROCESS`.
    pub(crate) async fn get(&self, area: &str) -> Option<Bytes> {
        let key = self.key(area);
        match &self.read(&key, || self.client.get(key.clone())).await.value?.value {
            Record::Entry(entry) => Some(entry.value.clone()),
            _ => None,
        }
    }

    /// Lists the entries below `networks/NETWORK/AREA/PROCESS/`, which only its owners write. The pages
    /// need no common revision, which would be costly when many partitions load at once: the state's loader
    /// detects a predecessor's late commit.
    pub(crate) async fn list(&self, area: &str) -> Listing {
        let prefix = self.key(area) + "/";
        self.read(&prefix, || scan_prefix(&self.client, &prefix)).await
    }

    /// Commits an idempotent transaction. Waits while a quota is exceeded. Never returns once the
    /// partition is lost: the caller is then cancelled.
    ///
    /// # Errors
    /// Fails if the transaction exceeds a limit of the cluster. Nothing was written then.
    pub(crate) async fn write(
        &self,
        what: &str,
        build: impl Fn(TransactionBuilder) -> TransactionBuilder,
    ) -> Result<(), Error> {
        self.write_if(what, build).await.map(drop)
    }

    /// Like [`Self::write`], and returns whether the preconditions held.
    pub(crate) async fn write_if(
        &self,
        what: &str,
        build: impl Fn(TransactionBuilder) -> TransactionBuilder,
    ) -> Result<bool, Error> {
        self.commit(what, build, true).await
    }

    /// Like [`Self::write`], but an exceeded quota is an error too.
    pub(crate) async fn try_write(
        &self,
        what: &str,
        build: impl Fn(TransactionBuilder) -> TransactionBuilder,
    ) -> Result<(), Error> {
        self.commit(what, build, false).await.map(drop)
    }

    async fn commit(
        &self,
        what: &str,
        build: impl Fn(TransactionBuilder) -> TransactionBuilder,
        waits_for_space: bool,
    ) -> Result<bool, Error> {
        let (mut retrying, mut backoff) = (Retrying::default(), Backoff::up_to(RETRY_MAX));
        let mut fence = self.fence.clone();
        loop {
            let transaction = match &mut fence {
                Fence::Partition(partition) => {
                    let owned = partition.borrow_and_update();
                    self.client.transaction().guard_partition(owned.id().clone(), owned.epoch())
                }
                Fence::Session => self.client.transaction(),
            };
            // With both the partition and the session guard, the cluster allows the quota's
            // reserve.
            let transaction = match self.uses_reserve || matches!(fence, Fence::Session) {
                true => transaction.guard_session(self.session),
                false => transaction,
            };
            let error = match build(transaction).commit().await {
                Ok(reply) => return Ok(reply.value.succeeded),
                Err(error) => error,
            };
            match (&mut fence, error.reason()) {
                (_, Some(Reason::LimitExceeded | Reason::InvalidField)) => return Err(error),

                (_, Some(Reason::QuotaExceeded)) if !waits_for_space => return Err(error),
                (Fence::Partition(partition), Some(Reason::StaleEpoch)) => {
                    next_epoch(partition).await
                }
                (Fence::Session, reason)
                    if !error.is_retryable() && reason != Some(Reason::QuotaExceeded) =>
                {
                    return Err(error);
                }
                _ => {
                    retrying.failed(&self.problems, format!("cannot write {what}: {error}"));
                    backoff.wait().await;
                }
            }
        }
    }

    /// Writes a value of any size as `KEY/OFFSET`, in order: a crash leaves a prefix of it.
    pub(crate) async fn write_parts(
        &self,
        what: &str,
        key: &str,
        value: &Bytes,
    ) -> Result<(), Error> {
        let (mut offset, mut size) = (0, PART_BYTES);
        while offset < value.len() {
            let part = value.slice(offset..value.len().min(offset + size));
            match self.write(what, |it| it.put(format!("{key}/{offset:010}"), part.clone())).await {
                Ok(()) => offset += part.len(),
                Err(_) if size > PART_BYTES_MIN => size /= 2,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads the values that [`Self::write_parts`] wrote below `networks/NETWORK/AREA/PROCESS/`, by
    /// their keys.
    pub(crate) async fn list_parts(&self, area: &str) -> BTreeMap<String, Vec<u8>> {
        let mut values: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for entry in self.list(area).await.entries {
            if let Some((name, _)) = String::from_utf8_lossy(&entry.suffix).split_once('/') {
                let value = values.entry(format!("{}/{name}", self.key(area))).or_default();
                value.extend_from_slice(&entry.value);
            }
        }
        values
    }
}

/// Waits for the partition's next epoch; forever if there is none.
pub(crate) async fn next_epoch(partition: &mut watch::Receiver<OwnedPartition>) {
    if partition.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

pub(crate) fn is_denied(error: &Error) -> bool {
    error.code() == Code::PermissionDenied
}

/// Reads the entries below a prefix at one revision.
pub(crate) async fn read_prefix(client: &Client, prefix: &str) -> Result<Listing, Error> {
    let found = client.range(entries(prefix.to_owned())).all().await?;
    Ok(Listing {
        revision: found.revision(),
        entries: stored_entries(prefix, found.value).collect(),
    })
}

/// Like [`read_prefix`], but later pages may be newer than the listing's revision.
async fn scan_prefix(client: &Client, prefix: &str) -> Result<Listing, Error> {
    let mut pages = pin!(client.range(entries(prefix.to_owned())).pages());
    let (mut found, mut revision) = (Vec::new(), None);
    while let Some(page) = pages.try_next().await? {
        revision.get_or_insert(page.revision());
        found.extend(stored_entries(prefix, page.value.records));
    }
    Ok(Listing { entries: found, revision: revision.unwrap_or_default() })
}

fn stored_entries(prefix: &str, records: Vec<KeyedRecord>) -> impl Iterator<Item = StoredEntry> {
    records.into_iter().filter_map(move |(key, record)| {
        let Record::Entry(entry) = &record.value else { return None };
        let (suffix, value) = (key.bytes.slice(prefix.len()..), entry.value.clone());
        Some(StoredEntry { suffix, value, created: record.created, modified: record.modified })
    })
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let encoded = bincode::serde::encode_to_vec(value, bincode::config::standard());
    encoded.expect("numbers and bytes can be encoded").into()
}

/// Decodes a value, or returns `None` if it is corrupt or incomplete. A corrupt length allocates at
/// most a small multiple of the input.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    fn within<T: DeserializeOwned, const MAX: usize>(bytes: &[u8]) -> Option<T> {
        let config = bincode::config::standard().with_limit::<MAX>();
        Some(bincode::serde::decode_from_slice(bytes, config).ok()?.0)
    }
    // The limit must be a constant, and counts decoded sizes: one byte can decode to an 8-byte
    // number.
    match bytes.len() >> 20 {
        0 => within::<T, { 8 << 20 }>(bytes),
        1..16 => within::<T, { 128 << 20 }>(bytes),
        _ => within::<T, { 2 << 30 }>(bytes),
    }
}
