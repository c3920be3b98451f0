//! `network top`: a live view of the activity of a network's processes.

use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stdout},
    time::Duration,
};

use anyhow::Result;
use quorate_client::{
    Client, Error, Start, WatchOptions,
    internal::{Mirror, Update, deployment_status},
};
use quorate_core::{
    Filter, Kind, Name,
    internal::deployment::{pause_key, pending_key},
};
use quorate_worker::internal::{Overflow, reported_lag, reported_problems};
use tokio::time::{Instant, timeout_at};

use super::{Context, contact::Contact};
use crate::{
    output::{
        busiest::{BusyRow, add_lag, add_problems, busiest},
        text,
    },
    signals::until_stopped,
};

/// The minimum interval between two redraws of the terminal.
const REDRAW_EVERY: Duration = Duration::from_millis(500);

/// Prints the processes once or, on a terminal, refreshes them until a stop signal arrives.
pub(super) async fn run(context: &Context, name: &Name, once: bool) -> Result<()> {
    // Fail early if the network does not exist.
    let network = context.client()?.get_network(name);
    network.await.map_err(|error| context.explain(&error))?;
    let follows = !once && !context.output.is_json() && stdout().is_terminal();
    if follows {
        until_stopped(show(context, name, true)).await
    } else {
        show(context, name, false).await
    }
}

async fn problems(client: &Client, name: &Name) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for problem in reported_problems(client, name).await? {
        all.entry(problem.process).or_default().push(problem.cause);
    }
    for Overflow { process, discarded, .. } in Overflow::list(client, name).await? {
        let discarded = text::count(discarded, "failed message");
        let cause = format!(
            "{discarded} discarded: the dead-letter queue was full (see dead_letter_overflow)"
        );
        all.entry(process.into()).or_default().push(cause);
    }
    Ok(all)
}

/// Adds lag and problems, which the watch does not carry, to the rows. Returns the lines to print
/// below the table.
async fn annotate(client: &Client, name: &Name, rows: &mut [BusyRow]) -> Result<String, Error> {
    add_lag(rows, &reported_lag(client, name).await?);
    let mut lines = add_problems(rows, problems(client, name).await?);
    if client.get(pause_key(name)).await?.value.is_some() {
        lines += &format!("\nThe network is paused; `quorate network resume {name}` ends that.\n");
    }
    if client.count(pending_key(name)).await?.value > 0
        && let Some(status) = deployment_status(client, name).await?
        && !status.waits_for.is_empty()
    {
        lines += &format!(
            "\nA change is pending, and waits for {}.\n",
            text::cell(status.waits_for.as_bytes())
        );
    }
    Ok(lines)
}

async fn show(context: &Context, name: &Name, follows: bool) -> Result<()> {
    let client = context.client()?;
    let mut watch = client.watch(WatchOptions {
        start: Start::Snapshot,
        filter: Filter {
            kinds: vec![Kind::Partition, Kind::Load, Kind::Throughput],
            network: Some(name.clone()),
            ..Filter::default()
        },
        resync: true,
        give_up_after: Some(context.global.timeout()),
        ..WatchOptions::default()
    });
    let mut mirror = Mirror::default();
    let mut redraw_at: Option<Instant> = None;
    let mut contact = Contact::default();
    loop {
        let event = async {
            match follows {
                true => contact.retry(async || watch.next().await).await,
                false => watch.next().await,
            }
        };
        let next = match redraw_at {
            Some(at) => timeout_at(at, event).await.ok(),
            None => Some(event.await),
        };
        match next.transpose().map_err(|error| context.explain(&error))? {
            Some(event) => match mirror.apply(event, |_, _, _| {}) {
                Some(Update::Snapshot) => redraw_at = Some(Instant::now()),
                Some(Update::Changes) => {
                    redraw_at.get_or_insert_with(|| Instant::now() + REDRAW_EVERY);
                }
                None => {}
            },
            None => {
                let mut rows = busiest(name, mirror.records());
                let problems = annotate(&client, name, &mut rows).await;
                let problems =
                    problems.unwrap_or_else(|error| format!("\n! cannot read problems: {error}\n"));
                if !follows {
                    context.output.rows(&rows)?;
                    return context.output.text(if context.output.is_json() {
                        ""
                    } else {
                        &problems
                    });
                }
                // Problems are not part of the watch.
                redraw_at = Some(Instant::now() + REDRAW_EVERY * 2);
                let table = context.output.table(&rows);
                let processes = text::count(rows.len() as u64, "process");
                let lines = format!("network {name}: {processes}\n\n{table}{problems}");
                context.output.screen(&lines)?;
            }
        }
    }
}
