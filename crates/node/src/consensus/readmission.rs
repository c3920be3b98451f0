//! A member that starts again asks the others how far it had confirmed the log, before it takes part.
//!
//! ```text
//! asks every voter --> a majority has answered, itself included --> votes, follows, leads
//!                  --> one knows of more than it holds          --> stops: its data is an older copy
//! ```
//!
//! Without a majority that answers there is no leader either, unless the voters were replaced while this member was
//! down. Then it cannot know whom to ask, and goes by what the leader's heartbeat says that it had confirmed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;

use super::{
    Raft,
    confirmed::Confirmed,
    forward::check_header,
    peer::{PeerService, Serving},
};
use crate::{
    config::Member,
    transport::{Lane, Peer, Transport},
};

/// How long to wait before asking again who did not answer.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// What is needed to ask.
pub(crate) struct Readmission {
    pub(crate) me: MemberId,
    pub(crate) cluster: ClusterId,
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) confirmed: Arc<Confirmed>,
    /// Who is asked while the log names no members.
    pub(crate) initial: Vec<Member>,
    /// How long one of the others has for its answer.
    pub(crate) patience: Duration,
}

/// The voters of each configuration in force, and where everybody is.
type Voters = (Vec<BTreeSet<MemberId>>, BTreeMap<MemberId, String>);

impl Readmission {
    /// Lets this member take part: at once if it is new, else when a majority knows of nothing that it has
    /// lost.
    pub(crate) async fn admit(self, is_new: bool, peer: Arc<PeerService>, serving: Serving) {
        let raft = self.raft.clone();
        if !is_new {
            self.granted().await;
        }
        peer.serve(serving);
        raft.runtime_config().elect(true);
    }

    /// Returns when a majority knows of nothing that this member has lost.
    async fn granted(self) {
        let mut answered = BTreeSet::from([self.me]);
        let mut peers: BTreeMap<(MemberId, String), Arc<dyn Peer>> = BTreeMap::new();
        loop {
            let (voters, addresses) = self.voters();
            if is_quorum(&voters, &answered) {
                return;
            }
            let known = addresses.keys().copied().collect();
            for (id, address) in addresses {
                let made = || self.transport.peer(id, &address, Lane::Control);
                peers.entry((id, address.clone())).or_insert_with(made);
            }
            let silent = peers.iter().filter(|((id, _), _)| !answered.contains(id));
            let asked = silent.map(|((id, _), peer)| self.ask(*id, peer.as_ref()));
            let answers = futures::future::join_all(asked).await;
            answered.extend(answers.into_iter().flatten());
            if is_quorum(&voters, &answered) || self.is_granted_by_leader(&voters, &known) {
                return;
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    /// Whether a leader of other members than the `known` ones has sent a heartbeat, and knows of nothing that is lost.
    fn is_granted_by_leader(
        &self,
        voters: &[BTreeSet<MemberId>],
        known: &BTreeSet<MemberId>,
    ) -> bool {
        let Some(v1::AppendRequest { header, confirmed, .. }) =
            self.confirmed.refused_heartbeat.lock().take()
        else {
            return false;
        };
        let leader = MemberId(header.map_or(0, |it| it.from));
        let listed: BTreeSet<_> =
            confirmed.iter().map(|it| MemberId(it.member_id)).chain([self.me]).collect();
        let has_changed = !listed.is_subset(known) || !is_quorum(voters, &listed);
        let own = confirmed.iter().find(|it| it.member_id == self.me.get()).and_then(|it| it.last);
        check_header(header, self.cluster, self.me).is_ok()
            && listed.contains(&leader)
            && has_changed
            && own.is_none_or(|last| self.confirmed.check(last, leader, None).is_ok())
    }

    fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let addresses: BTreeMap<_, _> =
            members.nodes().map(|(id, node)| (MemberId(*id), node.peer.clone())).collect();
        if addresses.is_empty() {
            let initial = self.initial.iter().map(|member| (member.id, member.peer.clone()));
            let initial: BTreeMap<_, _> = initial.collect();
            return (vec![initial.keys().copied().collect()], initial);
        }
        let ids = |set: &BTreeSet<u64>| set.iter().copied().map(MemberId).collect();
        (members.get_joint_config().iter().map(ids).collect(), addresses)
    }

    /// Asks one member. None: it does not answer, or knows of something that is lost here.
    async fn ask(&self, id: MemberId, peer: &dyn Peer) -> Option<MemberId> {
        let (from, to, cluster_id) = (self.me.get(), id.get(), self.cluster.get());
        let request = v1::IdentifyRequest { from, to, cluster_id, ..Default::default() };
        let answer =
            tokio::time::timeout(self.patience, peer.identify(request)).await.ok()?.ok()?;
        if answer.cluster_id != cluster_id {
            return None;
        }
        match answer.sender_confirmed {
            Some(confirmed) => self.confirmed.check(confirmed, id, None).ok().map(|()| id),
            None => Some(id),
        }
    }
}

/// Whether these are a majority of each configuration. Without voters there is nobody to ask.
fn is_quorum(voters: &[BTreeSet<MemberId>], answered: &BTreeSet<MemberId>) -> bool {
    let majority = |ids: &BTreeSet<MemberId>| 2 * ids.intersection(answered).count() > ids.len();
    voters.iter().all(|ids| ids.is_empty() || majority(ids))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_each_configuration_has_to_answer() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        assert!(is_quorum(&[ids(&[1])], &ids(&[1])), "a lone voter asks nobody");
        assert!(!is_quorum(&[ids(&[1, 2, 3])], &ids(&[1])));
        assert!(is_quorum(&[ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(!is_quorum(&[ids(&[1, 2]), ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(is_quorum(&[ids(&[])], &ids(&[4])));
    }
}
