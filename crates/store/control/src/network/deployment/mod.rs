//! Changes a running network without losing or duplicating a message. Pure: all decisions derive
//! from the state.
//!
//! A message's id depends on its path, so no message may be in flight when a path changes.
//!
//! ```text
//!   apply                 leader                          workers
//!   stores "pending" ---> lock = "drain" ---------------> hold sources, timers and callers; replay what a
//!                                         <-------------- lost worker left; confirm when all is finished
//!                         lock = "stop"  ---------------> stop every process
//!                                         <-------------- confirm
//!                         applies the definition
//!   returns <------------ deletes "pending", the lock --> start with the new definition
//! ```
//!
//! Every step follows from the state alone, so a deployment outlives its caller and any leader. The
//! stop is needed because workers learn of a definition at different times, and one could still
//! route by the old one.
//!
//! Invariant: while a definition is pending, every apply replaces it. So only the leader switches
//! definitions, and an older one is never applied after a newer one.

mod change;
mod drain;
mod stranded;
#[cfg(test)]
mod tests;

use quorate_core::{
    Command, Entry, Key, KeyRange, Kind, Name, NetworkSpec, Operation, Precondition, Record,
    Rejection, Revision, State, Test, Transaction, Worker,
    internal::deployment::{
        DRAIN, DRAINED, Deployment, Found, PendingDefinition, STOP, confirmations_prefix, find,
        journal_key, lock_key, paths_key, pause_key, pending_key,
    },
    registry::component::component_label,
};
use quorate_plan::Strategies;

pub use self::drain::{progress, status};
use self::{change::affects_messages, drain::unfinished};
use super::{
    definition::plan_definition,
    planned::{Planned, plan_apply, stored},
};

/// How an apply proceeds.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "one is made at a time, and taken apart at once")]
pub enum Route {
    /// Apply immediately, with a warning if in-flight messages may be affected.
    Now(Option<String>),
    /// Deploy through the leader: this command stores the definition as pending. `None` if it
    /// already is.
    Pending(Option<Command>),
}

/// The leader's next step for one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// A change of the deployment's entries, with its reason.
    Write(Command, &'static str),
    /// The command that switches to the definition accepted at this revision.
    Switch(Command, Revision),
}

/// The leader's timers for a deployment, which are not part of the state.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Waited {
    /// Partitions have been unchanged long enough for new owners to have withdrawn their
    /// confirmations.
    pub(crate) is_settled: bool,
    /// The grace period for workers to comply with a forced stop has expired.
    pub(crate) is_overdue: bool,
}

/// Returns a network's deployment and the revision that stored it.
pub fn deployment(state: &State, name: &Name) -> Option<(Deployment, Revision)> {
    let found = find(state, pending_key(name))?;
    Some((Deployment::decode(&found.entry.value)?, found.modified))
}

/// Decides how a definition is applied.
///
/// # Errors
/// Fails if the definition would strand saved state or an offset, or must wait for a drain but is
/// too large to be stored as pending.
pub fn route(state: &State, name: &Name, wanted: &PendingDefinition) -> Result<Route, Rejection> {
    stranded::check(state, name, wanted)?;
    let Some((_, network)) = stored(state, name) else { return Ok(Route::Now(None)) };
    let is_stopped = |lock: Found<'_>| lock.entry.session.is_some() && lock.entry.value == STOP;
    if find(state, lock_key(name)).is_some_and(is_stopped)
        || find(state, journal_key(name)).is_some()
    {
        return Ok(Route::Now(None));
    }
    let before = deployment(state, name);
    if before.is_none() {
        let workers: Vec<_> =
            live_workers(state, &network.spec).filter(|(_, it)| state.may_run(it, name)).collect();
        let is_at_rest = || {
            // A caller may still have messages in flight.
            workers.is_empty()
                && unfinished(state, name).is_none()
                && !drain::may_have_callers(state, name)
        };
        if !affects_messages(state, name, wanted)
            || is_at_rest()
            || drain::is_paused_and_drained(state, name) && is_too_large(state, wanted)
        {
            return Ok(Route::Now(None));
        }
        if wanted.force && is_too_large(state, wanted) {
            let warning = "the network was not drained, because it was forced: messages in flight \
                           may fail or count twice";
            return Ok(Route::Now(Some(warning.to_owned())));
        }
    }
    let deployment = Deployment::Pending(wanted.clone().into());
    if before.is_some_and(|(before, _)| before == deployment) {
        return Ok(Route::Pending(None));
    }
    let (value, max) = (deployment.encode(), state.settings().value_bytes_max);
    if value.len() as u64 > max {
        let mut rejection = Rejection::limit("spec", "value_bytes_max", value.len() as u64, max);
        rejection.message +=
            ", which a definition must fit while its network drains; pause the network first";
        return Err(rejection);
    }
    Ok(Route::Pending(Some(write(Vec::new(), vec![put(pending_key(name), value)]))))
}

fn is_too_large(state: &State, wanted: &PendingDefinition) -> bool {
    Deployment::Pending(wanted.clone().into()).encode().len() as u64
        > state.settings().value_bytes_max
}

/// Returns the live workers that have one of the network's components.
fn live_workers<'a>(
    state: &'a State,
    spec: &NetworkSpec,
) -> impl Iterator<Item = (Name, &'a Worker)> + use<'a> {
    let used: std::collections::BTreeSet<_> =
        spec.processes.iter().map(|it| component_label(&it.component)).collect();
    state.shared_workers().filter(move |(_, it)| it.labels.keys().any(|label| used.contains(label)))
}

/// Plans a definition against the current state.
pub fn plan(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    wanted: PendingDefinition,
) -> Result<Planned, Rejection> {
    match wanted.options {
        Some(options) => plan_definition(state, strategies, name, wanted.spec, options),
        None => plan_apply(state, strategies, name, wanted.spec),
    }
}

/// Returns whether the leader has deployment work for a network. Cheap.
pub(crate) fn is_active(state: &State, name: &Name) -> bool {
    find(state, pending_key(name)).is_some_and(|it| it.entry.value.starts_with(b"pending"))
        || find(state, lock_key(name)).is_some_and(|it| it.entry.session.is_none())
        || drain::unconfirmed_pause(state, name).is_some()
}

/// Returns the next deployment step, or `None` if the leader can only wait.
pub(crate) fn next_step(
    state: &State,
    strategies: &Strategies,
    name: &Name,
    waited: Waited,
) -> Option<Step> {
    let lock = find(state, lock_key(name));
    // A command is changing the saved state, or must be run again.
    if lock.is_some_and(|it| it.entry.session.is_some()) || find(state, journal_key(name)).is_some()
    {
        return None;
    }
    let if_lock_stays = vec![unchanged(lock_key(name), lock.map(|it| it.modified))];
    let Some((Deployment::Pending(wanted), accepted)) = deployment(state, name) else {
        if lock.is_none() {
            return confirm_pause(state, name).filter(|_| waited.is_settled);
        }
        let confirmations = KeyRange::Prefix(Kind::Entry, confirmations_prefix(name).into());
        let resume =
            write(if_lock_stays, vec![delete(single(lock_key(name))), delete(confirmations)]);
        return Some(Step::Write(resume, "resumes after a deployment"));
    };
    let order = |value: &str, reason| {
        Some(Step::Write(
            write(if_lock_stays.clone(), vec![put(lock_key(name), value.into())]),
            reason,
        ))
    };
    let has_obeyed = || drain::waits_for(state, name).is_none();
    match lock.map(|it| it.entry.value == DRAIN) {
        _ if !affects_messages(state, name, &wanted) => {}
        None | Some(true) if wanted.force => return order(STOP, "stops for a forced deployment"),
        None => return order(DRAIN, "drains for a deployment"),
        Some(true) if waited.is_settled && has_obeyed() => {
            let stop = vec![put(lock_key(name), STOP.into()), delete(single(paths_key(name)))];
            return Some(Step::Write(write(if_lock_stays, stop), "has drained, and stops"));
        }
        // A timer that frees a quota may fire after its worker's confirmation. Only now is the store final.
        Some(false) if !wanted.force && has_obeyed() && unfinished(state, name).is_some() => {
            return order(DRAIN, "drains again for a deployment");
        }
        Some(false) if wanted.force && waited.is_overdue || has_obeyed() => {}
        Some(_) => return None,
    }
    // The messages of the drain may have saved the first state of a process.
    let planned =
        stranded::check(state, name, &wanted).and_then(|()| plan(state, strategies, name, *wanted));
    Some(match planned {
        Ok(Planned::Change(command, _)) => Step::Switch(command, accepted),
        Ok(Planned::Unchanged(_)) => Step::Write(conclude(name, accepted, None), "is deployed"),
        Err(rejection) => {
            Step::Write(conclude(name, accepted, Some(rejection.message)), "was not deployed")
        }
    })
}

/// Marks a pause as drained. From then on, a process that starts accepts nothing from callers.
fn confirm_pause(state: &State, name: &Name) -> Option<Step> {
    let pause = drain::unconfirmed_pause(state, name)
        .filter(|_| drain::waits_for(state, name).is_none())?;
    let record = Record::Entry(Entry { value: DRAINED.into(), session: pause.entry.session });
    let put = Operation::Put { key: Key::entry(pause_key(name)), record, return_previous: false };
    let unchanged =
        vec![unchanged(pause_key(name), Some(pause.modified)), unchanged(lock_key(name), None)];
    Some(Step::Write(write(unchanged, vec![put]), "is paused and drained"))
}

/// Ends the deployment that was accepted at a revision, unless another has replaced it.
pub(crate) fn conclude(name: &Name, accepted: Revision, failure: Option<String>) -> Command {
    let key = pending_key(name);
    let operation = match failure {
        Some(why) => put(key.clone(), Deployment::Failed(why).encode()),
        None => delete(single(key.clone())),
    };
    write(vec![unchanged(key, Some(accepted))], vec![operation])
}

fn write(preconditions: Vec<Precondition>, success: Vec<Operation>) -> Command {
    Command::Transaction(Transaction { preconditions, success, ..Transaction::default() })
}

fn unchanged(key: String, modified: Option<Revision>) -> Precondition {
    Precondition { target: single(key), test: modified.map_or(Test::Absent, Test::ModifiedAt) }
}

fn put(key: String, value: Vec<u8>) -> Operation {
    let record = Record::Entry(Entry { value: value.into(), session: None });
    Operation::Put { key: Key::entry(key), record, return_previous: false }
}

fn delete(range: KeyRange) -> Operation {
    Operation::Delete { range, return_previous: false }
}

fn single(key: String) -> KeyRange {
    KeyRange::Single(Key::entry(key))
}
