//! Remembers the callers that a process has given up waiting for, which [`callers`](super::callers) explains.
//!
//! An *absence*, `deploy/absent/PROCESS/RUN/SHARD`, holds a digest of the paths that the caller's messages took. It has no
//! time to live, since a frozen caller can return at any time. Once the caller has returned, the entry is empty, and so
//! overrides those that shards left before a reshard.

use quorate_client::{TransactionBuilder, dataflow::definition::NetworkDefinition};
use quorate_core::{
    Name, digest,
    internal::{Shard, deployment::deploy_prefix, logical_id},
};

use crate::{
    flow::{ProcessName, RunId},
    store::{ProcessStore, read_prefix},
};

/// What a process knows about a caller that connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    /// It was never given up, or has returned since.
    None,
    /// Its messages would get the ids that they had before.
    OnSamePaths,
    /// Its messages would get new ids, so that nobody could recognize duplicates.
    OnFormerPaths,
}

pub(super) async fn read(store: &ProcessStore, run: RunId) -> Absence {
    let prefix = prefix(&store.name, run);
    let mut found = store.read(&prefix, || read_prefix(&store.client, &prefix)).await.entries;
    let own = store.name.process.as_str().as_bytes();
    if found.iter().any(|entry| entry.suffix == own) {
        found.retain(|entry| entry.suffix == own);
    } else {
        found.retain(|entry| {
            let writer = str::from_utf8(&entry.suffix).ok().and_then(|id| Name::new(id).ok());
            writer.is_some_and(|writer| Shard::of(&writer).count != store.shard().count)
        });
    }
    found.retain(|entry| !entry.value.is_empty());
    if found.is_empty() {
        return Absence::None;
    }

    let paths = current_paths(store).await;
    if found.iter().all(|entry| entry.value == paths.as_bytes()) {
        Absence::OnSamePaths
    } else {
        Absence::OnFormerPaths
    }
}

/// Returns the digest of everything in the definition that message ids can depend on.
pub(super) async fn current_paths(store: &ProcessStore) -> String {
    let get = || store.client.get_definition(&store.name.network);
    let NetworkDefinition { spec, options, .. } = store.read("its network", get).await.value;
    let config = |id| options.processes.get(id).map(|own| own.config.clone()).unwrap_or_default();
    let processes: Vec<_> = spec
        .processes
        .iter()
        .map(|process| {
            (&process.id, &process.component, config(&process.id).to_value().to_string())
        })
        .collect();
    let edges: Vec<_> = spec
        .connections
        .iter()
        .map(|edge| (&edge.from, &edge.to, options.edge(&edge.from, &edge.to)))
        .collect();
    format!("{:016x}", digest(&(processes, edges)))
}

/// Adds the write of this shard's absence to a transaction. Empty `paths` end the absence.
pub(super) fn put(
    transaction: TransactionBuilder,
    store: &ProcessStore,
    run: RunId,
    paths: &str,
) -> TransactionBuilder {
    transaction.put(prefix(&store.name, run) + store.name.process.as_str(), paths.to_owned())
}

fn prefix(name: &ProcessName, run: RunId) -> String {
    let process = logical_id(&name.process);
    format!("{}absent/{process}/{:016x}/", deploy_prefix(&name.network), run.0)
}
