//! The stored form of a caller's receipts, which [`callers`](super::callers) explains.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::TransactionBuilder;
use quorate_core::internal::{deployment::deploy_prefix, logical_id};
use serde::{Deserialize, Serialize};

use crate::{
    flow::{Note, ProcessName, Receipts, RunId},
    message::MessageId,
    store::{PART_BYTES, ProcessStore, decode, encode, read_prefix},
};

/// As long as saved state remembers a caller's messages.
const LIFETIME: Duration = Duration::from_secs(600);
/// An upper bound on the stored size of a message without notes.
const MESSAGE_BYTES: u64 = 32;

/// A finished message. The value of a receipt is a list of these; later releases may append to that value.
#[derive(Debug, Serialize, Deserialize)]
struct Finished {
    number: u64,
    id: u128,
    notes: Vec<StoredNote>,
}

#[derive(Debug, Serialize, Deserialize)]
enum StoredNote {
    Failed(String),
    Answered(Bytes),
}

/// Reads what all shards of the process have finished for a caller.
pub(super) async fn read(store: &ProcessStore, run: RunId) -> Receipts {
    let prefix = prefix(&store.name, run);
    let found = store.read(&prefix, || read_prefix(&store.client, &prefix)).await;
    let mut receipts = Receipts::new();
    for entry in found.entries {
        match decoded(&entry.value) {
            Some(mut more) => receipts.append(&mut more),
            None => {
                tracing::warn!(prefix, "a receipt is corrupt: its messages may be handled again")
            }
        }
    }
    receipts
}

/// Adds the write of this shard's receipt to a transaction.
pub(super) fn put(
    transaction: TransactionBuilder,
    store: &ProcessStore,
    run: RunId,
    receipts: &Receipts,
) -> TransactionBuilder {
    if receipts.is_empty() {
        return transaction;
    }
    let key = prefix(&store.name, run) + store.name.process.as_str();
    transaction.put(key, encoded(receipts)).ttl(LIFETIME)
}

fn prefix(name: &ProcessName, run: RunId) -> String {
    let process = logical_id(&name.process);
    format!("{}receipts/{process}/{:016x}/", deploy_prefix(&name.network), run.0)
}

/// Encodes the messages that fit into one entry. The newest go first, since the caller is most likely to have missed them.
fn encoded(receipts: &Receipts) -> Bytes {
    let mut room = PART_BYTES as u64;
    let mut all = Vec::new();
    for ((number, id), notes) in receipts.iter().rev() {
        let bytes = MESSAGE_BYTES + notes.iter().map(Note::size).sum::<u64>();
        if bytes <= room {
            room -= bytes;
            let notes = notes.iter().map(|note| match note {
                Note::Failed(why) => StoredNote::Failed(why.to_string()),
                Note::Answered(data) => StoredNote::Answered(data.clone()),
            });
            all.push(Finished { number: *number, id: id.0, notes: notes.collect() });
        }
    }
    encode(&all)
}

fn decoded(bytes: &[u8]) -> Option<Receipts> {
    let mut receipts = Receipts::new();
    for Finished { number, id, notes } in decode::<Vec<Finished>>(bytes)? {
        let notes = notes.into_iter().map(|note| match note {
            StoredNote::Failed(why) => Note::Failed(why.into()),
            StoredNote::Answered(data) => Note::Answered(data),
        });
        receipts.insert((number, MessageId(id)), notes.collect());
    }
    Some(receipts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_omits_a_message_whose_response_does_not_fit() {
        let mut receipts = Receipts::from([
            ((1, MessageId(1)), vec![Note::Answered("yes".into()), Note::Failed("why".into())]),
            ((2, MessageId(2)), vec![Note::Answered(vec![0; PART_BYTES].into())]),
            ((3, MessageId(u128::MAX)), Vec::new()),
        ]);
        let stored = encoded(&receipts);
        receipts.remove(&(2, MessageId(2)));
        assert_eq!(decoded(&stored), Some(receipts));
        assert_eq!(decoded(&stored[..stored.len() - 1]), None);
    }
}
