//! The state machine's transition function, the only code that changes the state.
//!
//! ```text
//! command -> checks -> draft (the staged changes) -> limits -> commit (revision, event, history)
//!               |                                       |
//!               +------------- rejection ---------------+
//! ```
//!
//! Invariants: a command is fully validated before the first record changes, so a rejection needs
//! no rollback; all changes of a command form one event at one revision; a command that changes no
//! record does not advance the revision.

pub(crate) mod draft;
mod positions;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, sync::Arc};

pub(crate) use crate::sessions::apply::session::end_all as end_all_sessions;
use crate::{
    access,
    allocations::{
        apply::{allocation, grant, holding, pool, requirement},
        grant::{PoolCommand, Units},
    },
    base::{
        id::{SessionId, Term},
        key::Key,
        level::{Level, WITH_GATE, WITH_LARGE_DELETES, WITH_LINKS, WITH_NEEDS, WITH_SETS},
        name::Name,
    },
    cluster::{
        apply::{action, alert, clock, member},
        restore::switch,
    },
    connections::apply::{connection, link},
    dataflow::apply::{definition, former_set, network, scale, throughput},
    keys::{
        apply::{etcd, expiry, transaction, validate},
        etcd::EtcdCommand,
        expiry::{Deadline, ExpiryCommand},
    },
    registry::{
        apply::{handoff, ownership, policy, set, standbys, worker},
        policy::PolicyCommand,
        set::{SetCommand, ShardSet, refuse_as_network},
    },
    sessions::apply::{
        eviction,
        exactly_once::{self, Admission},
        session,
    },
    sessions::provisional,
    store::{
        command::{Call, Command, Origin, Request},
        kind::Kind,
        rejection::Rejection,
        reply::{Outcome, Reply},
        size,
        state::State,
    },
    streams::event::{Change, Event},
};
use draft::{Draft, PolicyChanges};

/// The time and term at which a command is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The leader's clock at proposal, in milliseconds since the Unix epoch. The state keeps the
    /// maximum seen, unless its clock is explicitly set back.
    pub time_ms: u64,
    /// The term of the log entry.
    pub term: Term,
}

impl Stamp {
    /// Returns a stamp with this time and term 0, which is no real term.
    #[must_use]
    pub const fn at(time_ms: u64) -> Self {
        Self { time_ms, term: Term(0) }
    }
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The outcome that is returned to the caller.
    pub outcome: Outcome,
    /// The changes that were made. `None` if no record changed.
    pub event: Option<Arc<Event>>,
}

/// What a command changes if it is committed.
pub(crate) struct Effects {
    pub(crate) changes: Vec<Change>,
    pub(crate) policies: PolicyChanges,
    deadlines: BTreeMap<Key, Deadline>,
}

/// Applies a command without deduplication. See [`apply_request`].
pub fn apply(state: &mut State, at: Stamp, command: &Command) -> Applied {
    state.advance_clock(at.time_ms);
    let applied = match state.admits(command) {
        Ok(()) => run(state, at, command, &Origin::default(), None),
        Err(rejection) => unchanged(state, Err(rejection)),
    };
    state.trim_history();
    applied
}

/// Applies a request. Total and deterministic: every request has an outcome, and a rejected one
/// only advances the clock, which may expire old history.
///
/// A request with a `call` is applied at most once: its first outcome, including a rejection, is
/// cached and returned to retries. These rejections are not cached: the session has ended, the
/// sequence number is outside the session's window, or the command needs a higher feature level
/// than the cluster's.
pub fn apply_request(state: &mut State, at: Stamp, request: &Request) -> Applied {
    state.advance_clock(at.time_ms);

    let resolved = provisional::resolve(state, request);
    let Request { command, call, origin } = resolved.as_ref().unwrap_or(request);
    let admitted = state.admits(command).and_then(|()| owns_call(state, origin, call.as_ref()));
    let applied = match (admitted, call) {
        (Err(rejection), _) => unchanged(state, Err(rejection)),
        (Ok(()), None) => run(state, at, command, origin, None),
        (Ok(()), Some(call)) => match exactly_once::admit(state, call) {
            Err(rejection) => unchanged(state, Err(rejection)),
            Ok(Admission::Duplicate(outcome)) => Applied { outcome, event: None },
            Ok(Admission::New) => {
                let applied = run(state, at, command, origin, Some(call.session));
                exactly_once::cache_outcome(state, call, &applied.outcome);
                applied
            }
        },
    };

    state.trim_history();
    applied
}

/// Checks that the caller owns the call's session. Runs before anything is cached in that session.
fn owns_call(state: &State, origin: &Origin, call: Option<&Call>) -> Result<(), Rejection> {
    match (origin.attribution(), call) {
        (Some(who), Some(call)) => state.owns_session(Some(&who.account), call.session),
        _ => Ok(()),
    }
}

/// Applies a command. `cached_in` is the session that must be able to cache its outcome.
fn run(
    state: &mut State,
    at: Stamp,
    command: &Command,
    origin: &Origin,
    cached_in: Option<SessionId>,
) -> Applied {
    let permitted = validate::origin(state.level(), origin)
        .and_then(|()| match origin.attribution() {
            Some(who) => state.permits_at(state.level(), Some(&who), command, None),
            None => Ok(()),
        })
        .and_then(|()| switch::check_grant(state, command));
    if let Err(rejection) = permitted {
        return unchanged(state, Err(rejection));
    }

    // A switch that is permitted cannot be rejected, and its event must have the raised revision.
    if let Command::Switch { above, revision, .. } = command {
        state.prepare_switch(*above, *revision);
    }
    let evaluated = evaluate(state, at, command, origin);
    let (reply, mut effects) = match evaluated {
        Ok(evaluated) => evaluated,
        Err(rejection) => return unchanged(state, Err(rejection)),
    };

    action::record(state, command, origin, &mut effects);
    let Effects { changes, policies, deadlines } = effects;
    let revision = if changes.is_empty() { state.revision } else { state.revision.next() };
    let outcome = Outcome { revision, result: Ok(reply) };
    // The last check: a write whose outcome cannot be cached could be applied twice.
    if let Some(Err(rejection)) =
        cached_in.map(|session| exactly_once::can_keep(state, session, &outcome))
    {
        return unchanged(state, Err(rejection));
    }

    // From here on, the command cannot be rejected.
    match command {
        Command::RaiseLevel { to } => state.raise_level(*to),
        Command::SetClockBack { to_ms } => state.set_clock_back(*to_ms),
        Command::SetQuota(command) => state.set_quota(command),
        Command::Etcd(EtcdCommand::Compact(to)) => state.raise_floor(*to),
        Command::RetireMember { id } => state.forget_member(*id),
        Command::Set(SetCommand::Convert(_)) if !changes.is_empty() => state.keep_last_write(),
        _ => {}
    }

    let event = (!changes.is_empty()).then(|| {
        match has_unlimited_deletes(state, command) && !etcd::fits_history(state, &changes) {
            true => state.commit_compacted(changes, origin.clone()),
            false => state.commit(changes, origin.clone()),
        }
    });
    if let Some(event) = &event {
        state.note_write(at.term, command, event);
    }

    for (key, deadline) in deadlines {
        state.set_deadline(&key, deadline, revision);
    }
    for (id, record) in policies {
        state.set_policy(&id, record);
    }
    if let Ok(Reply::Evict { id, .. }) = outcome.result {
        exactly_once::drop_large_replies(state, id);
    }
    if let Command::OpenSessionOnce { provisional, .. }
    | Command::OpenProtectedSession { provisional: Some(provisional), .. } = command
        && let Ok(Reply::OpenSession { id, .. }) = outcome.result
        && event.is_some()
    {
        state.remember_provisional_id(*provisional, id);
    }
    if let Command::Switch { above, .. } = command
        && let Ok(Reply::OpenSession { id, .. }) = outcome.result
    {
        state.finish_switch(*above, id);
    }

    debug_assert_eq!(state.revision, outcome.revision, "a command makes at most one revision");
    Applied { outcome, event }
}

/// Builds the result of a command that changed nothing.
fn unchanged(state: &State, result: Result<Reply, Rejection>) -> Applied {
    Applied { outcome: Outcome { revision: state.revision, result }, event: None }
}

/// Returns the changes that a transaction would make if it were applied next.
pub(crate) fn changes_of(
    state: &State,
    command: &Command,
    origin: &Origin,
) -> Result<Vec<Change>, Rejection> {
    evaluate(state, Stamp::at(state.time_ms), command, origin).map(|(_, it)| it.changes)
}

/// Computes a command's reply and changes without committing them.
fn evaluate(
    state: &State,
    at: Stamp,
    command: &Command,
    origin: &Origin,
) -> Result<(Reply, Effects), Rejection> {
    let mut draft = Draft::new(state);
    let reply = match command {
        Command::Transaction(transaction) => {
            Reply::Transaction(transaction::run(&mut draft, transaction)?)
        }
        Command::ApplyNetwork(command) => network::apply(&mut draft, command, None)?,
        Command::ReshapeNetwork(it) => {
            network::apply(&mut draft, &it.network, Some(&it.described))?
        }
        Command::DefineNetwork(command) => definition::define(&mut draft, command)?,
        Command::DeleteNetwork { name } => {
            spare_set(state, name)?;
            definition::delete(&mut draft, name)?
        }
        Command::Set(command) => run_set(&mut draft, command)?,
        Command::Policy(PolicyCommand::Resize(name, count)) if !is_record(state, name) => {
            former_set::resize(&mut draft, name, *count)?
        }
        Command::Policy(PolicyCommand::Configure(name, change)) if !is_record(state, name) => {
            former_set::configure(&mut draft, name, change)?
        }
        Command::OpenSession { ttl_ms, label } => {
            session::open(&mut draft, *ttl_ms, label, origin)?
        }
        Command::OpenSessionOnce { provisional, ttl_ms, label } => {
            provisional::open(&mut draft, *provisional, *ttl_ms, label, origin)?
        }
        Command::OpenProtectedSession { provisional, ttl_ms, label, job } => {
            let job = job.as_deref();
            crate::sessions::protection::open(
                &mut draft,
                *provisional,
                *ttl_ms,
                label,
                job,
                origin,
            )?
        }
        Command::CloseSession { id } => session::close(&mut draft, *id)?,
        Command::ExpireSession { id, term } => session::expire(&mut draft, at, *id, *term)?,
        Command::Expiry(command) => expiry::run(&mut draft, at, command)?,
        Command::Evict(eviction) => eviction::evict(&mut draft, eviction)?,
        Command::Policy(command) => policy::run(&mut draft, command)?,
        Command::Etcd(command) => Reply::Etcd(etcd::run(&mut draft, command, origin)?),
        Command::RegisterWorker(command) => worker::register(&mut draft, command, &Units::new())?,
        Command::RegisterWithUnits(command, units) => worker::register(&mut draft, command, units)?,
        Command::DrainWorker { name, drain } => worker::drain(&mut draft, name, *drain)?,
        Command::LeaveWorker { name, session } => worker::leave(&mut draft, name, *session)?,
        Command::ReportLoads { loads } => worker::report(&mut draft, loads),
        Command::AssignPartitions { grants } => ownership::assign(&mut draft, grants)?,
        Command::ReleasePartition { id, epoch } => ownership::release(&mut draft, id, *epoch)?,
        Command::MovePartitions { moves, basis } => {
            ownership::move_partitions(&mut draft, moves, basis)?
        }
        Command::AddMember { id, peer, client } => member::add(&mut draft, *id, peer, client)?,
        Command::RetireMember { id } => member::retire(&mut draft, *id),
        Command::ReportConnections { session, reports } => {
            connection::report(&mut draft, *session, reports)?
        }
        Command::ManageConnections { steps } => connection::manage(&mut draft, steps),
        Command::RetryConnection { id } => connection::retry(&mut draft, id)?,
        Command::Pool(command) => grant::run(&mut draft, command)?,
        Command::PutPool { name, pool } => pool::put(&mut draft, name, pool)?,
        Command::DeletePool { name } => pool::delete(&mut draft, name)?,
        Command::RequestAllocation(command) => allocation::request(&mut draft, command)?,
        Command::GrantAllocations { ids } => allocation::grant(&mut draft, ids),
        Command::ReleaseAllocation { id, epoch } => allocation::release(&mut draft, id, *epoch)?,
        Command::RevokeAllocations { revocations } => allocation::revoke(&mut draft, revocations),
        Command::EndAllocations { ends } => allocation::end(&mut draft, ends),
        Command::ScaleProcesses(command) => {
            spare_set(state, &command.network)?;
            scale::scale(&mut draft, command)?
        }
        Command::SetAlerts { raise, clear } => alert::set(&mut draft, raise, clear)?,
        Command::RequireAllocations { partitions } => requirement::require(&mut draft, partitions),
        // `run` raises the level.
        Command::RaiseLevel { to } => migrate(&mut draft, *to),
        Command::RecordAction(_) => Reply::Done,
        Command::Switch { above, ttl_ms, .. } => switch::begin(&mut draft, *above, *ttl_ms),
        Command::Link(command) => link::run(&mut draft, command)?,
        Command::SetQuota(command) => command.validate(state).map(|()| Reply::Done)?,
        Command::SetClockBack { to_ms } => clock::set_back(&mut draft, *to_ms),
        Command::SetAccess(change) => access::apply::set(&mut draft, change)?,
        Command::ReportThroughput { seen } => throughput::report(&mut draft, seen),
    };

    // Derived records change in the same revision as their cause.
    connection::update_statuses(&mut draft);
    standbys::settle(&mut draft);

    let policies = mem::take(&mut draft.policies);
    let deadlines = mem::take(&mut draft.deadlines);
    let effects = Effects { changes: draft.into_changes(), policies, deadlines };
    check_changes(state, command, origin, &effects)?;
    Ok((reply, effects))
}

fn run_set(draft: &mut Draft<'_>, command: &SetCommand) -> Result<Reply, Rejection> {
    match command {
        SetCommand::Create { name, count, options } => set::create(draft, name, *count, options),
        SetCommand::Change { name, add, remove } => set::change(draft, name, add, remove),
        SetCommand::Sync { name, add, remove, basis } => {
            set::check_basis(draft.state(), name, *basis)?;
            set::change(draft, name, add, remove)
        }
        SetCommand::Add { name, names, needs } => set::add_with_needs(draft, name, names, needs),
        SetCommand::Declare { name, options } => set::declare(draft, name, options),
        SetCommand::Delete(name) if is_record(draft.state(), name) => set::delete(draft, name),
        SetCommand::Delete(name) => {
            ShardSet::find(draft.state(), name)?;
            definition::delete(draft, name).map(|_| Reply::Changed { changed: 1 })
        }
        SetCommand::Convert(name) => Ok(former_set::convert(draft, name)),
    }
}

/// Returns whether `name` is a set that is stored as a record, and not as a network.
fn is_record(state: &State, name: &Name) -> bool {
    state.get(&Key::set(name)).is_some()
}

/// Rejects a command for networks that names a set.
fn spare_set(state: &State, name: &Name) -> Result<(), Rejection> {
    if state.level() < WITH_SETS { Ok(()) } else { refuse_as_network(state, name) }
}

/// Creates the records that a higher feature level expects.
fn migrate(draft: &mut Draft<'_>, to: Level) -> Reply {
    if draft.state().level() < WITH_LINKS && to >= WITH_LINKS {
        link::adopt(draft);
    }
    if draft.state().level() < WITH_GATE && to >= WITH_GATE {
        handoff::adopt_splits(draft);
    }
    if draft.state().level() < WITH_NEEDS && to >= WITH_NEEDS {
        holding::adopt(draft);
    }
    Reply::Done
}

/// Checks the permissions, limits and quotas that depend on a command's changes.
fn check_changes(
    state: &State,
    command: &Command,
    origin: &Origin,
    Effects { changes, deadlines, .. }: &Effects,
) -> Result<(), Rejection> {
    if matches!(command, Command::Transaction(_) | Command::Etcd(_) | Command::Expiry(_)) {
        definition::authorize(state, origin, changes)?;
    }
    if is_bounded(command) {
        within_limits(state, command, changes)?;
        // Deleting a network only shrinks what sessions hold.
        if !matches!(command, Command::DeleteNetwork { .. }) {
            session::within_limits(state, changes)?;
        }
    }
    state.within_quotas(command, changes, deadlines)
}

/// Returns whether a command may delete any number of entries, as etcd's clients expect.
fn has_unlimited_deletes(state: &State, command: &Command) -> bool {
    matches!(command, Command::Etcd(_)) && state.level() >= WITH_LARGE_DELETES
}

/// Returns whether the per-command change limits apply. Commands that only release what a session
/// holds are exempt: that was limited when it was bound, and releasing must work under any later
/// limits. So is setting the clock back, without which no deadline would expire. The expiry of
/// entries has its own bounds. A report on links changes only statuses that its session is charged for.
fn is_bounded(command: &Command) -> bool {
    !matches!(
        command,
        Command::CloseSession { .. }
            | Command::ExpireSession { .. }
            | Command::Expiry(ExpiryCommand::Expire)
            | Command::Evict(_)
            | Command::Policy(
                PolicyCommand::Enforce(_)
                    | PolicyCommand::Report(..)
                    | PolicyCommand::Stop { .. }
                    | PolicyCommand::Crashed(_)
                    | PolicyCommand::Died(..)
            )
            | Command::Pool(PoolCommand::Report(..) | PoolCommand::Enforce(_))
            | Command::Link(_)
            | Command::LeaveWorker { .. }
            | Command::ReleasePartition { .. }
            | Command::ReleaseAllocation { .. }
            | Command::Set(SetCommand::Delete(_) | SetCommand::Convert(_))
            | Command::SetClockBack { .. }
            | Command::Switch { .. }
    )
}

/// Bounds the changes of one command, because a revision is never split across messages. Throughput
/// records, statuses, holdings, links, replicas and described partitions are deleted with their partitions and do not count; otherwise a
/// network could grow too large to delete. Nor do the options entry of a deleted network, and the connections
/// that a worker's new address restarts.
fn within_limits(state: &State, command: &Command, changes: &[Change]) -> Result<(), Rejection> {
    let settings = state.settings();
    let is_uncounted = |change: &&Change| match change.key.kind {
        Kind::Throughput
        | Kind::Described
        | Kind::PartitionStatus
        | Kind::AllocationStatus
        | Kind::Holding
        | Kind::Edge
        | Kind::Link
        | Kind::Replicas => true,
        Kind::PartitionNeeds => change.current.is_none(),
        Kind::ConnectionStatus => {
            matches!(command, Command::RegisterWorker(_) | Command::RegisterWithUnits(..))
        }
        Kind::Entry if has_unlimited_deletes(state, command) => change.current.is_none(),
        Kind::Entry => matches!(command, Command::DeleteNetwork { .. }),
        _ => false,
    };
    let counted = || changes.iter().filter(|change| !is_uncounted(change));

    let count = counted().count() as u64;
    let count_max = settings.command_changes_max;
    if count > count_max {
        return Err(Rejection::limit("changes", "command_changes_max", count, count_max));
    }

    let bytes = counted().map(size::change).sum();
    let bytes_max = settings.command_bytes_max;
    if bytes > bytes_max {
        return Err(Rejection::limit("changes", "command_bytes_max", bytes, bytes_max));
    }
    Ok(())
}
