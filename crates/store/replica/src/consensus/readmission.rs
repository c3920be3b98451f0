//! Before a restarted member participates, it asks the others how far it had acknowledged the log.
//!
//! ```text
//! asks every voter --> a majority has answered, itself included --> votes, follows, leads
//!                  --> one knows of more than it holds          --> stops: its data is an older copy
//! ```
//!
//! The voters in its own log may have been replaced or moved while it was down. So members send
//! their membership to unreachable peers ([`Notices`]), and a majority of a newer membership counts
//! as well. The wait costs no availability: without such a majority there is no leader either.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use quorate_storage::Membership;

use super::{
    Raft,
    confirmed::Confirmed,
    membership::rivals::Rivals,
    notices::Notices,
    peer::{PeerService, Serving},
    succession,
};
use crate::{
    bootstrap::OldPeers,
    config::Member,
    transport::{Lane, Peer, Transport},
};
use quorate_platform::log;

/// Delay before retrying the members that did not respond.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// How long the wait may last before it is logged. The address keeper names the unreachable members.
const LOG_AFTER: Duration = Duration::from_secs(5);

/// One membership whose responses can readmit this member.
struct Electorate {
    /// The member whose log has this membership.
    source: MemberId,
    /// The voters of each configuration in force.
    voters: Vec<BTreeSet<MemberId>>,
    addresses: BTreeMap<MemberId, String>,
}

impl Electorate {
    fn new(source: MemberId, members: &Membership) -> Self {
        let ids = |set: &BTreeSet<u64>| set.iter().copied().map(MemberId).collect();
        let voters = members.get_joint_config().iter().map(ids).collect();
        let addresses = members.nodes().map(|(id, node)| (MemberId(*id), node.peer.clone()));
        Self { source, voters, addresses: addresses.collect() }
    }

    /// Whether a quorum and the source have responded. The source may be a learner, and this member
    /// the only voter.
    fn admits(&self, answered: &BTreeSet<MemberId>) -> bool {
        answered.contains(&self.source) && is_quorum(&self.voters, answered)
    }
}

/// The startup check that this member has lost no acknowledged entries.
pub(crate) struct Readmission {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    /// A transport that follows address changes, for the members in this member's own log.
    pub(crate) transport: Arc<dyn Transport>,
    /// A transport that dials exactly the given address.
    pub(crate) direct: Arc<dyn Transport>,
    pub(crate) confirmed: Arc<Confirmed>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) rivals: Arc<Rivals>,
    pub(crate) old_peers: Arc<OldPeers>,
    /// The members to query while the log has no membership.
    pub(crate) initial: Vec<Member>,
    /// Timeout of each request.
    pub(crate) call_timeout: Duration,
}

impl Readmission {
    /// Lets this member participate: immediately if it is new, otherwise once a majority reports no
    /// entry that it has lost, and no other cluster has taken the place of its own.
    pub(crate) async fn admit(self, is_new: bool, peer: Arc<PeerService>, serving: Serving) {
        let (raft, rivals) = (self.raft.clone(), self.rivals.clone());
        if !is_new {
            let mut granted = std::pin::pin!(self.granted());
            if tokio::time::timeout(LOG_AFTER, &mut granted).await.is_err() {
                log::warn!(
                    "waiting for a quorum of the voters to confirm that this member's data is \
                     current; until then it neither votes nor follows a leader"
                );
                granted.await;
                log::info!("a quorum has confirmed that this member's data is current");
            }
            rivals.cleared().await;
        }
        // openraft assumes that the leader before the restart holds a full lease, which would delay the next election.
        let vote = raft.server_metrics().borrow_watched().vote;
        if vote.committed && vote.leader_id.voted_for != *raft.node_id() {
            succession::end_lease(&raft, vote).await;
        }
        raft.runtime_config().elect(true);
        peer.serve(serving);
    }

    /// Waits until a majority has responded without reporting an entry that this member has lost.
    async fn granted(self) {
        let mut answered = BTreeSet::from([self.me]);
        let mut peers: BTreeMap<(MemberId, String), Arc<dyn Peer>> = BTreeMap::new();
        loop {
            let electorates = self.electorates();
            let is_granted = |answered: &_| electorates.iter().any(|it| it.admits(answered));
            if is_granted(&answered) {
                return;
            }
            for Electorate { source, addresses, .. } in &electorates {
                let transport = if *source == self.me { &self.transport } else { &self.direct };
                for (id, address) in addresses {
                    let made = || transport.peer(*id, address, Lane::Control);
                    peers.entry((*id, address.clone())).or_insert_with(made);
                }
            }
            let silent = peers.iter().filter(|((id, _), _)| !answered.contains(id));
            let asked = silent.map(|((id, _), peer)| self.ask(*id, peer.as_ref()));
            let answers = futures::future::join_all(asked).await;
            answered.extend(answers.into_iter().flatten());
            if !is_granted(&answered) {
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
    }

    /// This member's own membership, then the newer ones of others.
    fn electorates(&self) -> Vec<Electorate> {
        let logged = self.raft.metrics().borrow_watched().membership_config.clone();
        let mut own = Electorate::new(self.me, logged.membership());
        if own.addresses.is_empty() {
            own.addresses = self.initial.iter().map(|it| (it.id, it.peer.clone())).collect();
            own.voters = vec![own.addresses.keys().copied().collect()];
        }
        let newer = self.notices.newer_than(&logged).into_iter();
        std::iter::once(own)
            .chain(newer.map(|(from, it)| Electorate::new(from, it.membership())))
            .collect()
    }

    /// Queries one member. `None`: it did not respond for this cluster, or its release is too old. Never returns if it
    /// reports an entry that this member has lost.
    async fn ask(&self, id: MemberId, peer: &dyn Peer) -> Option<MemberId> {
        let (from, to, cluster_id) = (self.me.get(), id.get(), self.cluster.get());
        let request = v1::IdentifyRequest { from, to, cluster_id, ..Default::default() };
        let answer =
            tokio::time::timeout(self.call_timeout, peer.identify(request)).await.ok()?.ok()?;
        if answer.cluster_id != cluster_id || self.old_peers.note(id, &answer).is_err() {
            return None;
        }
        if answer.sender_confirmed.is_some_and(|it| self.confirmed.check(it, id, None).is_err()) {
            // This member is about to stop, and a majority that knows less must not admit it meanwhile.
            std::future::pending::<()>().await;
        }
        Some(id)
    }
}

/// Whether `answered` contains a majority of each configuration. An empty configuration is always
/// satisfied.
fn is_quorum(voters: &[BTreeSet<MemberId>], answered: &BTreeSet<MemberId>) -> bool {
    let majority = |ids: &BTreeSet<MemberId>| 2 * ids.intersection(answered).count() > ids.len();
    voters.iter().all(|ids| ids.is_empty() || majority(ids))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> BTreeSet<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    #[test]
    fn a_majority_of_each_configuration_has_to_answer() {
        assert!(is_quorum(&[ids(&[1])], &ids(&[1])), "a lone voter asks nobody");
        assert!(!is_quorum(&[ids(&[1, 2, 3])], &ids(&[1])));
        assert!(is_quorum(&[ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(!is_quorum(&[ids(&[1, 2]), ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(is_quorum(&[ids(&[])], &ids(&[4])));
    }

    #[test]
    fn a_member_that_hears_it_is_the_only_voter_still_asks_who_said_so() {
        let told =
            Electorate { source: MemberId(4), voters: vec![ids(&[3])], addresses: BTreeMap::new() };
        assert!(!told.admits(&ids(&[3])));
        assert!(told.admits(&ids(&[3, 4])));
    }
}
