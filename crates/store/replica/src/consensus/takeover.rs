//! Moves leadership to a voter that can serve more members than the leader does.
//!
//! A voter that is cut off from the leader keeps asking for pre-votes, and is refused by those that hear the leader.
//! One of those may be connected to both. If it is connected in both directions to such a voter, and
//! to every voter that the leader may be serving, it asks the leader for a transfer.
//!
//! So a takeover cuts no voter off, with one exception: if the candidate and the voters that it
//! gains are a quorum, it takes over even if it loses fewer others. With stable links each takeover
//! serves more voters, so takeovers converge. Links may also flap, so the pause after a takeover
//! doubles each time.
//!
//! A voter whose large messages do not reach the leader asks for a transfer too (`black_hole`), with the same pauses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::MemberId;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    black_hole,
    membership::{Members, transfer_leadership},
    reachability::{Direction, reachable},
};
use quorate_platform::log;

/// The longest pause between takeovers. After twice as long without one, it starts again from the shortest.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The voters whose pre-votes this member has refused because it has a leader.
#[derive(Debug, Default)]
pub(crate) struct Leaderless {
    last_request: Mutex<BTreeMap<MemberId, Instant>>,
    requested: Notify,
}

impl Leaderless {
    pub(super) fn note(&self, candidate: MemberId) {
        self.last_request.lock().insert(candidate, Instant::now());
        self.requested.notify_one();
    }

    fn since(&self, start: Instant) -> Vec<MemberId> {
        let mut requests = self.last_request.lock();
        requests.retain(|_, at| *at >= start);
        requests.keys().copied().collect()
    }
}

/// The background task that requests leadership when this member reaches voters that are cut off
/// from the leader.
pub(crate) struct Takeover {
    pub(crate) members: Members,
    pub(crate) leaderless: Arc<Leaderless>,
}

impl Takeover {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let watching = async {
            let (mut pause, mut last) = (self.members.contact_max, Instant::now());
            loop {
                let target = self.next_target().await;
                let limit = 2 * self.members.contact_max;
                if let Err(error) =
                    transfer_leadership(&self.members, Some(target), Instant::now() + limit).await
                {
                    log::warn!(%error, "the takeover failed");
                }
                let is_calm =
                    std::mem::replace(&mut last, Instant::now()).elapsed() > 2 * PAUSE_MAX;
                pause = if is_calm { self.members.contact_max } else { pause };
                sleep(pause).await;
                pause = (2 * pause).min(PAUSE_MAX);
            }
        };
        stop.run_until_cancelled(watching).await;
    }

    /// Waits until a voter would be a better leader, and returns it.
    async fn next_target(&self) -> MemberId {
        let for_cut_off_voters = async {
            loop {
                self.leaderless.requested.notified().await;
                if let Some(cut_off) = self.lasting_gain().await {
                    log::warn!(
                        ?cut_off,
                        "taking over leadership: voters that this member reaches are cut off from the leader"
                    );
                    return self.members.me;
                }
            }
        };
        tokio::select! {
            biased;
            target = for_cut_off_voters => target,
            target = black_hole::next_target(&self.members) => target,
        }
    }

    /// Returns the voters that remain cut off from the leader, if this member should take over.
    async fn lasting_gain(&self) -> Option<Vec<MemberId>> {
        let limit = self.members.contact_max;
        let leader = self.members.contact.leader().filter(|it| *it != self.members.me)?;
        // A false alarm ends with the next heartbeat. A voter without a leader asks in each of two windows.
        sleep(limit / 4).await;
        let mut cut_off = self.next_window().await;

        // Voters notice one fault at different times, so each further window is judged too.
        let has_same_leader = || self.members.contact.leader() == Some(leader);
        while !cut_off.is_empty() && has_same_leader() {
            let probes = reachable(&self.members, |_| true, Direction::Both);
            let reached;
            (reached, cut_off) = tokio::join!(probes, self.next_window());
            if self.would_serve_more(&reached, &cut_off) {
                sleep(limit / 4 * self.rivals_ahead(leader, &cut_off)).await;
                return has_same_leader().then_some(cut_off);
            }
        }
        None
    }

    fn would_serve_more(&self, reached: &BTreeSet<u64>, cut_off: &[MemberId]) -> bool {
        let voters: Vec<u64> = self.members.raft.voter_ids().collect();
        let gained = cut_off.iter().filter(|id| reached.contains(&id.get())).count();
        let is_lost = |id: &&u64| !reached.contains(id) && !cut_off.contains(&MemberId(**id));
        let lost = voters.iter().filter(is_lost).count();

        let is_quorum = gained + 1 > voters.len() / 2;
        let may_lead = voters.contains(&self.members.me.get());
        may_lead && gained > lost && (lost == 0 || is_quorum)
    }

    /// Several voters may reach all. They take turns, since concurrent transfers split the vote.
    fn rivals_ahead(&self, leader: MemberId, cut_off: &[MemberId]) -> u32 {
        let is_rival = |id| id < self.members.me && id != leader && !cut_off.contains(&id);
        self.members.raft.voter_ids().map(|id| u32::from(is_rival(MemberId(id)))).sum()
    }

    /// Waits for longer than an election timeout, and returns the voters that requested a pre-vote
    /// in that time.
    async fn next_window(&self) -> Vec<MemberId> {
        let start = Instant::now();
        sleep(self.members.contact_max * 3 / 2).await;
        let mut asking = self.leaderless.since(start);
        asking.retain(|id| self.members.raft.voter_ids().any(|voter| voter == id.get()));
        asking
    }
}
