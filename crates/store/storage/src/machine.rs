//! The Raft state machine: applies committed entries to the state, and publishes the resulting
//! views.
//!
//! Invariants: entries are applied once, in order; a view is published before any response for its
//! entries is sent, so a client that has a response can read its write. An entry that cannot be
//! decoded, or has an unsupported feature level, is fatal, because this replica would diverge. An
//! expensive entry is applied on a blocking thread, so it delays no heartbeat. Must not know what a
//! command does.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftStateMachine},
};
use quorate_core::{
    Batch, Command, KeyRange, Kind, LogIndex, Operation, Outcome, Stamp, State, Term,
    apply_request,
    internal::{
        etcd::{EtcdCommand, Op},
        expiry::{EXPIRED_KEYS_MAX, ExpiryCommand, transaction_of},
        may_trim_much,
        restore::founding_identity,
    },
};

use crate::{
    checkpoint::{Checkpoint, CheckpointBuilder, Checkpoints},
    error::Fatal,
    executor::{Executor, run_timed},
    log::{Shared, entry_bytes},
    metrics::Metrics,
    raft_types::{Entry, LogId, Outcomes, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
    view::{Published, View},
};

/// Maximum number of keys in an entry that readers wait for: a few milliseconds of work. A transaction with the default maximum
/// of operations is within it.
const BRIEF_KEYS_MAX: usize = 1_024;
/// Maximum size of an entry that is decoded and applied on the runtime's own thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// The replicated state, for openraft.
pub struct StateMachine {
    last: Option<LogId>,
    /// Owns the state. A second reference here would force every change to copy what it touches.
    published: Arc<Published>,
    checkpoints: Checkpoints,
    log: Arc<Shared>,
    metrics: Arc<Metrics>,
    executor: Executor,
}

impl StateMachine {
    pub(crate) fn new(
        state: State,
        meta: SnapshotMeta,
        checkpoints: Checkpoints,
        log: Arc<Shared>,
        metrics: Arc<Metrics>,
        executor: Executor,
    ) -> Self {
        checkpoints.space().note_state(&state);
        let published = Arc::new(Published::new(view(state, &meta, 0)));
        Self { last: meta.last_log_id, published, checkpoints, log, metrics, executor }
    }

    /// Returns the holder of the newest view.
    #[must_use]
    pub fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// Returns the handle for sending and receiving checkpoints.
    #[must_use]
    pub fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// Applies an entry: inline if it is cheap, otherwise on a blocking thread.
    async fn apply_entry(&self, entry: Entry) -> io::Result<Outcomes> {
        let is_small = match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.bytes().len() <= INLINE_BYTES_MAX,
            _ => true,
        };
        let batch = if is_small { self.decode(&entry)? } else { None };
        if is_small && batch.as_ref().is_none_or(|it| self.is_brief(it)) {
            return Ok(self.apply_decoded(entry, batch));
        }

        // The blocking thread needs handles of its own.
        let machine = Self {
            published: self.published.clone(),
            checkpoints: self.checkpoints.clone(),
            log: self.log.clone(),
            metrics: self.metrics.clone(),
            ..*self
        };
        let apply = move || {
            let batch = if is_small { batch } else { machine.decode(&entry)? };
            io::Result::Ok(machine.apply_decoded(entry, batch))
        };
        let (outcomes, cpu_wait) = run_timed(self.executor, apply).await?;
        Ok(Outcomes { cpu_wait, ..outcomes? })
    }

    /// Applies an entry and publishes the view after it.
    fn apply_decoded(&self, entry: Entry, batch: Option<Batch>) -> Outcomes {
        let index = LogIndex(entry.log_id.index());
        let term = Term(entry.log_id.committed_leader_id().term);
        let apply = |view: &mut View| {
            if let EntryPayload::Membership(membership) = entry.payload {
                view.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            let outcomes =
                batch.as_ref().map(|batch| self.apply_batch(&mut view.state, term, batch));

            // Set the index last, so that after a panic no reader considers the entry applied.
            view.index = index;
            view.term = term;
            self.published.mark(index, &view.state);
            self.checkpoints.space().note_state(&view.state);
            outcomes.unwrap_or_default()
        };

        let outcomes = match batch.as_ref().is_some_and(|it| self.is_brief(it)) {
            true => self.published.change_in_place(apply),
            false => self.published.change_copy(apply),
        };
        Outcomes { term, index, outcomes, cpu_wait: Duration::ZERO }
    }

    /// Decodes an entry's commands. Returns `None` for blank and membership entries.
    fn decode(&self, entry: &Entry) -> io::Result<Option<Batch>> {
        let EntryPayload::Normal(proposal) = &entry.payload else { return Ok(None) };
        proposal.decode_at(self.checkpoints.known()).map(Some).map_err(|error| {
            let index = entry.log_id.index();
            let term = entry.log_id.committed_leader_id().term;
            let fatal = Fatal(format!("storage failed: entry {index} of term {term}: {error}"));
            self.log.fail(&fatal);
            fatal.into()
        })
    }

    fn apply_batch(&self, state: &mut State, term: Term, batch: &Batch) -> Vec<Outcome> {
        let at = Stamp { time_ms: batch.time_ms, term };
        self.metrics.commands.fetch_add(batch.requests.len() as u64, Ordering::Relaxed);
        batch.requests.iter().map(|request| apply_request(state, at, request).outcome).collect()
    }

    /// Returns whether a batch is cheap enough to apply in place, while readers wait.
    fn is_brief(&self, batch: &Batch) -> bool {
        let keys = batch.requests.iter().map(|request| single_keys(&request.command));
        keys.sum::<Option<usize>>().is_some_and(|keys| keys <= BRIEF_KEYS_MAX)
            && !may_trim_much(&self.published.load().state, batch.time_ms)
    }
}

/// Returns the maximum number of keys that a command touches, or `None` if that depends on the
/// state.
fn single_keys(command: &Command) -> Option<usize> {
    let is_single =
        |range: &KeyRange| matches!(range, KeyRange::Single(key) if key.kind == Kind::Entry);
    if let Command::Etcd(EtcdCommand::Txn(txn)) = command {
        let operations = txn.operations().into_iter().map(|it| match it {
            Op::Range(keys, selection) => is_single(keys) && selection.revision.is_none(),
            Op::Delete { keys, .. } => is_single(keys),
            Op::Put { .. } | Op::Txn(_) => true,
        });
        let tests = txn.all_compares().map(|it| is_single(it.keys()));
        return tests.chain(operations).map(|is_single| is_single.then_some(1)).sum();
    }

    if let Command::Expiry(ExpiryCommand::Expire) = command {
        return Some(EXPIRED_KEYS_MAX);
    }

    let transaction = transaction_of(command)?;
    let tests = transaction.preconditions.iter().map(|condition| is_single(&condition.target));
    let operations = transaction.success.iter().chain(&transaction.failure).map(|it| match it {
        Operation::Put { key, .. } => key.kind == Kind::Entry,
        Operation::Get { range, .. } | Operation::Delete { range, .. } => is_single(range),
    });
    tests.chain(operations).map(|is_single| is_single.then_some(1)).sum()
}

/// Builds the view of a checkpoint's state.
fn view(state: State, meta: &SnapshotMeta, installs: u64) -> View {
    let last = meta.last_log_id;
    View {
        state,
        index: LogIndex(last.map_or(0, |last| last.index())),
        term: Term(last.map_or(0, |last| last.committed_leader_id().term)),
        membership: meta.last_membership.clone(),
        installs,
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last, self.published.load().membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let began = Instant::now();
        let mut commands = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            // A backlog of cheap entries also takes long, so yield periodically.
            if commands >= BRIEF_KEYS_MAX {
                commands = 0;
                tokio::task::yield_now().await;
            }

            let id = entry.log_id;
            let bytes = entry_bytes(&entry);
            let outcomes = self.apply_entry(entry).await?;
            self.last = Some(id);
            self.checkpoints.backlog().add(id.index(), bytes);
            commands += outcomes.outcomes.len();
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
        }

        self.metrics.apply.observe(began.elapsed());
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        CheckpointBuilder::new(self.checkpoints.clone(), self.published.clone(), self.last)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Checkpoint,
    ) -> Result<(), io::Error> {
        if snapshot.meta() != *meta {
            let message = format!("the checkpoint {} is not the one that was announced", meta);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }

        let identity = snapshot.summary().identity;
        if identity != founding_identity(&self.published.load().state) {
            let cluster = identity.cluster_id;
            let message = format!("the checkpoint belongs to another cluster: {cluster}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }

        let installed = self.checkpoints.install(snapshot).await;
        let state = installed.inspect_err(|error| {
            self.log.fail_unless_closing("installing a checkpoint", error);
        })?;

        self.last = meta.last_log_id;
        self.checkpoints.space().note_state(&state);
        self.published.forget_marks();
        self.metrics.installs.fetch_add(1, Ordering::Relaxed);

        let installs = self.published.load().installs + 1;
        self.published.publish(view(state, meta, installs));
        self.checkpoints.backlog().add(self.published.load().index.get(), 0);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.checkpoints.current()?.map(Checkpoint::into_snapshot))
    }
}
