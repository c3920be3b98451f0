//! Transactions over typed values, also of several prefixes and types.
//!
//! Invariants: a transaction with a value that cannot be encoded is never sent. Neither is one that would write
//! through a shard without being fenced by it.

use quorate_client::TransactionBuilder;
use quorate_core::Revision;
use serde::{Serialize, de::DeserializeOwned};

use super::Values;
use crate::{Error, Shard};

/// Conditions and writes that take effect together or not at all. See [`Values::transaction`].
#[must_use = "a transaction does nothing unless it is committed"]
pub struct ValuesTransaction<T> {
    /// The values that the next keys refer to.
    values: Values<T>,
    /// The shard that fences `builder`.
    fence: Option<Shard>,
    /// The first error, which the commit returns.
    builder: Result<TransactionBuilder, Error>,
}

impl<T> Values<T> {
    /// Starts a transaction on these values. [`ValuesTransaction::on`] continues it on others.
    ///
    /// ```no_run
    /// # async fn example(client: quorate::Client) -> Result<(), quorate::Error> {
    /// let stock = client.values::<u64>("stock/");
    /// let orders = client.values::<String>("orders/");
    /// let Some(pears) = stock.get_versioned("pears").await? else { return Ok(()) };
    /// let committed = stock
    ///     .transaction()
    ///     .when_modified_at("pears", pears.modified)
    ///     .put("pears", &pears.value.saturating_sub(1))
    ///     .on(&orders)
    ///     .when_absent("17")
    ///     .put("17", &"one pear".to_owned())
    ///     .commit()
    ///     .await?;
    /// println!("ordered: {}", committed.is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction(&self) -> ValuesTransaction<T> {
        let builder = Ok(self.raw_transaction());
        ValuesTransaction { values: self.clone(), fence: self.shard.clone(), builder }
    }

    /// Continues an untyped transaction on these values, such as the fenced one of a singleton. The handle must not be
    /// [through a shard](Values::through), since `transaction` brings its own fence.
    ///
    /// ```no_run
    /// # async fn example(client: quorate::Client, context: quorate::SingletonContext) -> Result<(), quorate::Error> {
    /// let counts = client.values::<u64>("counts/");
    /// counts.transaction_of(context.transaction()).put("sweeps", &7).commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction_of(&self, transaction: TransactionBuilder) -> ValuesTransaction<T> {
        ValuesTransaction { values: self.clone(), fence: None, builder: Ok(transaction) }.on(self)
    }
}

impl<T> ValuesTransaction<T> {
    /// Makes the following conditions and writes use the prefix, type and TTL of `values`. The transaction keeps its
    /// client and its fence. So if `values` are [through a shard](Values::through), it must have started through that shard.
    pub fn on<U>(self, values: &Values<U>) -> ValuesTransaction<U> {
        let Self { fence, mut builder, .. } = self;
        if let Some(shard) = &values.shard
            && !fence.as_ref().is_some_and(|fence| fence.is_same_ownership(shard))
        {
            builder = builder.and(Err(Error::Invalid(format!(
                "the values {:?} are written through shard {}, so start the transaction on them",
                values.prefix,
                shard.name()
            ))));
        }
        ValuesTransaction { values: values.clone(), fence, builder }
    }

    /// Requires that a key exists.
    pub fn when_exists(self, key: &str) -> Self {
        self.step(key, TransactionBuilder::when_exists)
    }

    /// Requires that a key does not exist.
    pub fn when_absent(self, key: &str) -> Self {
        self.step(key, TransactionBuilder::when_absent)
    }

    /// Requires that a key exists and was last written at `revision`. See [`Values::get_versioned`].
    pub fn when_modified_at(self, key: &str, revision: Revision) -> Self {
        self.step(key, |builder, key| builder.when_modified_at(key, revision))
    }

    /// Deletes a value, if it exists.
    pub fn delete(self, key: &str) -> Self {
        self.step(key, TransactionBuilder::delete)
    }

    /// Commits the transaction. Returns its revision, or `None` if a condition failed, so that nothing was written.
    ///
    /// # Errors
    /// Fails with [`Error::Encode`] or [`Error::Invalid`] before anything is sent, or with [`Error::Call`].
    pub async fn commit(self) -> Result<Option<Revision>, Error> {
        let response = self.builder?.commit().await?;
        Ok(response.value.succeeded.then_some(response.revision()))
    }

    fn step(
        self,
        key: &str,
        add: impl FnOnce(TransactionBuilder, String) -> TransactionBuilder,
    ) -> Self {
        let builder = self.builder.map(|builder| add(builder, self.values.key(key)));
        Self { builder, ..self }
    }
}

impl<T: Serialize + DeserializeOwned> ValuesTransaction<T> {
    /// Writes a value.
    pub fn put(self, key: &str, value: &T) -> Self {
        let key = self.values.key(key);
        let builder = self.builder.and_then(|builder| self.values.write(builder, &key, value));
        Self { builder, ..self }
    }
}

impl<T> std::fmt::Debug for ValuesTransaction<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValuesTransaction").field("values", &self.values).finish_non_exhaustive()
    }
}
