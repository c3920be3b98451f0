//! Makes a leader that cannot serve step down.
//!
//! An openraft leader leads until it sees a higher term. Meanwhile the followers that hear it refuse to vote, so it
//! can keep a connected majority from electing a leader. It steps down when no quorum has acknowledged it for a while
//! (CheckQuorum, Raft thesis, section 6.2). It also does, but only if the others could elect a leader (`electorate`), when:
//!
//! - its disk is much slower than those of a quorum;
//! - its disk has stalled;
//! - replication to a quorum has stalled (`progress`).
//!
//! If they could not, it stays and reports the stall: unlike a new leader, it can confirm reads and keep-alives without a
//! commit. So disks that are all slow, or all hang, change no leader.
//!
//! Time is counted in heartbeat ticks, so a pause of the whole process counts as one tick.

use std::{collections::VecDeque, pin::pin, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{Fuse, FusedFuture as _},
};
use openraft::{async_runtime::watch::WatchReceiver, raft::VoteRequest};
use quorate_core::{MemberId, Term};
use quorate_storage::{LogId, Vote};
use tokio_util::sync::CancellationToken;

use super::{
    Raft,
    acknowledgements::{Acknowledgements, Stamp, reached_by_quorum},
    contact::LeaderLiveness,
    deliveries::Deliveries,
    durable_index,
    electorate::Electorate,
    leading_term,
    progress::{MemberSample, Replication},
    responses::in_contact,
    ticker::Ticker,
};
use crate::config;
use quorate_platform::log;

/// How many times longer than a quorum the leader may take to store an entry, beyond [`Limits::lag_max`]. With equal
/// disks it takes up to twice as long: an entry can just miss an fsync.
const SLOWNESS_MAX: u32 = 4;

/// The longest time for which a stalled leader stays, because stepping down has not helped before.
const STALL_BACKOFF_MAX: Duration = Duration::from_secs(300);

/// No member has this id.
pub(super) const NOBODY: u64 = 0;

/// Supervises this member while it leads.
pub(crate) struct StepDown {
    pub(crate) raft: Raft,
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) heard: Arc<LeaderLiveness>,
    pub(crate) electorate: Electorate,
    pub(crate) ticker: Ticker,
    pub(crate) limits: Limits,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    tick: Duration,
    /// Maximum time without a new acknowledgement by a quorum.
    silence_max: Duration,
    /// Maximum time for the leader's disk to store an entry that a quorum stored immediately.
    lag_max: Duration,
    /// Maximum time without any progress of the leader's disk.
    stall_max: Duration,
    /// Maximum time for which appends to a member keep failing.
    failing_max: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("no quorum has responded for {0:?}")]
    NoQuorum(Duration),
    #[error("its disk has not stored an entry after {0:?}, although a quorum has")]
    SlowDisk(Duration),
    #[error("its disk has completed no fsync for {0:?}")]
    StalledDisk(Duration),
    #[error("its log entries reach no quorum")]
    StalledReplication,
}

/// The last time that this member stepped down because replication had stalled.
#[derive(Debug, Clone, Copy)]
struct LastStall {
    term: Term,
    /// How long it stays the next time, unless something has been committed since.
    backoff: Duration,
}

/// What the leader knows at one tick. Positions are log indexes.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    acknowledged: Option<Stamp>,
    appended: Option<u64>,
    durable_here: Option<u64>,
    /// The last index that is durable on a quorum without this member.
    durable_elsewhere: Option<u64>,
}

/// Decides from the samples of one term whether the leader has a reason to step down. Does no IO.
#[derive(Debug, Default)]
struct Fitness {
    now: Duration,
    last: Sample,
    acknowledged_at: Duration,
    flushed_at: Duration,
    /// Oldest first, at most one for each tick.
    unflushed: VecDeque<Unflushed>,
}

#[derive(Debug)]
struct Unflushed {
    index: Option<u64>,
    appended_at: Duration,
    /// How long a quorum of the others took to store it.
    others_took: Option<Duration>,
}

impl Limits {
    pub(crate) fn of(config: &config::Raft) -> Self {
        Self {
            tick: config.heartbeat(),
            silence_max: config.contact_max() * 3 / 2,
            lag_max: config.append_max(),
            stall_max: config.stall_max(),
            failing_max: config.failing_max(),
        }
    }
}

impl StepDown {
    /// Runs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut roles = self.raft.roles();
        let mut last_stall = None;
        let supervising = async {
            while roles.next().await {
                let Some(term) = leading_term(&self.raft) else { continue };
                let reason = self.supervise(term, last_stall).await;
                self.deliveries.replace_stall(None);
                let Some(reason) = reason else { continue };

                log::warn!(%term, "the leader steps down: {reason}");
                if reason == Reason::StalledReplication {
                    let backoff = (2 * self.backoff(last_stall)).max(self.limits.stall_max);
                    last_stall = Some(LastStall { term, backoff: backoff.min(STALL_BACKOFF_MAX) });
                    self.step_down_and_abstain(term).await;
                } else {
                    self.step_down(term).await;
                }
            }
        };
        stop.run_until_cancelled(supervising).await;
    }

    /// Waits for a reason to step down. Returns `None` if the term ends first.
    async fn supervise(&self, term: Term, last_stall: Option<LastStall>) -> Option<Reason> {
        let mut fitness = Fitness::default();
        let mut replication = Replication::default();
        // The latest tick's reason, and the test that decides whether it is worth an election.
        let mut reason = None;
        let mut test = pin!(Fuse::terminated());
        let mut has_stayed = false;
        loop {
            tokio::select! {
                biased;
                () = self.ticker.tick() => {}
                could_elect = &mut test => {
                    let Some(reason) = reason else { continue };
                    if could_elect {
                        return Some(reason);
                    }
                    if !std::mem::replace(&mut has_stayed, true) {
                        log::warn!(%term, %reason, "the leader stays, since no quorum of other voters has disks that are fast enough for an election");
                    }
                    continue;
                }
            }

            reason = fitness.judge(self.sample(term)?, self.limits);
            if let Some(Reason::NoQuorum(_)) = reason {
                return reason;
            }
            let should_yield = self.check_replication(&mut replication, fitness.now);
            if should_yield && fitness.now >= self.backoff(last_stall) {
                reason = reason.or(Some(Reason::StalledReplication));
            }

            if reason.is_some() && test.is_terminated() {
                test.set(self.electorate.could_elect().fuse());
            }
        }
    }

    /// Reports stalls. Returns whether this leader can commit nothing, while another might.
    fn check_replication(&self, replication: &mut Replication, now: Duration) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let limit = self.limits.silence_max;
        let responds = |id: u64| id != metrics.id && in_contact(&metrics, id, limit);
        replication.members.retain(|id, _| responds(*id));

        for (id, matched) in metrics.replication.iter().flatten().filter(|(id, _)| responds(**id)) {
            let matched = matched.map(|last| last.index);
            let sample = MemberSample {
                matched,
                is_behind: matched < metrics.last_log_index,
                delivery: self.deliveries.of(MemberId(*id)),
            };
            let progress = replication.members.entry(*id).or_default();
            let was_stalled = progress.stall().is_some();
            progress.observe(&sample, now, self.limits.failing_max);
            match (was_stalled, progress.stall()) {
                (false, Some(cause)) => log::warn!(
                    member = id, %cause,
                    "replication to a member has stalled, although it responds to heartbeats"
                ),
                (true, None) => log::info!(member = id, "replication to a member has resumed"),
                _ => {}
            }
        }

        let membership = metrics.membership_config.membership();
        let stall = replication.stall(membership, metrics.id);
        let before = self.deliveries.replace_stall(stall.clone());
        if let (None, Some(cause)) = (before, &stall) {
            log::error!("no write can commit: {cause}");
        }
        stall.is_some() && replication.has_other_quorum(membership)
    }

    fn backoff(&self, last_stall: Option<LastStall>) -> Duration {
        let unresolved = last_stall.filter(|stall| !self.has_committed_after(stall.term));
        unresolved.map_or(Duration::ZERO, |stall| stall.backoff)
    }

    fn has_committed_after(&self, term: Term) -> bool {
        let committed = self.raft.metrics().borrow_watched().local_committed;
        committed.is_some_and(|last| last.committed_leader_id().term > term.get())
    }

    /// With the entries that it could not send, this member has the longest log and would win again. So it does not
    /// campaign until another leader has committed, unless the others fail to elect one.
    async fn step_down_and_abstain(&self, term: Term) {
        self.heard.set_abstaining(true);
        self.step_down(term).await;

        let mut leaderless = Duration::ZERO;
        while leaderless < self.limits.stall_max
            && !self.has_committed_after(term)
            && leading_term(&self.raft) <= Some(term)
        {
            self.ticker.tick().await;
            let has_leader = self.heard.within(self.limits.silence_max);
            leaderless = if has_leader { Duration::ZERO } else { leaderless + self.limits.tick };
        }
        self.heard.set_abstaining(false);
    }

    fn sample(&self, term: Term) -> Option<Sample> {
        let acknowledged = self.acknowledgements.quorum(&self.raft, term).ok()?;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let durable = |id| Some((*metrics.replication.as_ref()?.get(&id)?)?.index);
        let of_other = |id| durable(id).filter(|_| id != metrics.id);
        Some(Sample {
            acknowledged,
            appended: metrics.last_log_index,
            durable_here: durable_index(&self.raft),
            durable_elsewhere: reached_by_quorum(metrics.membership_config.membership(), of_other),
        })
    }

    /// openraft has no call for this, but a leader that votes in a later term becomes a follower. A vote for nobody
    /// is safe: it only uses up this member's vote in that term. Returns when the vote is durable.
    async fn step_down(&self, term: Term) {
        self.acknowledgements.resign(term);
        let longest_log = LogId::new_term_index(term.get(), u64::MAX);
        let mut request = VoteRequest::new(Vote::new(term.get() + 1, NOBODY), Some(longest_log));
        // Only this leader's own vote overrides its lease, which a quorum's acknowledgements keep valid.
        request.leadership_transfer_from =
            Some(Vote::new_committed(term.get(), *self.raft.node_id()));
        // A rejection means that the term has already ended; an error, that consensus has stopped.
        drop(self.raft.vote(request).await);
    }
}

impl Fitness {
    /// Processes the next tick's sample, and returns a reason to step down, if there is one.
    fn judge(&mut self, sample: Sample, limits: Limits) -> Option<Reason> {
        self.now += limits.tick;
        let (now, last) = (self.now, std::mem::replace(&mut self.last, sample));
        if sample.acknowledged > last.acknowledged {
            self.acknowledged_at = now;
        }
        if sample.durable_here > last.durable_here || sample.durable_here >= sample.appended {
            self.flushed_at = now;
        }
        let (silent, stalled) = (now - self.acknowledged_at, now - self.flushed_at);
        if silent >= limits.silence_max {
            return Some(Reason::NoQuorum(silent));
        }
        if stalled > limits.stall_max {
            return Some(Reason::StalledDisk(stalled));
        }
        if sample.appended > last.appended {
            let index = sample.appended;
            self.unflushed.push_back(Unflushed { index, appended_at: now, others_took: None });
        }
        self.unflushed.retain(|entry| entry.index > sample.durable_here);
        let stored =
            self.unflushed.iter_mut().take_while(|it| it.index <= sample.durable_elsewhere);
        stored.into_iter().find_map(|entry| {
            let own = now - entry.appended_at;
            let others = *entry.others_took.get_or_insert(own);
            (own > limits.lag_max + SLOWNESS_MAX * others).then_some(Reason::SlowDisk(own))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUNG: u64 = u64::MAX;

    /// Appends an entry on each of 400 ticks. The disks take this many ticks for an fsync; that of the others is
    /// `phase` ticks ahead. Returns the tick of the first reason to step down.
    fn first_reason(own: u64, others: u64, phase: u64) -> Option<(u64, Reason)> {
        let (limits, clock) = (Limits::of(&config::Raft::default()), Acknowledgements::default());
        let durable = |tick: u64, fsync: u64| (tick / fsync).saturating_sub(1) * fsync;
        let mut fitness = Fitness::default();
        (1..400).find_map(|tick| {
            let sample = Sample {
                acknowledged: Some(clock.stamp()),
                appended: Some(tick),
                durable_here: Some(durable(tick, own)),
                durable_elsewhere: Some(durable(tick + phase, others).saturating_sub(phase)),
            };
            Some((tick, fitness.judge(sample, limits)?))
        })
    }

    #[test]
    fn equally_slow_disks_keep_the_leader() {
        for fsync in [1, 5, 10, 15] {
            for phase in 0..fsync {
                assert_eq!(first_reason(fsync, fsync, phase), None, "{fsync} ticks, {phase} ahead");
            }
        }
    }

    #[test]
    fn a_hung_disk_ends_the_term_sooner_if_the_others_work() {
        assert!(matches!(first_reason(HUNG, 1, 0), Some((20..25, Reason::SlowDisk(_)))));
        assert!(matches!(first_reason(HUNG, HUNG, 0), Some((32..36, Reason::StalledDisk(_)))));
        assert_eq!(first_reason(5, 1, 0), None, "slow, but within the limit");
    }
}
