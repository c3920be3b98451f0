//! Commands that change what processes have stored: `network reset`, `rewind`, `rename` and `delete --with-state`.
//!
//! Each validates its arguments, suspends the network, and then rereads what it will change. It may
//! be interrupted at any point; running it again completes it.

mod keys;
mod pause;
mod rename;
mod reset;
mod suspend;

use anyhow::Result;
use quorate_client::{Client, Error, ErrorKind, dataflow::definition::NetworkDefinition};
use quorate_core::{Name, internal::logical_id};

use self::{keys::Stored, suspend::Job};
pub(super) use self::{
    pause::{pause, resume},
    rename::rename,
    reset::{reset, rewind},
};
use super::{Context, network::DeletedRow};
use crate::{
    failure::Failure,
    output::{self, text},
};

/// Deletes a network and everything below its prefix, or what a deleted network has left there.
pub(super) async fn delete_with_state(context: &Context, network: &Name) -> Result<()> {
    let job = Job::new(context, network, format!("quorate network delete {network} --with-state"))?;
    let client = &job.client;
    let work = async {
        if definition(client, network).await?.is_none()
            && Stored::of_network(client, network).await?.keys() == 0
            && job.journal().await?.is_none()
        {
            return Err(no_network(network).into());
        }
        job.locked(async |lock| {
            let stop = lock.order_stop().await?;
            let mut row = DeletedRow { name: network.to_string(), ..DeletedRow::default() };
            // The deletion supersedes any interrupted command, since it removes what that was
            // changing.
            let deletion = async {
                match client.delete_network(network).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                    deleted => deleted.map(|it| Some(it.value)),
                }
            };
            if let Some(deleted) = lock.begin(false, deletion).await? {
                (row.partitions, row.connections) = (deleted.partitions, deleted.connections);
            }
            lock.await_stop(stop).await?;
            let stored = Stored::of_network(client, network).await?;
            stored.delete(&lock.bulk).await?;
            row.keys = Some(stored.keys());
            row.revision = lock.finish(lock.bulk.transaction()).await?.get();
            Ok(row)
        })
        .await
    };
    let row = job.run(work).await?;
    let line = format!(
        "network {network} deleted at revision {}, with {} partitions, {} connections and {}",
        row.revision,
        row.partitions,
        row.connections,
        text::count(row.keys.unwrap_or(0), "key")
    );
    context.output.one(&line, &row)
}

/// Warns on standard error if a network is suspended by an unfinished command.
pub(super) async fn warn_if_suspended(client: &Client, network: &Name) {
    let Ok(Some(journal)) = suspend::journal(client, network).await else { return };
    let command = text::cell(journal.command.as_bytes());
    output::note(&format!(
        "warning: network {network} stays suspended until `{command}` completes"
    ));
}

/// Shows the progress of a drain.
pub(super) fn note_wait(what: &str) {
    output::note(&format!("waiting for {what}"));
}

/// Reads a network's definition. Returns `None` if there is no such network, though its keys may
/// remain.
async fn definition(client: &Client, network: &Name) -> Result<Option<NetworkDefinition>, Error> {
    match client.get_definition(network).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(|it| Some(it.value)),
    }
}

fn has_process(definition: Option<&NetworkDefinition>, process: &Name) -> bool {
    definition.is_some_and(|it| it.spec.processes.iter().any(|it| it.id == *process))
}

fn no_network(network: &Name) -> Failure {
    Failure::not_found(format!("no network {network}, and no state of one"))
}

fn no_process(definition: Option<&NetworkDefinition>, network: &Name, process: &Name) -> Failure {
    let failure = |message| Failure::not_found(format!("{message} {process}, and no state of one"));
    let id = logical_id(process);
    if definition.is_none() {
        failure(format!("no network {network} with a process"))
            .hint("`quorate network list` lists the networks")
    } else if id != process.as_str() {
        failure(format!("network {network} has no process"))
            .hint(format!("that is the name of a shard; state belongs to the whole process, {id}"))
    } else {
        failure(format!("network {network} has no process"))
            .hint(format!("`quorate network get {network}` lists its processes"))
    }
}
