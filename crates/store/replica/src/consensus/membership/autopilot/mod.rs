//! Autopilot: the leader of a cluster with seeds moves votes to running members, and removes dead
//! learners.
//!
//! Invariants: no change lowers the number of failures that the voters tolerate; members that an
//! operator added are never changed; missed heartbeats count only from the start of this leader's
//! term.

pub(crate) mod policy;
pub(crate) mod spares;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{ChangeMembers, async_runtime::watch::WatchReceiver};
use quorate_core::{Command, MemberId, Origin, Term};
use quorate_proto::v1;
use quorate_storage::StoredMembership;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::policy::{Action, Liveness, Observed, Policy, SILENCE_MIN};
use super::{
    Members, conditions, in_contact,
    steps::{FormerVoters, Step},
};
use crate::{
    config::Seeds,
    consensus::{leading_term, transfer},
    members::{self, Standing},
    outcome::Unanswered,
    transport::seed::SeedClient,
};
use quorate_platform::log;

const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);

/// The background task that observes the members and carries out the policy's changes while this
/// member leads.
pub(crate) struct Autopilot {
    members: Members,
    client: Arc<SeedClient>,
    seeds: watch::Receiver<Seeds>,
    /// The term that `silent_since` belongs to.
    term: Option<Term>,
    silent_since: BTreeMap<MemberId, Instant>,
}

impl Autopilot {
    pub(crate) fn new(
        members: Members,
        client: Arc<SeedClient>,
        seeds: watch::Receiver<Seeds>,
    ) -> Self {
        Self { members, client, seeds, term: None, silent_since: BTreeMap::new() }
    }

    fn policy(&self) -> Policy {
        let seeds = self.seeds.borrow();
        let replace_voters_after = seeds.replace_voters_after_ms.map(Duration::from_millis);
        Policy { voters_min: seeds.distinct().len(), replace_voters_after }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let reconciling = async {
            loop {
                self.members.ticker.every(RECONCILE_INTERVAL).await;
                if let Err(error) = self.reconcile().await {
                    log::warn!(%error, "an automatic membership change failed; retrying");
                }
            }
        };
        stop.run_until_cancelled(reconciling).await;
    }

    async fn reconcile(&mut self) -> Result<(), Unanswered> {
        // A leader without a quorum may be the one that is cut off.
        let has_quorum = self.members.contact.leader() == Some(self.members.me);
        let term = leading_term(&self.members.raft).filter(|_| has_quorum);
        if std::mem::replace(&mut self.term, term) != term {
            self.silent_since.clear();
        }
        if term.is_none() {
            return Ok(());
        }
        let membership = self.members.raft.metrics().borrow_watched().membership_config.clone();
        let is_joint = membership.membership().get_joint_config().len() > 1;
        if !is_joint && !membership.voter_ids().any(|voter| voter == self.members.me.get()) {
            // openraft lets a leader that is no longer a voter continue to lead.
            let deadline = Instant::now() + self.members.contact_max;
            return transfer::hand_over(&self.members.raft, None, deadline).await.map(drop);
        }
        self.retire_superseded(&membership).await?;
        let mut observed = self.observe(&membership);
        let occupants = observed.iter().map(|member| self.occupant(member, &membership));
        let occupants = futures::future::join_all(occupants).await;
        for (member, occupant) in observed.iter_mut().zip(&occupants) {
            member.occupant = member.occupant.or(*occupant);
        }
        if !is_joint && self.policy().next(&observed).is_none() {
            return Ok(());
        }

        let members = self.members.clone();
        let Ok(_turn) = members.turn.acquire().await else { return Ok(()) };
        // This also completes a joint consensus that a former leader left.
        let Some(now) = members.read_committed().await? else { return Ok(()) };
        if now.members.log_id() != membership.log_id() {
            return Ok(());
        }
        // Probing and acquiring the membership lock take time, in which a member may have failed or
        // returned.
        let mut observed = self.observe(&now.members);
        for (member, occupant) in observed.iter_mut().zip(occupants) {
            member.occupant =
                member.occupant.or(occupant.filter(|_| member.is_silent_for(SILENCE_MIN)));
        }
        let client = (self.client.as_ref(), members.cluster_name.as_str());
        match spares::next_action(self.policy(), observed, &now.view, client).await {
            Some(action) => self.execute(action, &now.members).await,
            None => Ok(()),
        }
    }

    fn observe(&mut self, membership: &StoredMembership) -> Vec<Observed> {
        let (view, limit) = (self.members.published.load(), self.members.contact_max);
        let metrics = self.members.raft.metrics();
        let metrics = metrics.borrow_watched();
        let ids = membership.nodes().map(|(id, _)| MemberId(*id));
        let silent = ids.filter(|id| !in_contact(&metrics, id.get(), limit));
        let since = |id| self.silent_since.get(&id).copied().unwrap_or_else(Instant::now);
        self.silent_since = silent.map(|id| (id, since(id))).collect();
        policy::observe(&view.state, membership, |id| Liveness {
            is_caught_up: conditions::promotable(&metrics, id, limit).is_ok()
                && conditions::has_membership_entry(&metrics, id),
            silence: self.silent_since.get(&id).map(Instant::elapsed),
        })
    }

    /// Returns the other member of this cluster, if any, that responds at an unreachable member's
    /// address.
    async fn occupant(&self, member: &Observed, membership: &StoredMembership) -> Option<MemberId> {
        if !member.is_managed || !member.is_silent_for(SILENCE_MIN) {
            return None;
        }
        let address = &membership.get_node(&member.id.get())?.peer;
        self.member_at(address, membership).await.filter(|other| *other != member.id)
    }

    /// Returns the member with seeds that responds at an address.
    async fn member_at(&self, address: &str, membership: &StoredMembership) -> Option<MemberId> {
        let mut request = v1::ProbeRequest::default();
        request.cluster_name.clone_from(&self.members.cluster_name);
        let response = self.client.probe(address, &request).await.ok()?;
        let is_member = response.cluster_id == self.members.cluster.get()
            && membership.get_node(&response.member_id).is_some();
        is_member.then_some(MemberId(response.member_id))
    }

    /// Removes what `member add` has announced for a machine that then started with seeds, and so got another id.
    async fn retire_superseded(&self, membership: &StoredMembership) -> Result<(), Unanswered> {
        let newest = membership.nodes().map(|(id, _)| MemberId(*id)).max();
        let mut announced = members::list(&self.members.published.load());
        // Ids grow, so nobody is probed until a coordinator has joined after the announcement.
        announced.retain(|member| member.standing == Standing::Joining && Some(member.id) < newest);
        for member in announced {
            let occupant = self.member_at(&member.peer, membership).await;
            let Some(occupant) = occupant.filter(|occupant| *occupant > member.id) else {
                continue;
            };
            let Ok(_turn) = self.members.turn.acquire().await else { return Ok(()) };
            let Some(now) = self.members.read_committed().await? else { return Ok(()) };
            if now.find(member.id).is_some_and(|it| it.standing == Standing::Joining) {
                let reason = format!("its machine has joined with seeds, as member {occupant}");
                self.retire(member.id, &reason).await?;
            }
        }
        Ok(())
    }

    async fn execute(&self, action: Action, at: &StoredMembership) -> Result<(), Unanswered> {
        let exchange = |voter: MemberId, successor: Option<MemberId>| {
            let others = at.voter_ids().filter(|id| *id != voter.get());
            let voters: BTreeSet<u64> = others.chain(successor.map(MemberId::get)).collect();
            ChangeMembers::ReplaceAllVoters(voters)
        };
        let change = match action {
            Action::Replace { voter, learner } => {
                log::warn!(%voter, %learner, "replacing an unreachable voter with a learner");
                self.retire(voter, &format!("replaced by member {learner}")).await?;
                exchange(voter, Some(learner))
            }
            Action::Demote { voter, successor } => {
                log::info!(%voter, successor = successor.map(MemberId::get), "a voter becomes a learner");
                let change = exchange(voter, successor);
                return self.members.try_submit(change, FormerVoters::Stay, at).await.map(drop);
            }
            Action::Promote(learners) => {
                log::info!(?learners, "promoting learners: there are fewer voters than seeds");
                ChangeMembers::AddVoterIds(learners.into_iter().map(MemberId::get).collect())
            }
            Action::RemoveLearner(learner) => {
                log::info!(%learner, "removing an unreachable learner");
                self.retire(learner, "the learner is unreachable").await?;
                ChangeMembers::RemoveNodes([learner.get()].into())
            }
        };
        self.members.submit(change, at).await
    }

    /// Records the id as used, before it leaves the membership.
    async fn retire(&self, id: MemberId, reason: &str) -> Result<(), Unanswered> {
        let origin = Origin::new("leader", reason);
        match self.members.note(Command::RetireMember { id }, &origin).await? {
            Step::Refused(rejection) => Err(self.members.unavailable(&rejection.message)),
            _ => Ok(()),
        }
    }
}
