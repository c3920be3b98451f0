//! `status`: shows the state of each coordinator, and whether a leader has a quorum.

mod survey;

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use quorate_client::{Consistency, MemberState};
use tokio::time::{Instant, sleep};

pub(crate) use self::survey::Survey;
use super::Context;
use crate::{
    args::Status,
    failure::{Exit, Failure},
    output::{cluster::StatusRow, note, text::count},
};

/// The polling interval of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The start of what a member waits for beside a rival cluster.
const SUSPENDED: &str = "an operator";

/// Prints a row for each coordinator. Fails unless a leader has a quorum.
pub(super) async fn run(context: &Context, args: &Status) -> Result<()> {
    let deadline = Instant::now() + args.wait.unwrap_or_default();
    let survey = loop {
        let survey = Survey::of(context).await.map_err(|error| context.explain(&error))?;
        let commits = survey.leader().is_some_and(|leader| leader.stall.is_none());
        if commits || Instant::now() + POLL_INTERVAL >= deadline {
            break survey;
        }
        sleep(POLL_INTERVAL).await;
    };
    context.output.rows(&survey.rows)?;
    let reported = survey.rows.iter().filter(|row| row.runs() && row.error.is_some());
    let reported: Vec<&str> = reported.map(|row| row.endpoint.as_str()).collect();
    if !reported.is_empty() && !context.output.is_json() {
        let endpoints = reported.join(", ");
        note(&format!("unreachable from here, but not from another coordinator: {endpoints}"));
    }
    let clusters: BTreeSet<_> =
        survey.rows.iter().filter_map(|row| row.cluster_id.as_deref()).collect();
    if clusters.len() > 1 {
        let ids = Vec::from_iter(clusters).join(", ");
        note(&format!("warning: these coordinators belong to different clusters: {ids}"));
    }
    for row in &survey.rows {
        if let Some(reason) = row.waits_for.as_ref().filter(|it| it.starts_with(SUSPENDED)) {
            note(&format!("warning: {} waits for {reason}", row.endpoint));
        }
    }
    for (id, cause) in survey.stalled_followers() {
        note(&format!("warning: coordinator {id} has stalled: {cause}"));
    }
    survey.note_tolerance(context);
    match survey.leader() {
        Some(StatusRow { stall: Some(cause), .. }) => {
            Err(Failure::new(Exit::Unavailable, format!("no write can commit: {cause}")).into())
        }
        Some(_) => {
            note_sets(context).await;
            Ok(())
        }
        None => Err(no_leader(&survey, &context.global.endpoints).into()),
    }
}

/// Counts the shard sets that the caller may read, if there are any. A failure to read them says nothing about the quorum.
async fn note_sets(context: &Context) {
    if context.output.is_json() {
        return;
    }
    let Ok(client) = context.client() else { return };
    let Ok(found) = client.list_shard_sets().consistency(Consistency::Local).await else { return };
    let sets = found.value;
    if !sets.is_empty() {
        let serving: u64 = sets.iter().map(|set| u64::from(set.serving)).sum();
        let shards = count(sets.iter().map(|set| u64::from(set.count)).sum(), "shard");
        note(&format!("{}: {serving} of {shards} served", count(sets.len() as u64, "shard set")));
    }
}

/// Explains why there is no leader, from what the coordinators report.
fn no_leader(survey: &Survey, endpoints: &[String]) -> Failure {
    let failure = |message| Failure::new(Exit::Unavailable, message);
    let forming = survey.rows.iter().find_map(|row| Some((row, row.waits_for.as_ref()?)));
    if let Some((row, waits_for)) = forming {
        let who =
            row.member_id.map_or_else(|| row.endpoint.clone(), |id| format!("coordinator {id}"));
        if waits_for.starts_with(SUSPENDED) {
            return failure(format!("no leader has a quorum: {who} waits beside a rival cluster"));
        }
        let failure = failure(format!("the cluster is being formed: {who} waits for {waits_for}"));
        // If a leader rejects the member, the message already names the remedy.
        if waits_for.starts_with("the leader at") {
            return failure;
        }
        return failure.hint(
            "start the coordinators that are missing; `quorate status --wait` waits for the cluster",
        );
    }
    if survey.rows.iter().all(|row| row.error.is_some()) {
        let first = survey.rows.iter().find_map(|row| row.error.clone()).unwrap_or_default();
        let hint = match first.contains("TLS") {
            true => {
                "use --ca to trust the cluster's CA, and --cert and --key or --token-file to \
                 authenticate"
            }
            false => "`quorate dev` starts a cluster on this machine",
        };
        return failure(format!("no coordinator is reachable: {first}"))
            .hint(format!("tried {}", endpoints.join(", ")))
            .hint(hint);
    }
    let mut clusters = survey.rows.iter().filter_map(|row| row.cluster_id.as_deref());
    if clusters.next().is_some_and(|first| clusters.any(|id| id != first)) {
        return failure(
            "no leader has a quorum: the coordinators are of different clusters".into(),
        )
        .hint(
            "if they were restored one by one, stop them, empty their data directories, and \
                 restore them with one --cluster-id and --restore-epoch",
        );
    }
    let voters = survey.members.iter().filter(|member| member.state == MemberState::Voter);
    let voters: Vec<_> = voters.map(|member| member.id).collect();
    let answering = voters.iter().filter(|id| survey.runs(**id)).count();
    let needed = voters.len() / 2 + 1;
    if answering < needed {
        let failure = failure(format!(
            "no leader has a quorum: {answering} of {} voters are reachable, and {needed} are \
             needed",
            voters.len()
        ))
        .hint(format!("start {}", list_unreachable(&survey.rows)));
        return best_survivor(&survey.rows).into_iter().fold(failure, Failure::hint);
    }
    failure("no leader has a quorum: an election may be in progress".to_owned())
        .hint("`quorate status --wait` waits until there is a leader")
        .hint("if this lasts, each coordinator's log names the peers that it cannot reach, and why")
}

/// Names the member with the newest log, if several run. Applied revisions lag after a restart, so they cannot tell.
fn best_survivor(rows: &[StatusRow]) -> Option<String> {
    let survivors: Vec<_> = rows.iter().filter(|row| row.last_log_index.is_some()).collect();
    let has_terms = survivors.iter().all(|row| row.last_log_term.is_some());
    let position =
        |row: &&&StatusRow| (row.last_log_term.filter(|_| has_terms), row.last_log_index);
    let best = survivors.iter().rev().max_by_key(position)?;
    let entries = survivors
        .iter()
        .filter_map(|row| Some(format!("{} on coordinator {}", row.last_entry()?, row.member_id?)));
    let (id, entries) = (best.member_id?, entries.collect::<Vec<_>>().join(", "));
    (survivors.len() > 1 && survivors.iter().all(|row| row.cluster_id == best.cluster_id)).then(|| {
        format!("if they are lost for good, recover coordinator {id}, which has the newest log (last entry, as term/index: {entries})")
    })
}

/// Lists the unreachable members, such as `member 2 at 127.0.0.1:7102, member 3 at 127.0.0.1:7103`.
fn list_unreachable(rows: &[StatusRow]) -> String {
    let silent = rows.iter().filter(|row| !row.runs());
    let named = silent.filter_map(|row| match row.endpoint.as_str() {
        "" => Some(format!("coordinator {}", row.member_id?)),
        endpoint => Some(format!("coordinator {} at {endpoint}", row.member_id?)),
    });
    named.collect::<Vec<_>>().join(", ")
}
