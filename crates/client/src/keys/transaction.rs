//! Transactions: preconditions, with a success branch and a failure branch.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::{
    Entry, Epoch, Guard, Key, KeyRange, Kind, Operation as Step, PartitionId, Precondition, Record,
    Revision, SessionId, Test, Transaction, TransactionReply, internal::expiry::Ttls,
};
use quorate_proto::{
    convert::transaction::transaction_reply,
    rpc::{expiry, store},
    v1,
};

use crate::{
    call::{Call, Carried, Operation, Running},
    client::Client,
    keys::{
        expiry::ttl_ms,
        records::{IntoKey, IntoRange},
        value::IntoValue,
    },
    registry::ownership::FencedWrites,
};

impl Client {
    /// Starts building a transaction, which is applied atomically at one revision.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let reply = client
    ///     .transaction()
    ///     .when_value("leader", "alice")
    ///     .put("leader", "bob")
    ///     .or_else()
    ///     .get("leader")
    ///     .commit()
    ///     .await?;
    /// println!("taken over: {}", reply.value.succeeded);
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction(&self) -> TransactionBuilder {
        self.transaction_of(Transaction::default())
    }

    /// Starts a builder from an existing transaction.
    pub fn transaction_of(&self, transaction: Transaction) -> TransactionBuilder {
        TransactionBuilder {
            client: self.clone(),
            transaction,
            ttls: Ttls::default(),
            keep_lifetimes: false,
            fenced: None,
            branch: Branch::Success,
        }
    }
}

/// A builder for a transaction.
#[derive(Debug, Clone)]
#[must_use = "a transaction does nothing unless it is committed"]
pub struct TransactionBuilder {
    client: Client,
    transaction: Transaction,
    ttls: Ttls,
    keep_lifetimes: bool,
    branch: Branch,
    /// Tracks the commit, if it is a write through an owned partition.
    pub(crate) fenced: Option<Arc<FencedWrites>>,
}

#[derive(Debug, Clone, Copy)]
enum Branch {
    Success,
    Failure,
}

/// Whether an operation returns the previous records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Previous {
    /// Do not return them.
    #[default]
    Omit,
    /// Return them.
    Return,
}

impl TransactionBuilder {
    /// Adds the precondition that `test` holds for `target`.
    pub fn when(mut self, target: impl IntoRange, test: Test) -> Self {
        self.transaction.preconditions.push(Precondition { target: target.into_range(), test });
        self
    }

    /// Requires that at least one record exists in `target`.
    pub fn when_exists(self, target: impl IntoRange) -> Self {
        self.when(target, Test::Exists)
    }

    /// Requires that no record exists in `target`.
    pub fn when_absent(self, target: impl IntoRange) -> Self {
        self.when(target, Test::Absent)
    }

    /// Requires that `target` exists and was last modified at `revision`.
    pub fn when_modified_at(self, target: impl IntoRange, revision: Revision) -> Self {
        self.when(target, Test::ModifiedAt(revision))
    }

    /// Requires that `target` exists and has this value.
    pub fn when_value(self, target: impl IntoRange, value: impl IntoValue) -> Self {
        self.when(target, Test::Value(value.into_value()))
    }

    /// Requires that a session is alive. Otherwise neither branch runs, and the call fails with
    /// `SESSION_EXPIRED`.
    pub fn guard_session(mut self, session: impl Into<SessionId>) -> Self {
        self.transaction.guards.push(Guard::Session(session.into()));
        self
    }

    /// Fences the transaction: the partition must be owned in `epoch`. Otherwise neither branch
    /// runs, and the call fails with `STALE_EPOCH`.
    pub fn guard_partition(mut self, id: PartitionId, epoch: Epoch) -> Self {
        self.transaction.guards.push(Guard::Partition { id, epoch });
        self
    }

    /// Like [`guard_partition`](Self::guard_partition), with the epoch's [token](Epoch::token).
    pub fn guard_token(mut self, id: PartitionId, token: i64) -> Self {
        self.transaction.guards.push(Guard::Token { id, token });
        self
    }

    /// Reads records, including the effects of the transaction's earlier operations.
    pub fn get(self, range: impl IntoRange) -> Self {
        self.step(Step::Get { range: range.into_range(), limit: 0 })
    }

    /// Writes an entry.
    pub fn put(self, key: impl IntoKey, value: impl IntoValue) -> Self {
        self.put_with(key, value, Previous::Omit)
    }

    /// Writes an entry or a setting. `previous` selects whether the previous record is returned.
    pub fn put_with(self, key: impl IntoKey, value: impl IntoValue, previous: Previous) -> Self {
        let (key, value) = (key.into_key(), value.into_value());
        let record = put_record(&key, value);
        self.step(Step::Put { key, record, return_previous: previous == Previous::Return })
    }

    /// Writes an entry that is deleted at the revision at which the session ends.
    pub fn put_bound(
        self,
        key: impl IntoKey,
        value: impl IntoValue,
        session: impl Into<SessionId>,
    ) -> Self {
        let entry = Entry { value: value.into_value(), session: Some(session.into()) };
        let (key, record) = (key.into_key(), Record::Entry(entry));
        self.step(Step::Put { key, record, return_previous: false })
    }

    /// Makes the entry of the preceding put [expire](crate::keys::expiry) after `ttl`. If the branch's last
    /// operation is not the put of an entry, the commit is rejected.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        let (steps, ttls) = match self.branch {
            Branch::Success => (&self.transaction.success, &mut self.ttls.success),
            Branch::Failure => (&self.transaction.failure, &mut self.ttls.failure),
        };
        ttls.resize(steps.len().saturating_sub(1), 0);
        // Without a preceding operation, an invalid TTL keeps it from applying to the next one.
        ttls.push(if steps.is_empty() { u64::MAX } else { ttl_ms(ttl) });
        self
    }

    /// Makes the transaction's puts keep what ends their entries: the deadline, unless the put has a [TTL](Self::ttl), and
    /// the session, unless it is [bound](Self::put_bound). Use it to change a value that you have read. Below feature
    /// level 13 it has no effect.
    pub fn keep_lifetimes(mut self) -> Self {
        self.keep_lifetimes = true;
        self
    }

    /// Deletes entries. A range spares the keys of held locks and of existing networks.
    pub fn delete(self, range: impl IntoRange) -> Self {
        self.delete_with(range, Previous::Omit)
    }

    /// Deletes entries or settings. `previous` selects whether the deleted records are returned.
    pub fn delete_with(self, range: impl IntoRange, previous: Previous) -> Self {
        let return_previous = previous == Previous::Return;
        self.step(Step::Delete { range: range.into_range(), return_previous })
    }

    /// Starts the failure branch: the following operations run if the preconditions do not hold.
    pub fn or_else(mut self) -> Self {
        self.branch = Branch::Failure;
        self
    }

    /// Commits the transaction. The response reports which branch ran, with a result for each of
    /// its operations.
    pub fn commit(self) -> Call<Commit, TransactionReply> {
        let Self { client, transaction, ttls, keep_lifetimes, fenced, .. } = self;
        Call::write(&client, Commit { transaction, ttls, keep_lifetimes, fenced })
            .pipelined()
            .decode(transaction_reply)
            .with_runner(run_commit)
    }

    fn step(mut self, step: Step) -> Self {
        match self.branch {
            Branch::Success => self.transaction.success.push(step),
            Branch::Failure => self.transaction.failure.push(step),
        }
        self
    }
}

/// Builds the record for a put. A setting value that is not UTF-8 is sent unchanged, so that the
/// coordinator rejects it and names the field.
fn put_record(key: &Key, value: Bytes) -> Record {
    match (key.kind, std::str::from_utf8(&value)) {
        (Kind::Setting, Ok(text)) => Record::Setting(text.into()),
        _ => Record::Entry(value.into()),
    }
}

/// Commits a transaction.
#[derive(Debug, Clone)]
pub struct Commit {
    transaction: Transaction,
    ttls: Ttls,
    keep_lifetimes: bool,
    fenced: Option<Arc<FencedWrites>>,
}

impl Operation for Commit {
    type Rpc = store::Transaction;

    fn message(&self, carried: Carried) -> v1::TransactionRequest {
        v1::TransactionRequest { context: carried.context, ..self.transaction.clone().into() }
    }
}

impl Commit {
    /// Returns the request to send instead, if some puts have a TTL or keep one.
    fn expiring(&self) -> Option<expiry::Transaction> {
        if self.ttls.is_empty() && !self.keep_lifetimes {
            return None;
        }
        let v1::TransactionRequest { preconditions, success, failure, guards, context } =
            self.transaction.clone().into();
        Some(expiry::Transaction(v1::ExpiringTransactionRequest {
            preconditions,
            success,
            failure,
            guards,
            success_ttl_ms: self.ttls.success.clone(),
            failure_ttl_ms: self.ttls.failure.clone(),
            keep_lifetimes: self.keep_lifetimes,
            context,
        }))
    }
}

fn run_commit(call: Call<Commit, TransactionReply>) -> Running<TransactionReply> {
    let fenced = call.operation.fenced.clone().map(|writes| (writes, call.client.clone()));
    let running = match call.operation.expiring() {
        Some(request) => {
            call.step(Call::write(&call.client, request).decode(transaction_reply)).run()
        }
        None => call.run(),
    };
    match fenced {
        Some((writes, client)) => Box::pin(writes.track(client, running)),
        None => running,
    }
}

/// Returns the range of all entries whose keys start with `prefix`.
#[must_use]
pub fn entries(prefix: impl Into<Bytes>) -> KeyRange {
    KeyRange::Prefix(Kind::Entry, prefix.into())
}
