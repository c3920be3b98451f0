//! Raises the cluster's feature level (see [`quorate_core::base::level`]).
//!
//! A leader whose state is below the lowest served level raises it before anything else (see `level_gate`). It needs
//! nobody's consent, since members that do not support that level are refused. Later levels need every member:
//!
//! ```text
//! leader: asks every voter and learner what it knows --> all answered, the least is higher --> turn
//!         --> the members are still those that were asked --> Command::RaiseLevel
//! ```
//!
//! Invariants of later levels: an unreachable member holds the level back. No member is added between the
//! membership check and the command, since both need the membership lock (`turn`), and afterwards
//! only coordinators that support the level are admitted (`admission.rs`). So until all members run
//! a newer release, each can be rolled back.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::{async_runtime::watch::WatchReceiver, impls::ProgressResponder};
use quorate_core::{Command, Level, MemberId, Origin, Request, Revision, Term};
use quorate_proto::v1;
use quorate_storage::{EncodedRequest, Membership, Proposal};
use tokio_util::sync::CancellationToken;

use super::Members;
use crate::{
    clock::{Clock as _, LeaderClock},
    config::InitialSettings,
    consensus::{leading_term, proposer, while_leader},
    transport::{Lane, Peer},
};
use quorate_platform::log;

/// How often the leader polls the members.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The highest feature level that each member supports. `None`: it did not respond.
type Known = BTreeMap<MemberId, Option<Level>>;

/// The background task that raises the feature level while this member leads.
pub(crate) struct LevelKeeper {
    members: Members,
    clock: Arc<LeaderClock>,
    /// The settings in this member's file, which a new default must not replace.
    configured: InitialSettings,
    /// Handles to members, by id and address.
    peers: BTreeMap<(MemberId, String), Arc<dyn Peer>>,
    /// The members that held the level back, as last logged.
    held_back: String,
}

impl LevelKeeper {
    pub(crate) fn new(
        members: Members,
        clock: Arc<LeaderClock>,
        configured: InitialSettings,
    ) -> Self {
        Self { members, clock, configured, peers: BTreeMap::new(), held_back: String::new() }
    }

    /// Runs until the cluster reaches the highest level that this coordinator supports and no member is refused, or until
    /// `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut first =
            Self::new(self.members.clone(), self.clock.clone(), self.configured.clone());
        stop.run_until_cancelled(futures::future::join(first.open_gate(), self.poll())).await;
    }

    /// Proposes the first raise in each term that this member leads, until one is applied.
    async fn open_gate(&mut self) {
        let mut roles = self.members.raft.roles();
        let mut applied = self.members.published.subscribe();
        while !self.members.gate.is_open() {
            if let Some(term) = self.settled_term() {
                self.raise_first(term).await;
            }
            // A failed attempt means that the role has changed.
            tokio::select! {
                biased;
                is_running = roles.next() => if !is_running { return },
                _ = applied.changed() => {}
            }
        }
    }

    /// The term in which this member leads, once it has applied all entries of earlier leaders, which may hold a raise.
    fn settled_term(&self) -> Option<Term> {
        leading_term(&self.members.raft).filter(|term| self.members.published.load().term == *term)
    }

    /// Appends the first raise to the log, past the lanes that wait for it, and waits for its outcome.
    async fn raise_first(&mut self, term: Term) {
        let mut to = self.members.gate.level_min();
        // The founders of a new cluster have just responded, so it can begin at the level that they all support. No
        // lock is needed: the membership cannot change while the gate is closed.
        if self.members.published.load().state.revision() == Revision(0) {
            let known = self.ask().await;
            to = to.max(known.into_values().min().flatten().unwrap_or_default());
        }
        proposer::clock_started(&self.members.raft, &self.clock).await;
        if self.settled_term() != Some(term) || self.members.gate.is_open() {
            return;
        }

        let request = raise_request(to, "no lower feature level is served");
        let proposal = Proposal::join(self.clock.unix_ms(), &[request]);
        let (responder, outcome) = ProgressResponder::complete_only();
        if self.members.raft.write(proposal).responder(responder).await.is_ok()
            && let Some(Ok(Ok(_))) =
                while_leader(&self.members.raft, self.members.me, outcome).await
        {
            log::info!(feature_level = to.get(), "the cluster's feature level was raised");
        }
    }

    /// Polls the members: as the leader for a later level, and otherwise to learn which of them are too old.
    async fn poll(&mut self) {
        let members = self.members.clone();
        let has_old_peers = || members.old_peers.refusal().is_some();
        while members.published.load().state.level() < members.level_known || has_old_peers() {
            tokio::time::sleep(ASK_EVERY).await;
            if members.gate.is_open() && leading_term(&members.raft).is_some() {
                self.reconcile().await;
            } else if !members.gate.is_open() || has_old_peers() {
                self.ask().await;
            }
        }
    }

    /// Polls the members and raises the level, or logs which of them hold it back.
    async fn reconcile(&mut self) {
        let known = self.ask().await;
        let in_force = self.members.published.load().state.level();
        if in_force >= self.members.level_known {
            return;
        }

        let held_back = held_back(&known, in_force);
        if held_back.is_empty() {
            let least = known.values().copied().flatten().min().unwrap_or_default();
            self.members.raise(&known, least, &self.configured).await;
        } else if held_back != self.held_back {
            log::info!(
                feature_level = in_force.get(),
                held_back,
                "the feature level was not raised"
            );
        }
        self.held_back = held_back;
    }

    /// Queries the feature level that each voter and learner supports.
    async fn ask(&mut self) -> Known {
        let metrics = self.members.raft.metrics();
        let members = addresses(metrics.borrow_watched().membership_config.membership());
        self.members.old_peers.retain(|id| members.contains_key(&id));
        let mut before = std::mem::take(&mut self.peers);
        for (id, address) in members {
            let key = (id, address);
            let made = || self.members.transport.peer(id, &key.1, Lane::Control);
            let peer = before.remove(&key).unwrap_or_else(made);
            self.peers.insert(key, peer);
        }
        let members = &self.members;
        let asked = self.peers.iter().map(|((id, _), peer)| async move {
            let own = (*id == members.me).then_some(members.level_known);
            (*id, if own.is_some() { own } else { members.ask_level(*id, peer.as_ref()).await })
        });
        futures::future::join_all(asked).await.into_iter().collect()
    }
}

impl Members {
    async fn ask_level(&self, id: MemberId, peer: &dyn Peer) -> Option<Level> {
        let cluster_id = self.cluster.get();
        let (from, to) = (self.me.get(), id.get());
        let request = v1::IdentifyRequest { from, to, cluster_id, ..Default::default() };
        let answer = tokio::time::timeout(self.contact_max, peer.identify(request)).await;
        let answer = answer.ok()?.ok().filter(|answer| answer.cluster_id == cluster_id)?;
        // A refusal is logged, and the level that causes it holds a raise back.
        drop(self.old_peers.note(id, &answer));
        Some(Level::told(answer.level))
    }

    /// Raises the level, unless the membership has changed since the poll. A failure is retried at
    /// the next poll.
    async fn raise(&self, known: &Known, to: Level, configured: &InitialSettings) {
        let Ok(_turn) = self.turn.acquire().await else { return };
        let Ok(Some(now)) = self.read_committed().await else { return };
        if !addresses(now.members.membership()).keys().eq(known.keys()) {
            return;
        }

        if let Some(command) = configured.command_before_raise(&now.view.state, to) {
            let origin = Origin::new("configuration", "kept, since the default changes");
            let request = EncodedRequest::new(&Request { origin, ..command.into() });
            let Ok(waiting) = self.proposer.submit(request, proposer::Origin::Forwarded) else {
                return;
            };
            let Ok(Ok(_)) = waiting.await else { return };
        }

        let request = raise_request(to, "all members support the feature level");
        let submitted = self.proposer.submit_unchecked(request, proposer::Origin::Forwarded);
        let Ok(waiting) = submitted else { return };
        if let Ok(Ok(_)) = waiting.await {
            log::info!(feature_level = to.get(), "the cluster's feature level was raised");
        }
    }
}

fn raise_request(to: Level, reason: &str) -> EncodedRequest {
    let origin = Origin::new("leader", reason);
    EncodedRequest::new(&Request { origin, ..Command::RaiseLevel { to }.into() })
}

/// The voters and learners, with their peer addresses.
fn addresses(members: &Membership) -> BTreeMap<MemberId, String> {
    members.nodes().map(|(id, node)| (MemberId(*id), node.peer.clone())).collect()
}

/// Describes the members that support nothing above `in_force` or are unreachable. Empty if there
/// are none.
fn held_back(known: &Known, in_force: Level) -> String {
    let reasons = known.iter().filter_map(|(id, level)| match level {
        Some(level) if *level > in_force => None,
        Some(level) => Some(format!("member {id} supports feature level {level}")),
        None => Some(format!("member {id} is unreachable")),
    });
    reasons.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_is_silent_or_old_holds_the_level_back() {
        let (old, new) = (Level::SERVED_MIN, Level::NEWEST);
        let known = |levels: [Option<Level>; 3]| (1..).map(MemberId).zip(levels).collect::<Known>();
        assert_eq!(held_back(&known([Some(new); 3]), old), "");
        assert_eq!(
            held_back(&known([Some(new), Some(old), None]), old),
            "member 2 supports feature level 12, member 3 is unreachable"
        );
    }
}
