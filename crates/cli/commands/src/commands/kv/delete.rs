//! `kv delete`: deletes keys, but not those of held locks and existing networks.

use anyhow::Result;
use quorate_client::{IntoRange as _, Reason, entries};
use quorate_core::{
    Key, KeyRange,
    internal::{network_of_key, session_of_place},
};
use serde::Serialize;

use crate::{
    args::{KvDelete, Selection},
    commands::{
        Context,
        bulk::{Bulk, partly_done},
    },
    failure::Failure,
    output::{note, text},
    progress,
};

const WAYS_OUT: &str = "`quorate session evict ID` breaks a lock safely, and \
     `quorate network delete NAME --with-state` deletes a network with its state";

#[derive(Serialize)]
struct DeleteRow {
    deleted: u64,
    revision: u64,
    /// Whether it took several transactions, of which `revision` is the last.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    in_steps: bool,
}

pub(super) async fn run(context: &Context, args: KvDelete) -> Result<()> {
    let client = context.client()?;
    let selection = args.selection()?;
    let range = match selection {
        Selection::Key(key) => key.into_range(),
        Selection::Prefix("") => {
            return Err(Failure::usage("an empty prefix matches every key")
                .hint("is a variable empty? `--all` deletes every key")
                .into());
        }
        Selection::Prefix(prefix) => entries(prefix.to_owned()),
        Selection::All => entries(String::new()),
    };
    refuse_reserved(context, selection).await?;

    let row = match client.delete(range.clone()).await {
        Ok(done) => {
            let (deleted, revision) = (done.value.deleted, done.revision().get());
            DeleteRow { deleted, revision, in_steps: false }
        }
        Err(error)
            if !matches!(selection, Selection::Key(_))
                && error.reason() == Some(Reason::LimitExceeded) =>
        {
            delete_in_steps(context, &range).await?
        }
        Err(error) => return Err(context.explain(&error)),
    };
    if let (Selection::Key(key), 0) = (selection, row.deleted) {
        return Err(Failure::not_found(format!("there is no key {key:?}")).into());
    }
    if !matches!(selection, Selection::Key(_)) {
        report_spared(context, range, &row).await?;
    }

    let when = if row.in_steps { "in several transactions, the last at" } else { "at" };
    let line =
        format!("deleted {} {when} revision {}", text::count(row.deleted, "key"), row.revision);
    context.output.one(&line, &row)
}

async fn delete_in_steps(context: &Context, range: &KeyRange) -> Result<DeleteRow> {
    let explain = |error| context.explain(&error);
    let client = context.client_of(context.client_config()).map_err(explain)?;
    let total = client.count(range.clone()).await.map_err(explain)?.value;
    let bulk = Bulk::new(client, None);
    let result =
        progress::while_running("keys deleted", &bulk.done, total, bulk.delete(range)).await;
    match (result.map_err(explain), bulk.done.into_inner()) {
        (Ok(revision), deleted) => {
            Ok(DeleteRow { deleted, revision: revision.get(), in_steps: true })
        }
        (Err(error), 0) => Err(error),
        (Err(error), deleted) => Err(partly_done(
            error,
            format!("{deleted} of {total} keys are deleted; run the command again"),
        )),
    }
}

/// Refuses what the cluster would not spare, because locks and workers delete their own keys that way.
pub(in crate::commands) async fn refuse_reserved(
    context: &Context,
    selection: Selection<'_>,
) -> Result<()> {
    let (Selection::Key(named) | Selection::Prefix(named)) = selection else { return Ok(()) };
    let read = async |key: Key| {
        let found = context.client()?.get(key).await;
        found.map(|it| it.value).map_err(|error| context.explain(&error))
    };

    if let Some(network) = network_of_key(named.as_bytes())
        && read(Key::network(&network)).await?.is_some()
    {
        let failure = Failure::rejected(format!("network {network} is using {named:?}"));
        return Err(failure.hint(WAYS_OUT).into());
    }
    if let (Selection::Key(_), Some(session)) = (selection, session_of_place(named.as_bytes()))
        && read(Key::entry(named.to_owned()))
            .await?
            .is_some_and(|it| it.value.session() == Some(session))
    {
        let message = format!("session {session} holds or awaits a lock with {named:?}");
        return Err(Failure::rejected(message).hint(WAYS_OUT).into());
    }
    Ok(())
}

/// Says that the cluster has spared keys, and fails if it has spared all.
async fn report_spared(context: &Context, range: KeyRange, row: &DeleteRow) -> Result<()> {
    let left = context.client()?.keys(range).without_count().limit(1).await;
    // The deletion has succeeded, even if this read does not.
    let left = left.ok().and_then(|it| it.value.keys.into_iter().next());
    let Some((key, _)) = left.filter(|(_, it)| it.created.get() <= row.revision) else {
        return Ok(());
    };
    let message = format!(
        "the keys of held locks and existing networks stay, such as {}",
        text::cell(&key.bytes)
    );
    if row.deleted == 0 {
        return Err(Failure::rejected(message).hint(WAYS_OUT).into());
    }
    note(&format!("note: {message}"));
    Ok(())
}
