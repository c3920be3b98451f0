//! Checks that a follower can connect to the leader that it hears.
//!
//! Heartbeats arrive on the leader's connections, but a follower serves its clients over
//! connections of its own. If those fail, for example at a firewall, the follower stops counting
//! the leader as heard, so it is not ready and grants votes to other candidates. A voter also
//! rejects that leader's requests. A leader that most voters cannot reach thus loses its quorum and
//! steps down (`step_down`).
//!
//! A voter that cannot reach a quorum without that leader rejects it only for a trial period, in which others may
//! elect a new one. After that, a leader that serves only its own clients is better than none.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    acknowledgements::reached_by_quorum,
    contact::{LeaderLiveness, Reach},
    leader_of,
    membership::Members,
};
use crate::{
    log,
    transport::{Lane, Peer, PeerError, PeerErrorKind},
};

/// The interval of probes while nothing fails, in contact timeouts.
const INTERVAL: u32 = 2;
/// The trial period, in contact timeouts: the other voters notice, the leader steps down, and an election ends.
const TRIAL: u32 = 4;
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Probes the leader while this member follows it.
pub(crate) struct Reachability {
    pub(crate) members: Members,
    pub(crate) heard: Arc<LeaderLiveness>,
}

impl Reachability {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.follow_leaders()).await;
    }

    /// Monitors each successive leader. Returns when consensus has stopped.
    async fn follow_leaders(&self) -> Option<()> {
        let mut leader = self.next_leader(None).await?;
        loop {
            let (id, address) = &leader;
            leader = tokio::select! {
                biased;
                next = self.next_leader(Some(&leader)) => next?,
                never = self.watch(*id, address), if *id != self.members.me => never,
            };
            self.heard.set_reach(Reach::Reachable);
        }
    }

    /// Waits for a leader other than `known`. Periods without a leader are skipped, so an
    /// unreachable one stays rejected as a candidate.
    async fn next_leader(&self, known: Option<&(MemberId, String)>) -> Option<(MemberId, String)> {
        let mut roles = self.members.raft.roles();
        while roles.next().await {
            if let Some(next) = leader_of(&self.members.raft).filter(|it| Some(it) != known) {
                return Some(next);
            }
        }
        None
    }

    async fn watch<T>(&self, leader: MemberId, address: &str) -> T {
        let (limit, peer) =
            (self.members.contact_max, &Target::new(&self.members, leader, address));
        loop {
            tokio::select! {
                biased;
                () = self.heard.call_failed() => {}
                () = self.members.ticker.every(INTERVAL * limit) => {}
            }
            if let Some(cause) = self.lasting_failure(peer).await {
                log::warn!(
                    %leader, address, cause,
                    "this member hears the leader but cannot connect to it, so it serves no writes \
                     or linearizable reads"
                );
                self.withdraw(leader, peer).await;
                log::info!(%leader, "the leader is reachable again");
            }
            sleep(limit).await;
        }
    }

    /// Returns the cause if probes keep failing although the leader is heard. `None`: a probe
    /// succeeded, or the leader's messages stopped too.
    async fn lasting_failure(&self, peer: &Target) -> Option<String> {
        let (began, limit) = (Instant::now(), self.members.contact_max);
        // On a slow link, the first probe may spend all its time on handshakes.
        let mut is_first = true;
        loop {
            let cause = peer.probe(&self.members, Direction::Outbound).await.err()?;
            if !self.heard.within(limit / 2) {
                return None;
            }
            if !std::mem::take(&mut is_first) && began.elapsed() >= limit {
                return Some(cause);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Treats the leader as unreachable or rejected, until a probe succeeds.
    async fn withdraw(&self, leader: MemberId, peer: &Target) {
        let trial_end = Instant::now() + TRIAL * self.members.contact_max;
        let deciding = async {
            loop {
                let me = self.members.me.get();
                let rejects = self.members.raft.voter_ids().any(|voter| voter == me)
                    && (Instant::now() < trial_end || self.reaches_quorum_without(leader).await);
                let reach = if rejects { Reach::Rejected(leader) } else { Reach::Unreachable };
                self.heard.set_reach(reach);
                sleep(self.members.contact_max / 2).await;
            }
        };
        let probing = async {
            while peer.probe(&self.members, Direction::Outbound).await.is_err() {
                sleep(RETRY_AFTER).await;
            }
        };
        tokio::select! {
            biased;
            () = deciding => {}
            () = probing => self.heard.set_reach(Reach::Reachable),
        }
    }

    async fn reaches_quorum_without(&self, leader: MemberId) -> bool {
        let reached = reachable(&self.members, |id| id != leader, Direction::Outbound).await;
        let stored = self.members.raft.server_metrics().borrow_watched().membership_config.clone();
        reached_by_quorum(stored.membership(), |id| reached.get(&id)).is_some()
    }
}

/// Which connections a probe checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// From this member to the other.
    Outbound,
    /// Also from the other to this member. Releases before 0.3 check only the outbound one.
    Both,
}

/// Serves a probe of both directions, which is marked by a `sender` with id 0: fails unless this
/// member can connect to the one that sent it.
pub(super) async fn probe_back(
    members: &Members,
    request: &v1::IdentifyRequest,
) -> Result<(), PeerError> {
    if request.sender.as_ref().is_none_or(|sender| sender.id != 0) {
        return Ok(());
    }
    let from = request.from;
    if reachable(members, |id| id.get() == from, Direction::Outbound).await.is_empty() {
        let message = format!("member {} cannot connect to member {from}", members.me);
        return Err(PeerError::new(PeerErrorKind::NotReady, message));
    }
    Ok(())
}

/// Returns the selected voters to which this member is connected, including itself.
pub(super) async fn reachable(
    members: &Members,
    select: impl Fn(MemberId) -> bool,
    direction: Direction,
) -> BTreeSet<u64> {
    let stored = members.raft.server_metrics().borrow_watched().membership_config.clone();
    let voters = stored.voter_ids().map(MemberId).filter(|id| select(*id));
    let addresses: Vec<_> =
        voters.filter_map(|id| Some((id, stored.get_node(&id.get())?))).collect();
    let probes = addresses.into_iter().map(|(id, address)| async move {
        let is_reached = id == members.me
            || Target::new(members, id, &address.peer).probe(members, direction).await.is_ok();
        is_reached.then_some(id.get())
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// The connections over which a follower calls another member as its leader.
struct Target {
    id: MemberId,
    control: Arc<dyn Peer>,
    forward: Arc<dyn Peer>,
}

impl Target {
    fn new(members: &Members, id: MemberId, address: &str) -> Self {
        let [control, forward] =
            [Lane::Control, Lane::Forward].map(|lane| members.transport.peer(id, address, lane));
        Self { id, control, forward }
    }

    /// Checks connectivity with a call that needs neither the disk nor a quorum.
    async fn probe(&self, members: &Members, direction: Direction) -> Result<(), String> {
        let (from, to, cluster_id) = (members.me.get(), self.id.get(), members.cluster.get());
        let sender = (direction == Direction::Both).then(v1::PeerMember::default);
        let request = v1::IdentifyRequest { from, to, cluster_id, sender, ..Default::default() };
        let limit = members.contact_max;
        // A firewall may block only new connections. A call on this lane could wait behind commands.
        let forward = timeout(limit, self.forward.connect());
        let (response, forward) =
            tokio::join!(biased; timeout(limit, self.control.identify(request)), forward);
        let response = response.map_err(|_| format!("no response within {limit:?}"))?;
        // A slow handshake is no failure yet.
        response.and(forward.unwrap_or(Ok(()))).map_err(|error| error.to_string())
    }
}
