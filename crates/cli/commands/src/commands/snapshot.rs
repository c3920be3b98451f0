//! `snapshot`: backups, to and from files and pipes.

mod restore;

use std::{
    fs::{self, File},
    io::{self, BufWriter, IsTerminal as _, Write},
    os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use quorate_client::SnapshotDownload;
use quorate_json::time::rfc3339;
use quorate_replica::restore::{RestoreFailure, read_backup};
use quorate_storage::{Backup, BackupPieces, backup};

pub(super) use self::restore::RestoredRow;
use super::{Context, recover};
use crate::{
    args::{SnapshotCommand, SnapshotSave},
    failure::Failure,
    output::{
        self,
        snapshot::{BackupRow, count_kinds},
    },
    progress::while_running,
};

/// The file name that stands for standard input or output.
const STDIO_NAME: &str = "-";
/// The bytes written between two fsyncs of a backup. One large fsync at the end would stall a
/// coordinator on the same disk.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;

/// Runs a `snapshot` subcommand.
pub(super) async fn run(context: &Context, command: SnapshotCommand) -> Result<()> {
    match command {
        SnapshotCommand::Save(args) => save(context, args).await,
        SnapshotCommand::Inspect { file } => inspect(context, &file),
        SnapshotCommand::Restore(args) => restore::run(context, args).await,
    }
}

/// Where the bytes of a backup come from.
enum Source {
    Cluster(Box<SnapshotDownload>),
    Directory(Box<BackupPieces>),
}

impl Source {
    async fn open(context: &Context, args: &SnapshotSave) -> Result<Self> {
        if let Some(dir) = &args.data_dir {
            let dir = recover::absolute(dir);
            if !context.output.is_json() {
                output::note(&format!("reading the data directory {}", dir.display()));
            }
            return Ok(Self::Directory(recover::back_up(&dir).await?.into()));
        }
        let call = context.client()?.save_snapshot().consistency(args.consistency);
        Ok(Self::Cluster(call.await.map_err(|error| context.explain(&error))?.value.into()))
    }

    /// Passes all bytes to `write`, and reports the progress.
    async fn copy(
        mut self,
        context: &Context,
        mut write: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let total = match &self {
            Self::Cluster(download) => download.records(),
            Self::Directory(pieces) => pieces.records(),
        };
        let done = AtomicU64::new(0);
        let copying = async {
            while let Some((bytes, records)) = self.next(context).await? {
                write(&bytes)?;
                done.store(records, Ordering::Relaxed);
            }
            Ok(())
        };
        while_running("records saved", &done, total, copying).await
    }

    async fn next(&mut self, context: &Context) -> Result<Option<(Bytes, u64)>> {
        Ok(match self {
            Self::Cluster(download) => {
                let part = download.next().await.map_err(|error| context.explain(&error))?;
                part.map(|part| (part.bytes, part.records))
            }
            Self::Directory(pieces) => pieces.next().map(|piece| (piece.bytes, piece.records)),
        })
    }
}

async fn save(context: &Context, args: SnapshotSave) -> Result<()> {
    let file = &args.file;
    let backup = if is_stream(file) {
        save_to_stream(context, &args).await?
    } else {
        refuse_existing(file, args.force)?;
        let source = Source::open(context, &args).await?;
        let write = async |part: &Path, created| save_to(context, part, created, source).await;
        create_atomically(file, args.force, write).await?
    };
    let data_dir = args.data_dir.as_deref().map(recover::absolute);
    let row = BackupRow { data_dir, ..row(file, &backup) };
    let line = format!(
        "saved revision {} of cluster {} to {}: {} records, {} bytes",
        row.revision, row.cluster_id, row.file, row.records, row.bytes
    );
    if !is_stdout(file) {
        return context.output.one(&line, &row);
    }
    output::note(&if context.output.is_json() { serde_json::to_string(&row)? } else { line });
    Ok(())
}

fn is_stdout(file: &Path) -> bool {
    [STDIO_NAME, "/dev/stdout", "/dev/fd/1"].map(Path::new).contains(&file)
}

/// Returns whether `file` is a stream, such as a pipe or device, which is written to and must not
/// be replaced.
fn is_stream(file: &Path) -> bool {
    let kind = file.metadata().map(|found| found.file_type());
    is_stdout(file)
        || file.starts_with("/dev/fd")
        || kind.is_ok_and(|kind| kind.is_fifo() || kind.is_char_device())
}

/// Writes a backup to a stream. A stream cannot be read back, so the bytes are verified as they are
/// written.
async fn save_to_stream(context: &Context, args: &SnapshotSave) -> Result<Backup> {
    let file = &args.file;
    // Keep the IO error out of the cause chain: other commands treat a broken pipe as success, but
    // here the backup is lost.
    let cannot = |error: &dyn std::fmt::Display| {
        Failure::rejected(format!("cannot write the backup to {}: {error}", file.display()))
    };
    if is_stdout(file) && io::stdout().is_terminal() {
        let failure = Failure::usage("a backup is binary, but standard output is a terminal");
        return Err(failure.hint("redirect it, or name a file").into());
    }
    let named = (!is_stdout(file)).then(|| File::create(file));
    let mut named = named.transpose().map_err(|error| cannot(&error))?;
    let source = Source::open(context, args).await?;
    let (reader, mut checker) = io::pipe()?;
    let checking = tokio::task::spawn_blocking(|| backup::read(io::BufReader::new(reader)));
    let write = move |bytes: &[u8]| {
        // The checker stops reading only with an error, which is reported below.
        let _ = checker.write_all(bytes);
        let written = match &mut named {
            Some(named) => named.write_all(bytes).map_err(Into::into),
            None => context.output.bytes(bytes),
        };
        Ok(written.map_err(|error| cannot(&error))?)
    };
    source.copy(context, write).await?;
    let checked = checking.await?;
    Ok(checked
        .map_err(|error| Failure::rejected(format!("the output is not a valid backup: {error}")))?)
}

/// Lets `write` fill, sync and check a private file under a temporary name, then renames it.
pub(super) async fn create_atomically<T>(
    file: &Path,
    force: bool,
    write: impl AsyncFnOnce(&Path, File) -> Result<T>,
) -> Result<T> {
    let part = part_path(file);
    // A leftover would keep its mode. If it cannot be removed, creating the file reports that.
    let _ = fs::remove_file(&part);
    let created = File::options().write(true).create_new(true).mode(0o600).open(&part);
    let created = created.with_context(|| format!("cannot write {}", part.display()))?;
    let finished = write(&part, created).await.and_then(|written| {
        refuse_existing(file, force)?;
        fs::rename(&part, file).with_context(|| format!("cannot create {}", file.display()))?;
        sync_parent_dir(file)?;
        Ok(written)
    });
    finished.inspect_err(|_| {
        // Best effort: report the original error even if the partial file cannot be removed.
        let _ = fs::remove_file(&part);
    })
}

/// Fails if the file exists and may not be replaced.
pub(super) fn refuse_existing(file: &Path, force: bool) -> Result<()> {
    if is_stream(file) {
        let message = format!("{}: this command writes only to a regular file", file.display());
        return Err(Failure::usage(message).into());
    }
    if !force && file.symlink_metadata().is_ok() {
        let failure = Failure::rejected(format!("{} already exists", file.display()));
        return Err(failure.hint("replace it with --force").into());
    }
    Ok(())
}

/// Returns the temporary name of a file while it is incomplete.
fn part_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    name.into()
}

/// Receives a backup, makes it durable and checks what was written.
async fn save_to(context: &Context, part: &Path, file: File, source: Source) -> Result<Backup> {
    let cannot = || format!("cannot write {}", part.display());
    let (mut writer, mut unsynced) = (BufWriter::with_capacity(1 << 20, file), 0);
    let write = |bytes: &[u8]| {
        writer.write_all(bytes).with_context(cannot)?;
        unsynced += bytes.len();
        if unsynced >= UNSYNCED_BYTES_MAX {
            writer.get_ref().sync_data().with_context(cannot)?;
            unsynced = 0;
        }
        Ok(())
    };
    source.copy(context, write).await?;
    let file = writer.into_inner().map_err(io::IntoInnerError::into_error);
    file.and_then(|file| file.sync_all()).with_context(cannot)?;
    read_back(part).await
}

/// Reads and checks the backup that was just written.
pub(super) async fn read_back(part: &Path) -> Result<Backup> {
    let part = part.to_owned();
    let checked = tokio::task::spawn_blocking(move || read_backup(&part)).await?;
    checked.map_err(|error| {
        Failure::rejected(format!("the saved file is not a valid backup: {error}")).into()
    })
}

/// Fsyncs the parent directory, to make the file's new name durable.
fn sync_parent_dir(file: &Path) -> Result<()> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.with_context(|| format!("cannot sync {}", folder.display()))
}

/// Reads and checks a backup from a file, a pipe or standard input.
fn read(file: &Path) -> Result<Backup, RestoreFailure> {
    if file != Path::new(STDIO_NAME) {
        return read_backup(file);
    }
    let read = if io::stdin().is_terminal() {
        Err(io::Error::other("it is a terminal: redirect it, or name a file").into())
    } else {
        backup::read(io::stdin().lock())
    };
    read.map_err(|source| RestoreFailure::Backup { path: "standard input".into(), source })
}

fn inspect(context: &Context, file: &Path) -> Result<()> {
    let backup = read(file).map_err(|error| refused(&error))?;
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
        data_dir: None,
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

fn refused(error: &RestoreFailure) -> Failure {
    Failure::rejected(error.to_string())
}
