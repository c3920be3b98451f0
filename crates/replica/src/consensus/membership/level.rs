//! Raises the cluster's feature level (see [`quorate_core::base::level`]) once every member supports a
//! higher one.
//!
//! ```text
//! leader: asks every voter and learner what it knows --> all answered, the least is higher --> turn
//!         --> the members are still those that were asked --> Command::RaiseLevel
//! ```
//!
//! Invariants: an unreachable member holds the level back. No member is added between the
//! membership check and the command, since both need the membership lock (`turn`), and afterwards
//! only coordinators that support the level are admitted (`admission.rs`). So until all members run
//! a newer release, each can be rolled back.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{Command, Level, MemberId, Origin, Request, Revision, State};
use quorate_proto::v1;
use quorate_storage::{EncodedRequest, Membership};
use tokio_util::sync::CancellationToken;

use super::Members;
use crate::{
    consensus::{leading_term, proposer},
    transport::{Lane, Peer},
};
use quorate_platform::log;

/// How often the leader polls the members.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Poll interval while others wait for the raise: members with seeds, or a new cluster's writes.
const ASK_AWAITED_EVERY: Duration = Duration::from_millis(100);

/// The highest feature level that each member supports. `None`: it did not respond.
type Known = BTreeMap<MemberId, Option<Level>>;

/// The background task that raises the feature level while this member leads.
pub(crate) struct LevelKeeper {
    members: Members,
    has_seeds: bool,
    /// Handles to members, by id and address.
    peers: BTreeMap<(MemberId, String), Arc<dyn Peer>>,
    /// The members that held the level back, as last logged.
    held_back: String,
}

impl LevelKeeper {
    pub(crate) fn new(members: Members, has_seeds: bool) -> Self {
        Self { members, has_seeds, peers: BTreeMap::new(), held_back: String::new() }
    }

    /// Runs until the cluster reaches the highest level that this coordinator supports, or until
    /// `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let raised = async {
            while self.members.published.load().state.level() < self.members.level_known {
                let is_awaited =
                    self.has_seeds || is_before_first_raise(&self.members.published.load().state);
                tokio::time::sleep(if is_awaited { ASK_AWAITED_EVERY } else { ASK_EVERY }).await;
                if leading_term(&self.members.raft).is_some() {
                    self.reconcile().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = raised => {}
        }
    }

    /// Polls the members and raises the level, or logs which of them hold it back.
    async fn reconcile(&mut self) {
        let known = self.ask().await;
        let in_force = self.members.published.load().state.level();
        let held_back = held_back(&known, in_force);
        if held_back.is_empty() {
            let least = known.values().copied().flatten().min().unwrap_or_default();
            self.members.raise(&known, least).await;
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
        let answer = answer.ok()?.ok()?;
        (answer.cluster_id == cluster_id).then(|| Level::told(answer.level))
    }

    /// Raises the level, unless the membership has changed since the poll. A failure is retried at
    /// the next poll.
    async fn raise(&self, known: &Known, to: Level) {
        let Ok(_turn) = self.turn.acquire().await else { return };
        let Ok(Some(now)) = self.read_committed().await else { return };
        if !addresses(now.members.membership()).keys().eq(known.keys()) {
            return;
        }
        let origin = Origin::new("leader", "all members support the feature level");
        let request = Request { origin, ..Command::RaiseLevel { to }.into() };
        let request = EncodedRequest::new(&request);
        let submitted = self.proposer.submit_unchecked(request, proposer::Origin::Forwarded);
        let Ok(waiting) = submitted else { return };
        if let Ok(Ok(_)) = waiting.await {
            log::info!(feature_level = to.get(), "the cluster's feature level was raised");
        }
    }
}

/// Whether a cluster is at its initial level, and holds nothing but its initial settings.
pub(crate) fn is_before_first_raise(state: &State) -> bool {
    state.level() == Level::OLDEST && state.revision() <= Revision(1)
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
        let (old, new) = (Level::OLDEST, Level::NEWEST);
        let known = |levels: [Option<Level>; 3]| (1..).map(MemberId).zip(levels).collect::<Known>();
        assert_eq!(held_back(&known([Some(new); 3]), old), "");
        assert_eq!(
            held_back(&known([Some(new), Some(old), None]), old),
            "member 2 supports feature level 5, member 3 is unreachable"
        );
    }
}
