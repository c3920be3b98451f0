//! The part of a source's offset that grows with its input, and so cannot be one entry.
//!
//! A directory source has a cursor for each file, as `networks/NETWORK/cursors/PROCESS/NAME`. The
//! source chooses the names and the values.

use bytes::Bytes;
use quorate_client::TransactionBuilder;

use super::run::RETRY_MAX;
use crate::{backoff::Backoff, problems::ProblemKind, store::ProcessStore};

const AREA: &str = "cursors";
/// How many changes one transaction has. Halved while a limit of the cluster refuses it.
const CHANGES_MAX: usize = 256;

/// A write of one stored cursor.
#[derive(Debug)]
pub(crate) enum CursorChange {
    Put { name: String, value: Bytes },
    Delete { name: String },
}

pub(super) async fn load(store: &ProcessStore) -> Vec<(String, Bytes)> {
    let entries = store.list(AREA).await.entries.into_iter();
    entries
        .map(|entry| (String::from_utf8_lossy(&entry.suffix).into_owned(), entry.value))
        .collect()
}

/// Writes changes in order, so that a crash leaves a prefix of them. Waits until the cluster accepts them.
pub(super) async fn write(store: &ProcessStore, mut changes: &[CursorChange]) {
    let prefix = store.key(AREA);
    let add = |to: TransactionBuilder, change: &CursorChange| match change {
        CursorChange::Put { name, value } => to.put(format!("{prefix}/{name}"), value.clone()),
        CursorChange::Delete { name } => to.delete(format!("{prefix}/{name}")),
    };
    let mut count_max = CHANGES_MAX;
    let mut backoff = Backoff::up_to(RETRY_MAX);
    while !changes.is_empty() {
        let (group, rest) = changes.split_at(count_max.min(changes.len()));
        match store.write("its offset", |to| group.iter().fold(to, add)).await {
            Ok(()) => changes = rest,
            Err(_) if count_max > 1 => count_max /= 2,
            Err(error) => {
                store
                    .problems
                    .note(ProblemKind::Source, format!("cannot store its offset: {error}"));
                backoff.wait().await;
            }
        }
    }
}
