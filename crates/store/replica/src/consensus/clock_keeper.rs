//! Synchronizes the leader's clock with the wall clocks of the voters.
//!
//! ```text
//! becomes leader: asks the voters for the time --> a majority answered --> its clock starts there
//! now and then:   asks again --> another time, time after time --> its clock starts anew
//!                            --> the state's clock is ahead, time after time --> Command::SetClockBack
//! ```
//!
//! Invariants: a leader proposes nothing before its clock has started. A jump of one wall clock
//! never moves the leader's clock, nor do jumps of several that are corrected within [`MISMATCHES_MIN`]
//! comparisons.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::async_runtime::watch::WatchReceiver;
use quorate_core::{Command, MemberId, Origin, Request};
use quorate_proto::v1;
use quorate_storage::EncodedRequest;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{membership::Members, proposer};
use crate::{
    clock::{Clock as _, LeaderClock, agreed},
    transport::{Lane, Peer},
};
use quorate_platform::log;

/// How often a leader compares its clock with those of the others.
const COMPARE_EVERY: Duration = Duration::from_secs(10);
/// Number of consecutive comparisons that must find a clock wrong before it is adjusted.
const MISMATCHES_MIN: u32 = 3;
/// How long to wait for the remaining voters once a majority has responded.
const REST_MAX: Duration = Duration::from_millis(50);
/// Tolerated clock skew. Unsynchronized clocks drift apart by seconds.
const DIFFERENCE_MS_MAX: u64 = 5_000;

/// The background task that starts, checks and stops the leader's clock.
pub(crate) struct ClockKeeper {
    members: Members,
    clock: Arc<LeaderClock>,
    /// Handles to the other voters, by id and address.
    peers: BTreeMap<(MemberId, String), Arc<dyn Peer>>,
    /// Number of consecutive comparisons that found the leader's clock wrong.
    off: u32,
    /// Number of consecutive comparisons that found the state's clock ahead.
    ahead: u32,
}

/// Wall clock readings collected from the voters.
struct Readings {
    clocks_ms: Vec<u64>,
    /// Size of a majority of the voters.
    majority: usize,
}

impl ClockKeeper {
    pub(crate) fn new(members: Members, clock: Arc<LeaderClock>) -> Self {
        Self { members, clock, peers: BTreeMap::new(), off: 0, ahead: 0 }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.keep() => {}
        }
    }

    async fn keep(&mut self) {
        let mut roles = self.members.raft.roles();
        let mut leads = false;
        let mut compare_at = Instant::now();
        loop {
            let leads_now = self.members.raft.is_leader();
            if leads_now && !leads {
                self.start().await;
                compare_at = Instant::now() + COMPARE_EVERY;
            } else if !leads_now && leads {
                self.clock.stop();
            }
            leads = leads_now;
            tokio::select! {
                biased;
                is_running = roles.next() => if !is_running { return },
                () = sleep_until(compare_at), if leads => {
                    self.compare().await;
                    compare_at = Instant::now() + COMPARE_EVERY;
                }
            }
        }
    }

    /// Starts the clock of a new leader.
    async fn start(&mut self) {
        (self.off, self.ahead) = (0, 0);
        let readings = self.ask().await;
        let now_ms = agreed(readings.clocks_ms, self.state_ms()).unwrap_or_default();
        self.clock.start(now_ms);
        let wall_ms = self.clock.wall_ms();
        if wall_ms.abs_diff(now_ms) > DIFFERENCE_MS_MAX {
            log::warn!(
                wall_ms,
                now_ms,
                "the local wall clock differs from that of most coordinators"
            );
        }
    }

    /// Compares the clock, and that of the state, with the wall clocks of a majority.
    async fn compare(&mut self) {
        let readings = self.ask().await;
        if readings.clocks_ms.len() < readings.majority {
            return;
        }
        let state_ms = self.state_ms();
        let behind = |clock_ms: &&u64| clock_ms.saturating_add(DIFFERENCE_MS_MAX) < state_ms;
        let state_is_ahead = readings.clocks_ms.iter().filter(behind).count() >= readings.majority;
        self.ahead = if state_is_ahead { self.ahead + 1 } else { 0 };

        let Some(now_ms) = agreed(readings.clocks_ms, state_ms) else { return };
        let clock_ms = self.clock.unix_ms();
        let is_off = clock_ms.abs_diff(now_ms) > DIFFERENCE_MS_MAX;
        self.off = if is_off { self.off + 1 } else { 0 };
        if self.off >= MISMATCHES_MIN {
            log::warn!(clock_ms, now_ms, "the leader's clock follows that of most coordinators");
            self.clock.start(now_ms);
            self.off = 0;
        }
        if self.ahead >= MISMATCHES_MIN && self.off == 0 {
            self.set_back(state_ms).await;
        }
    }

    /// Proposes to set the state's clock back. A failure is retried at the next comparison.
    async fn set_back(&mut self, state_ms: u64) {
        let to_ms = self.clock.unix_ms();
        let origin = Origin::new("leader", "the clock was ahead of the time of day");
        let request = Request { origin, ..Command::SetClockBack { to_ms }.into() };
        let request = EncodedRequest::new(&request);
        let submitted = self.members.proposer.submit(request, proposer::Origin::Forwarded);
        let answer = match submitted {
            Ok(waiting) => waiting.await,
            Err(refused) => Ok(Err(refused)),
        };
        match answer {
            Ok(Ok(_)) => {
                log::warn!(from_ms = state_ms, to_ms, "the cluster's clock was set back");
                self.ahead = 0;
            }
            Ok(Err(error)) => {
                log::warn!(ahead_ms = state_ms.saturating_sub(to_ms), %error, "the cluster's clock is ahead");
            }
            Err(_) => {}
        }
    }

    fn state_ms(&self) -> u64 {
        self.members.published.load().state.time_ms()
    }

    /// Queries the voters' wall clocks. Once a majority has responded, waits at most `REST_MAX` for
    /// the rest.
    async fn ask(&mut self) -> Readings {
        let voters = self.know();
        let majority = voters / 2 + 1;
        let limit = self.members.contact_max;
        let (members, mut until) = (&self.members, Instant::now() + limit);
        let asked = self.peers.iter().map(|((id, _), peer)| async move {
            let (me, cluster_id) = (members.me.get(), members.cluster.get());
            let (from, to) = (me, id.get());
            let request = v1::IdentifyRequest { from, to, cluster_id, ..Default::default() };
            let answer = timeout(limit, peer.identify(request)).await.ok()?.ok()?;
            (answer.cluster_id == cluster_id).then_some(answer)
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut clocks_ms = Vec::with_capacity(voters);
        // Count this member only if it is a voter: a removed leader leads until the removal
        // commits.
        let mut answered = usize::from(self.peers.len() < voters);
        while answered < voters {
            if answered >= majority {
                until = until.min(Instant::now() + REST_MAX);
            }
            let answer = tokio::select! {
                biased;
                answer = asked.next() => answer,
                () = sleep_until(until) => None,
            };
            let Some(answer) = answer else { break };
            answered += usize::from(answer.is_some());
            clocks_ms.extend(answer.and_then(|answer| answer.unix_ms));
        }
        clocks_ms.push(self.clock.wall_ms());
        Readings { clocks_ms, majority }
    }

    /// Refreshes the handles to the other voters. Returns the total number of voters.
    fn know(&mut self) -> usize {
        let metrics = self.members.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let membership = membership.membership();
        let mut before = std::mem::take(&mut self.peers);
        let voters: Vec<u64> = membership.voter_ids().collect();
        for id in voters.iter().filter(|id| **id != self.members.me.get()) {
            let Some(node) = membership.get_node(id) else { continue };
            let key = (MemberId(*id), node.peer.clone());
            let made = || self.members.transport.peer(key.0, &key.1, Lane::Control);
            let peer = before.remove(&key).unwrap_or_else(made);
            self.peers.insert(key, peer);
        }
        voters.len()
    }
}
