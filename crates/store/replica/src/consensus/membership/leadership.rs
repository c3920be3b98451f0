//! Requests a leadership transfer on any coordinator. Only the leader can start one, so a follower
//! forwards the request.

use quorate_core::MemberId;
use quorate_proto::v1::{self, hand_over_response::Result as Wire};
use tokio::time::Instant;

use super::Members;
use crate::{
    consensus::{
        leader_of, peer_errors,
        transfer::{check_voter, hand_over},
    },
    outcome::{Fate, Unanswered},
    transport::Lane,
};

/// Transfers leadership from any coordinator, and waits until the target leads. Without a target,
/// the leader picks one.
pub(crate) async fn transfer_leadership(
    members: &Members,
    target: Option<MemberId>,
    deadline: Instant,
) -> Result<MemberId, Unanswered> {
    check_voter(&members.raft, target)?;
    match leader_of(&members.raft) {
        Some((leader, address)) if leader != members.me => {
            if target == Some(leader) {
                return Ok(leader);
            }
            ask(members, (leader, &address), target, deadline).await
        }
        _ => hand_over(&members.raft, target, deadline).await,
    }
}

async fn ask(
    members: &Members,
    (leader, address): (MemberId, &str),
    target: Option<MemberId>,
    deadline: Instant,
) -> Result<MemberId, Unanswered> {
    let wait = deadline.saturating_duration_since(Instant::now());
    let request = v1::HandOverRequest {
        header: Some(v1::PeerHeader {
            cluster_id: members.cluster.get(),
            from: members.me.get(),
            to: leader.get(),
        }),
        target_id: target.map_or(0, MemberId::get),
        wait_ms_max: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
    };
    let peer = members.transport.peer(leader, address, Lane::Control);
    let answer = tokio::time::timeout_at(deadline, peer.hand_over(request)).await;
    let unknown = |message: String| Unanswered::Unavailable {
        fate: Fate::Unknown,
        leader: Some(leader),
        message,
    };
    match answer {
        Ok(Ok(answer)) => match answer.result {
            Some(Wire::LeaderId(id)) => Ok(MemberId(id)),
            Some(Wire::Error(error)) => Err(peer_errors::from_wire(error)),
            None => Err(unknown("the leader's response is empty".into())),
        },
        Ok(Err(error)) => Err(unknown(error.to_string())),
        Err(_) => Err(unknown(format!("the leader, member {leader}, did not respond in time"))),
    }
}
