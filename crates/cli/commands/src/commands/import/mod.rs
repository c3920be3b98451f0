//! `import etcd`: copies the keys of a running etcd into a backup file.
//!
//! ```text
//! etcd at one revision -> state -> FILE.part -> read back, compared with a second pass -> FILE
//! ```
//!
//! Invariant: the file exists only if it has exactly etcd's keys without leases at that revision.

mod report;
mod source;
mod window;

use std::{
    fs::File,
    io::{self, BufWriter, Write as _},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use quorate_core::{
    ClusterId, Identity, Kind, RestoreEpoch, Revision, State,
    internal::etcd::{KeyValue, imported, key_value},
};
use quorate_etcd_api::mvccpb;
use quorate_storage::{BackupPieces, backup::Origin};

use self::{
    report::Report,
    source::{Head, Source},
};
use super::{
    Context,
    snapshot::{create_atomically, read_back, refuse_existing},
};
use crate::{
    args::{ImportCommand, ImportEtcd},
    failure::Failure,
    output::{self, text},
    progress::while_running,
};

/// Runs an `import` subcommand.
pub(super) async fn run(context: &Context, command: ImportCommand) -> Result<()> {
    let ImportCommand::Etcd(ImportEtcd { file, force, source }) = command;
    refuse_existing(&file, force)?;
    let mut source = Source::open(&source, context.global.timeout()).await?;
    let head = source.head().await?;
    let write = async |part: &Path, created: File| {
        let state = copy(&mut source, head).await?;
        let written = tokio::task::spawn_blocking(move || write(state, created)).await?;
        written.with_context(|| format!("cannot write {}", part.display()))?;
        let backup = read_back(part).await?;
        verify(&mut source, head, &backup.state).await?;
        Ok(Report::new(&file, &backup, head, source.head().await?))
    };
    let report = create_atomically(&file, force, write).await?;
    report.warnings().iter().for_each(|warning| output::note(&format!("warning: {warning}")));
    context.output.lines(&report.text(), &report)?;
    Ok(report.check_complete()?)
}

/// The first pass: reads etcd's keys at `head` into a state.
async fn copy(source: &mut Source, head: Head) -> Result<State> {
    let (done, mut entries) = (AtomicU64::new(0), Vec::new());
    let scan = source.scan(head, |found| {
        done.fetch_add(1, Ordering::Relaxed);
        entries.extend(entry(&found)?);
        Ok(())
    });
    while_running("keys copied", &done, head.keys, scan).await?;
    // A restore generates a new identity.
    let identity =
        Identity { cluster_id: ClusterId(head.cluster_id), restore_epoch: RestoreEpoch(0) };
    Ok(imported(identity, Revision(head.revision), entries))
}

/// Converts an etcd key. Returns `None` for a key with a lease, since a restore ends all leases.
fn entry(found: &mvccpb::KeyValue) -> Result<Option<KeyValue>> {
    if found.lease != 0 {
        return Ok(None);
    }
    let mut entry = KeyValue::default();
    // Slices would keep the whole page in memory.
    entry.key = Bytes::copy_from_slice(&found.key);
    entry.value = Bytes::copy_from_slice(&found.value);
    entry.created = Revision(found.create_revision.try_into()?);
    entry.modified = Revision(found.mod_revision.try_into()?);
    entry.version = found.version.try_into()?;
    Ok(Some(entry))
}

fn write(state: State, file: File) -> io::Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let origin = Origin {
        cluster_name: "etcd".to_owned(),
        taken_ms: now.as_millis().try_into().unwrap_or(u64::MAX),
        software: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let mut writer = BufWriter::with_capacity(1 << 20, file);
    BackupPieces::new(state, origin).try_for_each(|piece| writer.write_all(&piece.bytes))?;
    writer.into_inner()?.sync_all()
}

/// The second pass: compares what the file holds with etcd.
async fn verify(source: &mut Source, head: Head, state: &State) -> Result<()> {
    let differs = |key: &[u8]| {
        let (key, revision) = (text::short_cell(key), head.revision);
        Failure::rejected(format!(
            "the copy differs from etcd at revision {revision}, at key {key}"
        ))
        .hint("no file was written; check that --from is the address of a single, healthy member")
    };
    let done = AtomicU64::new(0);
    let mut copied = state.records_of(Kind::Entry).map(|(key, it)| key_value(state, key, it));
    let scan = source.scan(head, |found| {
        done.fetch_add(1, Ordering::Relaxed);
        match entry(&found)? {
            Some(entry) if copied.next().as_ref() != Some(&entry) => {
                Err(differs(&entry.key).into())
            }
            _ => Ok(()),
        }
    });
    while_running("keys verified", &done, head.keys, scan).await?;
    copied.next().map_or(Ok(()), |extra| Err(differs(&extra.key).into()))
}
