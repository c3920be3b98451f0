//! The errors that the leader returns to a follower, and their encoding in the peer protocol.

use std::time::Duration;

use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;

use crate::{
    outcome::{Fate, Unanswered},
    transport::{PeerError, PeerErrorKind},
};

/// Returns the error for a command that was not accepted because this coordinator does not lead.
pub(crate) fn not_leader(leader: Option<MemberId>) -> Unanswered {
    let message = match leader {
        Some(id) => format!("this coordinator is not the leader; member {id} is"),
        None => "there is no leader".to_owned(),
    };
    Unanswered::Unavailable { fate: Fate::NotApplied, leader, message }
}

/// Decodes the leader's error for a forwarded command.
pub(crate) fn from_wire(error: v1::ForwardError) -> Unanswered {
    if error.overloaded {
        let retry_after = Duration::from_millis(50);
        return Unanswered::Overloaded { limit: 0, retry_after };
    }
    let fate = if error.outcome_unknown { Fate::Unknown } else { Fate::NotApplied };
    let leader = (error.leader_id != 0).then_some(MemberId(error.leader_id));
    Unanswered::Unavailable { fate, leader, message: error.message }
}

/// Encodes the error for a forwarded command.
pub(super) fn to_wire(error: &Unanswered) -> v1::ForwardError {
    let (fate, leader) = match error {
        Unanswered::Unavailable { fate, leader, .. } => (*fate, *leader),
        Unanswered::Stopped { fate } => (*fate, None),
        Unanswered::Overloaded { .. }
        | Unanswered::TooLarge { .. }
        | Unanswered::LevelTooLow { .. }
        | Unanswered::NotReached { .. } => (Fate::NotApplied, None),
    };
    v1::ForwardError {
        outcome_unknown: fate == Fate::Unknown,
        not_leader: false,
        overloaded: matches!(error, Unanswered::Overloaded { .. }),
        leader_id: leader.map_or(0, MemberId::get),
        message: error.to_string(),
    }
}

/// Rejects a message that has no header, or is addressed to another cluster or member.
pub(super) fn check_header(
    header: Option<v1::PeerHeader>,
    cluster: ClusterId,
    me: MemberId,
) -> Result<(), PeerError> {
    let header = header
        .ok_or_else(|| PeerError::new(PeerErrorKind::Invalid, "the peer header is missing"))?;
    if header.cluster_id != cluster.get() {
        let theirs = ClusterId(header.cluster_id);
        let message = format!("this is cluster {cluster}, the message is for cluster {theirs}");
        return Err(PeerError::new(PeerErrorKind::WrongCluster, message));
    }
    if header.to != me.get() {
        let message = format!("this is member {me}, the message is for member {}", header.to);
        return Err(PeerError::new(PeerErrorKind::WrongCluster, message));
    }
    Ok(())
}
