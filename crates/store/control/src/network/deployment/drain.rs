//! Determines what a network's drain or stop is still waiting for.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Name, Partition, Revision, State,
    internal::{
        deployment::{
            AWAITED_CALLER, DRAIN, DRAINED, Deployment, Found, below, callers_prefix,
            confirmations_prefix, counted_up_to, find, has_fired, journal_key, lock_key,
            orders_prefix, pause_key, pending_key, source_id, two_numbers,
        },
        logical_id, network_key,
    },
    registry::component::names_components,
};
use quorate_proto::v1;

use super::deployment;
use crate::network::planned::stored;

/// Returns the deployment status that clients and health checks report.
pub fn status(state: &State, name: &Name) -> v1::DeploymentStatus {
    let mut status = v1::DeploymentStatus {
        paused: find(state, pause_key(name)).is_some(),
        ..Default::default()
    };
    match deployment(state, name) {
        Some((Deployment::Pending(_), accepted)) => status.pending_revision = accepted.get(),
        Some((Deployment::Failed(why), _)) => status.failure = why,
        _ => {}
    }
    let is_locked = find(state, lock_key(name)).is_some_and(|it| it.entry.session.is_some());
    let has_command = is_locked || find(state, journal_key(name)).is_some();
    let command = (has_command && status.pending_revision > 0)
        .then(|| "a command that changes the saved state to complete".to_owned());
    let is_confirming = !has_command && unconfirmed_pause(state, name).is_some();
    let leader = is_confirming.then(|| "the leader to confirm the pause".to_owned());
    status.waits_for = waits_for(state, name).or(command).or(leader).unwrap_or_default();
    if status.pending_revision > 0 || !status.waits_for.is_empty() {
        status.progress_revision = progress(state, name).get();
    }
    status
}

/// Returns the revision at which the deployment last made progress.
pub fn progress(state: &State, name: &Name) -> Revision {
    let prefixes =
        [orders_prefix(name), confirmations_prefix(name), network_key(&name, "position/")];
    let entries = prefixes.into_iter().flat_map(|prefix| below(state, prefix)).map(|(_, it)| it);
    let entries = entries.chain(find(state, pending_key(name)));
    entries.map(|it| it.modified).max().unwrap_or_default()
}

pub(super) fn is_paused_and_drained(state: &State, name: &Name) -> bool {
    has_confirmed_pause(state, name) && waits_for(state, name).is_none()
}

/// From then on, workers accept no caller, and none has anything to redeliver.
fn has_confirmed_pause(state: &State, name: &Name) -> bool {
    find(state, pause_key(name)).is_some_and(|it| it.entry.value == DRAINED)
}

/// The pause key, if the leader has yet to mark it as drained.
pub(super) fn unconfirmed_pause<'a>(state: &'a State, name: &Name) -> Option<Found<'a>> {
    find(state, pause_key(name)).filter(|it| it.entry.value != DRAINED)
}

/// Describes what the drain or stop is waiting for, as text to follow "waiting for". Returns `None`
/// if neither was requested, or it has completed.
pub(super) fn waits_for(state: &State, name: &Name) -> Option<String> {
    let lock = find(state, lock_key(name));
    let order = lock.or_else(|| find(state, pause_key(name)))?.modified.to_string();
    let drains = lock.is_none_or(|it| it.entry.value == DRAIN);
    let owners =
        state.all_in::<Partition>(name).filter_map(|(_, it)| Some(&it.owner.as_ref()?.worker));
    for worker in owners.collect::<BTreeSet<_>>() {
        let confirmation = find(state, format!("{}{worker}", confirmations_prefix(name)));
        let confirmation = confirmation.map_or(&[][..], |it| &it.entry.value);
        // Owners without components do not use the worker library, and have no messages.
        if confirmation == order.as_bytes()
            || !state.worker(worker).is_some_and(|it| names_components(&it.labels))
        {
            continue;
        }
        let task = match confirmation.strip_prefix(b"draining ").and_then(two_numbers) {
            _ if !drains => "stop the network".to_owned(),
            Some((count @ 2.., _)) => format!("finish {count} messages in flight"),
            _ => "finish the messages in flight".to_owned(),
        };
        if drains && let Some(caller) = awaited_caller(state, name, worker) {
            return Some(format!("{caller} to reconnect to worker {worker}"));
        }
        return Some(format!(
            "worker {worker} to {task}{}",
            obstacle(state, name).unwrap_or_default()
        ));
    }
    let process = unfinished(state, name).filter(|_| drains)?;
    let remedy = if runs(state, name, process) {
        ""
    } else {
        ": start a worker that has the components of the current definition"
    };
    let sender = stranded_caller(state, name, process).map(|caller| format!(" ({caller})"));
    let sender = sender.unwrap_or_default();
    Some(format!(
        "the messages that an earlier run of process {process} left unfinished{remedy}{sender}"
    ))
}

/// Describes a recorded caller that a worker is waiting for.
fn awaited_caller(state: &State, name: &Name, worker: &Name) -> Option<String> {
    let ending = format!("/{worker}");
    let mut reports = below(state, network_key(&name, format_args!("status/{AWAITED_CALLER}/")));
    let (_, report) = reports.find(|(suffix, _)| suffix.ends_with(ending.as_bytes()))?;
    Some(printable(&report.entry.value))
}

/// Describes a caller that may have to redeliver messages to a process, and that no worker is waiting for.
fn stranded_caller(state: &State, name: &Name, process: &str) -> Option<String> {
    if has_confirmed_pause(state, name) {
        return None;
    }
    // A running process awaits its recorded callers before its worker confirms.
    let (suffix, record) = below(state, callers_prefix(name, process)).next()?;
    if runs(state, name, process) {
        return None;
    }
    let run = printable(suffix.split(|byte| *byte == b'/').next()?);
    Some(format!("caller {run} at {}", printable(&record.entry.value)))
}

/// Returns the beginning of what a worker has written, as one line.
fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(400)]).replace(char::is_control, " ")
}

/// Returns whether every shard of a process has an owner.
fn runs(state: &State, name: &Name, process: &str) -> bool {
    let mut unowned = state.all_in::<Partition>(name).filter(|(_, it)| it.owner.is_none());
    !unowned.any(|(_, it)| it.processes.iter().any(|it| logical_id(&it.id) == process))
}

/// Returns the first problem that keeps in-flight messages from finishing, in parentheses.
fn obstacle(state: &State, name: &Name) -> Option<String> {
    let kinds = ["process_stuck", "state_corrupt", "source_failing", "link_failing"];
    let mut problems = kinds
        .iter()
        .flat_map(|kind| below(state, network_key(&name, format_args!("problems/{kind}/"))));
    let Some((suffix, found)) = problems.next() else {
        let (id, _) = state.all_in::<Partition>(name).find(|(_, it)| it.owner.is_none())?;
        return Some(format!(" (no worker runs partition {id})"));
    };
    let process = suffix.split(|byte| *byte == b'/').next()?;
    Some(format!(" (process {}: {})", printable(process), printable(&found.entry.value)))
}

/// Returns a process that may have in-flight messages according to the store, whether or not it is
/// running.
pub(super) fn unfinished<'a>(state: &'a State, name: &Name) -> Option<&'a str> {
    let (_, network) = stored(state, name)?;
    let processes: BTreeSet<&str> =
        network.spec.processes.iter().map(|it| logical_id(&it.id)).collect();
    let key = |area: &str, process: &str| network_key(&name, format_args!("{area}/{process}"));
    let numbers = |area, process| two_numbers(&find(state, key(area, process))?.entry.value);
    let mut counted = None;
    processes.into_iter().find(|process| {
        let is_ahead = numbers("position", *process).is_some_and(|(number, _)| {
            let bound =
                numbers("sent", *process).filter(|(of, _)| *of == number).map(|(_, bound)| bound);
            // A position from an earlier release may have no stored bound.
            let bound = bound.or_else(|| {
                let counted = counted.get_or_insert_with(|| highest_counted(state, name));
                counted.get(&source_id(name.as_str(), process)).copied()
            });
            bound > Some(number)
        });
        is_ahead
            || stranded_caller(state, name, process).is_some()
            || below(state, key("spilled", process) + "/").next().is_some()
            || below(state, key("timers", process) + "/").any(|(_, it)| has_fired(&it.entry.value))
    })
}

/// Returns whether saved state has counted messages from a sender that is not a source with an
/// offset.
pub(super) fn may_have_callers(state: &State, name: &Name) -> bool {
    let mut senders = highest_counted(state, name);
    for (process, _) in below(state, network_key(&name, "position/")) {
        senders.remove(&source_id(name.as_str(), &String::from_utf8_lossy(process)));
    }
    !senders.is_empty()
}

/// Returns, for each source, the highest message number that any saved state has counted.
fn highest_counted(state: &State, name: &Name) -> BTreeMap<u64, u64> {
    let records = below(state, network_key(&name, "commits/"));
    let ascending: BTreeSet<_> =
        records.filter_map(|(_, it)| counted_up_to(&it.entry.value)).collect();
    ascending.into_iter().collect()
}
