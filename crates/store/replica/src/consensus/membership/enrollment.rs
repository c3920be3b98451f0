//! The leader adds a coordinator that found the cluster through its seeds.
//!
//! Invariants: an id is committed before it is returned, and returned only by the call that
//! committed it, so it belongs to one disk. After a lost response the coordinator enrolls again, and
//! the autopilot removes the unused learner. An enrolled member gets no record of kind `member`,
//! which distinguishes it from one that an operator added.

use std::collections::BTreeMap;

use openraft::ChangeMembers;
use quorate_core::{
    Level, MemberId, State,
    internal::{check_memory, is_excluded, restore::founding_identity},
};
use quorate_proto::v1;
use quorate_storage::MemberAddress;

use super::{Members, steps::FormerVoters};
use crate::{consensus::leader_of, members, outcome::Unanswered};
use quorate_platform::log;

impl Members {
    /// The peer address of the leader that this member is in contact with.
    pub(crate) fn leader_address(&self) -> Option<String> {
        let (leader, address) = leader_of(&self.raft)?;
        (self.contact.leader() == Some(leader)).then_some(address)
    }

    /// Adds a learner under a new id.
    pub(crate) async fn enroll(
        &self,
        request: v1::EnrollRequest,
    ) -> Result<v1::EnrollResponse, Unanswered> {
        let busy = |_| self.unavailable("another membership change is in progress");
        let _turn = self.turn.acquire().await.map_err(busy)?;
        loop {
            let Some(now) = self.read_committed().await? else { continue };
            check(&now.view.state, &request).map_err(|reason| self.unavailable(&reason))?;
            let used = members::all(now.members.membership(), &now.view.state);
            let id = used.last().map_or(0, |member| member.id.get()).checked_add(1);
            let id = id.ok_or_else(|| self.unavailable("no member id is left"))?;
            let (peer, client) = (request.peer_address.clone(), request.client_address.clone());
            let nodes = BTreeMap::from([(id, MemberAddress { peer, client })]);
            if self
                .try_submit(ChangeMembers::AddNodes(nodes), FormerVoters::Leave, &now.members)
                .await?
            {
                log::info!(member = id, peer = request.peer_address, "a learner joins");
                let response = v1::EnrollResponse {
                    member_id: id,
                    restore_epoch: founding_identity(&now.view.state).restore_epoch.get(),
                    ..Default::default()
                };
                return Ok(response);
            }
        }
    }
}

/// Checks that a coordinator may join: it supports the feature level, was not excluded, and has
/// enough memory.
fn check(state: &State, request: &v1::EnrollRequest) -> Result<(), String> {
    let (known, in_force) = (Level::told(Some(request.level)), state.level());
    if known < in_force {
        return Err(format!(
            "the cluster is at feature level {in_force}, but this release supports only {known}: \
             upgrade it"
        ));
    }
    let former = MemberId(request.former_member_id);
    if is_excluded(state, former) {
        return Err(format!(
            "it was member {former}, which `member shrink` has removed for good. Stop it, \
             or empty its data directory to join again"
        ));
    }
    if request.memory_bytes == 0 { Ok(()) } else { check_memory(state, request.memory_bytes) }
}
