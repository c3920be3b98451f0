//! Runs a file or directory poller on the blocking thread pool, as a source.

use std::{
    fmt::Display,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
    vec,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};

use super::{
    POLL_INTERVAL,
    directory::Directory,
    follow::{Follower, Mode},
    split::Line,
};
use crate::{
    problems::{ProblemKind, ProcessProblems},
    process::{Failure, ProcessContext},
    source::{AnySource, Item, Lag, Record, Resume},
};

/// The first byte of a stored detail.
const DETAIL_VERSION: u8 = 1;
/// The allocation limit for decoding a detail.
const DETAIL_BYTES_MAX: usize = 16 << 20;

type Opened = Result<Box<dyn AnySource>, Failure>;

/// Does a bounded amount of reading per call.
pub(super) trait Poller: Send + 'static {
    /// Reads more input into `batch`. After an error, the batch is still valid and the poller can
    /// be called again.
    fn poll(&mut self, batch: &mut Batch) -> io::Result<()>;

    /// Estimates the bytes that are currently unread.
    fn unread(&self) -> u64;
}

/// The result of one poll.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) items: Vec<Item>,
    /// Warnings, each of which raises an alert.
    pub(super) warnings: Vec<String>,
    /// Whether to poll again without a pause.
    pub(super) has_more: bool,
}

impl Batch {
    pub(super) fn push(&mut self, path: &Path, line: Line, position: Bytes, detail: &Bytes) {
        if line.is_remainder {
            let why = "grew after its unterminated last line was sent; that line is split";
            self.warn(path, format_args!("{why} at offset {}", line.start));
        }
        let (rejection, detail) = (line.rejection(path), detail.clone());
        let record = Record::new(line.data).position(position);
        self.items.push(match rejection {
            Some(why) => Item::Rejected { record, detail, why },
            None => Item::Message { record, detail, receipt: None },
        });
    }

    pub(super) fn warn(&mut self, path: &Path, why: impl Display) {
        self.warnings.push(format!("{}: {why}", path.display()));
    }
}

pub(super) fn encode_detail(state: &impl Serialize) -> Bytes {
    bincode::serde::encode_to_vec((DETAIL_VERSION, state), bincode::config::standard())
        .expect("plain data can be encoded")
        .into()
}

/// Decodes a stored detail. Returns `None` if it is absent or unreadable, so that only the offset
/// is known.
pub(super) fn decode_detail<T: DeserializeOwned>(detail: &[u8]) -> Option<T> {
    let config = bincode::config::standard().with_limit::<DETAIL_BYTES_MAX>();
    let state = detail.strip_prefix(&[DETAIL_VERSION])?;
    bincode::serde::decode_from_slice(state, config).ok().map(|(state, _)| state)
}

pub(super) fn parse_offset(text: &[u8]) -> io::Result<u64> {
    let text = String::from_utf8_lossy(text);
    text.parse()
        .map_err(|_| io::Error::other(format!("the stored offset {text:?} is not a number")))
}

/// `source = { file = PATH }`
pub(crate) fn file_source(path: &str, context: &ProcessContext, resume: &Resume) -> Opened {
    start(path, context, Follower::new(path.into(), Mode::File, context.message_bytes_max, resume))
}

/// `source = { follow = PATH }`
pub(crate) fn follow_source(path: &str, context: &ProcessContext, resume: &Resume) -> Opened {
    start(
        path,
        context,
        Follower::new(path.into(), Mode::Follow, context.message_bytes_max, resume),
    )
}

/// `source = { directory = PATH }`
pub(crate) fn directory_source(path: &str, context: &ProcessContext, resume: &Resume) -> Opened {
    start(path, context, Directory::new(path.into(), context.message_bytes_max, resume))
}

fn start(path: &str, context: &ProcessContext, poller: io::Result<impl Poller>) -> Opened {
    let path = PathBuf::from(path);
    Ok(Box::new(PolledSource {
        poller: Arc::new(Mutex::new(poller.map_err(|error| failure(&path, &error))?)),
        path,
        problems: context.problems.clone(),
        items: Vec::new().into_iter(),
        running: None,
        poll_at: None,
        is_at_end: false,
        unread: Arc::default(),
    }))
}

fn failure(path: &Path, error: &io::Error) -> Failure {
    Failure::retry(format_args!("cannot read {}: {error}", path.display()))
}

struct PolledSource {
    poller: Arc<Mutex<dyn Poller>>,
    path: PathBuf,
    problems: ProcessProblems,
    items: vec::IntoIter<Item>,
    /// Kept here so that `next` is cancel safe.
    running: Option<JoinHandle<(Batch, io::Result<()>, Duration)>>,
    poll_at: Option<Instant>,
    /// Whether the last poll found the end of the input.
    is_at_end: bool,
    unread: Arc<Mutex<Unread>>,
}

/// The last measurement of [`Poller::unread`], less what was polled since.
#[derive(Default)]
struct Unread {
    bytes: Option<u64>,
    /// When to measure again. Listing a large directory must not take a whole core.
    due: Option<Instant>,
    is_running: bool,
}

impl PolledSource {
    async fn refill(&mut self) -> Result<(), Failure> {
        if let Some(at) = self.poll_at {
            sleep_until(at).await;
            self.poll_at = None;
        }
        let running = self.running.get_or_insert_with(|| {
            let (poller, unread) = (self.poller.clone(), self.unread.clone());
            spawn_blocking(move || {
                let (mut poller, mut batch, began) =
                    (poller.lock(), Batch::default(), Instant::now());
                let result = poller.poll(&mut batch);
                if let Some(bytes) = &mut unread.lock().bytes {
                    *bytes = bytes.saturating_sub(batch.items.iter().map(Item::line_bytes).sum());
                }
                (batch, result, began.elapsed())
            })
        });
        let ended = running.await;
        self.running = None;
        let (batch, result, took) = ended.map_err(Failure::refuse)?;
        for warning in &batch.warnings {
            self.problems.note(ProblemKind::Input, warning);
        }
        self.is_at_end = !batch.has_more && result.is_ok();
        self.items = batch.items.into_iter();
        // Polling a large, idle directory must not take a whole core.
        let pause = (took * 10).clamp(POLL_INTERVAL, 10 * POLL_INTERVAL).max(took);
        self.poll_at = (!batch.has_more).then(|| Instant::now() + pause);
        match result {
            // `Interrupted`: files were renamed during the poll.
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                Err(failure(&self.path, &error))
            }
            _ => Ok(()),
        }
    }
}

impl AnySource for PolledSource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>> {
        async move {
            while self.items.as_slice().is_empty() {
                self.refill().await?;
            }
            Ok(self.items.next())
        }
        .boxed()
    }

    fn has_caught_up(&self) -> Option<bool> {
        Some(self.is_at_end && self.items.as_slice().is_empty())
    }

    fn unread(&mut self) -> Option<Lag> {
        if self.has_caught_up() == Some(true) {
            self.unread.lock().bytes = Some(0);
            return Some(Lag::Bytes(0));
        }
        let mut unread = self.unread.lock();
        if !unread.is_running && unread.due.is_none_or(|due| due <= Instant::now()) {
            unread.is_running = true;
            let (poller, result) = (self.poller.clone(), self.unread.clone());
            spawn_blocking(move || {
                let (poller, began) = (poller.lock(), Instant::now());
                let bytes = Some(poller.unread());
                *result.lock() =
                    Unread { bytes, due: Some(began + began.elapsed() * 10), is_running: false };
            });
        }
        Some(Lag::Bytes(
            unread.bytes? + self.items.as_slice().iter().map(Item::line_bytes).sum::<u64>(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::fixtures::name;

    use super::*;
    use crate::{flow::ProcessName, problems::Problems, testing::cancelling};

    #[tokio::test]
    async fn reads_and_pauses_survive_cancellation() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let follower = Follower::new(file.path().into(), Mode::Follow, 1024, &Resume::default());
        let process = ProcessName { network: name("n"), process: name("p") };
        let mut source = PolledSource {
            poller: Arc::new(Mutex::new(follower.unwrap())),
            path: file.path().into(),
            problems: Problems::default().of_process(process),
            items: Vec::new().into_iter(),
            running: None,
            poll_at: Some(Instant::now() + POLL_INTERVAL),
            is_at_end: false,
            unread: Arc::default(),
        };

        for line in ["one\n", "two\n"] {
            io::Write::write_all(&mut file, line.as_bytes()).unwrap();
            let data = loop {
                let item = cancelling("a line", async || source.next().await).await;
                if let Item::Message { record, .. } = item.unwrap().unwrap() {
                    break record.data;
                }
            };
            assert_eq!(data, line.trim_end());
        }
    }
}
