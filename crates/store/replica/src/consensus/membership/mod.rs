//! Membership changes, requested on any coordinator and carried out by the leader.
//!
//! ```text
//! any coordinator --(ForwardService.ChangeMembers)--> leader: look, do the next step, look again
//! a new one       --(RaftService.Join)------------->          (steps.rs, admission.rs)
//! ```
//!
//! The leader also raises the feature level to what all members support (level.rs). Members whose
//! addresses changed are found, and the new addresses recorded (addresses). With seeds, the leader
//! assigns ids (enrollment.rs), and promotes and removes members (autopilot). After a restore or
//! recovery, the members of both clusters decide which one continues (rivals).
//!
//! Invariants: a leader makes one change at a time, and Raft itself rejects a change while another
//! is uncommitted. Each step is one committed change, and the remaining steps are derived from
//! committed state, so an interrupted change is completed by retrying it on any leader.

mod addresses;
mod admission;
mod autopilot;
mod conditions;
mod enrollment;
mod leadership;
mod level;
pub(crate) mod rivals;
mod steps;

use std::{ops::Deref, sync::Arc, time::Duration};

use quorate_core::{ClusterId, Level, MemberId, Origin, Rejection, base::codec};
use quorate_proto::{
    ConvertError,
    convert::write,
    v1::{
        self, change_members_request::Change as WireChange,
        change_members_response::Result as WireAnswer,
    },
};
use quorate_storage::Published;
use tokio::{
    sync::{Semaphore, oneshot},
    time::Instant,
};

pub(crate) use addresses::{AddressKeeper, AddressParts, Announced};
pub(crate) use autopilot::{Autopilot, policy, spares};
pub(crate) use leadership::transfer_leadership;
pub(crate) use level::LevelKeeper;

use super::{
    Raft, contact::Contact, leader_of, level_gate::LevelGate, peer_errors, proposer::Proposer,
    reads::Reads, responses::in_contact,
};
use crate::{
    bootstrap::OldPeers,
    members::{MemberChange, MemberInfo, Standing},
    opaque::Opaque,
    outcome::{Fate, Unanswered},
    tasks::Tasks,
    transport::{Lane, PeerError, PeerErrorKind, Transport},
};

/// The result of a membership change: the member's current record, or the reason for the rejection.
pub(crate) type Changed = Result<Result<MemberInfo, Rejection>, Unanswered>;

/// A cloneable handle for changing the membership.
#[derive(Clone)]
pub(crate) struct Members(Opaque<MembersParts>);

/// The shared state behind [`Members`].
pub(crate) struct MembersParts {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) cluster_name: String,
    pub(crate) raft: Raft,
    pub(crate) proposer: Proposer,
    pub(crate) reads: Reads,
    pub(crate) contact: Contact,
    pub(crate) published: Arc<Published>,
    /// The highest feature level that this coordinator supports.
    pub(crate) level_known: Level,
    pub(crate) gate: Arc<LevelGate>,
    pub(crate) old_peers: Arc<OldPeers>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) tasks: Tasks,
    /// A member that has not responded for longer than this counts as unreachable.
    pub(crate) contact_max: Duration,
    pub(crate) ticker: super::ticker::Ticker,
    /// The membership lock, held by the one change in progress on this coordinator.
    pub(crate) turn: Semaphore,
}

impl Deref for Members {
    type Target = MembersParts;

    fn deref(&self) -> &MembersParts {
        &self.0
    }
}

impl Members {
    pub(crate) fn new(parts: MembersParts) -> Self {
        Self(Opaque::new(parts))
    }

    /// Makes a change, forwarding it if another coordinator leads.
    pub(crate) async fn change(
        &self,
        change: &MemberChange,
        origin: &Origin,
        deadline: Instant,
    ) -> Changed {
        match leader_of(&self.raft) {
            Some((leader, address)) if leader != self.me => {
                self.ask((leader, &address), change, origin, deadline).await
            }
            _ => self.change_here(change.clone(), origin.clone(), deadline).await,
        }
    }

    /// Makes a change as the leader. It continues if the caller gives up, because a change of
    /// voters takes two entries (joint consensus) and the second must follow the first.
    async fn change_here(
        &self,
        change: MemberChange,
        origin: Origin,
        deadline: Instant,
    ) -> Changed {
        let (answer, waiting) = oneshot::channel();
        let this = self.clone();
        self.tasks.spawn(async move {
            // The caller may have given up.
            drop(answer.send(this.make(&change, &origin, deadline).await));
        });
        let unknown = |message: &str| {
            let leader = leader_of(&self.raft).map(|(id, _)| id);
            Err(Unanswered::Unavailable { fate: Fate::Unknown, leader, message: message.into() })
        };
        tokio::select! {
            biased;
            answer = waiting => match answer {
                Ok(answer) => answer,
                Err(_) => Err(Unanswered::Stopped { fate: Fate::Unknown }),
            },
            () = tokio::time::sleep_until(deadline) => {
                unknown("the change timed out; it may still be applied")
            }
            () = self.contact.lost() => {
                unknown("contact with a quorum was lost; the change may still be applied")
            }
        }
    }

    async fn ask(
        &self,
        (leader, address): (MemberId, &str),
        change: &MemberChange,
        origin: &Origin,
        deadline: Instant,
    ) -> Changed {
        let wait = deadline.saturating_duration_since(Instant::now());
        let request = v1::ChangeMembersRequest {
            header: Some(v1::PeerHeader {
                cluster_id: self.cluster.get(),
                from: self.me.get(),
                to: leader.get(),
            }),
            wait_ms_max: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
            change: Some(to_wire(change, origin)),
        };
        let peer = self.transport.peer(leader, address, Lane::Control);
        let unknown = |message: String| {
            let leader = Some(leader);
            Err(Unanswered::Unavailable { fate: Fate::Unknown, leader, message })
        };
        match tokio::time::timeout_at(deadline, peer.change_members(request)).await {
            Ok(Ok(answer)) => match answer.result {
                Some(WireAnswer::Member(member)) => Ok(Ok(from_member(member))),
                Some(WireAnswer::Error(error)) => Err(peer_errors::from_wire(error)),
                Some(WireAnswer::Rejection(bytes)) => match codec::decode(&bytes) {
                    Ok(rejection) => Ok(Err(rejection)),
                    Err(error) => unknown(format!("invalid response from the leader: {error}")),
                },
                None => unknown("the leader's response is empty".into()),
            },
            Ok(Err(error)) => unknown(error.to_string()),
            Err(_) => unknown(format!("the leader, member {leader}, did not respond in time")),
        }
    }

    /// Makes a change that another coordinator forwarded. It is never forwarded again.
    pub(crate) async fn serve(
        &self,
        request: v1::ChangeMembersRequest,
    ) -> Result<v1::ChangeMembersResponse, PeerError> {
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms_max);
        let missing = || PeerError::new(PeerErrorKind::Invalid, "change is missing");
        let (change, origin) = from_wire(request.change.ok_or_else(missing)?);
        let origin =
            origin.map_err(|error| PeerError::new(PeerErrorKind::Invalid, error.to_string()))?;
        let result = match self.change_here(change, origin, deadline).await {
            Ok(Ok(member)) => WireAnswer::Member(to_member(&member)),
            Ok(Err(rejection)) => WireAnswer::Rejection(codec::encode(&rejection).into()),
            Err(error) => WireAnswer::Error(peer_errors::to_wire(&error)),
        };
        Ok(v1::ChangeMembersResponse { result: Some(result) })
    }
}

fn to_wire(change: &MemberChange, origin: &Origin) -> WireChange {
    let context = write::from_origin(origin);
    match change {
        MemberChange::Add { id, peer, client } => WireChange::Add(v1::AddMemberRequest {
            id: id.map_or(0, MemberId::get),
            peer_address: peer.clone(),
            client_address: client.clone(),
            context,
        }),
        MemberChange::Promote { id } => {
            WireChange::Promote(v1::PromoteMemberRequest { id: id.get(), context })
        }
        MemberChange::Remove { id, force } => {
            WireChange::Remove(v1::RemoveMemberRequest { id: id.get(), force: *force, context })
        }
    }
}

fn from_wire(change: WireChange) -> (MemberChange, Result<Origin, ConvertError>) {
    let (change, context) = match change {
        WireChange::Add(add) => {
            let id = (add.id != 0).then_some(MemberId(add.id));
            let (peer, client) = (add.peer_address, add.client_address);
            (MemberChange::Add { id, peer, client }, add.context)
        }
        WireChange::Promote(promote) => {
            (MemberChange::Promote { id: MemberId(promote.id) }, promote.context)
        }
        WireChange::Remove(remove) => {
            let (id, force) = (MemberId(remove.id), remove.force);
            (MemberChange::Remove { id, force }, remove.context)
        }
    };
    (change, write::origin(context))
}

/// Converts a member to its wire form, for clients and peers.
pub fn to_member(member: &MemberInfo) -> v1::Member {
    let state = match member.standing {
        Standing::Voter => v1::MemberState::Voter,
        Standing::Learner => v1::MemberState::Learner,
        Standing::Joining => v1::MemberState::Joining,
        Standing::Removed => v1::MemberState::Removed,
    };
    v1::Member {
        id: member.id.get(),
        client_address: member.client.clone(),
        peer_address: member.peer.clone(),
        voter: member.standing == Standing::Voter,
        state: state.into(),
    }
}

fn from_member(member: v1::Member) -> MemberInfo {
    let standing = match member.state() {
        v1::MemberState::Voter => Standing::Voter,
        v1::MemberState::Learner | v1::MemberState::Unspecified => Standing::Learner,
        v1::MemberState::Joining => Standing::Joining,
        v1::MemberState::Removed => Standing::Removed,
    };
    let (peer, client) = (member.peer_address, member.client_address);
    MemberInfo { id: MemberId(member.id), peer, client, standing }
}
