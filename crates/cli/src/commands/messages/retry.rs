//! `network failed --retry`: resends dead letters in the order in which they failed.

use std::collections::{BTreeMap, btree_map::Entry};

use anyhow::Result;
use futures::future::try_join_all;
use quorate_client::Client;
use quorate_core::{Name, internal::logical_name};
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

/// How many letters are in flight at a time.
pub(super) const IN_FLIGHT_MAX: usize = 200;

#[derive(Default, Serialize)]
struct RetriedRow {
    messages: u64,
    failed_again: u64,
    /// Letters that were not sent, and stay.
    skipped: u64,
}

pub(super) async fn retry(
    context: &Context,
    network: &Name,
    letters: Vec<DeadLetter>,
    to: Option<Name>,
) -> Result<()> {
    let (client, explain) = (context.client()?, |error| context.explain(&error));
    let survives = DeadLetter::survives_retry(&client, network).await.map_err(explain)?;
    let (excerpts, mut letters): (Vec<_>, Vec<_>) =
        letters.into_iter().partition(|it| it.is_excerpt);
    // A process that a full queue blocks comes first: letters from upstream could not pass it.
    let problems = reported_problems(&client, network).await.map_err(explain)?;
    let blocked = problems.iter().filter(|it| it.is_blocking);
    let blocked: Vec<_> =
        blocked.filter_map(|it| Some(logical_name(&Name::new(&it.process).ok()?))).collect();
    letters.sort_by_key(|letter| !blocked.iter().any(|it| it.as_str() == letter.process));
    let mut row = RetriedRow { skipped: excerpts.len() as u64, ..RetriedRow::default() };
    let (mut callers, mut missing) = (BTreeMap::new(), None);
    // One process at a time: a key's letters may have failed at different ones.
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
            results.push(settle(context, client, letter, sending, survives));
        }
        row.failed_again += try_join_all(results).await?.iter().sum::<u64>();
        row.messages += run.len() as u64;
    }
    if !excerpts.is_empty() {
        let count = text::count(excerpts.len() as u64, "message");
        output::note(&format!("warning: {count} cannot be retried: only an excerpt is stored"));
    }
    let mut line = format!("{} sent again", text::count(row.messages, "message"));
    if row.failed_again > 0 {
        line += &format!("; {} failed again and stay in the dead-letter queue", row.failed_again);
    }
    context.output.one(&line, &row)?;
    let hint = "`--process OLD --retry --to NEW` sends them to another process";
    missing.map_or(Ok(()), |error| {
        Err(Failure::new(Exit::NotFound, error.to_string()).hint(hint).into())
    })
}

/// Waits for a retry and deletes its letter, unless that must stay. Returns 1 if it failed again.
async fn settle(
    context: &Context,
    client: &Client,
    letter: &DeadLetter,
    sending: Sending,
    survives: bool,
) -> Result<u64> {
    let has_failed = match sending.finished().await {
        // It may never have reached its process.
        Err(RequestError::Denied(why)) => return Err(Failure::rejected(&*why).into()),
        result => result.is_err(),
    };
    if survives || !has_failed {
        letter.delete(client).await.map_err(|error| context.explain(&error))?;
    }
    Ok(u64::from(has_failed))
}
