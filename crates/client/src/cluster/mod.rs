//! Coordinator status, membership and leadership.

pub mod alerts;
pub(crate) mod level;
pub mod roster;
pub mod snapshot;
pub mod vitals;

use std::time::Duration;

use quorate_core::{Level, LogIndex, MemberId, Revision, StateHash};
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Audited, Call, Carried, Operation, Read, rpc},
    client::Client,
    config::Endpoint,
};

impl Client {
    /// Returns the status of one coordinator. Works without a quorum.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) {
    /// for endpoint in client.endpoints() {
    ///     match client.status(endpoint).await {
    ///         Ok(status) => println!("{endpoint}: {:?}", status.value.role),
    ///         Err(error) => println!("{error}"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn status(&self, endpoint: &Endpoint) -> Call<GetStatus> {
        Call::new(self, GetStatus).via(endpoint)
    }

    /// Lists the cluster's members.
    pub fn members(&self) -> Call<GetMembers> {
        Call::new(self, GetMembers)
    }

    /// Transfers leadership to a voter (`None`: the most up-to-date one) and waits until it is the
    /// leader.
    pub fn transfer_leader(&self, target: Option<MemberId>) -> Call<TransferLeader> {
        Call::new(self, TransferLeader { target })
    }

    /// Registers a new member, which becomes a learner once it starts. If `id` is `None`, the
    /// member gets the highest id ever used plus one, or keeps its id if it was already added.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let added = client.add_member(None, "10.0.0.4:7204", "10.0.0.4:7104").await?;
    /// println!("set node.id = {} and start it", added.value.id);
    /// # Ok(())
    /// # }
    /// ```
    pub fn add_member(
        &self,
        id: Option<MemberId>,
        peer_address: impl Into<String>,
        client_address: impl Into<String>,
    ) -> Call<AddMember> {
        let (peer_address, client_address) = (peer_address.into(), client_address.into());
        Call::new(self, AddMember { id, peer_address, client_address })
    }

    /// Promotes a learner to voter. Fails with `PRECONDITION_FAILED` while the learner lags.
    pub fn promote_member(&self, id: MemberId) -> Call<PromoteMember> {
        Call::new(self, PromoteMember { id })
    }

    /// Removes a member permanently; its id is never reused. Unless forced, fails if the remaining
    /// reachable voters would not form a quorum.
    pub fn remove_member(&self, id: MemberId, removal: Removal) -> Call<RemoveMember> {
        Call::new(self, RemoveMember { id, removal })
    }
}

/// A coordinator's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// The current leader.
    Leader,
    /// A voting follower.
    Follower,
    /// A voter that is requesting votes.
    Candidate,
    /// A non-voting follower.
    Learner,
}

impl Role {
    /// Returns the name used in text and JSON output.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
        }
    }
}

/// A coordinator's own status. Its id, term and revision are in the response header.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The cluster's name.
    pub cluster_name: String,
    /// The address at which it serves clients.
    pub endpoint: String,
    /// The coordinator's Raft role.
    pub role: Role,
    /// The leader known to this coordinator.
    pub leader: Option<MemberId>,
    /// The index of the last applied log entry.
    pub applied_index: LogIndex,
    /// The index of the last entry in the log.
    pub last_log_index: LogIndex,
    /// The term of that entry, if the coordinator has a log.
    pub last_log_term: Option<u64>,
    /// The last log index covered by the newest checkpoint (Raft snapshot), or 0 if there is none.
    pub checkpoint_index: LogIndex,
    /// The oldest revision from which a watch can start.
    pub oldest_revision: Revision,
    /// Hash of the whole state as of `applied_index`: equal on all coordinators at equal index.
    pub state_hash: StateHash,
    /// The number of records.
    pub records: u64,
    /// The version of the software.
    pub version: String,
    /// The cluster's feature level (cluster version), which all members support and may use.
    pub level: Level,
    /// The highest feature level that this coordinator supports.
    pub level_known: Level,
    /// A human-readable description of what the coordinator is waiting for before it can join a
    /// cluster. Empty once it has joined.
    pub waits_for: String,
    /// On the leader only: the last contact with each other member.
    pub contacts: Vec<MemberContact>,
}

/// The leader's last contact with a member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberContact {
    /// The member.
    pub id: MemberId,
    /// The time since the last contact. `None` if there has been none.
    pub silent: Option<Duration>,
    /// Whether that time exceeds the maximum election timeout.
    pub lost: bool,
}

impl From<v1::MemberContact> for MemberContact {
    fn from(contact: v1::MemberContact) -> Self {
        Self {
            id: MemberId(contact.member_id),
            silent: contact.silent_ms.map(Duration::from_millis),
            lost: contact.lost,
        }
    }
}

/// Asks the coordinator at `endpoint` why replication from or to it has stalled. `None`: it has not.
pub fn replication_stall(client: &Client, endpoint: &Endpoint) -> Call<GetStall> {
    Call::new(client, GetStall).via(endpoint)
}

/// Asks the leader, through the coordinator at `endpoint`, for the fault tolerance. `None`: it has not told.
pub fn fault_tolerance(client: &Client, endpoint: &Endpoint) -> Call<GetTolerance> {
    Call::new(client, GetTolerance).via(endpoint)
}

/// See [`fault_tolerance`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GetTolerance;

impl Operation for GetTolerance {
    type Output = Option<v1::FaultTolerance>;
    rpc!(
        Probe,
        cluster_service_client::ClusterServiceClient.replication(ReplicationRequest)
            -> ReplicationResponse
    );

    fn request(&self, _: Carried) -> v1::ReplicationRequest {
        v1::ReplicationRequest { with_tolerance: true }
    }

    fn read(&self, answer: v1::ReplicationResponse) -> Result<Self::Output, ConvertError> {
        Ok(answer.tolerance)
    }
}

/// See [`replication_stall`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GetStall;

impl Operation for GetStall {
    type Output = Option<String>;
    rpc!(
        Probe,
        cluster_service_client::ClusterServiceClient.replication(ReplicationRequest)
            -> ReplicationResponse
    );

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::ReplicationRequest::default()
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(answer.stall)
    }
}

/// Reads a coordinator's own status.
#[derive(Debug, Clone)]
pub struct GetStatus;

impl Operation for GetStatus {
    type Output = MemberStatus;
    rpc!(Probe, cluster_service_client::ClusterServiceClient.status(StatusRequest) -> StatusResponse);

    fn request(&self, _carried: Carried) -> v1::StatusRequest {
        v1::StatusRequest {}
    }

    fn read(&self, answer: v1::StatusResponse) -> Result<MemberStatus, ConvertError> {
        let role = match v1::MemberRole::try_from(answer.role) {
            Ok(v1::MemberRole::Leader) => Role::Leader,
            Ok(v1::MemberRole::Follower) => Role::Follower,
            Ok(v1::MemberRole::Candidate) => Role::Candidate,
            Ok(v1::MemberRole::Learner) => Role::Learner,
            Ok(v1::MemberRole::Unspecified) | Err(_) => {
                return Err(ConvertError::new("role", format!("unknown value {}", answer.role)));
            }
        };
        Ok(MemberStatus {
            cluster_name: answer.cluster_name,
            endpoint: answer.endpoint,
            role,
            leader: member_id(answer.leader_id),
            applied_index: LogIndex(answer.applied_index),
            last_log_index: LogIndex(answer.last_log_index),
            last_log_term: answer.last_log_term,
            checkpoint_index: LogIndex(answer.checkpoint_index),
            oldest_revision: Revision(answer.oldest_revision),
            state_hash: StateHash(answer.state_hash),
            records: answer.records,
            version: answer.version,
            level: Level::told(answer.level),
            level_known: Level::told(answer.level_known),
            waits_for: answer.waits_for,
            contacts: answer.contacts.into_iter().map(MemberContact::from).collect(),
        })
    }
}

/// Lists members.
#[derive(Debug, Clone)]
pub struct GetMembers;

/// The cluster's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The members, by id.
    pub members: Vec<Member>,
    /// The leader known to the responding coordinator.
    pub leader: Option<MemberId>,
}

/// A coordinator in the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member id.
    pub id: MemberId,
    /// The address for clients, as `host:port`.
    pub client_address: String,
    /// The address for peers, as `host:port`.
    pub peer_address: String,
    /// False for a learner and for a member that has not joined yet.
    pub voter: bool,
    /// The membership state.
    pub state: MemberState,
}

/// A member's state in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// A voting member.
    Voter,
    /// A non-voting member that replicates the log.
    Learner,
    /// Added, but has not contacted the cluster yet.
    Joining,
    /// Permanently removed.
    Removed,
}

impl MemberState {
    /// Returns the name used in text and JSON output.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Joining => "joining",
            Self::Removed => "removed",
        }
    }
}

/// Whether a removal may cost the cluster its quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Reject a removal that would lose the quorum.
    KeepingQuorum,
    /// Remove the member anyway. Writes fail until enough of the other voters are back.
    Forced,
}

impl Member {
    fn read(member: v1::Member) -> Self {
        let state = match member.state() {
            v1::MemberState::Voter => MemberState::Voter,
            v1::MemberState::Learner => MemberState::Learner,
            v1::MemberState::Joining => MemberState::Joining,
            v1::MemberState::Removed => MemberState::Removed,
            // A state that this build does not know.
            v1::MemberState::Unspecified if member.voter => MemberState::Voter,
            v1::MemberState::Unspecified => MemberState::Learner,
        };
        Self {
            id: MemberId(member.id),
            client_address: member.client_address,
            peer_address: member.peer_address,
            voter: member.voter,
            state,
        }
    }

    fn required(member: Option<v1::Member>) -> Result<Self, ConvertError> {
        member.map(Self::read).ok_or_else(|| ConvertError::new("member", "required"))
    }
}

impl Read for GetMembers {}

impl Operation for GetMembers {
    type Output = Members;
    rpc!(
        Read,
        cluster_service_client::ClusterServiceClient.members(MembersRequest) -> MembersResponse
    );

    fn request(&self, carried: Carried) -> v1::MembersRequest {
        v1::MembersRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::MembersResponse) -> Result<Members, ConvertError> {
        let members = answer.members.into_iter().map(Member::read).collect();
        Ok(Members { members, leader: member_id(answer.leader_id) })
    }
}

/// Transfers leadership. Returns the new leader.
#[derive(Debug, Clone)]
pub struct TransferLeader {
    target: Option<MemberId>,
}

impl Audited for TransferLeader {}

impl Operation for TransferLeader {
    const HAS_CONTEXT_HEADER: bool = true;
    type Output = MemberId;
    rpc!(
        Control,
        cluster_service_client::ClusterServiceClient.transfer_leader(TransferLeaderRequest)
            -> TransferLeaderResponse
    );

    fn request(&self, _carried: Carried) -> v1::TransferLeaderRequest {
        v1::TransferLeaderRequest { target_id: self.target.map_or(0, MemberId::get) }
    }

    fn read(&self, answer: v1::TransferLeaderResponse) -> Result<MemberId, ConvertError> {
        member_id(answer.leader_id).ok_or_else(|| ConvertError::new("leader_id", "required"))
    }
}

/// Adds a member and returns it.
#[derive(Debug, Clone)]
pub struct AddMember {
    id: Option<MemberId>,
    peer_address: String,
    client_address: String,
}

impl Audited for AddMember {}

impl Operation for AddMember {
    type Output = Member;
    rpc!(
        Repeatable,
        cluster_service_client::ClusterServiceClient.add_member(AddMemberRequest)
            -> AddMemberResponse
    );

    fn request(&self, carried: Carried) -> v1::AddMemberRequest {
        v1::AddMemberRequest {
            id: self.id.map_or(0, MemberId::get),
            peer_address: self.peer_address.clone(),
            client_address: self.client_address.clone(),
            context: carried.context,
        }
    }

    fn read(&self, answer: v1::AddMemberResponse) -> Result<Member, ConvertError> {
        Member::required(answer.member)
    }
}

/// Promotes a learner to voter and returns the member.
#[derive(Debug, Clone)]
pub struct PromoteMember {
    id: MemberId,
}

impl Audited for PromoteMember {}

impl Operation for PromoteMember {
    type Output = Member;
    rpc!(
        Repeatable,
        cluster_service_client::ClusterServiceClient.promote_member(PromoteMemberRequest)
            -> PromoteMemberResponse
    );

    fn request(&self, carried: Carried) -> v1::PromoteMemberRequest {
        v1::PromoteMemberRequest { id: self.id.get(), context: carried.context }
    }

    fn read(&self, answer: v1::PromoteMemberResponse) -> Result<Member, ConvertError> {
        Member::required(answer.member)
    }
}

/// Removes a member and returns it.
#[derive(Debug, Clone)]
pub struct RemoveMember {
    id: MemberId,
    removal: Removal,
}

impl Audited for RemoveMember {}

impl Operation for RemoveMember {
    type Output = Member;
    rpc!(
        Repeatable,
        cluster_service_client::ClusterServiceClient.remove_member(RemoveMemberRequest)
            -> RemoveMemberResponse
    );

    fn request(&self, carried: Carried) -> v1::RemoveMemberRequest {
        let (id, force) = (self.id.get(), self.removal == Removal::Forced);
        v1::RemoveMemberRequest { id, force, context: carried.context }
    }

    fn read(&self, answer: v1::RemoveMemberResponse) -> Result<Member, ConvertError> {
        Member::required(answer.member)
    }
}

/// Decodes a member id. On the wire, 0 means none.
fn member_id(id: u64) -> Option<MemberId> {
    (id != 0).then_some(MemberId(id))
}
