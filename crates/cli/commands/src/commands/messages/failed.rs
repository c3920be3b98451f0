//! `network failed`: the dead-letter queue.

use anyhow::Result;
use futures::future::try_join_all;
use quorate_core::internal::logical_name;
use quorate_worker::{
    FailedMessage,
    internal::{DeadLetter, Overflow},
};
use serde::Serialize;

use super::retry::{self, IN_FLIGHT_MAX};
use crate::{
    args::NetworkFailed,
    commands::Context,
    failure::Failure,
    output::{self, Row, Table, text},
};

/// The number of characters of a message's key and data that the table shows.
const SHOWN_CHARS: usize = 60;

/// The output row of a dead letter.
#[derive(Serialize)]
struct FailedRow {
    process: String,
    id: String,
    #[serde(flatten)]
    message: FailedMessage,
    /// Whether `data` is only the beginning of the input.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    excerpt: bool,
}

impl Row for FailedRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("PROCESS", |row| &row.process);
        table.left("KEY", |row| shown(&row.message.key));
        table.left("DATA", |row| shown(&row.message.data));
        table.prose("WHY", |row| &row.message.why);
        table.optional(&["KEY"]);
    }
}

fn shown(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.chars().take(SHOWN_CHARS).flat_map(char::escape_debug).collect()
}

#[derive(Serialize)]
struct DoneRow {
    messages: usize,
}

/// Lists, retries or drops the dead letters of a network.
pub(in crate::commands) async fn failed(context: &Context, args: NetworkFailed) -> Result<()> {
    let NetworkFailed { network, process, retry, to, drop } = args;
    // The shards of a process share its queue.
    let process = process.as_ref().map(logical_name);
    let (client, explain) = (context.client()?, |error| context.explain(&error));
    client.get_network(&network).await.map_err(explain)?;
    let letters = DeadLetter::list(&client, &network, process.as_ref()).await.map_err(explain)?;
    // A process that has left the network may still have dead letters.
    if let Some(process) = process.as_ref().filter(|_| letters.is_empty()) {
        let spec = client.get_definition(&network).await.map_err(explain)?.value.spec;
        if !spec.processes.iter().any(|it| logical_name(&it.id) == *process) {
            let message = format!("network {network} has no process {process}");
            return Err(Failure::not_found(message).into());
        }
    }
    let overflows = Overflow::list(&client, &network).await.map_err(explain)?;
    for overflow in
        overflows.iter().filter(|it| process.as_ref().is_none_or(|one| *one == it.process))
    {
        output::note(&format!(
            "warning: process {} discarded {} because its dead-letter queue was full, as dead_letter_overflow = \"drop\" \
             in the network's [policy] allows",
            overflow.process,
            text::count(overflow.discarded, "failed message"),
        ));
        if retry || drop {
            overflow.clear(&client).await.map_err(explain)?;
        }
    }
    if retry {
        return retry::retry(context, &network, letters, to).await;
    }
    if !drop {
        let row = |it: DeadLetter| FailedRow {
            process: it.process,
            id: it.id,
            message: it.message,
            excerpt: it.is_excerpt,
        };
        return context.output.rows(&letters.into_iter().map(row).collect::<Vec<_>>());
    }
    for chunk in letters.chunks(IN_FLIGHT_MAX) {
        try_join_all(chunk.iter().map(|letter| letter.delete(&client))).await.map_err(explain)?;
    }
    let line = format!("{} forgotten", text::count(letters.len() as u64, "message"));
    context.output.one(&line, &DoneRow { messages: letters.len() })
}
