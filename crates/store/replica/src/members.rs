//! The membership as callers see it: the members, and the changes that can be requested.
//!
//! Members are stored in two places. Raft's membership lists the voters and learners. The records
//! of kind `member` keep every id that was added or removed at run time, so that none is reused. An
//! added member is only in the records until it has contacted the cluster.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Key, Member, MemberId, MemberState, Record, State};
use quorate_storage::{Membership, View};

/// A requested change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    /// Registers a new coordinator, which becomes a learner when it is started.
    Add {
        /// An id that was never used before. `None`: one above the highest id ever used.
        id: Option<MemberId>,
        /// Where its peers will reach it, host:port.
        peer: String,
        /// Where clients will reach it, host:port.
        client: String,
    },
    /// Promotes a learner that has caught up to a voter.
    Promote {
        /// The learner.
        id: MemberId,
    },
    /// Removes a member permanently.
    Remove {
        /// The member.
        id: MemberId,
        /// Whether to remove it even if the remaining reachable voters are not a majority.
        force: bool,
    },
}

/// A member's role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// Replicates the log and votes.
    Voter,
    /// Replicates the log without voting.
    Learner,
    /// Was added and has not contacted the cluster yet.
    Joining,
    /// Was removed permanently.
    Removed,
}

/// A member's id, addresses and role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its id.
    pub id: MemberId,
    /// Where its peers reach it, host:port.
    pub peer: String,
    /// Where clients reach it, host:port.
    pub client: String,
    /// Its role in the cluster.
    pub standing: Standing,
}

/// When the leader last heard from a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberContact {
    /// The member.
    pub id: MemberId,
    /// Time since the member's last response. `None`: it has never responded.
    pub silent: Option<Duration>,
    /// Whether that is longer than the largest election timeout.
    pub lost: bool,
}

/// Returns all members that were not removed, ordered by id.
#[must_use]
pub fn list(view: &View) -> Vec<MemberInfo> {
    let there = |member: &MemberInfo| member.standing != Standing::Removed;
    all(view.membership.membership(), &view.state).into_iter().filter(there).collect()
}

/// Returns a member's role. `None`: the id was never used.
pub fn standing(view: &View, id: MemberId) -> Option<Standing> {
    find(view.membership.membership(), &view.state, id).map(|member| member.standing)
}

/// Returns all members, including removed ones, ordered by id.
pub(crate) fn all(membership: &Membership, state: &State) -> Vec<MemberInfo> {
    let in_raft = membership.nodes().map(|(id, _)| MemberId(*id));
    let noted = state.all::<Member>().map(|(id, _)| id);
    let ids: BTreeSet<MemberId> = in_raft.chain(noted).collect();
    ids.into_iter().filter_map(|id| find(membership, state, id)).collect()
}

/// One member; None: the id was never used.
pub(crate) fn find(membership: &Membership, state: &State, id: MemberId) -> Option<MemberInfo> {
    if let Some(node) = membership.get_node(&id.get()) {
        let votes = membership.voter_ids().any(|voter| voter == id.get());
        let standing = if votes { Standing::Voter } else { Standing::Learner };
        let (peer, client) = (node.peer.clone(), node.client.clone());
        return Some(MemberInfo { id, peer, client, standing });
    }
    let Record::Member(noted) = &state.get(&Key::member(id))?.value else { return None };
    let standing = match noted.state {
        MemberState::Removed => Standing::Removed,
        _ => Standing::Joining,
    };
    let (peer, client) = (noted.peer.clone(), noted.client.clone());
    Some(MemberInfo { id, peer, client, standing })
}
