//! How the members are doing, for those who watch.
//!
//! Each member tells its own, and the one that is asked asks the others. Must not know who watches.

use std::{path::PathBuf, time::Duration};

use async_trait::async_trait;
use quorate_core::MemberId;
use quorate_proto::v1;

use crate::{
    consensus::peer::Introspection,
    coordinator::{Coordinator, Role},
    members,
    other_members::{OtherMembers, takes_part},
};

/// How long a member may take to answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// See the module. A clone is a handle to the same.
#[derive(Debug, Clone)]
pub(crate) struct Vitals {
    others: OtherMembers,
    data_dir: PathBuf,
    /// Where this coordinator's page is. Empty: only this machine can reach it.
    page: String,
}

impl Vitals {
    pub(crate) fn new(coordinator: &Coordinator, data_dir: PathBuf, page: String) -> Self {
        Self { others: OtherMembers::new(coordinator), data_dir, page }
    }

    /// Those of all members that take part, by id.
    pub(crate) async fn of_all(&self) -> Vec<v1::MemberVitals> {
        let coordinator = &self.others.coordinator;
        let members = members::list(&coordinator.view());
        let (mut answers, own) =
            tokio::join!(self.others.ask(&members, true, PATIENCE), self.vitals());
        let me = coordinator.member_id();
        let vitals = members.into_iter().filter(takes_part).map(|member| {
            let told = match member.id == me {
                true => Some(own.clone()),
                false => answers.remove(&member.id).map(|it| it.vitals.unwrap_or_default()),
            };
            let answers = told.is_some();
            v1::MemberVitals {
                member_id: member.id.get(),
                client_address: member.client,
                answers,
                ..told.unwrap_or_default()
            }
        });
        vitals.collect()
    }
}

#[async_trait]
impl Introspection for Vitals {
    async fn vitals(&self) -> v1::MemberVitals {
        let coordinator = &self.others.coordinator;
        let (status, view) = (coordinator.status(), coordinator.view());
        let data_dir = self.data_dir.clone();
        // A disk that hangs holds up a thread for blocking work, and not this one.
        let space =
            tokio::task::spawn_blocking(move || quorate_platform::disk_space(&data_dir)).await;
        let space = space.ok().and_then(Result::ok).unwrap_or_default();
        v1::MemberVitals {
            member_id: coordinator.member_id().get(),
            client_address: String::new(),
            answers: true,
            role: role(status.role).into(),
            revision: view.state.revision().get(),
            applied_index: view.index.get(),
            reads: coordinator.reads_asked(),
            disk_free_bytes: space.free_bytes,
            disk_bytes: space.total_bytes,
            page: self.page.clone(),
        }
    }
}

/// A role on the wire.
pub(crate) fn role(role: Role) -> v1::MemberRole {
    match role {
        Role::Leader => v1::MemberRole::Leader,
        Role::Follower => v1::MemberRole::Follower,
        Role::Candidate => v1::MemberRole::Candidate,
        Role::Learner => v1::MemberRole::Learner,
    }
}

/// The leader's id on the wire.
pub(crate) fn leader_id(leader: Option<MemberId>) -> u64 {
    leader.map_or(0, MemberId::get)
}
