//! Typed values: the keys under one prefix, stored as JSON.
//!
//! Invariant: a value that cannot be decoded is never written, and never taken for a missing one by a
//! read or an update.

mod map;
mod transaction;
mod watch;

use std::{collections::BTreeMap, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_client::{
    Backoff, Consistency, FoundRecord, TransactionBuilder, entries, internal::delay,
};
use quorate_core::{Filter, Key, Kind, Record, Revision, Versioned, base::text_file};
use serde::{Serialize, de::DeserializeOwned};

pub use self::{
    map::FollowedMap,
    transaction::ValuesTransaction,
    watch::{ValueEvent, ValuesWatch},
};
use crate::{Client, Error, Shard};

/// The pauses of an update that conflicts with other writers.
const BACKOFF: Backoff = Backoff { min: Duration::from_millis(2), max: Duration::from_millis(250) };
/// The conflicts after which an update gives up: about a minute of pauses.
const CONFLICTS_MAX: u32 = 300;

/// The values of type `T` under a key prefix. Cheap to clone. See [`Client::values`].
pub struct Values<T> {
    client: Client,
    prefix: Arc<str>,
    consistency: Consistency,
    ttl: Option<Duration>,
    shard: Option<Shard>,
    value: PhantomData<fn() -> T>,
}

impl Client {
    /// Returns the keys that start with `prefix`, as JSON values of one type. The keys that its methods
    /// take and return omit the prefix. No separator is added, so end the prefix with one.
    #[must_use]
    pub fn values<T>(&self, prefix: &str) -> Values<T> {
        let (client, consistency) = (self.clone(), Consistency::Linearizable);
        Values {
            client,
            prefix: prefix.into(),
            consistency,
            ttl: None,
            shard: None,
            value: PhantomData,
        }
    }
}

impl<T> Values<T> {
    /// Returns a handle whose `get` and `list` need no quorum. They may be stale, but are never older
    /// than what this client has written or read.
    #[must_use]
    pub fn local(&self) -> Self {
        Self { consistency: Consistency::Local, ..self.clone() }
    }

    /// Returns a handle whose keys expire `ttl` after their last `put` or `update`. Without one, `put`
    /// makes a key permanent, and `update` keeps its deadline.
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self.clone() }
    }

    /// Returns a handle whose writes are fenced by `shard`, and whose `get` is [`Shard::get`].
    #[must_use]
    pub fn through(&self, shard: &Shard) -> Self {
        Self { shard: Some(shard.clone()), ..self.clone() }
    }

    /// Deletes a value. Returns whether it existed.
    ///
    /// # Errors
    /// Fails with [`Error::Call`].
    pub async fn delete(&self, key: &str) -> Result<bool, Error> {
        Ok(self.transaction().when_exists(key).delete(key).commit().await?.is_some())
    }

    fn key(&self, key: &str) -> String {
        [&self.prefix, key].concat()
    }

    fn filter(&self) -> Filter {
        let key_prefix = self.prefix.to_string().into();
        Filter { kinds: vec![Kind::Entry], key_prefix, ..Filter::default() }
    }

    fn raw_transaction(&self) -> TransactionBuilder {
        self.shard.as_ref().map_or_else(|| self.client.transaction(), Shard::transaction)
    }

    async fn read(
        &self,
        key: &str,
        consistency: Consistency,
    ) -> Result<Option<FoundRecord>, Error> {
        Ok(match &self.shard {
            Some(shard) => shard.get(key).await?,
            None => self.client.get(key).consistency(consistency).await?.value,
        })
    }
}

impl<T: DeserializeOwned> Values<T> {
    /// Reads a value, linearizably by default. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// Fails with [`Error::Decode`] or [`Error::Call`].
    pub async fn get(&self, key: &str) -> Result<Option<T>, Error> {
        Ok(self.get_versioned(key).await?.map(|found| found.value))
    }

    /// Like [`Values::get`], with the revisions at which the value was created and last modified. A
    /// [transaction](Values::transaction) can require that it has not been modified since.
    ///
    /// ```no_run
    /// # async fn example(stock: quorate::Values<u64>) -> Result<(), quorate::Error> {
    /// if let Some(pears) = stock.get_versioned("pears").await? {
    ///     println!("{} since revision {}", pears.value, pears.modified);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails like [`Values::get`].
    pub async fn get_versioned(&self, key: &str) -> Result<Option<Versioned<T>>, Error> {
        let key = self.key(key);
        let Some(found) = self.read(&key, self.consistency).await? else { return Ok(None) };
        let Versioned { created, modified, version, .. } = *found;
        let value = decode(&key, bytes_of(&found.value))?;
        Ok(Some(Versioned { created, modified, version, value }))
    }

    /// Reads all values, in pages at one revision, like `all` of the client's `range`.
    ///
    /// # Errors
    /// Fails with [`Error::Decode`], which names the first invalid key, or with [`Error::Call`].
    /// [`Values::list_each`] also reads the others.
    pub async fn list(&self) -> Result<BTreeMap<String, T>, Error> {
        self.list_each().await?.into_iter().collect()
    }

    /// Like [`Values::list`], with a result for each key, in key order. A value that cannot be decoded
    /// is an [`Error::Decode`] in its place.
    ///
    /// # Errors
    /// Fails with [`Error::Call`].
    pub async fn list_each(&self) -> Result<Vec<Result<(String, T), Error>>, Error> {
        let range = self.client.range(entries(self.prefix.to_string()));
        let records = range.consistency(self.consistency).all().await?.value;
        Ok(records
            .iter()
            .map(|(key, found)| decode_entry(&self.prefix, key, &found.value))
            .collect())
    }
}

impl<T: Serialize + DeserializeOwned> Values<T> {
    /// Writes a value, and returns the revision of the write.
    ///
    /// # Errors
    /// Fails with [`Error::Encode`] or [`Error::Call`].
    pub async fn put(&self, key: &str, value: &T) -> Result<Revision, Error> {
        let write = self.write(self.raw_transaction(), &self.key(key), value)?;
        Ok(write.commit().await?.revision())
    }

    /// Replaces a value atomically (compare-and-swap), and returns what it wrote.
    ///
    /// `change` receives the current value, and returns the new one, or `None` to write nothing. If
    /// another write came first, it runs again after a random, growing pause. Only its last result
    /// takes effect, once. The key keeps its session, and its deadline unless this handle has a [TTL](Values::with_ttl).
    ///
    /// # Errors
    /// Fails like `get` and `put`, or with [`Error::Contended`] after 300 conflicts. If the outcome of
    /// the write is unknown, so is that of the update: repeating it may apply the change twice.
    pub async fn update(
        &self,
        key: &str,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let key = self.key(key);
        for conflicts in 0..CONFLICTS_MAX {
            let found = self.read(&key, Consistency::Linearizable).await?;
            let current = found.as_ref().map(|it| decode(&key, bytes_of(&it.value))).transpose()?;
            let Some(value) = change(current) else { return Ok(None) };
            let write = self.write(self.raw_transaction(), &key, &value)?;
            let write = match found {
                Some(found) => write.when_modified_at(&key, found.modified).keep_lifetimes(),
                None => write.when_absent(&key),
            };
            if write.commit().await?.value.succeeded {
                return Ok(Some(value));
            }
            tokio::time::sleep(delay(BACKOFF, conflicts)).await;
        }
        Err(Error::Contended { key })
    }

    /// Adds the put of a whole key to a transaction.
    fn write(
        &self,
        transaction: TransactionBuilder,
        key: &str,
        value: &T,
    ) -> Result<TransactionBuilder, Error> {
        let write = transaction.put(key, encode(key, value)?);
        Ok(self.ttl.into_iter().fold(write, TransactionBuilder::ttl))
    }
}

impl<T> Clone for Values<T> {
    fn clone(&self) -> Self {
        let (client, prefix, shard) =
            (self.client.clone(), self.prefix.clone(), self.shard.clone());
        Self { client, prefix, shard, ..*self }
    }
}

impl<T> std::fmt::Debug for Values<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Values").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Rejects a value that would not decode again, such as NaN, which becomes `null`.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    key: &str,
    value: &T,
) -> Result<Bytes, Error> {
    let failed = |cause| Error::Encode { key: key.to_owned(), cause };
    let bytes = serde_json::to_vec(value).map_err(|error| failed(error.to_string()))?;
    match serde_json::from_slice::<T>(&bytes) {
        Ok(_) => Ok(bytes.into()),
        Err(error) => Err(failed(format!("its JSON cannot be read back: {error}"))),
    }
}

/// Also accepts the byte order mark of a file that an operator has uploaded.
pub(crate) fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, Error> {
    let failed = |cause| Error::Decode { key: key.to_owned(), cause };
    let text = text_file::decode(bytes.to_vec()).map_err(|error| failed(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| failed(error.to_string()))
}

/// Returns an entry's key without the prefix, and its value.
fn decode_entry<T: DeserializeOwned>(
    prefix: &str,
    key: &Key,
    record: &Record,
) -> Result<(String, T), Error> {
    let whole = String::from_utf8_lossy(&key.bytes);
    Ok((decode_name(prefix, key)?, decode(&whole, bytes_of(record))?))
}

fn decode_name(prefix: &str, key: &Key) -> Result<String, Error> {
    name(prefix, key).map(str::to_owned).ok_or_else(|| Error::Decode {
        key: String::from_utf8_lossy(&key.bytes).into(),
        cause: "the key is not UTF-8".into(),
    })
}

fn name<'a>(prefix: &str, key: &'a Key) -> Option<&'a str> {
    std::str::from_utf8(&key.bytes).ok()?.strip_prefix(prefix)
}

fn bytes_of(record: &Record) -> &[u8] {
    match record {
        Record::Entry(entry) => &entry.value,
        _ => &[],
    }
}
