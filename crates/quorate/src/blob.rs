//! Values of any size, which are replaced atomically.
//!
//! ```text
//! KEY               a value that fits one entry
//! KEY/blob          the head: JSON that says which parts hold a larger value instead
//! KEY/blob/SLOT/N   its parts. A write fills the other of two slots, and then switches the head
//! ```
//!
//! These keys are a stored format. Invariant: a large write first rewrites the head, and all its steps require that
//! revision of it. So a late step of a cancelled write cannot damage a later one.

use bytes::{Bytes, BytesMut};
use quorate_client::{FoundRecord, IntoValue, TransactionBuilder, entries};
use quorate_core::{Key, Record, Revision};
use serde::{Deserialize, Serialize};

use crate::{Client, Error, Shard, values::decode};

/// Half of the default `value_bytes_max`.
const PART_BYTES: usize = 512 << 10;
/// How often a read starts again because a write has overtaken it.
const READS_MAX: u32 = 10;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Head {
    slot: u8,
    /// 0 if the value, if any, is the entry `KEY`.
    parts: usize,
}

fn head_key(key: &str) -> String {
    format!("{key}/blob")
}

fn part_key(key: &str, slot: u8, number: usize) -> String {
    format!("{key}/blob/{slot}/{number:06}")
}

fn bytes_of(found: &FoundRecord) -> Bytes {
    match &found.value {
        Record::Entry(entry) => entry.value.clone(),
        _ => Bytes::new(),
    }
}

impl Shard {
    /// Writes a value of any size, fenced by this epoch. Readers see all of the old value or all of the new one,
    /// even if this process dies meanwhile.
    ///
    /// Up to 512 KiB, it is a plain entry. A larger value is stored in parts below `KEY/blob`, and needs space for the
    /// old and the new one while it is written. Write an empty value to free the parts.
    ///
    /// # Errors
    /// Fails like [`Shard::put`], or with [`Error::Contended`] if another `put_blob` of the key began meanwhile.
    pub async fn put_blob(&self, key: &str, value: impl IntoValue) -> Result<(), Error> {
        let (value, head_key) = (value.into_value(), head_key(key));
        let is_small = value.len() <= PART_BYTES;
        if is_small {
            let write = self.transaction().when_absent(&head_key).put(key, value.clone());
            if write.commit().await?.value.succeeded {
                return Ok(());
            }
        }
        let found = self.get(&head_key).await?;
        let old = found.as_ref().map(|it| decode::<Head>(&head_key, &bytes_of(it))).transpose()?;
        let (old, mut write) = (
            old.unwrap_or_default(),
            Write { shard: self, key, head: found.map(|it| it.modified) },
        );
        write.switch(old, |it| it).await?;
        let new = Head {
            slot: old.slot ^ 1,
            parts: if is_small { 0 } else { value.len().div_ceil(PART_BYTES) },
        };
        write.clear(new.slot).await?;
        for number in 0..new.parts {
            let part = value.slice(number * PART_BYTES..value.len().min((number + 1) * PART_BYTES));
            write.step(|it| it.put(part_key(key, new.slot, number), part)).await?;
        }
        write.switch(new, |it| if is_small { it.put(key, value) } else { it.delete(key) }).await?;
        write.clear(old.slot).await?;
        if is_small {
            write.step(|it| it.delete(&head_key)).await?;
        }
        Ok(())
    }

    /// Reads what [`Shard::put_blob`] or [`Shard::put`] wrote.
    ///
    /// # Errors
    /// Fails like [`Client::get_blob`].
    pub async fn get_blob(&self, key: &str) -> Result<Option<Bytes>, Error> {
        read(key, |key| self.get(key)).await
    }
}

impl Client {
    /// Reads what [`Shard::put_blob`] or a plain `put` wrote, as for a `preload`.
    ///
    /// # Errors
    /// Fails with [`Error::Call`], with [`Error::Contended`] if writes keep overtaking it, or with [`Error::Decode`] if
    /// others have changed the keys below `KEY/blob`.
    pub async fn get_blob(&self, key: &str) -> Result<Option<Bytes>, Error> {
        read(key, |key| async { Ok(self.get(key).await?.value) }).await
    }
}

/// One write of a blob.
struct Write<'a> {
    shard: &'a Shard,
    key: &'a str,
    /// The revision of the head that its steps require.
    head: Option<Revision>,
}

impl Write<'_> {
    async fn step(
        &self,
        step: impl FnOnce(TransactionBuilder) -> TransactionBuilder,
    ) -> Result<Revision, Error> {
        let (transaction, head) = (self.shard.transaction(), head_key(self.key));
        let transaction = match self.head {
            Some(revision) => transaction.when_modified_at(head, revision),
            None => transaction.when_absent(head),
        };
        let done = step(transaction).commit().await?;
        done.value
            .succeeded
            .then(|| done.revision())
            .ok_or_else(|| Error::Contended { key: self.key.to_owned() })
    }

    async fn switch(
        &mut self,
        head: Head,
        also: impl FnOnce(TransactionBuilder) -> TransactionBuilder,
    ) -> Result<(), Error> {
        let head = serde_json::to_vec(&head).expect("it has only numbers");
        self.head = Some(self.step(|it| also(it.put(head_key(self.key), head))).await?);
        Ok(())
    }

    /// Deletes a slot's parts, the last first, in groups that stay within the limits of one command.
    async fn clear(&self, slot: u8) -> Result<(), Error> {
        let mut groups = 0;
        while self.shard.get(part_key(self.key, slot, groups * 10)).await?.is_some() {
            groups += 1;
        }
        for group in (0..groups).rev() {
            self.step(|it| it.delete(entries(format!("{}/blob/{slot}/{group:05}", self.key))))
                .await?;
        }
        Ok(())
    }
}

async fn read<F>(key: &str, get: impl Fn(Key) -> F) -> Result<Option<Bytes>, Error>
where
    F: Future<Output = Result<Option<FoundRecord>, quorate_client::Error>>,
{
    let (head_key, revision) =
        (head_key(key), |it: &Option<FoundRecord>| it.as_ref().map(|it| it.modified));
    for _ in 0..READS_MAX {
        let found = get(Key::entry(head_key.clone())).await?;
        let head = found.as_ref().map(|it| decode::<Head>(&head_key, &bytes_of(it))).transpose()?;
        let Head { slot, parts } = head.unwrap_or_default();
        let (mut whole, mut missing) = (BytesMut::new(), None);
        for number in 0..parts {
            let Some(part) = get(Key::entry(part_key(key, slot, number))).await? else {
                missing = Some(number);
                break;
            };
            whole.extend_from_slice(&bytes_of(&part));
        }
        let value = match parts {
            0 => get(Key::entry(key.to_owned())).await?.as_ref().map(bytes_of),
            _ => Some(whole.freeze()),
        };
        if revision(&get(Key::entry(head_key.clone())).await?) == revision(&found) {
            let broken = |it| Error::Decode {
                key: key.to_owned(),
                cause: format!("its part {it} is missing"),
            };
            return missing.map_or(Ok(value), |number| Err(broken(number)));
        }
    }
    Err(Error::Contended { key: key.to_owned() })
}
