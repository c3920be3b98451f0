//! Records batches, so that the outputs of an opaque batch are safe to redeliver.
//!
//! Batch boundaries depend on timing, and it is unknown which output came from which input. So the
//! members and outputs of a batch are stored before any output is sent. A redelivered member is not
//! handled again: all outputs of its batch are resent with the same ids. Storing boundaries alone
//! would not suffice, since only some members may be redelivered.
//!
//! The outputs carry the origin of the batch's *newest* member, so that downstream deduplication
//! records outlive every member. A recorded batch therefore has members of one origin only.
//! `tests/cluster/batch_model.rs` checks these rules exhaustively.
//!
//! Keys: `networks/NETWORK/batches/PROCESS/NAME/OFFSET`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_client::{Error, entries};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Sent,
    ledger::Ledger,
    output::{StoredOutput, outgoing_by_content},
};
use crate::{
    flow::{Outgoing, Work},
    message::{Message, MessageId, Origin},
    problems::ProblemKind,
    store::{ProcessStore, decode, encode},
};

/// How many settled batches are deleted in one transaction.
const DELETES_MAX: usize = 16;
const WHAT: &str = "the record of a batch";

/// The recorded batches of a process, indexed by member.
#[derive(Debug, Default)]
pub(crate) struct BatchLog {
    /// The batches, by the random name in their key.
    batches: Ledger<Arc<Batch>>,
    /// The name of each member's batch.
    members: BTreeMap<MessageId, MessageId>,
}

/// A handled batch.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Batch {
    source: u64,
    number: u64,
    hops: u32,
    members: Vec<u128>,
    sent: Vec<StoredOutput>,
}

/// Messages that are handled, or were handled, as one batch.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) work: Vec<Work>,
    pub(super) recorded: Option<Arc<Batch>>,
}

impl Batch {
    pub(super) fn new(work: &[Work], sent: &[Sent]) -> Self {
        let first = &work[0].message;
        let origins = work.iter().map(|it| it.message.origin);
        let numbers = origins.filter(|it| it.source == first.origin.source).map(|it| it.number);
        Self {
            source: first.origin.source,
            number: numbers.max().unwrap_or_default(),
            hops: first.hops,
            members: work.iter().map(|it| it.message.id.0).collect(),
            sent: sent.iter().map(Into::into).collect(),
        }
    }

    /// Returns the batch's outputs as they are sent on behalf of `member`.
    pub(super) fn outgoing(&self, process: &str, member: &Message) -> Vec<Outgoing> {
        let settled = if member.origin.source == self.source { member.origin.settled } else { 0 };
        let id = self.members.first().map_or(member.id, |id| MessageId(*id));
        let origin = Origin { settled, ..self.origin() };
        let sent: Vec<Sent> = self.sent.iter().cloned().map(Into::into).collect();
        outgoing_by_content(
            process,
            &Message { id, origin, hops: self.hops, ..member.clone() },
            &sent,
        )
    }

    fn origin(&self) -> Origin {
        Origin { source: self.source, number: self.number, settled: 0 }
    }
}

impl BatchLog {
    pub(crate) async fn load(store: &ProcessStore) -> Self {
        let mut log = Self::default();
        for (key, bytes) in store.list_parts("batches").await {
            let name = key.rsplit('/').next().and_then(|name| MessageId::parse(name.as_bytes()));
            if let Some((name, batch)) = name.zip(decode(&bytes)) {
                log.insert(name, Arc::new(batch));
            } else if store.shard().count > 1 {
                tracing::info!(
                    key,
                    "skipping an incomplete batch record: another shard may be writing it"
                );
            } else {
                // After a crash between two parts this is harmless: no output had left.
                let text = format!(
                    "the batch record {key} is incomplete or corrupt; its messages are handled again"
                );
                store.problems.note(ProblemKind::Corrupt, text);
                delete(store, &[key]).await;
            }
        }
        log
    }

    fn insert(&mut self, name: MessageId, batch: Arc<Batch>) {
        self.members.extend(batch.members.iter().map(|id| (MessageId(*id), name)));
        self.batches.insert(name, batch.origin(), batch, Instant::now());
    }

    fn find(&self, message: &Message) -> Option<(MessageId, &Arc<Batch>)> {
        let name = *self.members.get(&message.id)?;
        Some((name, self.batches.get(name)?))
    }

    pub(super) fn has_any_of(&self, work: &[Work]) -> bool {
        work.iter().any(|it| self.find(&it.message).is_some())
    }

    /// Splits messages into those of recorded batches and new ones, the latter by origin if they are to be recorded.
    /// Messages with equal keys keep their order, and no new group has a message twice.
    pub(super) fn group(&mut self, work: Vec<Work>, will_record: bool) -> Vec<Group> {
        if !will_record && self.members.is_empty() {
            return vec![Group { work, recorded: None }];
        }
        let mut groups: Vec<Group> = Vec::new();
        let (mut latest, mut of_key, mut seen) =
            (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for one in work {
            let Message { id, key, origin, .. } = &one.message;
            self.batches.settle(*origin, |_| {});
            let (name, recorded) = self.find(&one.message).unzip();
            let is_copy = !seen.insert(*id);
            let class = name.ok_or((will_record.then_some(origin.source), is_copy));
            let earliest = of_key.get(key).copied().filter(|_| !key.is_empty()).unwrap_or(0);
            let at =
                latest.get(&class).copied().filter(|at| *at >= earliest).unwrap_or_else(|| {
                    groups.push(Group { work: Vec::new(), recorded: recorded.cloned() });
                    groups.len() - 1
                });
            latest.insert(class, at);
            of_key.insert(key.clone(), at);
            groups[at].work.push(one);
        }
        groups
    }

    /// Stores a batch, and deletes those that are settled.
    ///
    /// # Errors
    /// Fails if the cluster rejects the record permanently.
    pub(super) async fn record(
        &mut self,
        store: &ProcessStore,
        batch: Arc<Batch>,
    ) -> Result<(), Error> {
        let key = |name: MessageId| format!("{}/{name}", store.key("batches"));
        let mut settled = Vec::new();
        for (name, batch) in self.batches.take_forgotten(DELETES_MAX) {
            for id in batch.members.iter().map(|id| MessageId(*id)) {
                if self.members.get(&id) == Some(&name) {
                    self.members.remove(&id);
                }
            }
            settled.push(key(name));
        }
        let name = MessageId(rand::random());
        let (new, bytes) = (key(name), encode(&*batch));
        tokio::join!(store.write_parts(WHAT, &new, &bytes), delete(store, &settled)).0?;
        self.insert(name, batch);
        Ok(())
    }

    pub(crate) fn expire_callers(&mut self) {
        self.batches.expire(Instant::now(), |_| {});
    }
}

async fn delete(store: &ProcessStore, keys: &[String]) {
    if keys.is_empty() {
        return;
    }
    let deleted = store.write(WHAT, |transaction| {
        keys.iter().fold(transaction, |it, key| it.delete(entries(format!("{key}/"))))
    });
    if let Err(error) = deleted.await {
        tracing::warn!(%error, "cannot delete the records of settled batches");
    }
}
