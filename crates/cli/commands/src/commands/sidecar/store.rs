//! Runs the program's `get` and `transaction` lines, fenced by the epoch or token that they name.
//!
//! Invariant: every request gets one `result`, even if it is invalid or refused.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    panic::resume_unwind,
    sync::{Arc, LazyLock},
};

use prost::Message as _;
use quorate_client::{Client, Error, OwnedPartition, internal::Lifecycle};
use quorate_core::{Epoch, PartitionId, Record, Transaction};
use quorate_json::{
    bytes_field::VALUE,
    messages::{Method, Methods},
};
use quorate_proto::{
    ConvertError, ErrorDetails, Reason, WriteOutcome,
    convert::{PutKeys, transaction::transaction_response},
    v1,
};
use serde::{Serializer as _, ser::SerializeMap as _};
use serde_json::{Map, Value, json};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
};

use super::{
    mode::Mode,
    protocol::{Event, Request, parse_epoch},
};

/// The most requests that run, or whose results wait for the program. Further ones are queued.
const RUNNING_MAX: usize = 4_096;
/// The most requests in flight, queued ones included: more than one for each partition of the largest set.
const SLOTS: usize = 128 << 10;
/// A longer line takes further slots, which bounds the memory of all requests.
const BYTES_PER_SLOT: usize = 512;

static TRANSACTION: LazyLock<Method> = LazyLock::new(|| {
    Methods::default().get("store/transaction").expect("the API has this method").clone()
});

/// The type of a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Call {
    Get,
    Transaction,
}

/// The requests in flight. Dropping it abandons them.
pub(super) struct Store {
    client: Client,
    mode: Mode,
    slots: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    running: JoinSet<Finished>,
    /// How many transactions of each partition are in flight. No count is 0.
    writes: BTreeMap<PartitionId, usize>,
}

/// A request that has its result.
pub(super) struct Finished {
    pub(super) result: Event,
    /// The partition, if the request was a transaction.
    pub(super) writer: Option<PartitionId>,
    /// The message of its error, if it has failed.
    pub(super) error: Option<String>,
    /// Its slots and its turn.
    _permits: [OwnedSemaphorePermit; 2],
}

impl Store {
    /// Takes a client that applies each write at most once, and so retries it.
    pub(super) fn new(client: Client, mode: Mode) -> Self {
        Self {
            client,
            mode,
            slots: Arc::new(Semaphore::new(SLOTS)),
            turns: Arc::new(Semaphore::new(RUNNING_MAX)),
            running: JoinSet::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Starts the request of a line with this many bytes. Returns its result if it is refused.
    pub(super) fn start(
        &mut self,
        call: Call,
        Request { id, mut fields }: Request,
        bytes: usize,
        lifecycle: Option<&Lifecycle>,
    ) -> Option<Event> {
        let admitted = self.partition(&mut fields, lifecycle);
        let (partition, slots) = match admitted.and_then(|it| Ok((it, self.reserve(bytes)?))) {
            Ok(admitted) => admitted,
            Err(Failed(fields)) => return Some(Event::Result { id, fields }),
        };
        let writer = matches!(call, Call::Transaction).then(|| partition.id().clone());
        if let Some(writer) = &writer {
            *self.writes.entry(writer.clone()).or_default() += 1;
        }

        let client = self.client.clone();
        let turns = self.turns.clone();
        self.running.spawn(async move {
            let turn = turns.acquire_owned().await.expect("the semaphore is never closed");
            // Boxed, so that a queued request is small.
            let result = match call {
                Call::Get => Box::pin(get(&client, &partition, fields)).await,
                Call::Transaction => Box::pin(transact(&client, &partition, fields)).await,
            };
            let error = result.as_ref().err().map(Failed::message);
            let result = Event::Result { id, fields: result.unwrap_or_else(|it| it.0) };
            Finished { result, writer, error, _permits: [slots, turn] }
        });
        None
    }

    /// Waits for a result, or forever if no request is in flight. Cancel safe.
    pub(super) async fn next(&mut self) -> Finished {
        let Some(joined) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        let finished = joined.unwrap_or_else(|error| resume_unwind(error.into_panic()));
        if let Some(writer) = finished.writer.clone()
            && let Entry::Occupied(mut count) = self.writes.entry(writer)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        finished
    }

    /// Returns whether a transaction of this partition has no result yet.
    pub(super) fn is_writing(&self, id: &PartitionId) -> bool {
        self.writes.contains_key(id)
    }

    /// Removes the fields of an event from a request, and returns the partition that they name.
    fn partition(
        &self,
        fields: &mut Map<String, Value>,
        lifecycle: Option<&Lifecycle>,
    ) -> Result<OwnedPartition, Failed> {
        let [partition, epoch, token, ..] =
            ["partition", "epoch", "token", "shard", "shards", "name", "lineage", "processes"]
                .map(|it| fields.remove(it).unwrap_or_default());
        let invalid = |message: String| Failed::refused(Reason::InvalidField, &message);
        let id = self.mode.partition_id(partition.as_str().unwrap_or_default()).map_err(invalid)?;
        let epoch = match token.as_i64() {
            Some(token) if epoch.is_null() => {
                let held = lifecycle.and_then(|it| it.epoch_of(&id));
                held.filter(|epoch| epoch.token() == token).ok_or_else(|| {
                    Failed::refused(
                        Reason::StaleEpoch,
                        &format!("{id} is not yours with token {token}"),
                    )
                })?
            }
            _ => parse_epoch(epoch.as_str().unwrap_or_default()).map_err(invalid)?,
        };
        // A deleted partition is held in the epoch that the program knows, but has a later one.
        let held = lifecycle.and_then(|it| it.held(&id, epoch)).filter(|it| it.epoch() == epoch);
        held.cloned().ok_or_else(|| Failed::stale(&id, epoch))
    }

    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Failed> {
        let slots = u32::try_from(bytes.div_ceil(BYTES_PER_SLOT)).unwrap_or(u32::MAX);
        self.slots.clone().try_acquire_many_owned(slots).map_err(|_| {
            Failed::refused(Reason::Overloaded, "too many requests in flight; wait for results")
        })
    }
}

/// Reads an entry with a quorum, so other clients' writes are seen, too.
async fn get(
    client: &Client,
    partition: &OwnedPartition,
    fields: Map<String, Value>,
) -> Result<Value, Failed> {
    let key = fields.get("key").and_then(Value::as_str);
    let key = key.ok_or_else(|| ConvertError::new("key", "must be text"))?;
    let found = client.get(key).await?.value;
    if !partition.may_act() {
        return Err(Failed::stale(partition.id(), partition.epoch()));
    }
    let Some((Record::Entry(entry), modified)) = found.as_ref().map(|it| (&it.value, it.modified))
    else {
        return Ok(json!({ "value": null, "modified": null }));
    };
    let write = || -> serde_json::Result<Value> {
        let mut map = serde_json::value::Serializer.serialize_map(None)?;
        VALUE.serialize(&mut map, &entry.value)?;
        map.serialize_entry("modified", &modified.get())?;
        map.end()
    };
    Ok(write().expect("the keys are strings"))
}

async fn transact(
    client: &Client,
    partition: &OwnedPartition,
    fields: Map<String, Value>,
) -> Result<Value, Failed> {
    let encoded = TRANSACTION.request(&Value::Object(fields))?;
    let request = v1::TransactionRequest::decode(encoded.as_slice());
    let request = request.map_err(|error| ConvertError::new("", error.to_string()))?;
    let transaction = Transaction::try_from(request)?;
    let keys = PutKeys::of(&transaction);
    let fenced = client
        .transaction_of(transaction)
        .guard_partition(partition.id().clone(), partition.epoch());
    let committed = fenced.commit().await?;
    let response = transaction_response(committed.header, &keys, &committed.value);
    let parts = TRANSACTION.answer(&response.encode_to_vec()).ok();
    parts.and_then(|it| serde_json::from_str(&it.first()?.json).ok()).ok_or_else(|| {
        Failed::new("cannot encode the response as JSON", None, WriteOutcome::Unknown)
    })
}

/// The fields of a failed request's result.
struct Failed(Value);

impl Failed {
    fn new(message: &str, reason: Option<Reason>, outcome: WriteOutcome) -> Self {
        let reason = reason.map(Reason::as_str);
        Self(json!({ "error": message, "reason": reason, "outcome": outcome.as_str() }))
    }

    fn message(&self) -> String {
        self.0["error"].as_str().unwrap_or_default().to_owned()
    }

    fn refused(reason: Reason, message: &str) -> Self {
        Self::new(message, Some(reason), WriteOutcome::NotApplied)
    }

    fn stale(id: &PartitionId, epoch: Epoch) -> Self {
        Self::refused(
            Reason::StaleEpoch,
            &format!("{id} is not yours with token {}", epoch.token()),
        )
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::new(error.message(), error.reason(), error.outcome())
    }
}

impl From<ConvertError> for Failed {
    fn from(error: ConvertError) -> Self {
        Self::refused(Reason::InvalidField, &ErrorDetails::from(error).message)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;
    use quorate_testkit::{
        SimCluster,
        internal::{cancelling, simulated},
    };

    use super::*;

    #[tokio::test(crate = "simulated")]
    async fn a_result_survives_cancellation() {
        let cluster = SimCluster::serving(1).await;
        let mut store = Store::new(cluster.client(), Mode::Network(name("n")));
        let permits =
            [&store.slots, &store.turns].map(|it| it.clone().try_acquire_owned().unwrap());
        let result = Event::Result { id: json!(7), fields: Value::Null };
        store
            .running
            .spawn(async { Finished { result, writer: None, error: None, _permits: permits } });

        let event = cancelling("the result", async || store.next().await.result).await;
        assert!(matches!(event, Event::Result { id, .. } if id == 7));
        assert_eq!(store.slots.available_permits(), SLOTS);
    }
}
