//! State shared by the log's handles: the readers' view of the log, and the queue to the flusher.
//!
//! Invariants: a submitted operation is visible immediately, and reaches the disk in submission
//! order; after a failed write or fsync, nothing more is accepted. The lock is never held during
//! I/O.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
};

use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::Instant,
};

use super::{Databases, block::entry_bytes, tail::Tail};
use crate::{
    durability::Pointer,
    error::Fatal,
    metrics::Metrics,
    raft_types::{Entry, LogId, TypeConfig, Vote},
    read_errors::ReadErrors,
};

/// Sends an operation's result to its waiter.
pub(crate) type Done = oneshot::Sender<Result<(), Fatal>>;

/// A queued disk operation.
pub(crate) enum Op {
    /// Append entries, and call back when they are durable.
    Append(Vec<Entry>, IOFlushed<TypeConfig>),
    /// Save a vote.
    Vote(Vote, Done),
    /// Remove the entries from this index on.
    Truncate(u64),
    /// Remove the entries up to and including this one.
    Purge(LogId),
    /// Save the commit position. Does not wake the flusher, and is written with the next operation.
    /// It is queued so that it reaches the disk only if the entries that it covers do.
    Committed(Option<LogId>),
    /// Make a checkpoint current, unless the current one is at least as new. All operations
    /// submitted earlier are durable first.
    Checkpoint(Pointer, Done),
    /// Change nothing, but wait for an fsync like any other operation.
    Sync(Done),
}

/// A block on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BlockInfo {
    /// The index of its last entry that was not truncated.
    pub(crate) last: u64,
    /// The chained hash before its first entry.
    pub(crate) chain_before: u64,
}

/// The log as readers see it.
pub(crate) struct LogView {
    pub(crate) tail: Tail,
    /// The blocks on disk, by first index. May still list what was truncated or purged.
    pub(crate) blocks: BTreeMap<u64, BlockInfo>,
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    /// Entries before this index are applied here, and every member has them.
    pub(crate) needed_from: u64,
    queue: Vec<Op>,
    /// Bytes of entries in the queue.
    queued_bytes: usize,
    /// While the flusher has work: when it got the first, or took its current batch.
    pub(crate) busy_since: Option<Instant>,
    closing: bool,
    failed: Option<Fatal>,
}

impl LogView {
    pub(crate) fn new(tail: Tail) -> Self {
        Self {
            tail,
            blocks: BTreeMap::new(),
            vote: None,
            purged: None,
            last: None,
            committed: None,
            needed_from: 0,
            queue: Vec::new(),
            queued_bytes: 0,
            busy_since: None,
            closing: false,
            failed: None,
        }
    }

    /// Evicts old entries from the tail. Only entries before index `durable` qualify, since they
    /// are on disk.
    pub(crate) fn evict(&mut self, durable: u64, bytes_max: usize) {
        // While a truncation is queued, the blocks on disk and the tail differ at the same indices.
        if !self.queue.iter().any(|op| matches!(op, Op::Truncate(_))) {
            self.tail.evict(durable, bytes_max);
            // Only a lagging member needs committed entries again.
            let committed = self.committed.map_or(0, |committed| committed.index());
            self.tail.evict(durable.min(committed), bytes_max / 4);
            self.tail.evict(durable.min(self.needed_from), 0);
        }
    }

    /// Returns the last entry of this log that is known to be committed.
    ///
    /// The commit position reaches the disk only after the entries that it covers. As a second
    /// safeguard, it is trusted only if this log matches it: the entry itself is present, or the
    /// log ends earlier in the same term (so both came from that term's leader). Entries that are
    /// no longer in memory are not checked.
    pub(crate) fn committed_in_log(&self) -> Option<LogId> {
        let (committed, last) = (self.committed?, self.last?);
        if committed.committed_leader_id() == last.committed_leader_id() {
            return Some(committed.min(last));
        }
        let index = committed.index();
        let entry = self.tail.range(index, index + 1, usize::MAX);
        let same = entry.first().is_some_and(|entry| entry.log_id == committed);
        (same || index < self.tail.first()).then_some(committed)
    }

    /// Returns the index of the next entry, or `None` if the log never held one, so any index is
    /// valid.
    pub(crate) fn next(&self) -> Option<u64> {
        self.last.map(|last| last.index() + 1)
    }
}

/// State shared by the log store, its readers and the flusher.
pub(crate) struct Shared {
    view: Mutex<LogView>,
    wake_thread: Condvar,
    wake_task: Notify,
    /// Notified when the flusher drains the queue.
    taken: Notify,
    pub(crate) databases: Arc<Databases>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) read_errors: Arc<ReadErrors>,
    pub(crate) fatal: watch::Sender<Option<Fatal>>,
}

impl Shared {
    pub(crate) fn new(
        view: LogView,
        databases: Arc<Databases>,
        metrics: Arc<Metrics>,
        fatal: watch::Sender<Option<Fatal>>,
    ) -> Self {
        Self {
            view: Mutex::new(view),
            wake_thread: Condvar::new(),
            wake_task: Notify::new(),
            taken: Notify::new(),
            databases,
            metrics,
            read_errors: Arc::default(),
            fatal,
        }
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, LogView> {
        self.view.lock()
    }

    /// Returns the number of sealed databases that hold entries after `index`.
    pub(crate) fn databases_after(&self, index: u64) -> usize {
        self.databases.holding(index.saturating_add(1)..u64::MAX).len()
    }

    /// Atomically updates the view and queues the corresponding disk operation.
    pub(crate) fn submit(
        &self,
        change: impl FnOnce(&mut LogView) -> io::Result<Op>,
    ) -> io::Result<()> {
        let mut view = self.view.lock();
        if let Some(fatal) = &view.failed {
            return Err(fatal.clone().into());
        }
        if view.closing {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the log is closed"));
        }
        let op = change(&mut view)?;
        view.queue.push(op);
        view.busy_since.get_or_insert_with(Instant::now);
        drop(view);
        self.wake_thread.notify_one();
        self.wake_task.notify_one();
        Ok(())
    }

    /// Records the commit position: see [`Op::Committed`].
    pub(crate) fn save_committed(&self, committed: Option<LogId>) {
        let mut view = self.view.lock();
        view.committed = committed;
        if matches!(view.queue.last(), Some(Op::Committed(_))) {
            view.queue.pop();
        }
        if view.failed.is_none() {
            view.queue.push(Op::Committed(committed));
        }
    }

    /// Waits until the queue has capacity. This is the backpressure from a slow disk.
    pub(crate) async fn wait_for_capacity(&self) {
        loop {
            let taken = self.taken.notified();
            let full = {
                let view = self.view.lock();
                view.queued_bytes >= super::QUEUE_BYTES_MAX && view.failed.is_none()
            };
            if !full {
                return;
            }
            taken.await;
        }
    }

    /// Appends entries to the view, and queues them for the disk.
    pub(crate) fn append(
        &self,
        entries: Vec<Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        self.submit(|view| {
            let mut next = view.next();
            for entry in &entries {
                let index = entry.log_id.index();
                if next.is_some_and(|next| next != index) {
                    let message = format!("entry {index} does not follow {:?}", view.last);
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
                }
                if entry_bytes(entry) > super::ENTRY_BYTES_MAX {
                    let message = format!("entry {index} is too large to store");
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
                }
                next = Some(index + 1);
            }
            for entry in &entries {
                view.last = Some(entry.log_id);
                view.tail.push(entry.clone());
            }
            let bytes: usize = entries.iter().map(entry_bytes).sum();
            view.queued_bytes += bytes;
            self.metrics.entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
            self.metrics.entry_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            self.metrics.tail_bytes.store(view.tail.bytes() as u64, Ordering::Relaxed);
            Ok(Op::Append(entries, flushed))
        })
    }

    /// Durably makes a checkpoint current: see [`Op::Checkpoint`].
    pub(crate) async fn set_checkpoint(&self, pointer: Pointer) -> io::Result<()> {
        let (done, flipped) = oneshot::channel();
        self.submit(|_| Ok(Op::Checkpoint(pointer, done)))?;
        wait(flipped).await
    }

    /// Waits for an fsync that begins after this call.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        let (done, synced) = oneshot::channel();
        self.submit(|_| Ok(Op::Sync(done)))?;
        wait(synced).await
    }

    /// Drains the queue. If it is empty, blocks until there is work. Returns
    /// `None` once the log is closed and drained.
    pub(crate) fn take_blocking(&self) -> Option<Vec<Op>> {
        let mut view = self.view.lock();
        loop {
            match self.take_now(&mut view) {
                Taken::Ops(ops) => return Some(ops),
                Taken::Nothing => self.wake_thread.wait(&mut view),
                Taken::Closed => return None,
            }
        }
    }

    /// The async version of [`Self::take_blocking`].
    pub(crate) async fn take(&self) -> Option<Vec<Op>> {
        loop {
            match self.take_now(&mut self.view.lock()) {
                Taken::Ops(ops) => return Some(ops),
                Taken::Nothing => {}
                Taken::Closed => return None,
            }
            self.wake_task.notified().await;
        }
    }

    fn take_now(&self, view: &mut LogView) -> Taken {
        let ended = view.closing || view.failed.is_some();
        let idle = view.queue.iter().all(|op| matches!(op, Op::Committed(_)));
        view.busy_since = (!idle).then(Instant::now);
        if !idle || (ended && !view.queue.is_empty()) {
            view.queued_bytes = 0;
            self.taken.notify_waiters();
            Taken::Ops(std::mem::take(&mut view.queue))
        } else if ended {
            Taken::Closed
        } else {
            Taken::Nothing
        }
    }

    /// Rejects new operations. Queued ones are still completed.
    pub(crate) fn close(&self) {
        self.view.lock().closing = true;
        self.wake_thread.notify_one();
        self.wake_task.notify_one();
    }

    /// Returns whether the log is closed or has failed.
    pub(crate) fn has_ended(&self) -> bool {
        let view = self.view.lock();
        view.closing || view.failed.is_some()
    }

    /// Like [`Self::fail`], but does nothing while the log is closing, since closing causes such
    /// errors.
    pub(crate) fn fail_unless_closing(&self, what: &str, error: &dyn std::fmt::Display) {
        if !self.view.lock().closing {
            self.fail(&Fatal(format!("storage failed: {what}: {error}")));
        }
    }

    /// Fails the log permanently: rejects new operations, and notifies all waiters and the node.
    pub(crate) fn fail(&self, fatal: &Fatal) {
        tracing::error!(error = %fatal, "storage failed, this coordinator must stop");
        let waiting = {
            let mut view = self.view.lock();
            view.failed.get_or_insert_with(|| fatal.clone());
            std::mem::take(&mut view.queue)
        };
        self.fatal.send_if_modified(|reported| {
            let first = reported.is_none();
            reported.get_or_insert_with(|| fatal.clone());
            first
        });
        self.taken.notify_waiters();
        complete(waiting, &Err(fatal.clone()));
    }
}

enum Taken {
    Ops(Vec<Op>),
    Nothing,
    Closed,
}

/// Sends `result` to the waiters of `ops`, in order.
pub(crate) fn complete(ops: Vec<Op>, result: &Result<(), Fatal>) {
    for op in ops {
        match op {
            Op::Append(_, flushed) => {
                flushed.io_completed(result.clone().map_err(io::Error::from));
            }
            // The waiter may have been cancelled.
            Op::Vote(_, done) | Op::Checkpoint(_, done) | Op::Sync(done) => {
                drop(done.send(result.clone()))
            }
            Op::Truncate(_) | Op::Purge(_) | Op::Committed(_) => {}
        }
    }
}

/// Waits for the result of an operation.
pub(crate) async fn wait(done: oneshot::Receiver<Result<(), Fatal>>) -> io::Result<()> {
    match done.await {
        Ok(result) => Ok(result?),
        Err(_) => Err(io::Error::other("the flusher of the log is gone")),
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, entry::RaftEntry};

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    /// A log with one entry for each term given, from index 1 on.
    fn log(terms: &[u64], committed: LogId) -> LogView {
        let mut view = LogView::new(Tail::new(1));
        for (index, term) in (1..).zip(terms) {
            view.tail.push(Entry::new(id(*term, index), EntryPayload::Blank));
            view.last = Some(id(*term, index));
        }
        view.committed = Some(committed);
        view
    }

    #[test]
    fn what_is_committed_is_in_the_log_or_before_it_in_the_same_term() {
        assert_eq!(log(&[1, 1, 2], id(1, 2)).committed_in_log(), Some(id(1, 2)));
        assert_eq!(log(&[1, 2, 2], id(2, 9)).committed_in_log(), Some(id(2, 3)));
        assert_eq!(log(&[1, 2, 2], id(2, 2)).committed_in_log(), Some(id(2, 2)));
    }

    #[test]
    fn entries_that_no_member_needs_are_evicted_once_they_are_durable() {
        let mut view = log(&[1, 1, 1, 1], id(1, 4));
        view.needed_from = 4;
        view.evict(3, usize::MAX);
        assert_eq!(view.tail.first(), 3);
        view.evict(5, usize::MAX);
        assert_eq!(view.tail.first(), 4);
    }

    #[test]
    fn entries_that_a_crash_brought_back_are_not_taken_for_committed() {
        // Term 3 had replaced entry 2 on, which did not reach the disk; its commit position did.
        assert_eq!(log(&[1, 2, 2, 2], id(3, 2)).committed_in_log(), None);
        assert_eq!(log(&[1, 2], id(3, 9)).committed_in_log(), None);
        assert_eq!(log(&[], id(3, 9)).committed_in_log(), None);
    }
}
