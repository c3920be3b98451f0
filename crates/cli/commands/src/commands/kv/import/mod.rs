//! `kv import`: writes the keys of an export.

mod formats;
mod reserved;

use std::{
    num::NonZeroU64,
    path::Path,
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use quorate_client::Error;
use quorate_core::{Key, Name, Record, cluster::setting::definition};
use serde::Serialize;

use self::formats::{Contents, Put};
use crate::{
    args::KvImport,
    commands::{
        Context,
        bulk::{Bulk, halved, partly_done},
        input,
    },
    failure::Failure,
    output::{note, text::count},
    progress,
};

const LINE_BYTES_MAX: usize = 256 << 20;
const BATCH_KEYS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Serialize)]
struct ImportRow {
    imported: u64,
    expired: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_reserved: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_leased: Option<NonZeroU64>,
}

pub(super) async fn run(context: &Context, args: KvImport) -> Result<()> {
    let Contents { mut puts, expired, leased, flagged } = read(&args.file).await?;
    if puts.is_empty() && expired == 0 && leased == 0 {
        note("warning: the input has no keys; check that the export has succeeded, and its prefix");
    }
    if flagged > 0 {
        note(&format!("warning: the Consul flags of {} are not imported", count(flagged, "key")));
    }

    let explain = |error| context.explain(&error);
    let client = context.client_of(context.client_config()).map_err(explain)?;
    let reserved = match args.overwrite_reserved {
        true => 0,
        false => reserved::skip_in_use(&client, &mut puts).await.map_err(explain)?,
    };
    check_sizes(context, &puts).await?;

    let imported = puts.len() as u64;
    let bulk = Bulk::new(client, None);
    if let Err(error) =
        progress::while_running("keys written", &bulk.done, imported, write(&bulk, &puts)).await
    {
        let done = usize::try_from(bulk.done.into_inner())?;
        let has_reserved = puts[..done].iter().any(|it| reserved::owner_prefix(&it.key).is_some());
        let hint = format!(
            "it stopped at {}, and the keys before it are written; once the cause is fixed, run the command again{}",
            puts[done].position,
            if has_reserved {
                ". A partly imported network then needs --overwrite-reserved"
            } else {
                ""
            }
        );
        return Err(if done == 0 { explain(error) } else { partly_done(explain(error), hint) });
    }

    let mut line = format!("imported {}", count(imported, "key"));
    for (keys, why) in [(expired, "expired"), (reserved, "reserved"), (leased, "bound to a lease")]
    {
        if keys > 0 {
            line += &format!(", and skipped {keys} {why}");
        }
    }
    let skipped_reserved = NonZeroU64::new(reserved);
    let skipped_leased = NonZeroU64::new(leased);
    context.output.one(&line, &ImportRow { imported, expired, skipped_reserved, skipped_leased })
}

async fn read(file: &Path) -> Result<Contents> {
    let refusal = |why: String| Failure::usage(why).hint("nothing was written");
    let mut lines = input::open(file, LINE_BYTES_MAX).await?;
    let mut text = Vec::new();
    let mut number = 0_u64;
    while let Some(line) = lines.recv().await {
        number += 1;
        let line = line?.map_err(|why| refusal(format!("line {number}: {why}")))?;
        text.extend_from_slice(line.trim_ascii_end());
        text.push(b'\n');
    }
    Ok(formats::parse(text.trim_ascii_end(), SystemTime::now()).map_err(refusal)?)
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
                "{}: {} bytes exceed the setting {name} = {limit}",
                put.position,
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
