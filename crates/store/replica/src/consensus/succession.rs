//! Fast failover: replaces a failed leader without waiting for its lease to expire.
//!
//! ```text
//! its stream of appends ends ---+
//! it was silent for a while ----+--> asked whether it leads --> no, or no answer in time
//!                                                                         |
//!                                                                         v
//! somebody leads <-- asks for votes, in turns with the others <-- its lease no longer counts here
//! ```
//!
//! openraft grants no vote while it considers the last leader's lease valid. Safety does not depend
//! on that lease: a read confirms leadership with a quorum, and a new leader restarts all session
//! timers. So a follower may end the lease early. If this module elects no leader, openraft's own
//! election timeout is the fallback.
//!
//! openraft never renews a lease that was ended, for the rest of the term. So votes are also checked against a lease of
//! our own, which the leader's next message renews: see [`refusal`].
//!
//! Voters ask for pre-votes in the order of their ids. With distant members or slow disks, their campaigns overlap all the
//! same. So a voter that grants a pre-vote to a lower id, or casts a vote, gives that election time to end.
//! If two voters become candidates at the same moment anyway, they see the split vote in each other's responses, and start over.
//!
//! Invariant: a leader that a majority hears is not deposed. Those voters reject the pre-vote, so
//! no term is incremented.

use std::{sync::Arc, time::Duration};

use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{TransferLeaderRequest, VoteRequest, VoteResponse},
};
use quorate_core::MemberId;
use quorate_proto::v1::{self, read_index_response::Result as ReadAnswer};
use quorate_storage::{TypeConfig, Vote};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{Raft, contact::LeaderLiveness, membership::Members, step_down::NOBODY, tally::Tally};
use crate::transport::Lane;
use quorate_platform::log;

/// The head start of each voter over the next one.
const TURN: Duration = Duration::from_millis(25);

/// Time within which a healthy leader resumes on a new stream after ending one.
const NEXT_STREAM_MAX: Duration = Duration::from_millis(4);

/// Returns the rejection of a vote or pre-vote request while this follower hears its leader.
/// `None`: openraft decides.
pub(super) fn refusal(
    raft: &Raft,
    heard: &LeaderLiveness,
    request: &VoteRequest<TypeConfig>,
) -> Option<VoteResponse<TypeConfig>> {
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let follows = metrics.current_leader.is_some_and(|leader| leader != *raft.node_id());
    let refuses = follows && request.leadership_transfer_from.is_none() && heard.holds_lease(lease);
    refuses.then(|| VoteResponse::new(metrics.vote, None, false))
}

/// Ends openraft's lease of the leader with this vote, on this member only. `None`: consensus has stopped.
pub(super) async fn end_lease(raft: &Raft, leader: Vote) -> Option<()> {
    // A transfer to another member does nothing else.
    let transfer = TransferLeaderRequest::new(leader, leader.leader_id.voted_for, None);
    raft.handle_transfer_leader(transfer).await.ok().map(drop)
}

/// The follower's failure detector for its leader.
pub(crate) struct Succession {
    pub(crate) members: Members,
    pub(crate) heard: Arc<LeaderLiveness>,
    /// Time without a message after which the leader counts as failed. It is probed after half of
    /// that.
    pub(crate) silence_max: Duration,
}

/// A leader, as a follower knows it.
#[derive(Debug, Clone)]
struct Followed {
    id: MemberId,
    address: String,
    vote: Vote,
}

impl Succession {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.keep() => {}
        }
    }

    /// Replaces each failed leader. Returns when consensus has stopped.
    async fn keep(&self) {
        while let Some(lost) = self.lost().await {
            log::info!(leader = %lost.id, "the leader does not respond; asking for votes");
            if self.replace(&lost).await.is_none() {
                return;
            }
        }
    }

    /// Waits until the followed leader appears to have failed or lost leadership. `None`: consensus
    /// has stopped.
    async fn lost(&self) -> Option<Followed> {
        let mut roles = self.members.raft.roles();
        let call_timeout = self.silence_max / 2;
        let mut answered_at = Instant::now();
        loop {
            let leads = self.members.raft.is_leader();
            let heard_at = || self.heard.last().map_or(answered_at, |at| at.max(answered_at));
            let (followed, is_in_doubt) = tokio::select! {
                biased;
                is_running = roles.next() => {
                    is_running.then_some(())?;
                    if leads {
                        answered_at = Instant::now();
                    }
                    continue;
                }
                () = self.heard.doubted() => match self.followed() {
                    None => continue,
                    followed => return followed,
                },
                () = self.heard.stream_ended() => (self.followed(), self.is_silent_for(NEXT_STREAM_MAX).await),
                () = sleep_until(heard_at() + call_timeout), if !leads => {
                    (self.followed(), heard_at().elapsed() >= call_timeout)
                }
            };
            if is_in_doubt {
                let asked_at = Instant::now();
                if let Some(followed) = followed
                    && !self.leads(&followed, call_timeout).await
                {
                    return Some(followed);
                }
                answered_at = asked_at;
            }
        }
    }

    /// Waits for `limit`, and returns whether no leader was heard in that time.
    async fn is_silent_for(&self, limit: Duration) -> bool {
        let began = Instant::now();
        sleep_until(began + limit).await;
        self.heard.last().is_none_or(|at| at <= began)
    }

    /// Returns the current leader, if this coordinator is a voter that follows and has heard a
    /// leader.
    fn followed(&self) -> Option<Followed> {
        let raft = &self.members.raft;
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader.filter(|leader| *leader != *raft.node_id())?;
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == *raft.node_id());
        let address = &metrics.membership_config.membership().get_node(&leader)?.peer;
        (is_voter && self.heard.last().is_some()).then(|| Followed {
            id: MemberId(leader),
            address: address.clone(),
            vote: metrics.vote,
        })
    }

    /// Whether the leader confirms its leadership with a quorum within `limit`. If it is too busy
    /// to respond, any message from it in the meantime suffices.
    async fn leads(&self, leader: &Followed, limit: Duration) -> bool {
        let (from, cluster_id) = (self.members.me.get(), self.members.cluster.get());
        let header = v1::PeerHeader { cluster_id, from, to: leader.id.get() };
        let peer = self.members.transport.peer(leader.id, &leader.address, Lane::Control);
        let asked = peer.read_index(v1::ReadIndexRequest { header: Some(header) });
        let asked_at = Instant::now();
        match timeout(limit, asked).await {
            Ok(answer) => answer.is_ok_and(|it| matches!(it.result, Some(ReadAnswer::Index(_)))),
            Err(_) => self.heard.last().is_some_and(|at| at > asked_at),
        }
    }

    /// Campaigns until there is a leader. `None`: consensus has stopped.
    async fn replace(&self, lost: &Followed) -> Option<()> {
        let raft = &self.members.raft;
        let lost_at = Instant::now();
        self.heard.drop_lease();
        end_lease(raft, lost.vote).await?;

        let mut server = raft.server_metrics();
        while !self.is_settled(lost, lost_at) {
            let vote = server.borrow_watched().vote;
            tokio::select! {
                biased;
                changed = server.wait_until(|now| now.vote != vote) => drop(changed.ok()?),
                ended = self.campaign(lost, lost_at, vote) => ended?,
            }
        }
        Some(())
    }

    /// Waits for this voter's turn, and then asks for pre-votes. Starts again whenever its `vote` changes.
    async fn campaign(&self, lost: &Followed, lost_at: Instant, vote: Vote) -> Option<()> {
        let before = self.voters_before(lost.id);
        let raft = &self.members.raft;

        // An election is in progress, and the next term would void it.
        if vote != lost.vote && vote.leader_id.voted_for != NOBODY {
            let election = Duration::from_millis(raft.config().election_timeout_min);
            drop(timeout(election, self.split_vote(vote, lost.id)).await);
        }

        // The other voters also need a moment to detect the failure.
        sleep(TURN * before + TURN / 5).await;
        let mut pause = TURN;
        while !self.is_settled(lost, lost_at) {
            // The metrics show a vote only after its fsync. A trigger that queued behind that would start another term.
            let has_voted =
                raft.with_raft_state(move |state| *state.vote_ref() != vote).await.ok()?;
            if !has_voted && !self.heard.is_yielding() && !self.awaits_successor(lost, lost_at) {
                raft.trigger().elect(true).await.ok()?;
                pause = (2 * pause).min(self.silence_max);
            }
            sleep(pause * (before + 1)).await;
        }
        Some(())
    }

    /// Waits until the responses to this member's campaign show that nobody can win the term of `vote` without `lost`.
    async fn split_vote(&self, vote: Vote, lost: MemberId) {
        let config = self.members.raft.server_metrics().borrow_watched().membership_config.clone();
        let voter_sets = config.membership().get_joint_config();
        let mut tally = self.heard.tally.subscribe();
        let is_split = |tally: &Tally| tally.is_split(vote.leader_id.term, voter_sets, lost.get());
        // This cannot fail, since `self` owns the sender.
        drop(tally.wait_for(is_split).await);
    }

    /// Whether `lost` transferred leadership, and its successor may still be heard in time. A
    /// pre-vote that is granted before then would depose the successor.
    fn awaits_successor(&self, lost: &Followed, lost_at: Instant) -> bool {
        self.heard.has_successor(lost.vote.leader_id.term) && lost_at.elapsed() < self.silence_max
    }

    /// Returns how many of the other voters campaign before this one.
    fn voters_before(&self, lost: MemberId) -> u32 {
        let voters = self.members.raft.voter_ids().filter(|voter| *voter != lost.get());
        voters.map(|voter| u32::from(voter < self.members.me.get())).sum()
    }

    /// Whether there is a new leader, or the one that was lost is heard again.
    fn is_settled(&self, lost: &Followed, lost_at: Instant) -> bool {
        let metrics = self.members.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let is_new = metrics.current_leader.is_some() && metrics.vote != lost.vote;
        is_new || self.heard.last().is_some_and(|at| at > lost_at)
    }
}
