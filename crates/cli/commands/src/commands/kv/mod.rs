//! `kv`: reads and writes the key-value store.

pub(super) mod delete;
mod export;
mod import;
mod scan;
mod usage;

use std::{
    fs,
    io::{self, Read},
    path::Path,
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use quorate_client::entries;
use quorate_core::{Key, Record, Versioned};
use quorate_json::{bytes_field, time::rfc3339};
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{Context, follow, txn};
use crate::{
    args::{Follow, KvCommand, KvGet, KvList, KvPut},
    failure::Failure,
    output::{records::EntryRow, text},
};

/// Runs a `kv` subcommand.
pub(super) async fn run(context: &Context, command: KvCommand) -> Result<()> {
    match command {
        KvCommand::Put(args) => put(context, args).await,
        KvCommand::Get(args) => get(context, args).await,
        KvCommand::Expiry(args) => expiry(context, args.key).await,
        KvCommand::List(args) => list(context, args).await,
        KvCommand::Delete(args) => delete::run(context, args).await,
        KvCommand::Txn(args) => txn::run(context, args).await,
        KvCommand::Export { prefix } => export::run(context, prefix).await,
        KvCommand::Import(args) => import::run(context, args).await,
        KvCommand::Usage { prefix } => usage::run(context, prefix).await,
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
    let written = match args.ttl {
        Some(ttl) => call.ttl(ttl).await.map_err(|error| context.explain(&error))?,
        None => call.await.map_err(|error| context.explain(&error))?,
    };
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
    if args.prefix {
        let listed = KvList {
            prefix: args.key,
            has_prefix_flag: true,
            limit: None,
            keys_only: false,
            consistency: args.consistency,
            follow: Follow { watch: false },
        };
        return list(context, listed).await;
    }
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

#[derive(Serialize)]
struct ExpiryRow {
    key: String,
    expires_at_ms: u64,
}

async fn expiry(context: &Context, key: String) -> Result<()> {
    let found = context.client()?.expires_at(key.as_str()).await;
    let Some(at) = found.map_err(|error| context.explain(&error))?.value else {
        let failure = Failure::not_found(format!("there is no key {key:?} with a TTL"));
        let hint = "it may be permanent, or bound to a session or lease: try `quorate kv get KEY`";
        return Err(failure.hint(hint).into());
    };
    let expires_at_ms = at.duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    context.output.one(&rfc3339(expires_at_ms), &ExpiryRow { key, expires_at_ms })
}

async fn list(context: &Context, args: KvList) -> Result<()> {
    if args.follow.watch {
        let KvList { prefix, keys_only, .. } = args;
        return follow::follow(context, follow::Entries { prefix, keys_only }).await;
    }
    let (client, range) = (context.client()?, entries(args.prefix));
    let limit = args.limit.map_or(0, |limit| u32::try_from(limit).unwrap_or(u32::MAX));
    let explain = |error| context.explain(&error);
    let rows: Vec<_> = if args.keys_only {
        let found = client.keys(range).limit(limit).consistency(args.consistency).all().await;
        found.map_err(explain)?.value.into_iter().map(key_row).collect()
    } else {
        let found = client.range(range).limit(limit).consistency(args.consistency).all().await;
        let found = found.map_err(explain)?.value.into_iter();
        found.map(|(key, record)| EntryRow::new(key.bytes, &record)).collect()
    };
    context.output.rows(&rows)
}

fn key_row((key, revisions): (Key, Versioned<()>)) -> EntryRow {
    EntryRow {
        key: key.bytes,
        value: None,
        created: revisions.created.get(),
        modified: revisions.modified.get(),
        version: revisions.version,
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
