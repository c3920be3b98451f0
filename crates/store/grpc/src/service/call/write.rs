//! The write path shared by all services.

use std::{sync::Arc, time::Duration};

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    Call, Command, Key, KeyRange, Level, Need, Operation, Origin, Outcome, Rejection, Reply,
    Request, Right, State, Transaction, TransactionReply, digest,
    internal::{
        disk_refusal,
        etcd::{EtcdCommand, Op},
        expiry::transaction_of,
        protected,
    },
};
use quorate_platform::log;
use quorate_proto::{
    ConvertError, ErrorDetails,
    convert::{Header, write::write_context},
    v1,
};
use quorate_replica::{
    config::Limits,
    header,
    outcome::{Committed, Freshness, Unanswered},
};
use quorate_storage::View;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::caller::{Caller, owns_sessions};
use crate::{
    metrics::{Resource, Shedding, WriteMetrics},
    rpc::{status, trace::Stage},
    service::Context,
};

/// How long a write waits for the feature level that it needs.
const LEVEL_WAIT_MAX: Duration = Duration::from_secs(3);

/// Writes on behalf of clients.
#[derive(Clone)]
pub struct Writer {
    coordinator: Coordinator,
    limits: Limits,
    metrics: WriteMetrics,
    shedding: Shedding,
}

impl Writer {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            coordinator: context.coordinator.clone(),
            limits: context.config.limits.clone(),
            metrics: context.metrics.writes.clone(),
            shedding: context.metrics.shedding.clone(),
        }
    }

    pub(crate) fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// Splits a request into its message and its caller.
    pub fn open<M>(&self, request: tonic::Request<M>) -> (M, Caller) {
        Caller::open(request, &self.limits)
    }

    /// Returns the latest view, on which a write is planned, and its response header. The sender
    /// must have the permissions in `needs`. A retry needs only read access to them, since the
    /// response describes the current state.
    pub(crate) async fn basis(
        &self,
        sender: &Sender,
        needs: &[Need],
    ) -> Result<(Arc<View>, Header), Status> {
        let view = self.newest(sender).await?;
        let mut needs = needs.to_vec();
        if sender.kept(&view.state).is_some() {
            needs.iter_mut().for_each(|need| need.right = Right::Read);
        }

        let Sender { caller: Caller { identity, .. }, call, .. } = sender;
        owns_sessions(identity, &view.state, call.map(|call| call.session).as_slice())?;
        identity.check(&view.state, &needs)?;

        let header = header::of_view(self.coordinator.member_id(), &view);
        Ok((view, header))
    }

    /// Returns a view whose feature level is not behind the cluster's.
    pub(crate) async fn view_at_level(&self, sender: &Sender) -> Result<Arc<View>, Status> {
        let view = self.coordinator.view();
        if view.state.level() == Level::NEWEST { Ok(view) } else { self.newest(sender).await }
    }

    /// Returns a linearizable view.
    pub(crate) async fn newest(&self, sender: &Sender) -> Result<Arc<View>, Status> {
        let deadline = sender.caller.deadline;
        sender.caller.trace.enter(Stage::Quorum);
        let view = Box::pin(self.coordinator.read(Freshness::Linearizable, deadline)).await;
        sender.caller.trace.enter(Stage::Work);
        view.map_err(|unanswered| status::read(&unanswered))
    }

    /// Commits a command, and converts a rejection to a status.
    pub async fn commit(
        &self,
        command: Command,
        sender: &Sender,
    ) -> Result<(Header, Reply), Status> {
        let committed = self.propose(command, sender).await?;
        let header = header::of_write(self.coordinator.store(), &committed);
        Ok((header, committed.outcome.result.map_err(ErrorDetails::from)?))
    }

    /// Commits a transaction. A rejection becomes a status whose field names are relative to `path`
    /// (empty: the transaction itself). A transaction that is invalid regardless of the records is
    /// not written to the log.
    pub(crate) fn transaction(
        &self,
        transaction: Transaction,
        path: &str,
        sender: &Sender,
    ) -> impl Future<Output = Result<(Header, TransactionReply), Status>> {
        self.transaction_as(transaction, Command::Transaction, path, sender)
    }

    /// Like [`Writer::transaction`], in another command.
    pub(crate) async fn transaction_as(
        &self,
        transaction: Transaction,
        command: impl FnOnce(Transaction) -> Command,
        path: &str,
        sender: &Sender,
    ) -> Result<(Header, TransactionReply), Status> {
        let to_status =
            |rejection: Rejection| Status::from(ErrorDetails::from(rejection.seen_from(path)));

        if transaction.validate(self.coordinator.view().state.settings()).is_err() {
            // The local settings may be stale, so recheck against the latest.
            let view = self.newest(sender).await?;
            // A retry gets its original response, whatever the settings are now.
            if sender.kept(&view.state).is_none() {
                transaction.validate(view.state.settings()).map_err(to_status)?;
            }
        }

        let committed = self.propose(command(transaction), sender).await?;
        let header = header::of_write(self.coordinator.store(), &committed);
        match committed.outcome.result.map_err(to_status)? {
            Reply::Transaction(reply) => Ok((header, reply)),
            reply => Err(wrong_reply(&reply)),
        }
    }

    /// Waits until this coordinator serves, and then briefly for feature level `needed`, whose raise it may not have
    /// applied yet.
    async fn wait_for_level(&self, needed: Level, deadline: Instant) -> Result<(), Unanswered> {
        self.coordinator.store().wait_until_serving(deadline).await?;
        let is_reached = || self.coordinator.view().state.level() >= needed;
        if needed <= Level::SERVED_MIN || is_reached() || self.coordinator.level_known() < needed {
            return Ok(());
        }

        // The rejection must arrive before the deadline, so that the client learns the reason.
        let now = Instant::now();
        let until = now + LEVEL_WAIT_MAX.min(deadline.saturating_duration_since(now) / 2);
        let mut applied = self.coordinator.applied();
        while !is_reached() && matches!(timeout_at(until, applied.changed()).await, Ok(Ok(()))) {}
        Ok(())
    }

    /// Counts a write that got no outcome, and returns its status.
    fn fail(&self, unanswered: &Unanswered, sender: &Sender) -> Status {
        if matches!(unanswered, Unanswered::Overloaded { .. }) {
            self.shedding.count(Resource::WriteQueue, &sender.caller.identity);
        }
        self.metrics.failed.with_label_values(&[status::reason(unanswered)]).inc();
        status::write(unanswered)
    }

    /// Authorizes a command and returns its origin. Apply checks again, so no command is applied
    /// after its permission was revoked.
    async fn admit(&self, command: &Command, sender: &Sender) -> Result<Origin, Status> {
        if let Ok(origin) = sender.permitted(&self.coordinator.view().state, command) {
            return Ok(origin);
        }

        // The local state may be stale, so recheck against the latest.
        let view = self.newest(sender).await?;
        if sender.kept(&view.state).is_some() {
            return sender.attributed(&view.state);
        }
        sender.permitted(&view.state, command)
    }

    /// Returns the command to propose instead of a write that the disks cannot hold. Rejected
    /// writes must not fill the log.
    async fn disk_refusal(
        &self,
        command: &Command,
        origin: &Origin,
        sender: &Sender,
    ) -> Result<Option<Command>, Status> {
        if disk_refusal(&self.coordinator.view().state, command, origin).is_none() {
            return Ok(None);
        }
        // The local state may be stale, so recheck against the latest.
        Ok(disk_refusal(&self.newest(sender).await?.state, command, origin))
    }

    /// Authorizes and commits a command. A rejection by apply is returned in the outcome.
    pub(crate) async fn propose(
        &self,
        command: Command,
        sender: &Sender,
    ) -> Result<Committed, Status> {
        let _pending = Pending::new(&self.metrics);
        let waited = self.wait_for_level(command.since(), sender.caller.deadline).await;
        waited.map_err(|unanswered| self.fail(&unanswered, sender))?;
        let origin = self.admit(&command, sender).await?;

        let opening = self.opening(sender).filter(|it| *it != command);
        let opening = opening.map(|it| Box::new(Request { origin: origin.clone(), ..it.into() }));
        let request = match self.disk_refusal(&command, &origin, sender).await? {
            // Without the caller's account, which may not send this command. `admit` has checked its session.
            Some(refusal) => Request { call: sender.call, ..refusal.into() },
            None => Request { command, call: sender.call, origin },
        };

        let Caller { identity, deadline, trace, .. } = &sender.caller;
        trace.touch(|| first_range(&request.command));
        trace.enter(Stage::Commit);
        let store = self.coordinator.store();
        let committed =
            store.propose_after(opening.as_deref(), identity.flow(), request, *deadline).await;
        trace.enter(Stage::Work);

        let (opened, committed) = committed.map_err(|unanswered| self.fail(&unanswered, sender))?;
        if let Some((opening, opened)) = sender.caller.opening.as_ref().zip(opened)
            && let Ok(Reply::OpenSession { id, .. }) = opened.outcome.result
        {
            opening.opened.get_or_init(|| id);
        }
        Ok(committed)
    }

    /// Returns the command that opens the sender's session, if it has asked for that.
    pub(crate) fn opening(&self, sender: &Sender) -> Option<Command> {
        sender.caller.opening.as_ref()?.command_in(&self.coordinator)
    }

    /// Returns the command that opens a session which other clients cannot close.
    pub(crate) fn open_protected(&self, ttl_ms: u64, label: String) -> Command {
        protected(&self.coordinator.view().state, Command::OpenSession { ttl_ms, label })
    }
}

/// Returns the keys of a transaction's first operation.
fn first_range(command: &Command) -> Option<KeyRange> {
    if let Command::Etcd(EtcdCommand::Txn(txn)) = command {
        return txn.operations().into_iter().find_map(|operation| match operation {
            Op::Range(keys, _) | Op::Delete { keys, .. } => Some(keys.clone()),
            Op::Put { key, .. } => Some(KeyRange::Single(Key::entry(key.clone()))),
            Op::Txn(_) => None,
        });
    }

    Some(match transaction_of(command)?.success.first()? {
        Operation::Get { range, .. } | Operation::Delete { range, .. } => range.clone(),
        Operation::Put { key, .. } => KeyRange::Single(key.clone()),
    })
}

/// The context of a write: its caller, deduplication id and origin.
#[derive(Debug, Clone)]
pub struct Sender {
    /// Who sent the write.
    pub caller: Caller,
    /// Set if the write must be applied at most once.
    pub call: Option<Call>,
    /// The attribution that is stored with the revision.
    pub origin: Origin,
}

impl Sender {
    /// Parses a request's write context. `asked` is the rest of the request, whose digest
    /// identifies a retry.
    pub(crate) fn new<T: Serialize>(
        context: Option<v1::WriteContext>,
        asked: &T,
        caller: Caller,
    ) -> Result<Self, Status> {
        let (call, origin) = write_context(context, || digest(asked))?;
        not_attributed(&origin)?;
        Ok(Self { caller, call, origin })
    }

    /// Returns the cached outcome of the request, if it is a retry by the session's own account.
    pub(crate) fn kept<'a>(&self, state: &'a State) -> Option<&'a Outcome> {
        let call = self.call.as_ref()?;
        let is_own = |_: &_| owns_sessions(&self.caller.identity, state, &[call.session]).is_ok();
        state.kept_reply(call).filter(is_own)
    }

    /// Checks that the caller may run `command`, and returns the origin to record.
    fn permitted(&self, state: &State, command: &Command) -> Result<Origin, Status> {
        let who = self.caller.identity.attribution(state)?;
        if who.is_some() || state.has_accounts() {
            state.permits(who.as_ref(), command, self.call.as_ref()).map_err(ErrorDetails::from)?;
        }
        self.attributed(state)
    }

    /// Returns the origin, attributed to the caller's account if that is known.
    fn attributed(&self, state: &State) -> Result<Origin, Status> {
        let who = self.caller.identity.attribution(state)?;
        Ok(who.map_or_else(|| self.origin.clone(), |who| self.origin.by(&who)))
    }
}

/// Rejects a client-supplied origin that claims an account. Only the server attributes accounts.
pub(crate) fn not_attributed(origin: &Origin) -> Result<(), ConvertError> {
    match origin.account() {
        Some(_) => Err(ConvertError::new("context.label", "must have no control characters")),
        None => Ok(()),
    }
}

/// Logs and returns the error for a reply that does not match its command, which is a bug in this
/// build.
pub fn wrong_reply(reply: &Reply) -> Status {
    log::error!(?reply, "the state machine replied to a different kind of command");
    Status::internal("the state machine replied to a different kind of command")
}

/// Counts a write as in flight until dropped, so the gauge stays correct if the caller is
/// cancelled.
struct Pending<'a>(&'a WriteMetrics);

impl<'a> Pending<'a> {
    fn new(metrics: &'a WriteMetrics) -> Self {
        metrics.pending.inc();
        Self(metrics)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.pending.dec();
    }
}
