//! `snapshot`: backups.

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Context as _, Result};
use quorate_client::SnapshotDownload;
use quorate_core::MemberId;
use quorate_json::time::rfc3339;
use quorate_node::{
    config::ServerConfig,
    restore::{self, Choice, RestoreFailure, Restored},
    storage::Backup,
};
use serde::Serialize;

use super::{Context, config::load_with_id};
use crate::{
    args::{SnapshotCommand, SnapshotRestore, SnapshotSave},
    failure::Failure,
    output::{
        self,
        snapshot::{BackupRow, count_kinds},
        text,
    },
    progress::while_running,
};

/// Runs a command of the group.
pub(super) async fn run(context: &Context, command: SnapshotCommand) -> Result<()> {
    match command {
        SnapshotCommand::Save(args) => save(context, args).await,
        SnapshotCommand::Inspect { file } => inspect(context, &file),
        SnapshotCommand::Restore(args) => restore(context, args).await,
    }
}

async fn save(context: &Context, args: SnapshotSave) -> Result<()> {
    let SnapshotSave { file, force, consistency } = args;
    refuse_existing(&file, force)?;
    let call = context.client()?.save_snapshot().consistency(consistency);
    let opened = call.await.map_err(|error| context.explain(&error))?;
    let write = async |part: &Path, created| save_to(context, part, created, opened.value).await;
    let backup = create_atomically(&file, force, write).await?;
    let row = row(&file, &backup);
    let line = format!(
        "saved revision {} of cluster {} to {}: {} records, {} bytes",
        row.revision, row.cluster_id, row.file, row.records, row.bytes
    );
    context.output.one(&line, &row)
}

/// Lets `write` fill, sync and check a private file under a temporary name, then renames it.
pub(super) async fn create_atomically<T>(
    file: &Path,
    force: bool,
    write: impl AsyncFnOnce(&Path, File) -> Result<T>,
) -> Result<T> {
    let part = beside(file);
    // A leftover would keep its mode. If it cannot be removed, creating the file reports that.
    let _ = fs::remove_file(&part);
    let created = File::options().write(true).create_new(true).mode(0o600).open(&part);
    let created = created.with_context(|| format!("cannot write {}", part.display()))?;
    let finished = write(&part, created).await.and_then(|written| {
        refuse_existing(file, force)?;
        fs::rename(&part, file).with_context(|| format!("cannot create {}", file.display()))?;
        sync_folder(file)?;
        Ok(written)
    });
    finished.inspect_err(|_| {
        // The error says what happened; that a part of the file stays behind is no other.
        let _ = fs::remove_file(&part);
    })
}

/// Fails if the file exists and may not be replaced.
pub(super) fn refuse_existing(file: &Path, force: bool) -> Result<()> {
    if !force && file.symlink_metadata().is_ok() {
        let failure = Failure::rejected(format!("{} already exists", file.display()));
        return Err(failure.hint("replace it with --force").into());
    }
    Ok(())
}

/// Where a file is while it is not whole.
fn beside(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    name.into()
}

/// Receives a backup, makes it durable and checks what was written.
async fn save_to(
    context: &Context,
    part: &Path,
    file: File,
    download: SnapshotDownload,
) -> Result<Backup> {
    let (done, total) = (AtomicU64::new(0), download.records());
    let receiving = receive(context, file, part, download, &done);
    while_running("records saved", &done, total, receiving).await?;
    read_back(part).await
}

/// Reads and checks the backup that was just written.
pub(super) async fn read_back(part: &Path) -> Result<Backup> {
    let part = part.to_owned();
    let checked = tokio::task::spawn_blocking(move || restore::read_backup(&part)).await?;
    checked.map_err(|error| {
        Failure::rejected(format!("the saved file is not a valid backup: {error}")).into()
    })
}

/// A backup is synced as it comes. All of it at the end would stall a coordinator on the same disk.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;

async fn receive(
    context: &Context,
    file: File,
    part: &Path,
    mut download: SnapshotDownload,
    done: &AtomicU64,
) -> Result<()> {
    let cannot = || format!("cannot write {}", part.display());
    let (mut writer, mut unsynced) = (BufWriter::with_capacity(1 << 20, file), 0);
    while let Some(next) = download.next().await.map_err(|error| context.explain(&error))? {
        writer.write_all(&next.bytes).with_context(cannot)?;
        unsynced += next.bytes.len();
        if unsynced >= UNSYNCED_BYTES_MAX {
            writer.get_ref().sync_data().with_context(cannot)?;
            unsynced = 0;
        }
        done.store(next.records, Ordering::Relaxed);
    }
    let file = writer.into_inner().map_err(std::io::IntoInnerError::into_error);
    file.and_then(|file| file.sync_all()).with_context(cannot)
}

/// Makes a new name durable.
fn sync_folder(file: &Path) -> Result<()> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.with_context(|| format!("cannot sync {}", folder.display()))
}

fn inspect(context: &Context, file: &Path) -> Result<()> {
    let backup = restore::read_backup(file).map_err(|error| refused(&error))?;
    let row = row(file, &backup);
    if context.output.is_json() {
        return context.output.one("", &row);
    }
    context.output.text(&row.table())
}

fn row(file: &Path, backup: &Backup) -> BackupRow {
    let (state, identity) = (&backup.state, backup.state.identity());
    let kinds = count_kinds(state);
    BackupRow {
        file: file.display().to_string(),
        bytes: backup.bytes,
        cluster_name: backup.origin.cluster_name.clone(),
        cluster_id: identity.cluster_id.to_string(),
        restore_epoch: identity.restore_epoch.get(),
        revision: state.revision().get(),
        taken_at: rfc3339(backup.origin.taken_ms),
        taken_ms: backup.origin.taken_ms,
        version: backup.origin.software.clone(),
        records: kinds.values().sum(),
        kinds,
    }
}

/// What `restore` says.
#[derive(Serialize)]
struct RestoredRow {
    cluster_id: String,
    restore_epoch: u64,
    revision: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    revision_raised: bool,
    records: usize,
    accounts: usize,
    members: Vec<u64>,
    missing: Vec<u64>,
}

async fn restore(context: &Context, args: SnapshotRestore) -> Result<()> {
    let servers = configs(&args)?;
    let revision_raised = args.raise_revision || serve_etcd(&servers)?;
    let configs: Vec<_> = servers.into_iter().map(|server| server.config).collect();
    let choice = Choice { cluster_id: args.cluster_id, restore_epoch: args.restore_epoch };
    let restored = if revision_raised {
        restore::restore_raised(&args.file, &configs, choice).await
    } else {
        restore::restore(&args.file, &configs, choice).await
    };
    let restored = restored.map_err(|error| refused(&error))?;
    let Restored { identity, revision, records, accounts, members, missing } = restored;
    let ids = |members: &[MemberId]| members.iter().map(|id| id.get()).collect::<Vec<_>>();
    let row = RestoredRow {
        cluster_id: identity.cluster_id.to_string(),
        restore_epoch: identity.restore_epoch.get(),
        revision: revision.get(),
        revision_raised,
        records,
        accounts,
        members: ids(&members),
        missing: ids(&missing),
    };
    if !row.missing.is_empty() {
        output::note(&format!(
            "warning: {} not restored yet. Before you start the cluster, restore what is missing from \
             the same backup, with --cluster-id {} --restore-epoch {}{}",
            named(&row.missing),
            row.cluster_id,
            row.restore_epoch,
            if revision_raised { " --raise-revision" } else { "" }
        ));
    }
    let mut line = format!(
        "restored {} at revision {revision} with {records} records: cluster {}, restore \
         epoch {}{}",
        named(&row.members),
        row.cluster_id,
        row.restore_epoch,
        match accounts {
            0 => String::new(),
            _ => format!(
                "\nkept with their roles and tokens: {}",
                text::count(accounts as u64, "account")
            ),
        }
    );
    if revision_raised {
        line.push_str("\nraised the revision by a billion, so that etcd's clients cannot resume at an old one");
    }
    context.output.lines(&line, &row)
}

/// Whether the members serve etcd's API. They must agree, because all begin with the same state.
fn serve_etcd(servers: &[ServerConfig]) -> Result<bool, Failure> {
    let find = |etcd| servers.iter().find(|it| it.etcd == etcd).map(|it| it.config.node.id);
    match (find(true), find(false)) {
        (Some(with), Some(without)) => {
            let message =
                format!("member {with} has listen.etcd = true, but member {without} does not");
            Err(Failure::usage(message)
                .hint("set it in all configurations, or add --raise-revision"))
        }
        (with, _) => Ok(with.is_some()),
    }
}

fn named(members: &[u64]) -> String {
    let ids: Vec<_> = members.iter().map(u64::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "member" } else { "members" }, ids.join(", "))
}

/// The members' configurations, with their data directories.
fn configs(args: &SnapshotRestore) -> Result<Vec<ServerConfig>> {
    if !args.data_dir.is_empty() && args.data_dir.len() != args.config.len() {
        let (dirs, configs) = (args.data_dir.len(), args.config.len());
        let message = format!("--config is given {configs} times, but --data-dir {dirs} times");
        return Err(Failure::usage(message)
            .hint("give a --data-dir for each --config, in the same order")
            .into());
    }
    let load = |(at, path): (usize, &PathBuf)| {
        let instead =
            "restore with the seeds as cluster.initial_members, then start with this file";
        let mut server = load_with_id(path, instead)?;
        if let Some(dir) = args.data_dir.get(at) {
            server.config.set_data_dir(dir)?;
        }
        Ok(server)
    };
    args.config.iter().enumerate().map(load).collect()
}

fn refused(error: &RestoreFailure) -> Failure {
    let failure = match error {
        RestoreFailure::Configuration(_) => Failure::usage(error.to_string()),
        _ => Failure::rejected(error.to_string()),
    };
    match error {
        RestoreFailure::Write { written, .. } => {
            let dirs: Vec<_> = written.iter().map(|dir| dir.display().to_string()).collect();
            failure
                .hint(format!("delete the contents of {} before you try again", dirs.join(" and ")))
        }
        RestoreFailure::NotEmpty(_) => failure.hint("nothing was written"),
        _ => failure,
    }
}
