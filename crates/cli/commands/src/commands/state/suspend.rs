//! The command's side of the network suspension protocol, which `worker/src/suspension` describes.

use std::{cell::Cell, collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{
    Client, Error, SessionOptions, TransactionBuilder, WriteOutcome, entries,
    internal::{STALLED_AFTER, deployment_status},
};
use quorate_core::{
    KeyRange, Kind, Name, Record, Revision, SessionId,
    internal::deployment::{DRAIN, STOP, confirmations_prefix, journal_key, lock_key},
    registry::component::names_components,
};
use quorate_worker::internal::{Journal, OffsetCheck};
use tokio::time::{Instant, sleep};

use crate::{
    commands::{
        Context,
        bulk::{Bulk, partly_done},
    },
    failure::{Exit, Failure},
    output,
    signals::StopSignal,
};

/// How long a forced command waits for a drain without progress.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The timeout for taking the lock and for workers to stop. It is longer than a default session
/// takes to expire.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a source may take to start and check an offset. Workers of 0.6 never respond.
const VERDICT_MAX: Duration = Duration::from_secs(20);
/// A wait is reported after this long.
const QUIET_MAX: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// One run of a command that suspends a network.
pub(super) struct Job<'a> {
    context: &'a Context,
    pub(super) client: Client,
    network: &'a Name,
    /// The command line, which identifies the change in the journal.
    command: String,
    /// Whether the journal may name this command.
    is_unfinished: Cell<bool>,
}

/// A job that holds its network's lock.
pub(super) struct Lock<'a> {
    job: &'a Job<'a>,
    session: SessionId,
    /// The revision at which the lock was taken. That write orders the workers to drain.
    taken: Revision,
    /// The journal that an interrupted command left, if any.
    pub(super) journal: Option<Journal>,
    pub(super) bulk: Bulk,
}

/// Reads the journal of an unfinished command on the network, if there is one.
pub(super) async fn journal(client: &Client, network: &Name) -> Result<Option<Journal>, Error> {
    let found = client.get(journal_key(network)).await?.value;
    Ok(found.and_then(|found| match &found.value {
        Record::Entry(entry) => Some(Journal::decode(&entry.value)),
        _ => None,
    }))
}

impl<'a> Job<'a> {
    pub(super) fn new(context: &'a Context, network: &'a Name, command: String) -> Result<Self> {
        let client =
            context.client_of(context.client_config()).map_err(|it| context.explain(&it))?;
        Ok(Self { context, client, network, command, is_unfinished: Cell::new(false) })
    }

    /// Runs `work` until it ends or a signal arrives, and explains its error.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut stop = StopSignal::install().context("cannot handle signals")?;
        let error = tokio::select! {
            result = work => match result {
                Ok(value) => return Ok(value),
                Err(error) => error.downcast::<Error>().map_or_else(|it| it, |it| self.context.explain(&it)),
            },
            signal = stop.requested() => Failure::new(Exit::Unknown, format!("interrupted by {signal}")).into(),
        };
        if !self.is_unfinished.get() {
            return Err(error);
        }
        let Self { network, command, .. } = self;
        Err(partly_done(
            error,
            format!("network {network} stays suspended until `{command}` completes"),
        ))
    }

    pub(super) async fn journal(&self) -> Result<Option<Journal>, Error> {
        journal(&self.client, self.network).await
    }

    /// Returns whether this run resumes an interrupted run of the same command. Fails if the
    /// journal belongs to another command.
    pub(super) fn resumes(&self, journal: Option<&Journal>) -> Result<bool, Failure> {
        let Some(Journal { command, .. }) = journal.filter(|it| it.command != self.command) else {
            return Ok(journal.is_some());
        };
        let (network, key) = (self.network, journal_key(self.network));
        Err(Failure::rejected(format!("network {network} is suspended by an unfinished command"))
            .hint(format!("complete it first: {}", output::text::cell(command.as_bytes())))
            .hint(format!("`quorate kv delete {key}` resumes the network on half-changed state")))
    }

    /// Runs `work` with the network's lock. Workers drain from now on, and resume when it ends without a journal.
    pub(super) async fn locked<T>(
        &self,
        work: impl AsyncFnOnce(&Lock<'_>) -> Result<T>,
    ) -> Result<T> {
        let session = self.client.open_session(SessionOptions::default()).await?;
        let result = async {
            let (taken, id) = (self.take_lock(session.id()).await?, session.id());
            let (journal, bulk) = (self.journal().await?, Bulk::new(self.client.clone(), Some(id)));
            self.is_unfinished.set(journal.as_ref().is_some_and(|it| it.command == self.command));
            work(&Lock { job: self, session: id, taken, journal, bulk }).await
        };
        let result = result.await;
        // If closing fails, the session expires after its TTL.
        let _ = session.close().await;
        result
    }

    async fn take_lock(&self, session: SessionId) -> Result<Revision> {
        let (key, mut wait) = (lock_key(self.network), Wait::new(WAIT_MAX));
        loop {
            let free = self.client.transaction().when_absent(&key);
            let reply = free.put_bound(&key, DRAIN, session).commit().await?;
            if reply.value.succeeded {
                return Ok(reply.revision());
            }
            if !wait.pause("a deployment or another command on this network to end").await {
                let message =
                    format!("another command is changing the state of network {}", self.network);
                return Err(Failure::rejected(message).into());
            }
        }
    }
}

impl Lock<'_> {
    /// Waits for the drain, and fails if it stalls, unless `force` is set. `risk` says what forcing may cause.
    pub(super) async fn drain(&self, force: bool, risk: &str) -> Result<()> {
        let stalled = self.await_drain(!force && self.journal.is_none()).await?;
        let Some(what) = stalled.filter(|_| !force) else { return Ok(()) };
        let message = format!("messages are still in flight: no progress while waiting for {what}");
        Err(Failure::rejected(message)
            .hint(format!("`quorate network top {}` shows what they wait for", self.job.network))
            .hint(format!("--force continues anyway, and {risk}"))
            .into())
    }

    /// Restarts the stopped network without input, so that a source checks an offset, and stops it again. Returns the
    /// source's verdict, or `None` if no worker has given one.
    pub(super) async fn check_offset(
        &self,
        source: &Name,
        offset: &[u8],
    ) -> Result<Option<Result<(), String>>> {
        let Job { client, network, .. } = self.job;
        if self.late_workers(Revision::default()).await?.is_empty() {
            return Ok(None);
        }
        let check = OffsetCheck::new(network, source);
        let request = check.request(offset, self.session, self.bulk.transaction());
        request.put_bound(lock_key(network), DRAIN, self.session).commit().await?;

        let mut wait = Wait::new(VERDICT_MAX);
        let what = format!("source {source} to check the offset");
        let mut verdict = None;
        while verdict.is_none() && wait.pause(&what).await {
            verdict = check.verdict(client).await?;
        }

        self.stop().await?;
        check.clear(self.bulk.transaction()).commit().await?;
        Ok(verdict)
    }

    /// Waits for the drain while in-flight messages keep finishing. With `is_exact`, also waits for
    /// the messages that stopped workers left. Returns what is still outstanding if progress
    /// stalls.
    async fn await_drain(&self, is_exact: bool) -> Result<Option<String>, Error> {
        let Job { client, network, .. } = self.job;
        let (mut wait, mut progress) =
            (Wait::new(if is_exact { STALLED_AFTER } else { DRAIN_MAX }), 0);
        loop {
            let late = self.late_workers(self.taken).await?.into_iter().next();
            let status = deployment_status(client, network).await?.unwrap_or_default();
            let what = match late {
                _ if !status.waits_for.is_empty() && (is_exact || late.is_some()) => {
                    status.waits_for
                }
                Some(worker) => format!("worker {worker} to finish the messages in flight"),
                None => return Ok(None),
            };
            if std::mem::replace(&mut progress, status.progress_revision) < status.progress_revision
            {
                wait.extend();
            }
            if !wait.pause(&what).await {
                return Ok(Some(what));
            }
        }
    }

    /// Stops every process.
    pub(super) async fn stop(&self) -> Result<()> {
        self.await_stop(self.order_stop().await?).await
    }

    pub(super) async fn order_stop(&self) -> Result<Revision, Error> {
        let put = self.job.client.put(lock_key(self.job.network), STOP).bound_to(self.session);
        Ok(put.await?.revision())
    }

    pub(super) async fn await_stop(&self, order: Revision) -> Result<()> {
        let late = self.await_workers(order).await?;
        let Some(worker) = late.first() else { return Ok(()) };
        Err(Failure::rejected(format!(
            "worker {worker} does not stop network {}",
            self.job.network
        ))
        .hint(format!("`quorate worker evict {worker}` takes its partitions away"))
        .into())
    }

    /// Writes the journal, and then makes the first change. If that is rejected, the journal is restored.
    pub(super) async fn begin<T>(
        &self,
        is_moving: bool,
        change: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let was_unfinished = self.job.is_unfinished.get();
        self.record(is_moving).await?;
        let result = change.await;
        if result.as_ref().is_err_and(|it| it.outcome() == WriteOutcome::NotApplied) {
            self.write_journal(self.journal.as_ref()).await?;
            self.job.is_unfinished.set(was_unfinished);
        }
        result
    }

    pub(super) async fn record(&self, is_moving: bool) -> Result<(), Error> {
        let mut journal = Journal::default();
        (journal.command, journal.is_moving) = (self.job.command.clone(), is_moving);
        let written = self.write_journal(Some(&journal)).await;
        if !written.as_ref().is_err_and(|it| it.outcome() == WriteOutcome::NotApplied) {
            self.job.is_unfinished.set(true);
        }
        written
    }

    async fn write_journal(&self, journal: Option<&Journal>) -> Result<(), Error> {
        let (key, transaction) = (journal_key(self.job.network), self.bulk.transaction());
        let transaction = match journal {
            Some(journal) => transaction.put(key, serde_json::json!(journal).to_string()),
            None => transaction.delete(key),
        };
        transaction.commit().await.map(drop)
    }

    /// Commits the last change, and with it resumes the network.
    pub(super) async fn finish(&self, last: TransactionBuilder) -> Result<Revision, Error> {
        let network = self.job.network;
        let last = last.delete(journal_key(network)).delete(lock_key(network));
        let reply = last.delete(entries(confirmations_prefix(network))).commit().await?;
        self.job.is_unfinished.set(false);
        Ok(reply.revision())
    }

    /// Waits for the workers to confirm `order`. Returns those that have not by the timeout.
    async fn await_workers(&self, order: Revision) -> Result<Vec<Name>, Error> {
        let mut wait = Wait::new(WAIT_MAX);
        loop {
            let late = self.late_workers(order).await?;
            match late.first() {
                Some(worker)
                    if wait.pause(&format!("worker {worker} to stop the network")).await => {}
                _ => return Ok(late),
            }
        }
    }

    /// Returns the partition owners that have not confirmed `order`. Later owners need no check:
    /// they read the lock before starting anything.
    async fn late_workers(&self, order: Revision) -> Result<Vec<Name>, Error> {
        let Job { client, network, .. } = self.job;
        let partitions = client.range(KeyRange::in_network(Kind::Partition, network)).all().await?;
        let owners = partitions.value.iter().filter_map(|(_, it)| match &it.value {
            Record::Partition(partition) => Some(partition.owner.as_ref()?.worker.clone()),
            _ => None,
        });
        let (mut owners, prefix) = (BTreeSet::from_iter(owners), confirmations_prefix(network));
        for (key, record) in client.range(entries(prefix.clone())).all().await?.value {
            if matches!(&record.value, Record::Entry(it) if it.value == order.to_string()) {
                owners.retain(|it| it.as_str().as_bytes() != &key.bytes[prefix.len()..]);
            }
        }
        if owners.is_empty() {
            return Ok(Vec::new());
        }
        // Owners without components do not use the worker library, and keep no state here.
        let workers = client.list_workers().without_loads().await?.value.into_iter();
        let late = workers
            .filter(|it| owners.contains(&it.name) && names_components(&it.worker.value.labels));
        Ok(late.map(|it| it.name).collect())
    }
}

/// The backoff, deadline and progress reports of a polling loop.
struct Wait {
    began: Instant,
    max: Duration,
    deadline: Instant,
    reported: (String, Instant),
}

impl Wait {
    fn new(max: Duration) -> Self {
        let began = Instant::now();
        Self { began, max, deadline: began + max, reported: (String::new(), began) }
    }

    /// Resets the deadline, after progress.
    fn extend(&mut self) {
        self.deadline = Instant::now() + self.max;
    }

    /// Sleeps until the next poll, and reports a long wait for `what`. Returns false if the
    /// deadline had passed.
    async fn pause(&mut self, what: &str) -> bool {
        if self.reported.1.elapsed() >= QUIET_MAX && self.reported.0 != what {
            super::note_wait(what);
            self.reported = (what.to_owned(), Instant::now());
        }
        let has_time = Instant::now() < self.deadline;
        sleep(POLL.max(self.began.elapsed().min(QUIET_MAX) / 4)).await;
        has_time
    }
}
