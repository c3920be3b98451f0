//! Checks that a follower can connect to the leader that it hears.
//!
//! Heartbeats arrive on the leader's connections, but a follower serves its clients over
//! connections of its own. If those fail, for example at a firewall, the follower stops counting
//! the leader as heard, so it is not ready.
//!
//! A voter that reaches a quorum without that leader also rejects its requests, and votes for those that it reaches. A
//! leader that most voters cannot reach thus loses its quorum and steps down (`step_down`).
//!
//! Any other voter keeps supporting the leader: one that serves only its own clients is better than none, and no worse
//! than another that is unreachable. If the rest of the voters are a quorum, they first get a trial period to elect one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::MemberId;
use quorate_proto::v1;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    acknowledgements::is_quorum,
    contact::{LeaderLiveness, Reach},
    leader_of,
    membership::Members,
};
use crate::transport::{Lane, Peer, PeerError, PeerErrorKind};
use quorate_platform::log;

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
                self.withdraw(leader).await;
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
    async fn withdraw(&self, leader: MemberId) {
        let lease = self.members.contact_max;
        let trial_end = Instant::now() + TRIAL * lease;
        let mut reached = BTreeSet::new();
        // One round probes the leader and the others, so that a network that heals does not look like a better quorum.
        while !reached.contains(&leader.get()) {
            let reach = if self.rejects(leader, &reached, trial_end) {
                Reach::Rejected { leader, reached }
            } else {
                Reach::Unreachable { lease }
            };
            self.heard.set_reach(reach);

            sleep(RETRY_AFTER).await;
            reached = reachable(&self.members, |_| true, Direction::Outbound).await;
        }
        self.heard.set_reach(Reach::Reachable);
    }

    fn rejects(&self, leader: MemberId, reached: &BTreeSet<u64>, trial_end: Instant) -> bool {
        let stored = self.members.raft.server_metrics().borrow_watched().membership_config.clone();
        let me = self.members.me.get();
        let is_voter = stored.voter_ids().any(|voter| voter == me);
        let rest_is_quorum = is_quorum(stored.membership(), |id| id != me && id != leader.get());
        let is_trial = rest_is_quorum && Instant::now() < trial_end;
        is_voter && (is_trial || is_quorum(stored.membership(), |id| reached.contains(&id)))
    }
}

/// Which connections a probe checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// From this member to the other.
    Outbound,
    /// Also from the other to this member.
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
