//! Change streams of entries.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use pyo3::{exceptions::PyTypeError, prelude::*, types::PyString};
use quorate_client::{
    Client, ResumeToken, Start, WatchEvent, WatchOptions, internal::has_seen_cluster,
};
use quorate_core::{ClusterId, Filter, Kind, RestoreEpoch, Revision};
use tokio_util::sync::CancellationToken;

use crate::{
    face::CallAdapter,
    record::{Change, read_token},
    runtime::{InRuntime, runtime},
};

/// The approximate maximum number of changes delivered in one batch.
const CHANGES_MAX: usize = 512;

/// A change stream of entries.
///
/// Python waits until an event is ready and takes it afterwards, so a cancelled wait loses nothing.
#[pyclass(frozen, module = "quorate")]
pub(crate) struct Watch {
    face: CallAdapter,
    /// `None` once it is closed.
    stream: InRuntime<Arc<tokio::sync::Mutex<Option<quorate_client::Watch>>>>,
    closed: CancellationToken,
    ready: Arc<Mutex<VecDeque<Event>>>,
}

/// An event's kind, with the entries that it affects.
type Event = (&'static str, Vec<Change>);

impl Watch {
    /// Creates a watch. Without `start`, it begins after the highest revision that the client has
    /// seen, so there is no gap after an earlier read.
    pub(crate) fn new(
        client: &Client,
        face: CallAdapter,
        prefix: Bytes,
        start: Option<Start>,
        with_previous: bool,
    ) -> Self {
        let filter = Filter { kinds: vec![Kind::Entry], key_prefix: prefix, ..Filter::default() };
        let resync = start == Some(Start::Snapshot);
        let options = WatchOptions { filter, with_previous, resync, ..WatchOptions::default() };
        let after_seen = match has_seen_cluster(client) {
            true => Start::From(client.seen_revision().next()),
            false => Start::Now,
        };
        let start = start.unwrap_or(after_seen);
        let watch = client.watch(WatchOptions { start, ..options });
        let stream = InRuntime::new(Arc::new(tokio::sync::Mutex::new(Some(watch))));
        Self { face, stream, closed: CancellationToken::new(), ready: Arc::default() }
    }
}

/// Parses `since`: a revision to start at, or a change token to resume after.
pub(crate) fn start(since: &Bound<'_, PyAny>) -> PyResult<Start> {
    if let Ok(token) = since.cast::<PyString>() {
        let token = read_token(token.to_str()?);
        return Ok(Start::Resume(token.map_err(|trouble| trouble.into_exception(since.py()))?));
    }
    let revision = since.extract::<u64>();
    let revision =
        revision.map_err(|_| PyTypeError::new_err("since must be a revision or a change token"))?;
    Ok(Start::From(Revision(revision)))
}

#[pymethods]
impl Watch {
    /// Waits until `take` has an event to return, or the watch is closed.
    fn fill(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (stream, ready) = (self.stream.checked()?.clone(), self.ready.clone());
        let closed = self.closed.clone();
        self.face.run(py, async move {
            let mut stream = stream.lock().await;
            let Some(stream) = stream.as_mut() else { return Ok(()) };
            while ready.lock().is_empty() {
                let event = tokio::select! {
                    biased;
                    () = closed.cancelled() => break,
                    event = stream.next() => event?,
                };
                let mut ready = ready.lock();
                enqueue(&mut ready, event, stream.token());
                // Batch the events that have already arrived. An error is permanent, so the next call returns it.
                while ready.iter().map(|(_, changes)| changes.len()).sum::<usize>() < CHANGES_MAX
                    && let Some(Ok(event)) = stream.next().now_or_never()
                {
                    enqueue(&mut ready, event, stream.token());
                }
            }
            Ok(())
        })
    }

    /// Wakes any waiting caller, and ends the stream at its coordinator.
    fn close(&self) -> PyResult<()> {
        if self.face.owner.is_current() {
            self.closed.cancel();
            let stream = self.stream.checked()?.clone();
            runtime()?.spawn(async move { *stream.lock().await = None });
        }
        Ok(())
    }

    #[getter]
    fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Returns the next event, or `None` if none is ready.
    fn take(&self) -> Option<Event> {
        self.ready.lock().pop_front()
    }
}

/// Queues an event. Consecutive events of one kind, such as the changes of several revisions, are
/// merged.
fn enqueue(ready: &mut VecDeque<Event>, event: WatchEvent, token: Option<ResumeToken>) {
    let (what, changes) = match event {
        WatchEvent::Changes { revision, changes, .. } => {
            let after = token.unwrap_or(ResumeToken {
                cluster_id: ClusterId(0),
                restore_epoch: RestoreEpoch(0),
                revision,
            });
            let before = ResumeToken { revision: Revision(revision.get() - 1), ..after };
            let last = changes.len().saturating_sub(1);
            let change = |(at, change)| {
                Change::new(revision, change, if at == last { after } else { before })
            };
            ("changes", changes.iter().enumerate().map(change).collect())
        }
        WatchEvent::Snapshot { revision, records } => {
            ("records", records.iter().filter_map(|it| Change::found(revision, it)).collect())
        }
        WatchEvent::SnapshotEnd { .. } => ("complete", Vec::new()),
        WatchEvent::Resync { .. } => ("reset", Vec::new()),
        WatchEvent::Progress { .. } => return,
    };
    match ready.back_mut() {
        Some((last, all)) if *last == what => all.extend::<Vec<Change>>(changes),
        _ => ready.push_back((what, changes)),
    }
}
