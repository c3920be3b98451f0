//! Health data of the members, for monitoring.
//!
//! Each member reports its own, and the member that receives a request queries the others. This
//! module must not know who consumes the data.

use std::{path::PathBuf, time::Duration};

use async_trait::async_trait;
use quorate_core::MemberId;
use quorate_platform::task;
use quorate_proto::v1;

use crate::{
    consensus::peer::Introspection,
    members::{self, Standing},
    other_members::{OtherMembers, ReplicationOf, takes_part},
    outcome::Role,
    redundancy::Redundancy,
    store::Store,
};

/// Timeout for each member's response.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A cloneable handle that collects the health data of this member and the others.
#[derive(Debug, Clone)]
pub struct Vitals {
    others: OtherMembers,
    data_dir: PathBuf,
    /// The URL of this coordinator's web UI. Empty: only this machine can reach it.
    page: String,
}

impl Vitals {
    /// `page` is the URL of the web UI, or empty.
    pub fn new(store: &Store, data_dir: PathBuf, page: String) -> Self {
        Self { others: OtherMembers::new(store), data_dir, page }
    }

    /// Returns the health data of all voters and learners, ordered by id.
    pub async fn of_all(&self) -> Vec<v1::MemberVitals> {
        let store = &self.others.store;
        let members = members::list(&store.view());
        let (mut answers, own) =
            tokio::join!(self.others.ask(&members, true, TIMEOUT), self.vitals());
        let me = store.member_id();
        let vitals = members.into_iter().filter(takes_part).map(|member| {
            let reported = match member.id == me {
                true => Some(own.clone()),
                false => answers.remove(&member.id).map(|it| it.vitals.unwrap_or_default()),
            };
            let answers = reported.is_some();
            v1::MemberVitals {
                member_id: member.id.get(),
                client_address: member.client,
                answers,
                ..reported.unwrap_or_default()
            }
        });
        vitals.collect()
    }

    /// Returns the fault tolerance as the leader sees it, so that it is the same through every member. `None`: there is no
    /// leader that can commit.
    pub async fn tolerance(&self) -> Option<v1::FaultTolerance> {
        let store = &self.others.store;
        let leader = store.status().leader?;
        if leader == store.member_id() {
            return self.count_running().await;
        }
        let members = members::list(&store.view());
        // The leader itself waits for the others.
        let asking =
            self.others.ask_replication(&members, ReplicationOf::Leader(leader), 2 * TIMEOUT);
        asking.await.remove(&leader)?.ok()?.tolerance
    }

    /// Asks the members now. Heartbeats alone would show a death only after an election timeout.
    async fn count_running(&self) -> Option<v1::FaultTolerance> {
        let store = &self.others.store;
        if store.status().role != Role::Leader || store.stall().is_some() {
            return None;
        }
        let members = members::list(&store.view());
        let responses = self.others.ask_replication(&members, ReplicationOf::All, TIMEOUT).await;
        let unheard = store.unheard();

        let mut tolerance = v1::FaultTolerance::default();
        for member in members.iter().filter(|member| takes_part(member)) {
            let replicates = match responses.get(&member.id) {
                Some(Ok(response)) => response.stall.is_none(),
                Some(Err(_)) => false,
                None => member.id == store.member_id(),
            };
            if replicates && !unheard.contains(&member.id) {
                tolerance.running.push(member.id.get());
            }
            if member.standing == Standing::Voter {
                tolerance.voters.push(member.id.get());
            }
        }
        let tolerated = Redundancy::from(&tolerance).failures_tolerated();
        tolerance.failures_tolerated = u32::try_from(tolerated).unwrap_or(u32::MAX);
        Some(tolerance)
    }
}

#[async_trait]
impl Introspection for Vitals {
    async fn vitals(&self) -> v1::MemberVitals {
        let store = &self.others.store;
        let (status, view) = (store.status(), store.view());
        let data_dir = self.data_dir.clone();
        // A hung disk must block a thread of the blocking pool, not the runtime.
        let space = task::run_blocking(move || quorate_platform::disk_space(&data_dir)).await;
        let space = space.ok().and_then(Result::ok).unwrap_or_default();
        v1::MemberVitals {
            member_id: store.member_id().get(),
            client_address: String::new(),
            answers: true,
            role: role(status.role).into(),
            revision: view.state.revision().get(),
            applied_index: view.index.get(),
            reads: store.reads_asked(),
            disk_free_bytes: space.free_bytes,
            disk_bytes: space.total_bytes,
            page: self.page.clone(),
        }
    }

    async fn replication(&self, with_tolerance: bool) -> v1::ReplicationResponse {
        let mut response =
            v1::ReplicationResponse { stall: self.others.store.stall(), ..Default::default() };
        if with_tolerance {
            response.tolerance = self.count_running().await;
        }
        response
    }
}

/// Converts a role to its wire form.
pub fn role(role: Role) -> v1::MemberRole {
    match role {
        Role::Leader => v1::MemberRole::Leader,
        Role::Follower => v1::MemberRole::Follower,
        Role::Candidate => v1::MemberRole::Candidate,
        Role::Learner => v1::MemberRole::Learner,
    }
}

/// Converts the leader's id to its wire form, in which 0 means no leader.
pub fn leader_id(leader: Option<MemberId>) -> u64 {
    leader.map_or(0, MemberId::get)
}

/// Returns the name of a role, as `/health` shows it.
#[must_use]
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}
