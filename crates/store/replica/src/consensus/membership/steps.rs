//! The leader's side of a membership change: a reconcile loop that reads the committed state and
//! takes one step at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, RaftError},
    raft::Precondition,
};
use quorate_core::{
    Command, Key, MemberId, MemberState, Origin, Reason, Record, Rejection, Request, State,
};
use quorate_storage::{EncodedRequest, MemberAddress, StoredMembership, View};
use tokio::time::Instant;

use super::{Changed, Members, conditions};
use crate::{
    config::is_address,
    consensus::{leader_of, peer_errors, proposer, transfer},
    members::{self, MemberChange, MemberInfo, Standing},
    outcome::{Fate, Unanswered},
};
use quorate_platform::log;

/// Delay before rechecking a change that is in progress.
const RECHECK_AFTER: Duration = Duration::from_millis(20);

/// The outcome of one step of a change.
pub(super) enum Step {
    /// The change is complete.
    Done(MemberInfo),
    /// The change is rejected.
    Refused(Rejection),
    /// This command must update the member records next.
    Note(Box<Command>),
    /// A step was taken or is in progress; read the state again.
    Again,
}

/// What becomes of members that lose their vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FormerVoters {
    /// They remain in the cluster as learners.
    Stay,
    Leave,
}

/// The committed state and membership on which a step is decided, with no change in progress.
pub(super) struct Now {
    pub(super) view: Arc<View>,
    pub(super) members: Arc<StoredMembership>,
}

impl Now {
    pub(super) fn find(&self, id: MemberId) -> Option<MemberInfo> {
        members::find(self.members.membership(), &self.view.state, id)
    }
}

impl Members {
    /// Makes a change, step by step, until there is nothing left to do.
    pub(super) async fn make(
        &self,
        change: &MemberChange,
        origin: &Origin,
        deadline: Instant,
    ) -> Changed {
        let in_the_way = || self.unavailable("another membership change is in progress");
        let turn = tokio::time::timeout_at(deadline, self.turn.acquire()).await;
        let Ok(Ok(_turn)) = turn else { return Err(in_the_way()) };
        // By this time even a new leader has heard from every reachable member.
        let heard_by = Instant::now() + self.contact_max;
        while Instant::now() < deadline {
            let Some(now) = self.read_committed().await? else { continue };
            let step = match change {
                MemberChange::Add { id, peer, client } => add(&now, *id, peer, client),
                MemberChange::Promote { id } => self.promote(&now, *id, origin, heard_by).await?,
                MemberChange::Remove { id, force } => {
                    self.remove(&now, *id, *force, (heard_by, deadline)).await?
                }
            };
            let step = match step {
                Step::Note(command) => self.note(*command, origin).await?,
                step => step,
            };
            match step {
                Step::Done(member) => return Ok(Ok(member)),
                Step::Refused(rejection) => return Ok(Err(rejection)),
                Step::Note(_) | Step::Again => {}
            }
        }
        Err(in_the_way())
    }

    /// Reads the committed state and membership linearizably. Returns `None` if a change was in
    /// progress, after waiting briefly for it or completing it; the caller then retries.
    pub(super) async fn read_committed(&self) -> Result<Option<Now>, Unanswered> {
        let index = self.reads.index_as_leader().await?;
        let mut applied = self.published.subscribe();
        if applied.wait_for(|applied| *applied >= index).await.is_err() {
            return Err(Unanswered::Stopped { fate: Fate::NotApplied });
        }
        let (members, committed) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.committed_membership_config.clone())
        };
        if members.log_id() != committed.log_id() {
            tokio::time::sleep(RECHECK_AFTER).await;
            return Ok(None);
        }
        let view = self.published.load();
        if let [old, new] = members.membership().get_joint_config().as_slice() {
            // A former leader left a joint configuration. A removal is recognized by its first
            // step, retiring the id.
            let is_removal = old.difference(new).all(|id| retired(&view.state, MemberId(*id)));
            let former = if is_removal { FormerVoters::Leave } else { FormerVoters::Stay };
            self.try_submit(ChangeMembers::AddVoterIds(BTreeSet::new()), former, &members).await?;
            return Ok(None);
        }
        Ok(Some(Now { view, members }))
    }

    async fn promote(
        &self,
        now: &Now,
        id: MemberId,
        origin: &Origin,
        heard_by: Instant,
    ) -> Result<Step, Unanswered> {
        let Some(member) = now.find(id) else { return Ok(Step::Refused(unknown_member(id))) };
        match member.standing {
            Standing::Voter => return Ok(Step::Done(member)),
            Standing::Learner if !retired(&now.view.state, id) => {}
            Standing::Joining => {
                let message = format!("member {id} was added but has not joined yet: start it");
                return Ok(Step::Refused(Rejection::new(Reason::PreconditionFailed, message)));
            }
            Standing::Learner | Standing::Removed => {
                let message = format!("member {id} was removed");
                return Ok(Step::Refused(Rejection::new(Reason::NotFound, message)));
            }
        }
        let checked = {
            let metrics = self.raft.metrics();
            conditions::promotable(&metrics.borrow_watched(), id, self.contact_max)
        };
        if let Err(objection) = checked {
            return Ok(refuse(objection, heard_by).await);
        }
        let Origin { label, reason } = origin;
        log::info!(member = %id, %label, %reason, "promoting a learner to voter");
        let voters = BTreeSet::from([id.get()]);
        self.submit(ChangeMembers::AddVoterIds(voters), &now.members).await?;
        Ok(Step::Again)
    }

    async fn remove(
        &self,
        now: &Now,
        id: MemberId,
        force: bool,
        (heard_by, deadline): (Instant, Instant),
    ) -> Result<Step, Unanswered> {
        let Some(member) = now.find(id) else { return Ok(Step::Refused(unknown_member(id))) };
        let votes = match member.standing {
            Standing::Removed => return Ok(Step::Done(member)),
            Standing::Joining => return Ok(Step::Note(Box::new(Command::RetireMember { id }))),
            Standing::Learner => false,
            Standing::Voter => true,
        };
        let membership = now.members.membership();
        if votes && membership.voter_ids().count() == 1 {
            let message =
                format!("member {id} is the only voter: without it there would be no cluster");
            return Ok(Step::Refused(Rejection::new(Reason::PreconditionFailed, message)));
        }
        if votes && !force {
            let checked = {
                let metrics = self.raft.metrics();
                conditions::removable(&metrics.borrow_watched(), membership, id, self.contact_max)
            };
            if let Err(objection) = checked {
                return Ok(refuse(objection, heard_by).await);
            }
        }
        if id == self.me {
            // A leader does not remove itself: the caller retries on the next leader.
            let target = transfer::hand_over(&self.raft, None, deadline).await?;
            return Err(peer_errors::not_leader(Some(target)));
        }
        // Retire the id first, so that even an initial member's id is recorded as used if the
        // removal is interrupted.
        if !retired(&now.view.state, id) {
            return Ok(Step::Note(Box::new(Command::RetireMember { id })));
        }
        log::info!(member = %id, "removing a member");
        let ids = BTreeSet::from([id.get()]);
        let change =
            if votes { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.submit(change, &now.members).await?;
        Ok(Step::Again)
    }

    /// Adds a joining coordinator as a learner, once it has persisted the cluster's id.
    pub(super) async fn admit(&self, now: &Now, member: &MemberInfo) -> Result<(), Unanswered> {
        log::info!(member = %member.id, peer = member.peer, "a learner joins");
        let (peer, client) = (member.peer.clone(), member.client.clone());
        let nodes = BTreeMap::from([(member.id.get(), MemberAddress { peer, client })]);
        self.submit(ChangeMembers::AddNodes(nodes), &now.members).await
    }

    /// Commits a command that changes the member records.
    pub(super) async fn note(&self, command: Command, origin: &Origin) -> Result<Step, Unanswered> {
        let origin = origin.clone();
        let request = EncodedRequest::new(&Request { command, call: None, origin });
        let waiting = self.proposer.submit(request, proposer::Origin::Forwarded)?;
        let stopped = Err(Unanswered::Stopped { fate: Fate::Unknown });
        let committed = waiting.await.unwrap_or(stopped)?;
        Ok(committed.outcome.result.map_or_else(Step::Refused, |_| Step::Again))
    }

    /// Commits a change of Raft's membership, unless the membership is no longer `at`. The caller
    /// must read it again in either case.
    pub(super) async fn submit(
        &self,
        change: ChangeMembers<u64, MemberAddress>,
        at: &StoredMembership,
    ) -> Result<(), Unanswered> {
        self.try_submit(change, FormerVoters::Leave, at).await.map(drop)
    }

    /// As [`Members::submit`]. Returns whether this call made the change.
    pub(super) async fn try_submit(
        &self,
        change: ChangeMembers<u64, MemberAddress>,
        former: FormerVoters,
        at: &StoredMembership,
    ) -> Result<bool, Unanswered> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *at.log_id() };
        let retain = former == FormerVoters::Stay;
        match self.raft.change_membership_if(change, retain, [unchanged]).await {
            Ok(_) => Ok(true),
            Err(RaftError::Fatal(_)) => Err(Unanswered::Stopped { fate: Fate::Unknown }),
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
            )) => Err(Unanswered::Unavailable {
                fate: Fate::Unknown,
                leader: to.leader_id.map(MemberId),
                message: "leadership was lost during the membership change".into(),
            }),
            Err(RaftError::APIError(error)) => {
                log::debug!(%error, "another membership change is in progress");
                tokio::time::sleep(RECHECK_AFTER).await;
                Ok(false)
            }
        }
    }

    pub(super) fn unavailable(&self, message: &str) -> Unanswered {
        let leader = leader_of(&self.raft).map(|(id, _)| id);
        Unanswered::Unavailable { fate: Fate::NotApplied, leader, message: message.into() }
    }
}

fn add(now: &Now, wanted: Option<MemberId>, peer: &str, client: &str) -> Step {
    for (field, address) in [("peer_address", peer), ("client_address", client)] {
        if !is_address(address) {
            let rule = "must be host:port with a port above 0";
            return Step::Refused(Rejection::invalid(field, rule));
        }
    }
    let known = members::all(now.members.membership(), &now.view.state);
    let same = |member: &&MemberInfo| member.peer == peer && member.client == client;
    let mut there = known.iter().filter(|member| member.standing != Standing::Removed);
    let next = || MemberId(known.last().map_or(0, |member| member.id.get()).saturating_add(1));
    let id =
        wanted.or_else(|| there.clone().find(same).map(|member| member.id)).unwrap_or_else(next);
    if let Some(found) = known.iter().find(|member| member.id == id) {
        let message = if found.standing == Standing::Removed || retired(&now.view.state, id) {
            format!("member {id} was removed, and its id cannot be used again")
        } else if same(&found) {
            return Step::Done(found.clone());
        } else {
            let MemberInfo { peer, client, .. } = found;
            format!("member {id} already exists with different addresses: {peer} and {client}")
        };
        return Step::Refused(exists("id", "must be an id that was never used", message));
    }
    if let Some(other) = there.find(|one| one.peer == peer || one.client == client) {
        let field = if other.peer == peer { "peer_address" } else { "client_address" };
        let message =
            format!("{field}: member {} has this address; remove that member first", other.id);
        return Step::Refused(exists(field, "must be an address that no member has", message));
    }
    let (peer, client) = (peer.to_owned(), client.to_owned());
    Step::Note(Box::new(Command::AddMember { id, peer, client }))
}

/// Rejects the change, or retries if a new leader has not had time to hear from the members.
async fn refuse(objection: conditions::Objection, heard_by: Instant) -> Step {
    if objection.is_premature && Instant::now() < heard_by {
        tokio::time::sleep(RECHECK_AFTER).await;
        return Step::Again;
    }
    Step::Refused(objection.rejection)
}

/// Whether a member's removal has begun, even if it is still in Raft's membership.
pub(super) fn retired(state: &State, id: MemberId) -> bool {
    state.get(&Key::member(id)).is_some_and(|record| {
        matches!(&record.value, Record::Member(member) if member.state == MemberState::Removed)
    })
}

fn unknown_member(id: MemberId) -> Rejection {
    Rejection::new(Reason::NotFound, format!("there is no member {id}"))
}

fn exists(field: &str, rule: &str, message: String) -> Rejection {
    let (field, rule) = (field.to_owned(), rule.to_owned());
    Rejection { reason: Reason::AlreadyExists, field, rule, message }
}
