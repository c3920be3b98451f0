//! Coordinator status, membership and leadership.

pub mod alerts;
pub(crate) mod level;
pub mod roster;
pub mod snapshot;
pub mod vitals;

use std::time::Duration;

use quorate_core::{Level, LogIndex, MemberId, Revision, StateHash};
use quorate_proto::{ConvertError, convert::required, rpc::cluster, v1};

use crate::{
    call::{Call, ExtraHeader},
    client::Client,
    config::Endpoint,
};

/// A call for a coordinator's own status.
pub(crate) type StatusCall = Call<cluster::Status, MemberStatus>;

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
    pub fn status(&self, endpoint: &Endpoint) -> Call<cluster::Status, MemberStatus> {
        level::any_status(self).via(endpoint)
    }

    /// Lists the cluster's members.
    pub fn members(&self) -> Call<cluster::Members, Members> {
        Call::read(self, cluster::Members(Default::default())).decode(|response| {
            let members = response.members.into_iter().map(Member::read).collect();
            Ok(Members { members, leader: member_id(response.leader_id) })
        })
    }

    /// Transfers leadership to a voter (`None`: the most up-to-date one) and waits until it is the
    /// leader. Returns the new leader.
    pub fn transfer_leader(
        &self,
        target: Option<MemberId>,
    ) -> Call<cluster::TransferLeader, MemberId> {
        let request = v1::TransferLeaderRequest { target_id: target.map_or(0, MemberId::get) };
        Call::control(self, cluster::TransferLeader(request))
            .with_header(ExtraHeader::Context)
            .decode(|response| required(member_id(response.leader_id), "leader_id"))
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
    ) -> Call<cluster::AddMember, Member> {
        let request = v1::AddMemberRequest {
            id: id.map_or(0, MemberId::get),
            peer_address: peer_address.into(),
            client_address: client_address.into(),
            context: None,
        };
        Call::repeatable(self, cluster::AddMember(request))
            .decode(|response| Member::required(response.member))
    }

    /// Promotes a learner to voter. Fails with `PRECONDITION_FAILED` while the learner lags.
    pub fn promote_member(&self, id: MemberId) -> Call<cluster::PromoteMember, Member> {
        let request = v1::PromoteMemberRequest { id: id.get(), context: None };
        Call::repeatable(self, cluster::PromoteMember(request))
            .decode(|response| Member::required(response.member))
    }

    /// Removes a member permanently; its id is never reused. Unless forced, fails if the remaining
    /// reachable voters would not form a quorum.
    pub fn remove_member(
        &self,
        id: MemberId,
        removal: Removal,
    ) -> Call<cluster::RemoveMember, Member> {
        let force = removal == Removal::Forced;
        let request = v1::RemoveMemberRequest { id: id.get(), force, context: None };
        Call::repeatable(self, cluster::RemoveMember(request))
            .decode(|response| Member::required(response.member))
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
pub fn replication_stall(
    client: &Client,
    endpoint: &Endpoint,
) -> Call<cluster::Replication, Option<String>> {
    let request = v1::ReplicationRequest { with_tolerance: false };
    Call::probe(client, cluster::Replication(request))
        .decode(|response| Ok(response.stall))
        .via(endpoint)
}

/// Asks the leader, through the coordinator at `endpoint`, for the fault tolerance. `None`: it has not told.
pub fn fault_tolerance(
    client: &Client,
    endpoint: &Endpoint,
) -> Call<cluster::Replication, Option<v1::FaultTolerance>> {
    let request = v1::ReplicationRequest { with_tolerance: true };
    Call::probe(client, cluster::Replication(request))
        .decode(|response| Ok(response.tolerance))
        .via(endpoint)
}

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
        required(member, "member").map(Self::read)
    }
}

fn member_status(response: v1::StatusResponse) -> Result<MemberStatus, ConvertError> {
    let role = match v1::MemberRole::try_from(response.role) {
        Ok(v1::MemberRole::Leader) => Role::Leader,
        Ok(v1::MemberRole::Follower) => Role::Follower,
        Ok(v1::MemberRole::Candidate) => Role::Candidate,
        Ok(v1::MemberRole::Learner) => Role::Learner,
        Ok(v1::MemberRole::Unspecified) | Err(_) => {
            return Err(ConvertError::new("role", format!("unknown value {}", response.role)));
        }
    };
    Ok(MemberStatus {
        cluster_name: response.cluster_name,
        endpoint: response.endpoint,
        role,
        leader: member_id(response.leader_id),
        applied_index: LogIndex(response.applied_index),
        last_log_index: LogIndex(response.last_log_index),
        last_log_term: response.last_log_term,
        checkpoint_index: LogIndex(response.checkpoint_index),
        oldest_revision: Revision(response.oldest_revision),
        state_hash: StateHash(response.state_hash),
        records: response.records,
        version: response.version,
        level: Level::told(response.level),
        level_known: Level::told(response.level_known),
        waits_for: response.waits_for,
        contacts: response.contacts.into_iter().map(MemberContact::from).collect(),
    })
}

/// Decodes a member id. On the wire, 0 means none.
fn member_id(id: u64) -> Option<MemberId> {
    (id != 0).then_some(MemberId(id))
}
