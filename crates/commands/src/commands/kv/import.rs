//! `kv import`: writes the lines of `kv export`, or of `kv list --output json`.

use std::{
    path::Path,
    sync::atomic::Ordering,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Result;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use quorate_client::Error;
use quorate_core::{Key, Name, Record, internal::expiry::TTL_MS_MAX, setting::definition};
use serde_json::{Map, Value, json};

use crate::{
    commands::{
        Context,
        bulk::{Bulk, halved, partly_done},
        input,
    },
    failure::Failure,
    output::text::count,
    progress,
};

const LINE_BYTES_MAX: usize = 256 << 20;
const BATCH_KEYS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The fields of `kv list` that a put cannot set.
const IGNORED: [&str; 3] = ["created", "modified", "version"];

#[derive(Debug)]
struct Put {
    line: usize,
    key: Bytes,
    value: Bytes,
    expires_at: Option<SystemTime>,
}

pub(super) async fn run(context: &Context, file: &Path) -> Result<()> {
    let (mut lines, mut puts, mut number) =
        (input::open(file, LINE_BYTES_MAX).await?, Vec::new(), 0);
    while let Some(line) = lines.recv().await {
        number += 1;
        let put = line?.and_then(|line| parse(number, &line));
        puts.extend(put.map_err(|why| {
            Failure::usage(format!("line {number}: {why}")).hint("nothing was written")
        })?);
    }
    let (all, now) = (puts.len() as u64, SystemTime::now());
    puts.retain(|put| put.expires_at.is_none_or(|at| at > now));
    check_sizes(context, &puts).await?;
    let (imported, explain) = (puts.len() as u64, |error| context.explain(&error));
    let bulk = Bulk::new(context.client_of(context.client_config()).map_err(explain)?, None);
    if let Err(error) =
        progress::while_running("keys written", &bulk.done, imported, write(&bulk, &puts)).await
    {
        let done = usize::try_from(bulk.done.into_inner())?;
        let hint = format!(
            "it stopped at line {}, and the keys before it are written; once the cause is fixed, run the command again",
            puts[done].line
        );
        return Err(if done == 0 { explain(error) } else { partly_done(explain(error), hint) });
    }
    let expired = all - imported;
    let skipped =
        if expired > 0 { format!(", and skipped {expired} expired") } else { String::new() };
    let line = format!("imported {}{skipped}", count(imported, "key"));
    context.output.one(&line, &json!({ "imported": imported, "expired": expired }))
}

/// Refuses a file with a key or value above the cluster's limits, if the account may read them.
async fn check_sizes(context: &Context, puts: &[Put]) -> Result<()> {
    let client = context.client()?;
    for name in ["key_bytes_max", "value_bytes_max"] {
        let (Some(setting), Ok(stored)) =
            (definition(&Name::new(name)?), client.get(Key::setting(&Name::new(name)?)).await)
        else {
            break;
        };
        let limit = match stored.value.as_ref().map(|it| &it.value) {
            Some(Record::Setting(text)) => setting.parse(text)?,
            _ => setting.default,
        };
        let size =
            |put: &Put| if name == "key_bytes_max" { put.key.len() } else { put.value.len() };
        if let Some(put) = puts.iter().find(|it| size(it) as u64 > limit) {
            let message = format!(
                "line {}: {} bytes exceed the setting {name} = {limit}",
                put.line,
                size(put)
            );
            return Err(Failure::usage(message).hint("nothing was written").into());
        }
    }
    Ok(())
}

async fn write(bulk: &Bulk, mut puts: &[Put]) -> Result<(), Error> {
    let mut size = BATCH_KEYS_MAX;
    while !puts.is_empty() {
        let (mut transaction, mut taken, mut bytes) = (bulk.transaction(), 0, 0);
        for put in puts.iter().take(size) {
            bytes += put.key.len() + put.value.len();
            if bytes > BATCH_BYTES_MAX && taken > 0 {
                break;
            }
            transaction = transaction.put(put.key.clone(), put.value.clone());
            if let Some(at) = put.expires_at {
                let left = at.duration_since(SystemTime::now()).unwrap_or_default();
                transaction = transaction.ttl(left.max(Duration::from_millis(1)));
            }
            taken += 1;
        }
        match transaction.commit().await {
            Ok(_) => {
                bulk.done.fetch_add(taken as u64, Ordering::Relaxed);
                puts = &puts[taken..];
            }
            Err(error) => size = halved(taken, error)? as usize,
        }
    }
    Ok(())
}

/// Returns `None` for a blank line.
fn parse(line: usize, text: &[u8]) -> Result<Option<Put>, String> {
    if text.trim_ascii().is_empty() {
        return Ok(None);
    }
    let mut fields: Map<_, _> = serde_json::from_slice(text)
        .map_err(|it| format!("expected one JSON object per line: {it}"))?;
    let (key, value) = (take_bytes(&mut fields, "key")?, take_bytes(&mut fields, "value")?);
    let expires_at = fields
        .remove("expires_at_ms")
        .map(|it| it.as_u64().ok_or("expires_at_ms must be a whole number"));
    let expires_at = expires_at.transpose()?.map(|it| UNIX_EPOCH + Duration::from_millis(it));
    match fields.keys().find(|it| !IGNORED.contains(&it.as_str())) {
        Some(other) => Err(format!("unknown field {other:?}")),
        None if expires_at > Some(SystemTime::now() + Duration::from_millis(TTL_MS_MAX)) => {
            Err("expires_at_ms is more than 100 years ahead".into())
        }
        None if key.is_empty() => Err("the key is empty".into()),
        None => Ok(Some(Put { line, key, value, expires_at })),
    }
}

fn take_bytes(fields: &mut Map<String, Value>, name: &str) -> Result<Bytes, String> {
    let encoded = format!("{name}_base64");
    match (fields.remove(name), fields.remove(&encoded)) {
        (Some(Value::String(text)), None) => Ok(text.into()),
        (None, Some(Value::String(text))) => {
            BASE64_STANDARD.decode(text).map(Bytes::from).map_err(|it| format!("{encoded}: {it}"))
        }
        _ => Err(format!("expected either {name} or {encoded}, as a string")),
    }
}
