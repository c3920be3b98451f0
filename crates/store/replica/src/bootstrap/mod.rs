//! Bootstrap: forms a cluster exactly once.
//!
//! ```text
//! every initial member        the one with the lowest id
//! --------------------        --------------------------
//! no record: ask all peers    all peers answered, none has a record: draw an id, record it
//! asked to record: record     ask every peer to record it, until all have
//! record: start               initialise, start
//! ```
//!
//! Invariants: the cluster is initialised only after every initial member has durably recorded its
//! id. A member without a record that finds a peer with one does not participate: its data was
//! lost, and perhaps a vote with it. So wiped disks never form a second cluster, however many there
//! are. A coordinator that is not an initial member never forms a cluster; it joins one
//! (`admission`).

mod admission;
pub(crate) mod former_clusters;
pub(crate) mod lineage;
mod local_identity;
mod old_peers;
pub(crate) mod rivalry;

use std::{sync::Arc, time::Duration};

use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use quorate_storage::{NodeIdentity, Storage};

pub(crate) use admission::JoinClient;
pub(crate) use local_identity::{LocalIdentity, fnv1a, members_hash};
pub(crate) use old_peers::OldPeers;

use crate::{
    config::Member,
    transport::{Lane, Peer, PeerError, Transport},
};
use quorate_platform::log;

/// Delay before the peers are queried again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often a waiting member logs what it waits for.
const SAY_AGAIN: Duration = Duration::from_secs(5);

/// Why a coordinator cannot form or join a cluster, or must leave it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// This initial member has no record of a cluster that a peer belongs to: its data was lost or
    /// wiped.
    #[error(
        "member {me} has no record of cluster {cluster}, but member {peer} belongs to that cluster \
         and knows this member: its data was lost or wiped. It must not vote under this id again. \
         Run `quorate member rejoin --config FILE` to bring it back as a new member"
    )]
    Wiped {
        /// This member.
        me: MemberId,
        /// The peer's cluster.
        cluster: ClusterId,
        /// The peer that has a record.
        peer: MemberId,
    },
    /// This member joined earlier, and its data has since been lost or wiped.
    #[error(
        "member {me} has an empty data directory, but {message}: its data was lost or wiped. It \
         must not participate under this id again. Run `quorate member rejoin --config FILE` to \
         bring it back as a new member"
    )]
    Lost {
        /// This member.
        me: MemberId,
        /// The cluster's reason for the refusal.
        message: String,
    },
    /// This member's log lacks entries that it had acknowledged.
    #[error(
        "member {me} has lost data: {message}. Its data directory was restored from an older \
         copy, or its disk lost writes. Acknowledged writes could be lost if it participated \
         again under this id. Run `quorate member rejoin --config FILE` to bring it back as a new \
         member"
    )]
    OlderCopy {
        /// This member.
        me: MemberId,
        /// The evidence for the loss.
        message: String,
    },
    /// This member was removed from the cluster.
    #[error(
        "member {me} was removed from its cluster and must not participate again: {message}. To \
         use this machine again, run `quorate member rejoin --config FILE`"
    )]
    Removed {
        /// This member.
        me: MemberId,
        /// How the removal became known.
        message: String,
    },
    /// This member's cluster was recovered or restored without it.
    #[error(
        "member {me} must not participate again: {message}. Its data may hold writes that the new \
         cluster lacks, so keep a copy. To join the new cluster, empty the data directory and start \
         again; with node.id, run `quorate member rejoin --config FILE` instead"
    )]
    #[non_exhaustive]
    Replaced {
        /// This member.
        me: MemberId,
        /// Which cluster replaced its own, and where.
        message: String,
    },
    /// This member's cluster was restored or recovered, but the former one, or another that was
    /// made from it, still serves.
    #[error(
        "member {me} must not serve: {message}. Its data is unchanged. To join that cluster, empty \
         the data directory and start again; with node.id, run `quorate member rejoin --config \
         FILE` instead. To replace that cluster with this data, run `quorate recover --config \
         FILE --force`"
    )]
    #[non_exhaustive]
    Contested {
        /// This member.
        me: MemberId,
        /// Which cluster serves, and where.
        message: String,
    },
    /// This member founded a cluster alone, and one of its seeds belongs to another.
    #[error(
        "this coordinator is the only member of cluster {own}, but its seed {seed} was found in \
         cluster {other}, and only one of them may serve. Copies that first run without seeds each \
         found a cluster, and clusters never merge. Its data is unchanged. To join cluster {other}, \
         back up and empty this data directory. To keep this data instead, stop the other copies, \
         back up and empty their data directories, and start them before this one"
    )]
    #[non_exhaustive]
    Separate {
        /// This member's cluster.
        own: ClusterId,
        /// The cluster that takes precedence.
        other: ClusterId,
        /// The seed at which that was found.
        seed: String,
    },
    /// The cluster that responded is not the one this member is configured for, or requires a
    /// higher feature level.
    #[error("member {me} cannot join the cluster at {at}: {message}")]
    OtherCluster {
        /// This member.
        me: MemberId,
        /// The peer address that was contacted.
        at: String,
        /// The cluster's reason for the refusal.
        message: String,
    },
    /// A peer belongs to another cluster, was started with other initial members, or runs too old a release.
    #[error("member {me} cannot form a cluster with member {peer}: {reason}")]
    Mismatch {
        /// This member.
        me: MemberId,
        /// The peer.
        peer: MemberId,
        /// How their clusters or configurations differ.
        reason: String,
    },
    /// The data directory belongs to another member or cluster.
    #[error("the data directory belongs to {found}, but the configuration is for {wanted}")]
    Foreign {
        /// The identity stored in the data directory.
        found: String,
        /// The identity in the configuration.
        wanted: String,
    },
    /// The cluster id could not be written to disk.
    #[error("cannot record the cluster id: {0}")]
    Record(#[from] std::io::Error),
}

impl BootstrapError {
    /// The prefix of a removal record's message if the whole cluster was replaced.
    const REPLACED: &str = "its cluster was replaced";
    /// The prefix of a removal record's message if a new cluster gave way to a live one.
    const CONTESTED: &str = "another cluster serves";

    /// The error for a member of a new cluster that found a live one at an address.
    pub(crate) fn contested(me: MemberId, live: ClusterId, address: &str) -> Self {
        let message = format!(
            "{} at {address}: this member's data was restored or recovered, but cluster {live} \
             has a quorum",
            Self::CONTESTED
        );
        Self::Contested { me, message }
    }

    /// The error for a member that found the successor of its cluster at an address.
    pub(crate) fn replaced(me: MemberId, successor: ClusterId, address: &str) -> Self {
        let message = format!(
            "{} by cluster {successor}, which was recovered or restored at {address}",
            Self::REPLACED
        );
        Self::Replaced { me, message }
    }

    /// The error that a removal record stands for.
    pub(crate) fn recorded(me: MemberId, message: String) -> Self {
        if message.starts_with(Self::REPLACED) {
            return Self::Replaced { me, message };
        }
        if message.starts_with(Self::CONTESTED) {
            return Self::Contested { me, message };
        }
        Self::Removed { me, message }
    }
}

/// The result of bootstrap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Joined {
    /// The persisted identity.
    pub(crate) identity: NodeIdentity,
    /// Whether this member is the one to initialise the cluster now.
    pub(crate) initialise: bool,
    /// Whether this member must still ask to be admitted.
    pub(crate) enter: bool,
}

/// Forms or joins the cluster. Waits for peers as long as it takes.
pub(crate) async fn join(
    local_identity: &LocalIdentity,
    storage: &Storage,
    transport: &Arc<dyn Transport>,
    join_client: &JoinClient,
) -> Result<Joined, BootstrapError> {
    if let Some(message) = storage.removal() {
        return Err(BootstrapError::recorded(local_identity.me(), message));
    }
    if !local_identity.join_addresses().is_empty() {
        let identity = match storage.identity() {
            Some(identity) => local_identity.check(identity)?,
            None => join_client.record().await?,
        };
        return Ok(Joined { identity, initialise: false, enter: !storage.has_data() });
    }
    let peers = Peers::new(local_identity, transport);
    let identity = match storage.identity() {
        Some(identity) => local_identity.check(identity)?,
        None if local_identity.proposes() => {
            peers.wait_until_all_are_new().await?;
            local_identity.record_own()?
        }
        None => peers.wait_for_proposal().await?,
    };
    if storage.has_data() || identity.initialized || !local_identity.proposes() {
        return Ok(Joined { identity, initialise: false, enter: false });
    }
    peers.prepare_all(&identity).await?;
    Ok(Joined { identity, initialise: true, enter: false })
}

/// The other initial members.
struct Peers<'a> {
    local_identity: &'a LocalIdentity,
    handles: Vec<(MemberId, Arc<dyn Peer>)>,
}

impl<'a> Peers<'a> {
    fn new(local_identity: &'a LocalIdentity, transport: &Arc<dyn Transport>) -> Self {
        let me = local_identity.me();
        let handle =
            |member: &Member| (member.id, transport.peer(member.id, &member.peer, Lane::Control));
        let others = local_identity.members().iter().filter(|member| member.id != me);
        Self { local_identity, handles: others.map(handle).collect() }
    }

    /// Asks each peer once for its identity. Fails if a response shows that this member must not
    /// participate.
    async fn ask(&self) -> Result<Vec<(MemberId, Result<(), PeerError>)>, BootstrapError> {
        let request = |id: &MemberId| v1::IdentifyRequest {
            from: self.local_identity.me().get(),
            to: id.get(),
            cluster_id: 0,
            ..v1::IdentifyRequest::default()
        };
        let asked = self
            .handles
            .iter()
            .map(|(id, peer)| async move { (*id, peer.identify(request(id)).await) });
        let mut answers = Vec::new();
        for (id, answer) in futures::future::join_all(asked).await {
            let answer = match answer {
                Ok(answer) => {
                    self.judge(id, &answer)?;
                    Ok(())
                }
                Err(error) => Err(error),
            };
            answers.push((id, answer));
        }
        Ok(answers)
    }

    fn judge(&self, peer: MemberId, answer: &v1::IdentifyResponse) -> Result<(), BootstrapError> {
        let me = self.local_identity.me();
        if answer.removed_sender {
            let message = format!("member {peer} reported it");
            return Err(BootstrapError::Removed { me, message });
        }
        self.local_identity
            .compare(&answer.cluster_name, answer.members_hash)
            .and_then(|()| self.local_identity.old_peers().note(peer, answer))
            .map_err(|reason| BootstrapError::Mismatch { me, peer, reason })?;
        // The proposer records the id before it asks others to, so for the proposer a peer's record
        // means that its own was lost. For the others, a record alone may mean that bootstrap is
        // still in progress.
        let ruled_out = answer.initialized || self.local_identity.proposes();
        if answer.cluster_id != 0 && ruled_out {
            return Err(BootstrapError::Wiped { me, cluster: ClusterId(answer.cluster_id), peer });
        }
        Ok(())
    }

    async fn wait_until_all_are_new(&self) -> Result<(), BootstrapError> {
        let mut throttle = LogThrottle::default();
        loop {
            let answers = self.ask().await?;
            let silent: Vec<_> = answers.iter().filter(|(_, answer)| answer.is_err()).collect();
            if silent.is_empty() {
                return Ok(());
            }
            throttle.waiting(self.local_identity, &silent);
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn wait_for_proposal(&self) -> Result<NodeIdentity, BootstrapError> {
        let mut recorded = self.local_identity.recorded();
        let mut throttle = LogThrottle::default();
        loop {
            let answers = match self.ask().await {
                // While a peer was asked, the proposer may have had this member record the id, and started the cluster.
                Err(BootstrapError::Wiped { .. }) if recorded.borrow().is_some() => Vec::new(),
                answers => answers?,
            };
            let silent: Vec<_> = answers.iter().filter(|(_, answer)| answer.is_err()).collect();
            throttle.waiting(self.local_identity, &silent);
            let proposal = recorded.wait_for(Option::is_some);
            if let Ok(Ok(identity)) = tokio::time::timeout(ASK_AGAIN, proposal).await
                && let Some(identity) = identity.clone()
            {
                return Ok(identity);
            }
        }
    }

    async fn prepare_all(&self, identity: &NodeIdentity) -> Result<(), BootstrapError> {
        let me = self.local_identity.me();
        for (peer, handle) in &self.handles {
            let peer = *peer;
            let mut throttle = LogThrottle::default();
            loop {
                let request = v1::PrepareRequest {
                    from: me.get(),
                    to: peer.get(),
                    cluster_id: identity.cluster_id.get(),
                    cluster_name: identity.cluster_name.clone(),
                    members_hash: identity.members_hash,
                };
                match handle.prepare(request).await {
                    Ok(answer) if answer.recorded => break,
                    Ok(answer) => {
                        let reason = answer.message;
                        return Err(BootstrapError::Mismatch { me, peer, reason });
                    }
                    Err(error) => throttle.waiting(self.local_identity, &[&(peer, Err(error))]),
                }
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
        Ok(())
    }
}

/// Names the unreachable members, as in `member 2 at 10.0.0.2:7204 and member 3 at 10.0.0.3:7204`,
/// or the proposer if all respond.
fn awaited(
    local_identity: &LocalIdentity,
    silent: &[&(MemberId, Result<(), PeerError>)],
) -> String {
    let is_silent = |member: &&Member| silent.iter().any(|(id, _)| *id == member.id);
    let (members, proposer) =
        (local_identity.members(), local_identity.members().iter().min_by_key(|it| it.id));
    let mut awaited: Vec<&Member> = members.iter().filter(is_silent).collect();
    if awaited.is_empty() {
        awaited.extend(proposer);
    }
    let named = awaited.iter().map(|member| format!("member {} at {}", member.id, member.peer));
    named.collect::<Vec<_>>().join(" and ")
}

/// Throttles the log messages about unreachable peers.
#[derive(Default)]
struct LogThrottle(Option<tokio::time::Instant>);

impl LogThrottle {
    fn waiting(
        &mut self,
        local_identity: &LocalIdentity,
        silent: &[&(MemberId, Result<(), PeerError>)],
    ) {
        let me = local_identity.me();
        local_identity.wait_for(awaited(local_identity, silent));
        if self.0.is_some_and(|at| at.elapsed() < SAY_AGAIN) {
            return;
        }
        self.0 = Some(tokio::time::Instant::now());
        for (peer, answer) in silent {
            if let Err(error) = answer {
                log::info!(member = %me, %peer, %error, "waiting for a peer to form the cluster");
            }
        }
    }
}
