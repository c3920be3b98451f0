//! Messages that a source without offsets had accepted and not finished when it was stopped.
//!
//! Nothing else could replay them, so they wait below `networks/NETWORK/spilled/PROCESS/` for the source's next run, which
//! submits them first and under the same ids. If the source was removed from its network, they become dead letters.

use bytes::Bytes;
use quorate_client::{Error, TransactionBuilder, entries};
use quorate_core::internal::logical_id;
use tokio::sync::watch;

use super::Record;
use crate::{
    directory::Placement,
    failed::{DeadLetterQueue, PendingDeadLetter},
    message::{Message, MessageId, Origin},
    problems::ProblemKind,
    store::{ProcessStore, decode, encode},
};

/// Quotas keep a reserve for this area.
const AREA: &str = "spilled";

/// Id, port, key and data.
type Stored = (u128, Option<String>, Bytes, Bytes);

/// The spilled entries that earlier runs have left.
#[derive(Debug, Default)]
pub(super) struct Spilled {
    /// The keys of the entries, oldest first.
    keys: Vec<String>,
}

impl Spilled {
    pub(super) async fn load(store: &ProcessStore) -> (Self, Vec<(MessageId, Record)>) {
        let (runs, mut messages) = (store.list_parts(AREA).await, Vec::new());
        for (key, bytes) in &runs {
            let stored: Vec<Stored> = decode(bytes).unwrap_or_else(|| {
                let text = format!(
                    "{key} is incomplete or corrupt: messages from before the last stop are lost"
                );
                store.problems.note(ProblemKind::Corrupt, text);
                Vec::new()
            });
            messages.extend(stored.into_iter().map(|(id, port, key, data)| {
                (
                    MessageId(id),
                    Record { key, data, port: port.map(Into::into), position: Bytes::new() },
                )
            }));
        }
        (Self { keys: runs.into_keys().collect() }, messages)
    }

    pub(super) async fn add(
        store: &ProcessStore,
        messages: Vec<(MessageId, Record)>,
        placement: watch::Receiver<Placement>,
    ) -> Result<(), Error> {
        let network = store.client.get_network(&store.name.network).await;
        let processes = network.as_ref().map(|it| &it.value.network.value.spec.processes);
        let id = logical_id(&store.name.process);
        if processes.is_ok_and(|all| all.iter().all(|it| logical_id(&it.id) != id)) {
            let (spilled, earlier) = Self::load(store).await;
            let letters: Vec<_> = earlier.into_iter().chain(messages).map(letter).collect();
            DeadLetterQueue::new(store.clone(), placement, u64::MAX).store(&letters).await;
            return store.write("unfinished messages", |it| spilled.delete(it)).await;
        } else if messages.is_empty() {
            return Ok(());
        }
        let stored = messages.into_iter().map(|(id, Record { key, data, port, .. })| {
            (id.0, port.map(|port| port.to_string()), key, data)
        });
        let bytes = encode(&stored.collect::<Vec<Stored>>());
        let revision = store.client.count(store.key(AREA)).await?.revision().get();
        let key = format!("{}/{revision:020}", store.key(AREA));
        store.write_parts("unfinished messages", &key, &bytes).await
    }

    /// Adds deletes for the loaded entries, but not for those that this run adds.
    pub(super) fn delete(&self, with: TransactionBuilder) -> TransactionBuilder {
        self.keys.iter().fold(with, |it, key| it.delete(entries(format!("{key}/"))))
    }
}

fn letter((id, Record { key, data, .. }): (MessageId, Record)) -> PendingDeadLetter {
    let why = "its source was removed while it was in flight; retry it with --to and the process after the source";
    PendingDeadLetter {
        message: Message { id, key, data, origin: Origin::default(), hops: 1 },
        why: why.into(),
        is_excerpt: false,
    }
}
