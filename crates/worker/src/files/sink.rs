//! The `file` sink: appends a line per message, with one write and one fsync per batch.
//!
//! A regular file is opened for each batch, so rotation and removal need no signal.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use tokio::task::spawn_blocking;

use super::{POLL_INTERVAL, stat::Stat};
use crate::{
    message::Message,
    process::{BatchOptions, BatchProcess, Failure, Output, ProcessMaker},
};

/// Group commit: a batch is what arrived during the previous fsync.
const BATCH: BatchOptions = BatchOptions { messages_max: 1024, wait: Duration::ZERO };
/// How long to wait for the file lock. Its holder may be a frozen worker.
const LOCK_WAIT_MS: u32 = 1000;

/// `sink = { file = PATH }`
pub(crate) fn file_sink(path: &str) -> ProcessMaker {
    let path = PathBuf::from(path);
    let mut maker = ProcessMaker::of_batches(BATCH, move |_| {
        FileSink(Arc::new(Mutex::new(Appender::new(&path))))
    });
    maker.sees_ids = false;
    maker
}

struct FileSink(Arc<Mutex<Appender>>);

impl BatchProcess for FileSink {
    async fn handle(&mut self, messages: &[&Message], _: &mut Output) -> Result<(), Failure> {
        let parts: Vec<&[u8]> = messages.iter().flat_map(|it| [&it.data[..], b"\n"]).collect();
        let (appender, lines) = (self.0.clone(), parts.concat());
        spawn_blocking(move || appender.lock().append(&lines)).await?
    }
}

pub(super) struct Appender {
    path: PathBuf,
    /// A pipe or device stays open, because closing would end its reader's input.
    stream: Option<File>,
    /// The regular file that was written last.
    inode: Option<u64>,
}

impl Appender {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), stream: None, inode: None }
    }

    /// Appends `lines`, and returns once they are durable.
    pub(super) fn append(&mut self, lines: &[u8]) -> Result<(), Failure> {
        self.write(lines).map_err(|error| {
            Failure::retry(format_args!("cannot write {}: {error}", self.path.display()))
        })
    }

    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let mut file = self.stream.take().map_or_else(|| self.open(), Ok)?;
        let is_locked = lock(&file);
        let stat = Stat::of(&file)?;
        let written =
            if stat.is_file { append(&file, stat.length, lines) } else { file.write_all(lines) };
        if is_locked {
            flock(&file, FlockOperation::Unlock)?;
        }
        written?;
        if !stat.is_file {
            self.stream = Some(file);
            return Ok(());
        }
        let is_at_path = || Stat::at(&self.path).is_ok_and(|it| it.inode == stat.inode);
        if Stat::of(&file)?.is_deleted && !is_at_path() {
            return Err(io::Error::other("it was removed during the write"));
        }
        sync(&file)?;
        if self.inode != Some(stat.inode) {
            // A file can be writable in a directory that cannot be opened.
            let path = self.path.canonicalize().unwrap_or_default();
            path.parent().and_then(|it| File::open(it).ok()).as_ref().map_or(Ok(()), sync)?;
            self.inode = Some(stat.inode);
        }
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        let open =
            |create| OpenOptions::new().read(true).append(true).create(create).open(&self.path);
        open(self.inode.is_none()).or_else(|_| {
            // After the rename logrotate creates the file itself, and sets aside one that exists.
            thread::sleep(POLL_INTERVAL);
            open(true)
        })
    }
}

/// Keeps other instances from mistaking a write in progress for a torn line. Best effort.
fn lock(file: &File) -> bool {
    for _ in 0..LOCK_WAIT_MS {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => thread::sleep(Duration::from_millis(1)),
            result => return result.is_ok(),
        }
    }
    false
}

fn sync(file: &File) -> io::Result<()> {
    let Err(error) = file.sync_data() else { return Ok(()) };
    match Errno::from_io_error(&error) {
        // The file system does not support it.
        Some(Errno::INVAL | Errno::NOTSUP) => Ok(()),
        _ => Err(error),
    }
}

fn append(mut file: &File, mut length: u64, lines: &[u8]) -> io::Result<()> {
    let (mut head, mut last) = ([0; 3], *b"\n");
    let _ = file.read_at(&mut head, 0)?;
    let _ = file.read_at(&mut last, length.saturating_sub(1))?;
    // A crash may have left a torn line, which must not be joined with the next.
    if last != *b"\n" {
        if matches!(head, [0x1f, 0x8b, 8]) || (matches!(head, [0xff, 0xfe, _]) && last == [0]) {
            return Err(io::Error::other("appending would corrupt this gzip or UTF-16 file"));
        }
        file.write_all(b"\n")?;
        length += 1;
    }
    let mut written = 0;
    while written < lines.len() {
        let error = match file.write(&lines[written..]) {
            Ok(0) => io::ErrorKind::WriteZero.into(),
            Ok(count) => {
                written += count;
                continue;
            }
            Err(error) => error,
        };
        // The whole batch is retried, so truncate the partial write, unless others have appended
        // too.
        if written > 0 && Stat::of(file)?.length == length + written as u64 {
            file.set_len(length)?;
        }
        return Err(error);
    }
    Ok(())
}
