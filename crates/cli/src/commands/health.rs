//! `health`: what is not as it should be.
//!
//! Alerts are raised when something lasts. That a coordinator has stopped is shown at once: one that does
//! not answer here is looked for by the leader, since this machine may be unable to reach it.

use std::{
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Result;
use quorate_client::{ClientConfig, Member, MemberContact, MemberState};
use quorate_core::{Alert, AlertId, Name, Severity};
use quorate_json::values::AlertRow;
use tokio::time::{Instant, sleep};

use super::{Context, status::Survey};
use crate::probe::Probe;

/// The check of the leader that finds the same later.
const UNHEARD: &str = "member_unheard";
/// How long the leader may take to notice that a member is silent.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Shows the alerts, the worst first. Ends with 1 when one is critical.
pub(super) async fn run(context: &Context) -> Result<ExitCode> {
    let listed = context.client()?.list_alerts().await;
    let found = listed.map_err(|error| context.explain(&error))?.value;
    let mut found: Vec<(AlertId, Alert)> =
        found.into_iter().map(|found| (found.id, found.alert.as_ref().clone())).collect();
    let survey =
        Survey::take(&context.client_config(), &context.security, context.global.timeout()).await;
    let survey = survey.map_err(|error| context.explain(&error))?;
    let known = |id: u64| {
        found
            .iter()
            .any(|(alert, _)| alert.check.as_str() == UNHEARD && alert.subject == id.to_string())
    };
    let silent = silent(&survey).into_iter().filter(|member| !known(member.id.get())).collect();
    let stopped = stopped(context, &survey, silent).await;
    found.extend(stopped.iter().map(unheard));
    found.sort_by_key(|(_, alert)| std::cmp::Reverse(alert.severity));
    let critical = found.iter().any(|(_, alert)| alert.severity == Severity::Critical);
    if found.is_empty() && !context.output.is_json() {
        context.output.text("healthy\n")?;
    } else {
        let rows = found.iter().map(|(id, alert)| AlertRow::new(id, alert));
        context.output.rows(&rows.collect::<Vec<_>>())?;
    }
    Ok(if critical { ExitCode::from(1) } else { ExitCode::SUCCESS })
}

/// Members that take part and do not answer this command.
fn silent(survey: &Survey) -> Vec<Member> {
    let takes_part =
        |member: &&Member| matches!(member.state, MemberState::Voter | MemberState::Learner);
    let is_silent = |member: &&Member| {
        let mut rows = survey.rows.iter().filter(|row| row.member_id == Some(member.id.get()));
        rows.all(|row| row.error.is_some())
    };
    survey.members.iter().filter(takes_part).filter(is_silent).cloned().collect()
}

/// Those of them that the leader does not hear any more either.
async fn stopped(context: &Context, survey: &Survey, mut silent: Vec<Member>) -> Vec<Member> {
    let Some(leader) = survey.leader().filter(|_| !silent.is_empty()) else { return Vec::new() };
    let endpoints = vec![leader.endpoint.clone()];
    let config = ClientConfig { endpoints, ..context.client_config() };
    let Ok(probe) = Probe::new(config, context.security.clone()) else { return Vec::new() };
    let (began, mut stopped) = (Instant::now(), Vec::new());
    while !silent.is_empty() && began.elapsed() < NOTICED_WITHIN {
        let Some(contacts) = probe.contacts(context.global.timeout()).await else { break };
        silent.retain(|member| {
            let contact = contacts.iter().find(|contact| contact.id == member.id);
            // A leader of the first release does not say whom it hears.
            let lost = contact.is_none_or(|contact| contact.lost);
            if lost {
                stopped.push(member.clone());
            }
            !lost && !contact.is_some_and(|contact| was_heard(contact, began.elapsed()))
        });
        if !silent.is_empty() {
            sleep(LOOK_AGAIN).await;
        }
    }
    stopped
}

/// Whether the leader has heard a member since this command found it silent.
fn was_heard(contact: &MemberContact, since: Duration) -> bool {
    contact.silent.is_some_and(|silent| silent < since)
}

/// The alert that the leader raises when it lasts.
fn unheard(member: &Member) -> (AlertId, Alert) {
    let check = Name::new(UNHEARD).expect("the text is a valid name");
    let (severity, what) = match member.state {
        MemberState::Voter => (Severity::Critical, "voter"),
        _ => (Severity::Warning, "learner"),
    };
    let has_client = !member.client_address.is_empty();
    let address = if has_client { &member.client_address } else { &member.peer_address };
    let message = format!("{what} {} at {address} is unreachable", member.id);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let since_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    let subject = member.id.to_string();
    (AlertId { check, subject }, Alert { severity, message, since_ms, value: 0 })
}
