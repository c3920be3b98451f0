//! `kv`: reads and writes the key-value store.

use std::{
    fs,
    io::{self, Read},
    path::Path,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::{IntoRange as _, Page, Reason, Response, entries};
use quorate_core::{Key, KeyRange, Record};
use quorate_json::bytes_field;
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{
    Context,
    bulk::{Bulk, bounds, partly_done, prefix_end},
    follow, txn,
};
use crate::{
    args::{KvCommand, KvDelete, KvGet, KvList, KvPut},
    failure::Failure,
    output::{records::EntryRow, text},
    progress,
};

/// Runs a `kv` subcommand.
pub(super) async fn run(context: &Context, command: KvCommand) -> Result<()> {
    match command {
        KvCommand::Put(args) => put(context, args).await,
        KvCommand::Get(args) => get(context, args).await,
        KvCommand::List(args) => list(context, args).await,
        KvCommand::Delete(args) => delete(context, args).await,
        KvCommand::Txn(args) => txn::run(context, args).await,
    }
}

/// The output of `kv put`.
struct PutRow {
    key: String,
    revision: u64,
    previous: Option<Bytes>,
}

impl Serialize for PutRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("key", &self.key)?;
        map.serialize_entry("revision", &self.revision)?;
        if let Some(previous) = &self.previous {
            bytes_field::PREVIOUS.serialize(&mut map, previous)?;
        }
        map.end()
    }
}

async fn put(context: &Context, args: KvPut) -> Result<()> {
    let value = match (&args.value, &args.file) {
        (_, Some(file)) => read_file(file)?,
        (Some(dash), None) if dash == "-" => read_stdin()?,
        (Some(value), None) => Bytes::from(value.clone()),
        (None, None) => return Err(Failure::usage("a value is missing").into()),
    };
    let mut call = context.client()?.put(args.key.as_str(), value);
    if args.previous {
        call = call.returning_previous();
    }
    let written = call.await.map_err(|error| context.explain(&error))?;
    let revision = written.revision().get();
    let previous = written.value.as_ref().and_then(|record| match &record.value {
        Record::Entry(entry) => Some(entry.value.clone()),
        _ => None,
    });
    let mut line = format!("written at revision {revision}");
    if let Some(previous) = &previous {
        line.push_str(&format!(" (was {})", text::short_cell(previous)));
    }
    context.output.one(&line, &PutRow { key: args.key, revision, previous })
}

async fn get(context: &Context, args: KvGet) -> Result<()> {
    let call = context.client()?.get(args.key.as_str()).consistency(args.consistency);
    let found = call.await.map_err(|error| context.explain(&error))?;
    let Some(record) = found.value else {
        return Err(Failure::not_found(format!("there is no key {:?}", args.key)).into());
    };
    let row = EntryRow::new(Bytes::from(args.key), &record);
    let value = row.value.clone().unwrap_or_default();
    if args.raw {
        return context.output.bytes(&value);
    }
    if context.output.is_json() {
        return context.output.one("", &row);
    }
    context.output.value(&value)
}

async fn list(context: &Context, args: KvList) -> Result<()> {
    if args.follow.watch {
        let KvList { prefix, keys_only, .. } = args;
        return follow::follow(context, follow::Entries { prefix, keys_only }).await;
    }
    let rows =
        if args.keys_only { keys(context, &args).await? } else { values(context, &args).await? };
    context.output.rows(&rows)
}

/// Reads keys and values page by page, up to `--limit`.
async fn values(context: &Context, args: &KvList) -> Result<Vec<EntryRow>> {
    let call = context.client()?.range(entries(args.prefix.clone())).consistency(args.consistency);
    let limit = Limit::new(args.limit);
    let mut rows = Vec::new();
    let mut pages = std::pin::pin!(call.without_count().limit(limit.page).pages());
    while let Some(page) = next(context, &mut pages).await? {
        let records = page.value.records.iter().take(limit.left(rows.len()));
        rows.extend(records.map(|(key, record)| EntryRow::new(key.bytes.clone(), record)));
        if limit.left(rows.len()) == 0 {
            break;
        }
    }
    Ok(rows)
}

async fn next(
    context: &Context,
    pages: &mut (impl futures::Stream<Item = Result<Response<Page>, quorate_client::Error>> + Unpin),
) -> Result<Option<Response<Page>>> {
    pages.try_next().await.map_err(|error| context.explain(&error))
}

/// Reads only the keys, page by page, up to `--limit`.
async fn keys(context: &Context, args: &KvList) -> Result<Vec<EntryRow>> {
    let client = context.client()?;
    let (limit, prefix) = (Limit::new(args.limit), args.prefix.as_bytes());
    let mut rows: Vec<EntryRow> = Vec::new();
    let mut range = entries(args.prefix.clone());
    loop {
        let call =
            client.keys(range).without_count().limit(limit.page).consistency(args.consistency);
        let page = call.await.map_err(|error| context.explain(&error))?.value;
        let left = limit.left(rows.len());
        rows.extend(page.keys.iter().take(left).map(|(key, revisions)| EntryRow {
            key: key.bytes.clone(),
            value: None,
            created: revisions.created.get(),
            modified: revisions.modified.get(),
            version: revisions.version,
        }));
        match page.keys.last().filter(|_| page.more && limit.left(rows.len()) > 0) {
            Some((last, _)) => range = after(last, prefix),
            None => return Ok(rows),
        }
    }
}

/// Returns the keys of `prefix` after `last`. The range must end with the prefix, because the
/// account may have no permission to read beyond it.
fn after(last: &Key, prefix: &[u8]) -> KeyRange {
    bounds([&last.bytes[..], &[0]].concat().into(), prefix_end(prefix))
}

/// The total row limit and the page size of a listing.
struct Limit {
    total: Option<u64>,
    page: u32,
}

impl Limit {
    /// The maximum page size to request. A limit of 0 would select the cluster's own.
    const PAGE_MAX: u64 = 1_000;

    fn new(total: Option<u64>) -> Self {
        let page = total.unwrap_or(Self::PAGE_MAX).min(Self::PAGE_MAX);
        Self { total, page: u32::try_from(page).unwrap_or(u32::MAX) }
    }

    fn left(&self, have: usize) -> usize {
        match self.total {
            Some(total) => usize::try_from(total).unwrap_or(usize::MAX).saturating_sub(have),
            None => usize::MAX,
        }
    }
}

#[derive(Serialize)]
struct DeleteRow {
    deleted: u64,
    revision: u64,
    /// Whether it took several transactions, of which `revision` is the last.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    in_steps: bool,
}

async fn delete(context: &Context, args: KvDelete) -> Result<()> {
    let client = context.client()?;
    let range = match (&args.key, &args.prefix) {
        (Some(key), _) => key.into_range(),
        (None, Some(prefix)) if prefix.is_empty() => {
            return Err(Failure::usage("an empty prefix matches every key")
                .hint("is a variable empty? `--all` deletes every key")
                .into());
        }
        (None, prefix) => entries(prefix.clone().unwrap_or_default()),
    };
    let row = match client.delete(range.clone()).await {
        Ok(done) => {
            let (deleted, revision) = (done.value.deleted, done.revision().get());
            DeleteRow { deleted, revision, in_steps: false }
        }
        Err(error) if args.key.is_none() && error.reason() == Some(Reason::LimitExceeded) => {
            delete_in_steps(context, &range).await?
        }
        Err(error) => return Err(context.explain(&error)),
    };
    if let (Some(key), 0) = (&args.key, row.deleted) {
        return Err(Failure::not_found(format!("there is no key {key:?}")).into());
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

fn read_file(file: &Path) -> Result<Bytes> {
    let bytes = fs::read(file)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    Ok(bytes.into())
}

fn read_stdin() -> Result<Bytes> {
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(bytes.into())
}
