//! The leader's side of a leadership transfer.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use tokio::time::Instant;

use super::{
    Raft, leader_of,
    peer_errors::not_leader,
    responses::{in_contact, never_heard},
};
use crate::outcome::{Fate, Unanswered};
use quorate_platform::log;

pub(super) fn check_voter(raft: &Raft, target: Option<MemberId>) -> Result<(), Unanswered> {
    match target.filter(|target| !raft.voter_ids().any(|voter| voter == target.get())) {
        Some(id) => {
            Err(refused(raft, format!("target_id: member {id} is not a voter of this cluster")))
        }
        None => Ok(()),
    }
}

/// Performs the leader's side of a transfer, and returns the new leader.
pub(super) async fn hand_over(
    raft: &Raft,
    target: Option<MemberId>,
    deadline: Instant,
) -> Result<MemberId, Unanswered> {
    let me = MemberId(*raft.node_id());
    if !raft.is_leader() {
        return Err(not_leader(leader_of(raft).map(|(id, _)| id)));
    }
    if target == Some(me) {
        return Ok(me);
    }
    check_voter(raft, target)?;
    let is_chosen = target.is_some();
    let Some(target) = target.or_else(|| most_up_to_date(raft)) else {
        return Err(refused(raft, "no other voter is in contact with the leader".into()));
    };
    let until = deadline.min(Instant::now() + Duration::from_secs(10));
    catch_up(raft, target, until).await?;
    log::info!(%target, "transferring leadership");
    let stopped = |_| Unanswered::Stopped { fate: Fate::Unknown };
    let mut metrics = raft.server_metrics();
    let before = metrics.borrow_watched().vote;
    raft.trigger().transfer_leader(target.get()).await.map_err(stopped)?;

    // From here on the term ends, whoever wins: a transfer that fails makes this leader step down.
    let unknown =
        |leader, message| Unanswered::Unavailable { fate: Fate::Unknown, leader, message };
    let elected = metrics.wait_until(|now| now.vote != before && now.current_leader.is_some());
    let late = |_| unknown(None, format!("member {target} did not become the leader in time"));
    let elected = tokio::time::timeout_at(until, elected).await.map_err(late)?;
    let elected = elected.map_err(|_| Unanswered::Stopped { fate: Fate::Unknown })?;
    let leader = elected.current_leader.map_or(me, MemberId);
    if leader == target || (leader != me && !is_chosen) {
        return Ok(leader);
    }
    Err(unknown(Some(leader), format!("member {leader} won the election, not member {target}")))
}

/// Waits until the target has responded again, and holds all entries that the leader had a moment
/// earlier. A restarting or lagging target could not win, which would leave the cluster without a
/// leader until another election.
async fn catch_up(raft: &Raft, target: MemberId, deadline: Instant) -> Result<(), Unanswered> {
    let config = raft.config();
    let [moment, heard_max] =
        [config.election_timeout_min, config.election_timeout_max].map(Duration::from_millis);
    let mut metrics = raft.metrics();
    let mut round: Option<(u64, Instant)> = None;
    let asked_at = Instant::now();
    raft.trigger().heartbeat().await.map_err(|_| Unanswered::Stopped { fate: Fate::NotApplied })?;
    loop {
        let (has_responded, matched, last) = {
            let metrics = metrics.borrow_and_update();
            if !in_contact(&metrics, target.get(), heard_max)
                && !never_heard(&metrics, target.get())
            {
                return Err(refused(
                    raft,
                    format!("member {target} is unreachable from the leader"),
                ));
            }
            let matched = metrics.replication.as_ref().and_then(|all| all.get(&target.get()));
            let has_responded = in_contact(&metrics, target.get(), asked_at.elapsed());
            (has_responded, matched.copied().flatten().map(|at| at.index), metrics.last_log_index)
        };
        if has_responded && matched >= last {
            return Ok(());
        }
        match round {
            Some((goal, _)) if !has_responded || matched < Some(goal) => {}
            Some((_, began)) if began.elapsed() <= moment => return Ok(()),
            _ => round = last.map(|last| (last, Instant::now())),
        }
        match tokio::time::timeout_at(deadline, metrics.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Unanswered::Stopped { fate: Fate::NotApplied }),
            Err(_) if !has_responded => {
                return Err(refused(
                    raft,
                    format!("member {target} does not respond to the leader"),
                ));
            }
            Err(_) => {
                let behind = last.unwrap_or(0).saturating_sub(matched.unwrap_or(0));
                let message =
                    format!("member {target} lags: it is {behind} log entries behind the leader");
                return Err(refused(raft, message));
            }
        }
    }
}

fn refused(raft: &Raft, message: String) -> Unanswered {
    let leader = leader_of(raft).map(|(id, _)| id);
    Unanswered::Unavailable { fate: Fate::NotApplied, leader, message }
}

/// Returns the reachable other voter with the longest matching log. Ties go to the lowest id.
fn most_up_to_date(raft: &Raft) -> Option<MemberId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let progress = metrics.replication.as_ref()?;
    let me = *raft.node_id();
    let heard_max = Duration::from_millis(raft.config().election_timeout_max);
    let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
    progress
        .iter()
        .filter(|(id, _)| **id != me && voters.contains(id))
        .filter(|(id, _)| in_contact(&metrics, **id, heard_max))
        .max_by_key(|(id, matched)| (matched.map(|id| id.index), std::cmp::Reverse(**id)))
        .map(|(id, _)| MemberId(*id))
}
