//! `health`: shows the cluster's active alerts.
//!
//! The leader raises an alert only when a condition persists, but this command reports a stopped
//! coordinator, and partitions that wait for a pool or a worker, immediately. A member that is unreachable from here is checked with the leader
//! first, since the problem may be this machine's connectivity.

use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Result;
use quorate_client::{ClientConfig, Member, MemberContact, MemberState, registry::policies::Hold};
use quorate_core::{Alert, AlertId, Name, Severity};
use quorate_json::values::AlertRow;
use quorate_node::internal::Redundancy;
use tokio::time::{Instant, sleep};

use super::{Context, policies::if_available, status::Survey};
use crate::{output::note, probe::Probe};

/// The name of the leader's health check that later raises the same alert.
const UNHEARD: &str = "member_unheard";
/// Likewise, for a partition without an owner.
const UNOWNED: &str = "partition_unowned";
/// How long the leader may take to detect that a member is unreachable.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints the alerts, most severe first. Exits with 1 if any is critical.
pub(super) async fn run(context: &Context) -> Result<ExitCode> {
    let client = context.client()?;
    let listed = client.list_alerts().await;
    let found = listed.map_err(|error| context.explain(&error))?.value;
    let mut found: Vec<(AlertId, Alert)> =
        found.into_iter().map(|found| (found.id, found.alert.as_ref().clone())).collect();
    // An overloaded coordinator sheds this read first, and its alerts must still be shown.
    match if_available(context, client.list_holds(None).await) {
        Ok(holds) => found.extend(waits(&holds, &found)),
        Err(error) => note(&format!("warning: cannot tell which partitions wait: {error}")),
    }
    let survey = Survey::of(context).await.map_err(|error| context.explain(&error))?;
    let known = |id: u64| {
        found
            .iter()
            .any(|(alert, _)| alert.check.as_str() == UNHEARD && alert.subject == id.to_string())
    };
    let silent =
        unresponsive(&survey).into_iter().filter(|member| !known(member.id.get())).collect();
    let stopped = stopped(context, &survey, silent).await;
    found.extend(stopped.iter().map(|member| unreachable_alert(member, &survey)));
    let is_known = found.iter().any(|(id, _)| id.check.as_str() == Redundancy::CHECK);
    let weakness = survey.redundancy.as_ref().and_then(Redundancy::warning).filter(|_| !is_known);
    found.extend(weakness.map(|text| alert(Redundancy::CHECK, "cluster", Severity::Warning, text)));
    // The leader cannot raise this one, since that takes a commit.
    let stall = survey.leader().and_then(|leader| leader.stall.clone());
    found.extend(
        stall.map(|cause| alert("replication_stalled", "cluster", Severity::Critical, cause)),
    );
    for (id, cause) in survey.stalled_followers() {
        found.push(alert(
            "replication_stalled",
            &id.to_string(),
            Severity::Warning,
            cause.to_owned(),
        ));
    }
    found.sort_by_key(|(_, alert)| std::cmp::Reverse(alert.severity));
    let critical = found.iter().any(|(_, alert)| alert.severity == Severity::Critical);
    if found.is_empty() && !context.output.is_json() {
        context.output.text("healthy\n")?;
    } else {
        let rows = found.iter().map(|(id, alert)| AlertRow::new(id, alert));
        context.output.rows(&rows.collect::<Vec<_>>())?;
    }
    survey.note_tolerance(context);
    Ok(if critical { ExitCode::from(1) } else { ExitCode::SUCCESS })
}

/// Returns a warning for each set or network with partitions that wait for resources, unless an alert says so already.
fn waits(holds: &[Hold], raised: &[(AlertId, Alert)]) -> Vec<(AlertId, Alert)> {
    let mut waiting = BTreeMap::<&str, Vec<&Hold>>::new();
    for hold in holds.iter().filter(|hold| ["pool", "worker"].contains(&hold.policy.as_str())) {
        waiting.entry(hold.partition.network.as_str()).or_default().push(hold);
    }
    for (id, _) in raised.iter().filter(|(id, _)| id.check.as_str() == UNOWNED) {
        waiting.remove(id.subject.split_once('/').map_or(id.subject.as_str(), |(set, _)| set));
    }

    let warning = |holds: Vec<&Hold>| {
        let Hold { partition, text, .. } = holds[0];
        let message = match holds.len() - 1 {
            0 => format!("it has no owner: {text}"),
            more => format!("it and {more} more of {} have no owner: {text}", partition.network),
        };
        alert(UNOWNED, &partition.to_string(), Severity::Warning, message)
    };
    waiting.into_values().map(warning).collect()
}

/// Returns the members that should be running, but do not respond or have no leader.
fn unresponsive(survey: &Survey) -> Vec<Member> {
    let should_run = |member: &&Member| match member.state {
        MemberState::Learner => !survey.stopped.contains(&member.id),
        state => state == MemberState::Voter,
    };
    survey.members.iter().filter(should_run).filter(|it| !survey.serves(it.id)).cloned().collect()
}

/// Returns those of the `silent` members with which the leader has also lost contact.
async fn stopped(context: &Context, survey: &Survey, mut silent: Vec<Member>) -> Vec<Member> {
    let Some(leader) = survey.leader().filter(|_| !silent.is_empty()) else { return Vec::new() };
    if leader.term.is_none() {
        // The leader is unreachable from here. The coordinator that reported it cannot reach them either.
        return silent;
    }
    let endpoints = vec![leader.endpoint.clone()];
    let config = ClientConfig { endpoints, ..context.client_config() };
    let Ok(probe) = Probe::new(config, context.security.clone()) else { return Vec::new() };
    let (began, mut stopped) = (Instant::now(), Vec::new());
    while !silent.is_empty() && began.elapsed() < NOTICED_WITHIN {
        let Some(contacts) = probe.contacts(context.global.timeout()).await else { break };
        silent.retain(|member| {
            let contact = contacts.iter().find(|contact| contact.id == member.id);
            let lost = contact.is_none_or(|contact| contact.lost);
            if lost {
                stopped.push(member.clone());
            }
            !lost && !contact.is_some_and(|contact| has_responded(contact, began.elapsed()))
        });
        if !silent.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }
    stopped
}

/// Returns whether the leader has heard from a member since this command found it unreachable.
fn has_responded(contact: &MemberContact, since: Duration) -> bool {
    contact.silent.is_some_and(|silent| silent < since)
}

/// Builds the alert that the leader would raise if the member stayed unreachable.
fn unreachable_alert(member: &Member, survey: &Survey) -> (AlertId, Alert) {
    let (severity, what) = match member.state {
        MemberState::Voter => (Severity::Critical, "voter"),
        _ => (Severity::Warning, "learner"),
    };
    let has_client = !member.client_address.is_empty();
    let address = if has_client { &member.client_address } else { &member.peer_address };
    let problem = match survey.runs(member.id) {
        true => "runs, but does not respond to the leader: check its disk, its network and its log",
        false => "is unreachable",
    };
    let message = format!("{what} {} at {address} {problem}", member.id);
    alert(UNHEARD, &member.id.to_string(), severity, message)
}

fn alert(check: &str, subject: &str, severity: Severity, message: String) -> (AlertId, Alert) {
    let (check, subject) = (Name::new(check).expect("checks have valid names"), subject.to_owned());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    (AlertId { check, subject }, Alert { severity, message, since_ms, value: 0 })
}
