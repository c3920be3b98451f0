//! `network failed --retry`: resends dead letters in the order in which they failed.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use anyhow::Result;
use futures::future::try_join_all;
use quorate_client::Client;
use quorate_core::{Name, NetworkSpec, internal::logical_name};
use quorate_worker::{
    Caller, CallerError, CallerOptions, RequestError, Sending,
    internal::{DeadLetter, reported_problems},
};
use serde::Serialize;

use super::waiting::explain_stalls;
use crate::{
    commands::Context,
    failure::{Exit, Failure},
    output::{self, text},
};

/// The maximum number of dead letters in flight.
pub(super) const IN_FLIGHT_MAX: usize = 200;

#[derive(Default, Serialize)]
struct RetriedRow {
    messages: u64,
    failed_again: u64,
    /// Dead letters that were not resent and stay in the queue.
    skipped: u64,
}

pub(super) async fn retry(
    context: &Context,
    network: &Name,
    letters: Vec<DeadLetter>,
    to: Option<Name>,
) -> Result<()> {
    let (client, explain) = (context.client()?, |error| context.explain(&error));
    let (excerpts, mut letters): (Vec<_>, Vec<_>) =
        letters.into_iter().partition(|it| it.is_excerpt);
    // Processes blocked by a full dead-letter queue go first, and the last of them before the others:
    // retries from upstream could not pass them.
    let problems = reported_problems(&client, network).await.map_err(explain)?;
    let blocked = problems.iter().filter(|it| it.is_blocking);
    let mut blocked: Vec<_> =
        blocked.filter_map(|it| Some(logical_name(&Name::new(&it.process).ok()?))).collect();
    if blocked.len() > 1 {
        let spec = client.get_definition(network).await.map_err(explain)?.value.spec;
        blocked.sort_by_cached_key(|process| downstream_count(&spec, process));
    }
    letters.sort_by_key(|letter| {
        blocked.iter().position(|it| it.as_str() == letter.process).unwrap_or(usize::MAX)
    });
    let mut row = RetriedRow { skipped: excerpts.len() as u64, ..RetriedRow::default() };
    let (mut callers, mut missing) = (BTreeMap::new(), None);
    // Retry one process at a time, since a key's messages may have failed at different processes.
    for run in
        letters.chunk_by(|a, b| a.process == b.process).flat_map(|run| run.chunks(IN_FLIGHT_MAX))
    {
        let process = to.clone().map_or_else(|| Name::new(&run[0].process), Ok)?;
        let caller: &Caller = match callers.entry(process.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                match Caller::new(&client, network, &process, CallerOptions::default()).await {
                    Ok(caller) => new.insert(caller),
                    Err(CallerError::Cluster(error)) => return Err(explain(error)),
                    Err(error) => {
                        (missing, row.skipped) = (Some(error), row.skipped + run.len() as u64);
                        continue;
                    }
                }
            }
        };
        let _stalls = explain_stalls(client.clone(), caller.clone(), network.clone(), process);
        let mut results = Vec::new();
        for letter in run {
            let (sending, client) = (letter.resend(caller).await, &client);
            results.push(settle(context, client, letter, sending));
        }
        row.failed_again += try_join_all(results).await?.iter().sum::<u64>();
        row.messages += run.len() as u64;
    }
    if !excerpts.is_empty() {
        let count = text::count(excerpts.len() as u64, "message");
        output::note(&format!("warning: {count} cannot be retried: only an excerpt is stored"));
    }
    for process in &blocked {
        output::note(&format!(
            "note: process {process} was stuck; if its queue was full, the failed messages that waited enter it now, so run this again"
        ));
    }
    let mut line = format!("{} sent again", text::count(row.messages, "message"));
    if row.failed_again > 0 {
        line += &format!("; {} failed again and stay in the dead-letter queue", row.failed_again);
    }
    context.output.one(&line, &row)?;
    if let Some(error) = missing {
        let hint = "`--process OLD --retry --to NEW` sends them to another process";
        return Err(Failure::new(Exit::NotFound, error.to_string()).hint(hint).into());
    }
    let left = row.failed_again + row.skipped;
    if left > 0 {
        let message = format!("the dead-letter queue still has {}", text::count(left, "message"));
        let hint = format!("`quorate network failed {network}` shows why");
        return Err(Failure::rejected(message).hint(hint).into());
    }
    Ok(())
}

/// Counts the processes that a message can reach from `process`. Outside cycles, a receiver has fewer than its sender.
fn downstream_count(spec: &NetworkSpec, process: &Name) -> usize {
    let mut reached = BTreeSet::new();
    let mut rest = vec![process];
    while let Some(sender) = rest.pop() {
        if reached.insert(sender) {
            let edges = spec.connections.iter().filter(|edge| edge.from == *sender);
            rest.extend(edges.map(|edge| &edge.to));
        }
    }
    reached.len()
}

/// Waits for a retry and deletes its dead letter, unless that must be kept. Returns 1 if the
/// message failed again.
async fn settle(
    context: &Context,
    client: &Client,
    letter: &DeadLetter,
    sending: Sending,
) -> Result<u64> {
    let has_failed = match sending.finished().await {
        // The message may never have reached its process, so keep the dead letter.
        Err(RequestError::Denied(why)) => return Err(Failure::rejected(&*why).into()),
        Err(error @ RequestError::OutcomeUnknown) => {
            return Err(Failure::new(Exit::Unknown, error.to_string()).into());
        }
        result => result.is_err(),
    };
    // A message that has failed again is stored again, here or downstream.
    letter.delete(client).await.map_err(|error| context.explain(&error))?;
    Ok(u64::from(has_failed))
}
