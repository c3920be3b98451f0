//! Records the callers of a process in the store, so that a drain needs no word from a caller that is frozen or cut off.
//!
//! Only a caller can redeliver its messages, and they keep their ids only while the network keeps its paths.
//!
//! ```text
//!   its first message         it disconnects or is held, and nothing of it is in progress
//!   ------------------> record ----------------------------------------------------------> receipt
//!                         | the process is lost
//!                         +--> the next run awaits the caller, and no drain ends meanwhile
//! ```
//!
//! A *record*, `deploy/callers/PROCESS/RUN/SHARD`, holds the caller's address. It is written before any
//! of the caller's messages begins, so sending costs one write per connection and none per message.
//!
//! A *receipt*, `deploy/receipts/PROCESS/RUN/SHARD`, lists the finished messages whose acknowledgement
//! the caller may have missed. A later run acknowledges them again, whatever its paths are.
//!
//! A dead caller cannot be told from a frozen one, so it is awaited for [`AWAIT_MAX`] only, and then
//! leaves an [absence](absences). If it returns after a change, what it resends is refused with "outcome unknown".

use std::{collections::BTreeMap, future::poll_fn, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use quorate_client::{Error, TransactionBuilder};
use quorate_core::{
    Name,
    internal::{
        Shard,
        deployment::{AWAITED_CALLER, callers_prefix},
        logical_id,
        timing::PATIENCE_MS,
    },
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use super::{
    absences::{self, Absence},
    receipts,
};
use crate::{
    flow::{CallerState, ProcessId, ProcessName, Receipts, Redelivery, RunId},
    shared_flow::SharedFlow,
    store::{ProcessStore, read_prefix},
};

/// How long after its start a process awaits a recorded caller that does not connect.
const AWAIT_MAX: Duration = Duration::from_millis(PATIENCE_MS);
/// How often recorded callers are checked for messages that have finished.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A handle to the task that records a process's callers. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Callers(mpsc::Sender<oneshot::Sender<bool>>);

/// The task that records a process's callers.
pub(super) struct Recorder {
    store: ProcessStore,
    flow: SharedFlow,
    process: ProcessId,
    started_at: Instant,
    records: BTreeMap<RunId, Record>,
}

#[derive(Debug, Default)]
struct Record {
    address: String,
    /// The keys that earlier runs have left. After a reshard, they are those of former shards.
    inherited: Vec<String>,
    /// Whether the caller has yet to redeliver what an earlier run may have begun.
    is_awaited: bool,
    /// Whether the caller has an absence, which ends with its redelivery.
    is_returning: bool,
}

impl Callers {
    /// Returns a handle, and the requests for [`Recorder::run`].
    pub(super) fn new() -> (Self, mpsc::Receiver<oneshot::Sender<bool>>) {
        let (sender, requests) = mpsc::channel(1);
        (Self(sender), requests)
    }

    /// Brings the store up to date. Returns whether a caller is awaited.
    pub(super) async fn flush(&self) -> bool {
        let (reply, replied) = oneshot::channel();
        // The task ends only with its process, whose next run reads the records.
        let _ = self.0.send(reply).await;
        replied.await.unwrap_or(false)
    }

    /// Waits until every caller of an earlier run has redelivered its messages, or was given up.
    pub(super) async fn redelivered(&self) {
        while self.flush().await {
            sleep(CHECK_EVERY).await;
        }
    }
}

impl Recorder {
    pub(super) fn new(store: &ProcessStore, flow: SharedFlow, process: ProcessId) -> Self {
        // A caller's messages may be what frees a full quota.
        let store = store.with_reserve(true);
        Self { store, flow, process, started_at: Instant::now(), records: BTreeMap::new() }
    }

    /// Never returns.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<oneshot::Sender<bool>>) {
        self.load().await;
        let mut reply: Option<oneshot::Sender<bool>> = None;
        loop {
            self.reconcile().await;
            if let Some(reply) = reply.take() {
                let _ = reply.send(self.records.values().any(|record| record.is_awaited));
            }

            let news = poll_fn(|context| {
                self.flow.with(|flow| flow.poll_callers(self.process, context.waker()))
            });
            tokio::select! {
                () = news => {}
                () = sleep(CHECK_EVERY), if !self.records.is_empty() => {}
                Some(request) = requests.recv() => reply = Some(request),
            }
        }
    }

    async fn load(&mut self) {
        let store = &self.store;
        let prefix = callers_prefix(&store.name.network, logical_id(&store.name.process));
        let found = store.read(&prefix, || read_prefix(&store.client, &prefix)).await;
        for entry in found.entries {
            let suffix = String::from_utf8_lossy(&entry.suffix);
            let Some((run, writer)) = parse(&suffix) else { continue };
            let is_of_sibling =
                writer != store.name.process && Shard::of(&writer).count == store.shard().count;
            if !is_of_sibling {
                let record = self.records.entry(run).or_default();
                record.address = String::from_utf8_lossy(&entry.value).into_owned();
                record.inherited.push(format!("{prefix}{suffix}"));
                record.is_awaited = true;
            }
        }
    }

    async fn reconcile(&mut self) {
        let callers = self.flow.with(|flow| flow.callers(self.process));
        let callers: BTreeMap<_, _> = callers.iter().map(|caller| (caller.run, caller)).collect();
        let given_up = self.update_awaited(&callers);
        join_all(given_up.into_iter().map(|run| self.begin_absence(run))).await;
        for caller in callers.values().filter(|caller| caller.redelivery == Redelivery::Finished) {
            if let Some(record) = self.records.get_mut(&caller.run)
                && std::mem::take(&mut record.is_returning)
            {
                self.end_absence(caller.run).await;
            }
        }

        let new: Vec<_> = callers.into_values().filter(|caller| caller.needs_record).collect();
        let absences = join_all(new.iter().map(|caller| self.record(caller))).await;
        for (caller, absence) in new.into_iter().zip(absences) {
            self.records.entry(caller.run).or_default().is_returning = absence != Absence::None;
        }

        let mut released = Vec::new();
        for (run, record) in std::mem::take(&mut self.records) {
            if !record.is_awaited
                && let Some(receipts) =
                    self.flow.with(|flow| flow.release_caller(self.process, run))
            {
                released.push((run, record, receipts));
            } else {
                self.records.insert(run, record);
            }
        }
        join_all(released.iter().map(|(run, record, receipts)| self.erase(*run, record, receipts)))
            .await;
    }

    /// Ends the wait for callers that have redelivered or are out of time, and reports one that is missing.
    /// Returns those that are out of time.
    fn update_awaited(&mut self, callers: &BTreeMap<RunId, &CallerState>) -> Vec<RunId> {
        let mut given_up = Vec::new();
        let mut missing = None;
        for (run, record) in self.records.iter_mut().filter(|(_, record)| record.is_awaited) {
            let caller = callers.get(run);
            let redelivery = caller.map_or(Redelivery::Unknown, |caller| caller.redelivery);
            if redelivery == Redelivery::Finished {
                record.is_awaited = false;
            }
            if redelivery >= Redelivery::Received
                || redelivery == Redelivery::Arriving
                    && caller.is_some_and(|caller| caller.is_connected)
            {
                continue;
            }
            let caller = format!("caller {:016x} at {}", run.0, record.address);
            if self.started_at.elapsed() < AWAIT_MAX {
                missing.get_or_insert(caller);
            } else {
                let ProcessName { network, process } = &self.store.name;
                tracing::warn!(%network, %process, "{caller} has not reconnected, and is presumed dead");
                given_up.push(*run);
                record.is_awaited = false;
            }
        }
        self.store.problems.set_status(AWAITED_CALLER, missing);
        given_up
    }

    async fn begin_absence(&self, run: RunId) {
        // An absence that has not ended names the older paths.
        if absences::read(&self.store, run).await != Absence::None {
            return;
        }
        let paths = absences::current_paths(&self.store).await;
        let put = |transaction| absences::put(transaction, &self.store, run, &paths);
        if let Err(error) = self.store.try_write("the absence of a caller", put).await {
            self.warn(&error, "an absent caller is not recorded: only saved state can refuse it");
        }
    }

    /// The receipt repeats the refusals, in case the caller has missed them.
    async fn end_absence(&self, run: RunId) {
        let finished = self.flow.with(|flow| flow.receipts(self.process, run));
        let end = |transaction| {
            let transaction = absences::put(transaction, &self.store, run, "");
            receipts::put(transaction, &self.store, run, &finished)
        };
        if let Err(error) = self.store.try_write("the return of a caller", end).await {
            self.warn(&error, "a caller stays absent: its next redelivery may be refused");
        }
    }

    /// Writes a caller's record, and then lets its messages begin.
    async fn record(&self, caller: &CallerState) -> Absence {
        let key = self.key(caller.run);
        let put = |transaction: TransactionBuilder| {
            transaction.put(&key, Bytes::copy_from_slice(caller.address.as_bytes()))
        };
        let (written, earlier, absence) = tokio::join!(
            self.store.try_write("the record of a caller", put),
            receipts::read(&self.store, caller.run),
            absences::read(&self.store, caller.run),
        );
        if let Err(error) = written {
            self.warn(
                &error,
                "a caller is not recorded: no drain waits for it if this worker is lost",
            );
        }
        self.flow.with(|flow| {
            if absence == Absence::OnFormerPaths {
                flow.refuse_redelivery(self.process, caller.run);
            }
            flow.set_recorded(self.process, caller.run, earlier);
        });
        absence
    }

    /// Replaces a caller's record with its receipt.
    async fn erase(&self, run: RunId, record: &Record, receipts: &Receipts) {
        let delete = |transaction: TransactionBuilder| {
            let transaction = transaction.delete(self.key(run));
            record.inherited.iter().fold(transaction, |transaction, key| transaction.delete(key))
        };
        let replace = |transaction| receipts::put(delete(transaction), &self.store, run, receipts);
        let Err(error) = self.store.try_write("the receipt of a caller", replace).await else {
            return;
        };
        self.warn(&error, "a caller has no receipt: it may redeliver finished messages");
        if let Err(error) = self.store.try_write("the record of a caller", delete).await {
            self.warn(&error, "the record of a caller stays: the next run awaits it");
        }
    }

    fn key(&self, run: RunId) -> String {
        let ProcessName { network, process } = &self.store.name;
        format!("{}{:016x}/{process}", callers_prefix(network, logical_id(process)), run.0)
    }

    fn warn(&self, error: &Error, text: &str) {
        let ProcessName { network, process } = &self.store.name;
        tracing::warn!(%network, %process, %error, "{text}");
    }
}

/// Parses `RUN/SHARD`.
fn parse(suffix: &str) -> Option<(RunId, Name)> {
    let (run, shard) = suffix.split_once('/')?;
    Some((RunId(u64::from_str_radix(run, 16).ok()?), Name::new(shard).ok()?))
}
